//! The receipts of membership changes. They lead from an older policy to the present members, so
//! evidence and exports carry them.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::NodeId;
use candor_ledger::policy::Policy;
use candor_ledger::receipt::Receipt;
use candor_ledger::tree::{leaf_hash, verify_inclusion};
use candor_proto::cluster_v1::GetPolicyRequest;
use tokio::time::Instant;

use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::transport::endpoint::Line;

/// How long a node may take over one page of changes, while other answers wait for it.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Pages of 32 changes that are read: more than any cluster has seen, 64 MiB.
const PAGES_MAX: usize = 64;
/// While the same nodes sign, nobody is asked for new changes for so long.
const FRESH_FOR: Duration = Duration::from_secs(10);

/// The receipts that a node shows from entry `from` on, unchecked; `None` if it does not answer.
pub(crate) async fn fetch(line: &Line, mut from: u64) -> Option<Vec<Receipt>> {
    let mut line = line.clone();
    line.timeout = line.timeout.min(PAGE_TIMEOUT);
    let mut receipts = Vec::new();
    for _ in 0..PAGES_MAX {
        let changes_from = Some(from);
        let request = line.request(GetPolicyRequest { changes_from });
        let reply = line.answer(line.cluster().get_policy(request)).await.ok()?;
        for change in &reply.changes {
            let receipt = Receipt::parse(change).ok()?;
            from = receipt.proof.index.0.saturating_add(1);
            receipts.push(receipt);
        }
        if !reply.more_changes || reply.changes.is_empty() {
            break;
        }
    }
    Some(receipts)
}

/// The receipts that this client has seen.
#[derive(Default)]
pub(crate) struct Changes(Mutex<Cached>);

#[derive(Default)]
struct Cached {
    receipts: Vec<Receipt>,
    /// When a node was last asked, and who had signed the checkpoint then.
    asked: Option<(Instant, Vec<NodeId>)>,
}

impl Changes {
    /// Asks a node for new changes, if there may be some up to this checkpoint. A failure is
    /// ignored: evidence without them still verifies under the present policy.
    pub(crate) async fn refresh(&self, line: &Line, under: &VerifiedCheckpoint, policy: &Policy) {
        let from = {
            let known = self.lock();
            let is_fresh = |(at, signers): &(Instant, Vec<NodeId>)| {
                at.elapsed() < FRESH_FOR && signers == under.vouched()
            };
            if known.asked.as_ref().is_some_and(is_fresh) {
                return;
            }
            known
                .receipts
                .last()
                .map_or(0, |last| last.proof.index.0 + 1)
        };
        let fetched = fetch(line, from).await.unwrap_or_default();
        let signed = fetched
            .into_iter()
            .take_while(|it| is_signed_change(it, policy));
        let signed: Vec<Receipt> = signed.collect();
        let mut known = self.lock();
        for receipt in signed {
            if known
                .receipts
                .last()
                .is_none_or(|last| last.proof.index < receipt.proof.index)
            {
                known.receipts.push(receipt);
            }
        }
        known.asked = Some((Instant::now(), under.vouched().to_vec()));
    }

    /// The changes that a checkpoint covers, oldest first.
    pub(crate) fn under(&self, under: &VerifiedCheckpoint) -> Vec<Receipt> {
        let known = self.lock();
        let covered = known
            .receipts
            .iter()
            .filter(|it| under.size().covers(it.proof.index));
        covered.cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, Cached> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the log's keys signed this change. Whether its cosigners count depends on the policy of
/// whoever gets it.
fn is_signed_change(receipt: &Receipt, policy: &Policy) -> bool {
    let Some(checkpoint) = policy.check(receipt.note()).checkpoint else {
        return false;
    };
    let (leaf, proof) = (leaf_hash(&receipt.entry), &receipt.proof);
    let is_change = |entry: Entry| matches!(entry.body, Body::Member(_));
    verify_inclusion(
        &leaf,
        proof.index,
        checkpoint.size,
        &proof.path,
        &checkpoint.root,
    )
    .is_ok()
        && Entry::parse(&receipt.entry).is_ok_and(is_change)
}
