//! The receipts of membership changes and key rotations. They link an older trust policy to the
//! current members and keys, so evidence and exports include them.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::NodeId;
use candor_ledger::policy::{Policy, Refusal};
use candor_ledger::receipt::Receipt;
use candor_ledger::tree::{leaf_hash, verify_inclusion};
use candor_proto::cluster_v1::GetPolicyRequest;
use candor_runtime::locked;
use tokio::time::Instant;

use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::transport::endpoint::NodeChannel;

/// Timeout for one page of changes. It is short because other responses wait for it.
const PAGE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum pages of 32 changes to read: 64 MiB, more than any cluster has had.
const PAGES_MAX: usize = 64;
/// Time for which the cached changes are reused, as long as the same nodes and keys sign.
const FRESH_FOR: Duration = Duration::from_secs(10);

/// Fetches the unverified receipts from entry `from` onwards. Returns `None` if the request fails.
pub(crate) async fn fetch(channel: &NodeChannel, mut from: u64) -> Option<Vec<Receipt>> {
    let mut channel = channel.clone();
    channel.timeout = channel.timeout.min(PAGE_TIMEOUT);

    let mut receipts = Vec::new();
    for _ in 0..PAGES_MAX {
        let changes_from = Some(from);
        let send = || async {
            let request = channel.request(GetPolicyRequest { changes_from });
            channel.cluster().get_policy(request).await
        };
        let response = channel.follow_up(send).await.ok()?;
        for change in &response.changes {
            let receipt = Receipt::parse(change).ok()?;
            from = receipt.proof.index.0.saturating_add(1);
            receipts.push(receipt);
        }

        if !response.more_changes || response.changes.is_empty() {
            break;
        }
    }
    Some(receipts)
}

/// A cache of the receipts that this client has seen.
#[derive(Default)]
pub(crate) struct MembershipChanges(Mutex<ReceiptCache>);

#[derive(Default)]
struct ReceiptCache {
    receipts: Vec<Receipt>,
    /// The time of the last fetch, and who had signed the checkpoint then.
    last_fetch: Option<(Instant, Signers)>,
}

/// The nodes and the key set that signed a checkpoint.
#[derive(PartialEq, Eq)]
struct Signers {
    nodes: Vec<NodeId>,
    keyset: [u8; 32],
}

impl MembershipChanges {
    /// Fetches new changes if there may be some up to this checkpoint. Returns `false` if that
    /// fails. Evidence without the changes still verifies against the current policy.
    ///
    /// `policy` must be the one that accepted the checkpoint, which lists the key sets up to it.
    pub(crate) async fn refresh(
        &self,
        channel: &NodeChannel,
        checkpoint: &VerifiedCheckpoint,
        policy: &Policy,
    ) -> bool {
        let signers = Signers {
            nodes: checkpoint.vouched().to_vec(),
            keyset: checkpoint.checkpoint().keyset,
        };
        let from = {
            let cached = self.lock();
            let is_fresh = |(time, last_signers): &(Instant, Signers)| {
                time.elapsed() < FRESH_FOR && *last_signers == signers
            };
            if cached.last_fetch.as_ref().is_some_and(is_fresh) {
                return true;
            }
            cached
                .receipts
                .last()
                .map_or(0, |last| last.proof.index.0 + 1)
        };
        let Some(fetched) = fetch(channel, from).await else {
            return false;
        };

        let signed: Vec<Receipt> = fetched
            .into_iter()
            .skip_while(|receipt| from == 0 && predates(receipt, policy))
            .take_while(|receipt| is_signed_change(receipt, policy))
            .collect();

        // Another call may have added some of them meanwhile.
        let mut cached = self.lock();
        for receipt in signed {
            if cached
                .receipts
                .last()
                .is_none_or(|last| last.proof.index < receipt.proof.index)
            {
                cached.receipts.push(receipt);
            }
        }
        cached.last_fetch = Some((Instant::now(), signers));
        true
    }

    /// Returns the changes that a checkpoint covers, oldest first.
    pub(crate) fn covered_by(&self, checkpoint: &VerifiedCheckpoint) -> Vec<Receipt> {
        let cached = self.lock();
        let covered = cached
            .receipts
            .iter()
            .filter(|receipt| checkpoint.size().covers(receipt.proof.index));
        covered.cloned().collect()
    }

    fn lock(&self) -> MutexGuard<'_, ReceiptCache> {
        locked(&self.0)
    }
}

/// Whether the change was signed by keys from before those in the policy.
fn predates(receipt: &Receipt, policy: &Policy) -> bool {
    let refusals = policy.check(receipt.note()).refusals;
    matches!(refusals[..], [Refusal::UnknownKeySet { .. }])
}

/// Whether the log's keys signed this change. Whether its cosigners count depends on the
/// recipient's trust policy.
fn is_signed_change(receipt: &Receipt, policy: &Policy) -> bool {
    let Some(checkpoint) = policy.check(receipt.note()).checkpoint else {
        return false;
    };

    let leaf = leaf_hash(&receipt.entry);
    let proof = &receipt.proof;
    let is_change =
        |entry: Entry| matches!(entry.body, Body::Member(_) | Body::Keys(_) | Body::Seal(_));
    let inclusion = verify_inclusion(
        &leaf,
        proof.index,
        checkpoint.size,
        &proof.path,
        &checkpoint.root,
    );
    inclusion.is_ok() && Entry::parse(&receipt.entry).is_ok_and(is_change)
}
