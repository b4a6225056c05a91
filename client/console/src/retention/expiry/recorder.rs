//! What a run asks of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use async_trait::async_trait;
use candor_client::internal::{ClientExt as _, ValueToErase};
use candor_client::{ChangeOptions, Client, ErrorCode, StoredHead, WaitFor};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::ExpiryRecord;
use candor_ledger::policy::Policy;
use candor_records::judge::expiry::Verdicts;
use candor_runtime::now;

/// The leader reads all entries of an expiry before it answers.
const OPTIONS: ChangeOptions = ChangeOptions {
    wait_for: Some(WaitFor::Committed),
    timeout: Some(Duration::from_mins(2)),
};

/// The newest heads, among which those of the checkers are sought.
const HEADS_MAX: usize = 20;

/// A cosigner that is not in the policy is waited for until it has been silent for this long. An
/// idle ledger gets only one head an hour.
const SILENCE_MAX_MS: u64 = 2 * 3_600_000;

#[async_trait]
pub(crate) trait Recorder: Sync {
    /// Erases the values that no hold protects. Returns the last entry, if there is one.
    async fn erase(&self, values: &[ValueToErase]) -> anyhow::Result<Option<Seq>>;

    /// Returns the entry of a record as soon as it is committed.
    async fn record(&self, record: &ExpiryRecord) -> anyhow::Result<Seq>;

    async fn record_verdicts(&self, verdicts: &Verdicts) -> anyhow::Result<()>;

    /// Copies the erasure requests that name their targets openly, and returns their positions.
    async fn hash_requests(&self) -> anyhow::Result<BTreeSet<Seq>>;

    async fn wait_for_seal(&self, seq: Seq) -> anyhow::Result<()>;

    /// Returns the number of entries that a checker has seen, or `None` if there is no checker.
    async fn checked_size(&self) -> anyhow::Result<Option<TreeSize>>;
}

pub(crate) struct Cluster<'c> {
    pub(crate) client: &'c Client,
    /// The name that erasures record.
    pub(crate) approver: &'c str,
    /// The auditors' trust policy, which names their checkers.
    pub(crate) policy: Policy,
}

#[async_trait]
impl Recorder for Cluster<'_> {
    async fn erase(&self, values: &[ValueToErase]) -> anyhow::Result<Option<Seq>> {
        let mut last = None;
        for outcome in self.client.erase_many(values, self.approver, OPTIONS).await {
            match outcome {
                Ok(recorded) => last = last.max(Some(recorded.seq())),
                Err(error) if error.error_code() == Some(ErrorCode::LegalHold) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(last)
    }

    async fn record(&self, record: &ExpiryRecord) -> anyhow::Result<Seq> {
        Ok(self.client.record_expiry(record, OPTIONS).await?.seq())
    }

    async fn record_verdicts(&self, verdicts: &Verdicts) -> anyhow::Result<()> {
        self.client
            .record_expiry_verdicts(verdicts, OPTIONS)
            .await?;
        Ok(())
    }

    async fn hash_requests(&self) -> anyhow::Result<BTreeSet<Seq>> {
        Ok(self.client.hash_erasure_requests().await?)
    }

    async fn wait_for_seal(&self, seq: Seq) -> anyhow::Result<()> {
        self.client.receipt(seq).await?;
        Ok(())
    }

    async fn checked_size(&self) -> anyhow::Result<Option<TreeSize>> {
        let mut heads = self.client.stored_heads(HEADS_MAX).await?;
        heads.retain(|stored| stored.head.origin == self.client.origin());

        let mut checkers = self.policy.witnesses();
        checkers.retain(|witness| witness.is_checker);
        if checkers.is_empty() {
            return Ok(size_of_all_cosigners(&heads));
        }

        let is_checker = |name: &str| checkers.iter().any(|checker| checker.name == name);
        let mut size = TreeSize(0);
        for stored in &heads {
            if let Ok(head) = self.policy.check_head(&stored.note)
                && head
                    .cosignatures
                    .iter()
                    .any(|signer| is_checker(&signer.name))
            {
                size = size.max(stored.head.size);
            }
        }
        Ok(Some(size))
    }
}

/// Returns the size that all recent cosigners have reached. An auditor may count on any of them.
fn size_of_all_cosigners(heads: &[StoredHead]) -> Option<TreeSize> {
    let mut sizes = BTreeMap::<&str, TreeSize>::new();
    for stored in heads {
        if stored.time.plus_millis(SILENCE_MAX_MS) < now() {
            continue;
        }

        let names = stored
            .note
            .signatures
            .iter()
            .map(|signature| signature.name.as_str());
        for name in names.filter(|name| *name != stored.head.origin) {
            let size = sizes.entry(name).or_default();
            *size = stored.head.size.max(*size);
        }
    }
    sizes.into_values().min()
}
