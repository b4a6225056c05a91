//! The recoveries of a ledger, for programs that name them or have read past one.

use candor_ledger::ids::TreeSize;
use candor_ledger::internal::recovery::{Recoveries, Recovery, former_ends};
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;

use crate::client::Client;
use crate::error::Error;
use crate::proof::checkpoint::VerifiedCheckpoint;

impl Client {
    /// Returns the recoveries that a checkpoint covers, oldest first.
    #[compiled_once]
    pub(crate) async fn recoveries(
        &self,
        checkpoint: &VerifiedCheckpoint,
    ) -> Result<Vec<Recovery>, Error> {
        // A list that could not be fetched must not pass for one without recoveries.
        if !self.refresh_changes(checkpoint).await? {
            let last = "a node did not list the changes of members".to_owned();
            return Err(Error::Unavailable { last });
        }

        let changes = self.inner.trust.changes.covered_by(checkpoint);
        Ok(Recoveries::in_receipts(&changes))
    }

    /// Returns the size to which a reader must go back, if it read `passed` entries up to the ledger
    /// time `until`, and a later recovery continues from fewer.
    ///
    /// Only a recovery that the owner of the trust policy has accepted counts. Any other difference
    /// from the ledger is a rewrite.
    #[compiled_once]
    pub(crate) async fn recovered_from(
        &self,
        passed: TreeSize,
        until: Micros,
    ) -> Result<Option<TreeSize>, Error> {
        let policy = self.policy();
        if former_ends(policy).iter().all(|end| *end >= passed) {
            return Ok(None);
        }

        let checkpoint = self.checkpoint(None).await?;
        let recoveries = self.recoveries(&checkpoint).await?;
        let later = recoveries.iter().filter(|recovery| until < recovery.time);
        let ends = later.filter_map(|recovery| accepted_end(policy, recovery));
        Ok(ends.min().filter(|end| *end < passed))
    }
}

/// Returns where the policy ends the authority of the members that a recovery removed.
fn accepted_end(policy: &Policy, recovery: &Recovery) -> Option<TreeSize> {
    let has_removed = |policy: &Policy| {
        let members = policy.members().unwrap_or_default();
        members
            .iter()
            .any(|member| recovery.removed.contains(&member.node))
    };

    let ends = former_ends(policy);
    let end = ends.into_iter().rfind(|end| end.0 <= recovery.seq.0)?;
    (has_removed(&policy.former_at(end)?) && !has_removed(policy)).then_some(end)
}
