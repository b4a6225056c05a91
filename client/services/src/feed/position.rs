//! Finds the verified tree at a position of the ledger.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use candor_client::{Client, RangeItem, VerifiedCheckpoint};
use candor_ledger::export::check::Bound;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::time::Micros;
use candor_ledger::tree::{Frontier, leaf_hash};

use super::cursor::Cursor;
use super::line::FeedLine;
use crate::Usage;
use crate::clock::now;

/// A position at which the feed starts.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Start {
    /// A sequence number, or the first entry at or after a time.
    At(Bound),
    /// The first entry that is not sealed yet.
    Now,
}

impl Start {
    /// Parses a sequence number, a UTC time or `now`.
    pub fn parse(text: &str) -> Result<Self, &'static str> {
        if text == "now" {
            return Ok(Self::Now);
        }
        Bound::parse_start(text).map(Self::At).map_err(|_| {
            "expected a sequence number, `now`, or a UTC time such as 2026-05-14 or \
             2026-05-14T10:00:00Z"
        })
    }

    /// Returns the first entry to send. It is at most the checkpoint's size.
    async fn resolve(
        self,
        client: &Client,
        checkpoint: &Arc<VerifiedCheckpoint>,
    ) -> anyhow::Result<Seq> {
        let size = checkpoint.size();
        match self {
            Self::Now => Ok(Seq(size.0)),
            Self::At(Bound::Seq(seq)) if seq.0 <= size.0 => Ok(seq),
            Self::At(Bound::Seq(seq)) => Err(Usage(format!(
                "cannot start at entry {seq}: the ledger has only {size} sealed entries"
            ))
            .into()),
            Self::At(Bound::Time(time)) if time > now().max(checkpoint.sealed()) => {
                Err(Usage(format!("cannot start at {time}, which is in the future")).into())
            }
            Self::At(Bound::Time(time)) => {
                let located = client.locate(checkpoint, |entry| entry >= time).await?;
                Ok(located.before.map_or(Seq(0), |before| Seq(before.0 + 1)))
            }
        }
    }
}

/// Moves a cursor forward to `start`, unless it is there already, and notes the gap.
pub(super) async fn skip_to(
    client: &Client,
    checkpoint: &Arc<VerifiedCheckpoint>,
    cursor: &mut Cursor,
    start: Start,
) -> anyhow::Result<()> {
    let next = start.resolve(client, checkpoint).await?;
    if next > cursor.next() {
        cursor.gap_from.get_or_insert(cursor.next());
        (cursor.tree, cursor.time) = tree_before(client, checkpoint, next).await?;
    }
    Ok(())
}

/// Returns the tree of the entries before `next`, and the time of the first readable entry from
/// there on, or of the seal if there is none.
async fn tree_before(
    client: &Client,
    checkpoint: &Arc<VerifiedCheckpoint>,
    next: Seq,
) -> anyhow::Result<(Frontier, Micros)> {
    let last = checkpoint.size().last().context("the ledger is empty")?;
    // A range cannot start past the last entry. In that case read the last entry, and add it to the
    // tree below.
    let first = next.min(last);
    let mut range = client.range(first, last, Arc::clone(checkpoint))?;

    let mut seq = first;
    while let Some(page) = range.page().await? {
        for item in page {
            if let RangeItem::Entry(bytes) = item {
                let mut tree = Frontier::from_nodes(TreeSize(first.0), range.frontier().to_vec())?;
                if next > last {
                    tree.push(leaf_hash(&bytes));
                }
                return Ok((tree, FeedLine::entry(seq, &bytes)?.time));
            }
            seq.0 += 1;
        }
    }
    bail!("a node withheld entry {last}, although every auditor may read a seal")
}
