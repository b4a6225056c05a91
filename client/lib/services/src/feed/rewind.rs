//! Moves the cursor back after a recovery that lost entries which the feed had delivered.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::Context as _;
use candor_client::{Client, VerifiedCheckpoint};
use candor_ledger::export::check::Bound;
use candor_ledger::ids::{Seq, TreeSize};

use super::cursor::Cursor;
use super::position::{self, Start};

/// Returns a cursor after the first `size` entries. Delivery then begins with a gap, which gives the
/// destination the tree at that size.
///
/// A file with two histories would not verify, so `out` is renamed and starts anew.
pub(super) async fn rewind(
    client: &Client,
    checkpoint: &Arc<VerifiedCheckpoint>,
    size: TreeSize,
    out: Option<&Path>,
) -> anyhow::Result<Cursor> {
    let mut cursor = Cursor::at_genesis(client.origin());
    let start = Start::At(Bound::Seq(Seq(size.0)));
    position::skip_to(client, checkpoint, &mut cursor, start).await?;

    let Some(out) = out.filter(|out| out.is_file()) else {
        // This destination has the earlier entries.
        cursor.gap_from = Some(cursor.next());
        return Ok(cursor);
    };

    let mut kept = out.as_os_str().to_owned();
    kept.push(format!(".lost-after-{size}"));
    let kept = PathBuf::from(kept);
    // An earlier attempt may have ended before it saved the cursor.
    if !kept.exists() {
        std::fs::rename(out, &kept)
            .with_context(|| format!("cannot rename `{}`", out.display()))?;
    }
    Ok(cursor)
}
