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

    // An earlier attempt may have renamed the file, and ended before it saved the cursor.
    if std::fs::metadata(out)?.len() > 0 {
        std::fs::rename(out, unused_name(out, size))
            .with_context(|| format!("cannot rename `{}`", out.display()))?;
    }
    Ok(cursor)
}

/// Returns the name under which `out` is kept. Two recoveries may go back to the same size.
fn unused_name(out: &Path, size: TreeSize) -> PathBuf {
    let first = out.with_added_extension(format!("lost-after-{size}"));
    let mut name = first.clone();
    let mut number = 1_u32;
    while name.exists() {
        number += 1;
        name = first.with_added_extension(number.to_string());
    }
    name
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn a_second_recovery_to_the_same_size_keeps_its_file_under_another_name() {
        let folder = tempfile::tempdir().unwrap();
        let out = folder.path().join("feed.jsonl");
        for expected in ["feed.jsonl.lost-after-7", "feed.jsonl.lost-after-7.2"] {
            let name = unused_name(&out, TreeSize(7));
            assert_eq!(name, folder.path().join(expected));
            std::fs::write(name, "").unwrap();
        }
    }
}
