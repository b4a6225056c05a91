//! Follows the records of expiry, also across a pruning.

use std::sync::Arc;

use candor_client::{Follower, RangeItem};
use candor_ledger::entry::{Entry, Op};
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry;
use candor_ledger::rules::settings;
use candor_ledger::tree::Frontier;
use candor_records::judge::expiry::Verdicts;
use candor_records::judge::settings::Retention;
use tokio::task::block_in_place;

use super::derived::Derived;
use super::expiries::{Expiries, PRUNED_FILE};
use super::segment::Segment;
use super::snapshot::Snapshot;

const KINDS: [&str; 4] = [
    expiry::CONFIRMATION_KIND,
    expiry::DECLARATION_KIND,
    expiry::LIST_KIND,
    expiry::REMOVAL_KIND,
];

/// The expiries that the entries up to some point give.
#[derive(Default)]
pub(super) struct ExpiryFollower {
    expiries: Arc<Expiries>,
    /// The first entry that was not examined.
    next: u64,
}

impl ExpiryFollower {
    /// Examines the new entries of a snapshot. `pruned` is the tree of the entries before it.
    pub(super) async fn apply(
        &mut self,
        snapshot: &mut Snapshot,
        pruned: &Frontier,
        follower: &Follower,
    ) -> anyhow::Result<()> {
        if self.next == 0 && !is_in_use(snapshot) {
            return Ok(());
        }

        let mut lines = Vec::new();
        if pruned.size().0 > self.next {
            lines = pruned_lines(snapshot, pruned, follower).await?;
        }
        for part in snapshot.parts().filter(|part| part.seqs.end > self.next) {
            lines.extend(block_in_place(|| concerned_lines(part))?);
        }

        let end = snapshot.tail.seqs.end;
        block_in_place(|| {
            for (seq, line) in &lines {
                if *seq >= self.next {
                    Arc::make_mut(&mut self.expiries).push(&Entry::parse(line.as_bytes())?);
                    self.next = seq + 1;
                }
            }
            anyhow::Ok(())
        })?;

        self.next = self.next.max(end);
        snapshot.expiries = Arc::clone(&self.expiries);
        Ok(())
    }
}

fn is_in_use(snapshot: &Snapshot) -> bool {
    let retention = snapshot.settings.get::<Retention>().ok().flatten();
    let mut parts = snapshot.parts();
    retention.is_some_and(|retention| retention.expire)
        || parts.any(|part| part.outline.may_have_kind(&KINDS))
}

/// Returns the lines of a part, of whatever tenant, that the accounting needs.
fn concerned_lines(part: &Segment) -> anyhow::Result<Vec<(u64, String)>> {
    let is_op = |op: &str| op == Op::LedgerGenesis.as_str() || op == Op::LedgerRules.as_str();
    let is_kind =
        |kind: &str| [settings::KIND, Verdicts::KIND].contains(&kind) || expiry::is_kind(kind);
    if !part.outline.may_have("op", is_op) && !part.outline.may_have("kind", is_kind) {
        return Ok(Vec::new());
    }

    part.derive("expiries", &(), || {
        let rows = part.read_rows(&["kind", "op", "seq"], None)?;
        let kinds = rows.texts("kind");
        let operations = rows.texts("op");

        let mut seqs = Vec::new();
        for (row, seq) in rows.seqs().iter().enumerate() {
            if kinds.get(row).is_some_and(is_kind) || operations.get(row).is_some_and(is_op) {
                seqs.push(*seq);
            }
        }

        let lines = part.lines_at(&seqs)?;
        let lines = lines.texts("line").values().map(str::to_owned);
        Ok(seqs.into_iter().zip(lines).collect())
    })
}

/// Returns such lines among the pruned entries. Unless the pruning kept them, it fetches them once.
async fn pruned_lines(
    snapshot: &Snapshot,
    pruned: &Frontier,
    follower: &Follower,
) -> anyhow::Result<Vec<(u64, String)>> {
    let basis = pruned.root().0;
    if let Some(lines) = snapshot.derived.read(PRUNED_FILE, &basis) {
        return Ok(lines);
    }

    let mut lines = Vec::new();
    let mut seq = 0_u64;
    let mut pages = follower.pages(Seq(0), pruned.size().0, &snapshot.checkpoint);
    while let Some(page) = pages.page().await? {
        for item in &page {
            if let RangeItem::Entry(line) = item
                && Expiries::concerns(&Entry::parse(line)?)
            {
                lines.push((seq, std::str::from_utf8(line)?.to_owned()));
            }
            seq += 1;
        }
    }

    snapshot.derived.write(PRUNED_FILE, &basis, &lines);
    Ok(lines)
}

/// Keeps what [`pruned_lines`] needs of the segments that lead from one tree to another.
pub(super) fn keep_pruned(
    derived: &Derived,
    before: &Frontier,
    after: &Frontier,
    segments: &[Arc<Segment>],
) -> anyhow::Result<()> {
    let mut earlier: Option<Vec<(u64, String)>> = derived.read(PRUNED_FILE, &before.root().0);
    if before.size().0 == 0 {
        earlier = Some(Vec::new());
    }
    let Some(mut lines) = earlier else {
        return Ok(());
    };

    let range = before.size().0..after.size().0;
    for segment in segments {
        if range.contains(&segment.seqs.start) {
            lines.extend(concerned_lines(segment)?);
        }
    }
    derived.write(PRUNED_FILE, &after.root().0, &lines);
    Ok(())
}
