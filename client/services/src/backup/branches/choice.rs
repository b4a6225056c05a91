//! Chooses the branch to read: by a trust policy, or as the one that was last in use.

use std::collections::BTreeMap;

use anyhow::{bail, ensure};
use candor_ledger::internal::recovery::Recoveries;
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_macros::compiled_once;

use super::{Branch, Branches, MAIN, name_at, name_of};
use crate::backup::branch_list::{ends_of, has_member_of};
use crate::recovery::{FollowedPolicy, follow};

impl Branches {
    /// Returns the branch whose nodes a policy names.
    pub fn of_policy(&self, policy: &Policy) -> &Branch {
        if policy.members().is_none() {
            return self.last_written();
        }

        let has_member = |branch: &&Branch| has_member_of(&branch.changes, policy);
        self.later.iter().rfind(has_member).unwrap_or(&self.main)
    }

    /// Returns the position of the first of a ledger's policies that is for a branch of this backup,
    /// or for the named one. They are ordered newest first: the last recovery may have no backup yet.
    #[compiled_once]
    pub async fn choose_policy(&self, policies: &[Policy], name: Option<&str>) -> Option<usize> {
        let mut signed_by_a_member = None;
        for (position, policy) in policies.iter().enumerate() {
            let branch = match name {
                Some(name) => self.named(name).ok()?,
                None => self.of_policy(policy),
            };
            // The audit reports what cannot be read.
            let manifest = branch.manifest().await.ok()?;
            // Even if its end is damaged, or an older branch would be restored in its place.
            if has_member_of(&branch.changes, policy) && !manifest.generations.is_empty() {
                return Some(position);
            }

            let Some(end) = ends_of(&branch.location, &manifest).await.ok()?.pop() else {
                continue;
            };

            let note = Note::parse(&end.note).ok()?;
            let accepted = policy.without_witnessed().check(&note).accepted().is_some();
            if accepted {
                return Some(position);
            }

            // The members or the keys may have changed since the policy was written.
            let members = policy.members().unwrap_or_default();
            let is_member = |name: &str| members.iter().any(|member| member.name == name);
            if note
                .signatures
                .iter()
                .any(|signature| is_member(&signature.name))
            {
                signed_by_a_member.get_or_insert(position);
            }
        }
        signed_by_a_member
    }

    /// Returns the branch with the newest checkpoint.
    pub fn last_written(&self) -> &Branch {
        let with_end = self.all().filter(|branch| branch.end.is_some());
        with_end
            .max_by_key(|branch| branch.sealed())
            .unwrap_or(&self.main)
    }

    /// Chooses for a restore with a policy, and returns that policy with the accepted recoveries.
    ///
    /// Fails if the policy's branch has ended, and the ledger has gone on in another: restoring the
    /// old one unasked would lose those records, and undo those erasures.
    pub async fn for_restore(
        &self,
        policy: &Policy,
        name: Option<&str>,
        accepted: &[String],
    ) -> anyhow::Result<(&Branch, Policy)> {
        let own = self.of_policy(policy);
        let is_accepted = |branch: &&Branch| {
            let newest = branch
                .follow(policy)
                .ok()
                .and_then(|followed| followed.newest_id());
            newest.is_some_and(|id| accepted.contains(&id))
        };
        let branch = match (name, self.later.iter().rfind(is_accepted)) {
            (Some(name), _) => self.named(name)?,
            (None, Some(branch)) => branch,
            (None, None) if accepted.is_empty() => {
                ensure!(
                    !self.rejected.contains(&own.name),
                    "the policy proves the branch `{}`, but another one was chosen to continue the \
                     ledger. Pass that one's policy, or insist with `--branch NAME`:{}",
                    own.name,
                    self.choices()
                );
                self.require_no_successor(own, policy).await?;
                self.require_none_missing_after(own)?;
                own
            }
            (None, None) => bail!(
                "no branch begins with that recovery: run the command without `--accept-recovery`"
            ),
        };

        let followed = branch.follow(policy)?;
        if branch.name == own.name || followed.recoveries.is_empty() {
            return Ok((branch, policy.clone()));
        }
        followed.require_accepted(policy, accepted)?;
        Ok((branch, followed.policy))
    }

    /// Chooses the branch that was last in use, for a restore that trusts them all. Fails if it may
    /// be a copy beside which the real ledger went on.
    ///
    /// For example, `main` ends on Monday, and a restore on Tuesday starts a branch that gets new
    /// records: that one is chosen. If `main` has records from Wednesday too, two copies were in use,
    /// and only a person can say which is the real one.
    #[compiled_once]
    pub async fn in_use(&self) -> anyhow::Result<&Branch> {
        let mut used = Vec::new();
        for branch in self.candidates() {
            if branch.problem.is_some() {
                bail!(
                    "a branch is damaged, so choose the one that was last in use with `--branch NAME`:{}",
                    self.choices()
                );
            }
            // The restore reports what cannot be read.
            if branch.end.is_some() && branch.was_used().await.unwrap_or(true) {
                used.push(branch);
            }
        }

        let Some(last) = used.iter().copied().max_by_key(|branch| branch.sealed()) else {
            return Ok(self.last_written());
        };
        if used
            .iter()
            .any(|other| other.name != last.name && !other.ended_before(last))
        {
            bail!(
                "two copies of the ledger were in use side by side, so choose the real one with `--branch NAME`:{}",
                self.choices()
            );
        }

        self.require_none_missing_after(last)?;

        // A later restore has the same records, and the checkpoints of the evidence made since.
        let continues = |branch: &&Branch| branch.continues(last);
        Ok(self.candidates().filter(continues).last().unwrap_or(last))
    }

    fn require_none_missing_after(&self, chosen: &Branch) -> anyhow::Result<()> {
        let ended = name_at(chosen.sealed().unwrap_or_default());
        let is_missed = |name: &&String| **name > ended && !self.rejected.contains(*name);
        if let Some(name) = self.deleted.iter().rfind(is_missed) {
            bail!(
                "the ledger went on in the branch `{name}`, whose folder is missing. To restore an \
                 older one, without the later records and erasures, pass `--branch NAME`:{}",
                self.choices()
            );
        }
        Ok(())
    }

    async fn require_no_successor(&self, own: &Branch, policy: &Policy) -> anyhow::Result<()> {
        for branch in self.later.iter().rev() {
            if !branch.continues(own)
                || self.rejected.contains(&branch.name)
                || (own.end.is_some() && !branch.was_used().await.unwrap_or(true))
            {
                continue;
            }

            let recoveries = branch.follow(policy)?.recoveries;
            let flags: Vec<_> = recoveries
                .iter()
                .map(|recovery| format!("--accept-recovery {}", recovery.id))
                .collect();
            if !flags.is_empty() {
                bail!(
                    "the policy proves the branch `{own}`, but the ledger was restored since, and \
                     went on in `{later}`. If that restore was yours and no practice, add `{flags}`. \
                     For the policy's own, add `--branch {own}`:{choices}",
                    own = own.name,
                    later = branch.name,
                    flags = flags.join(" "),
                    choices = self.choices()
                );
            }
        }
        Ok(())
    }

    fn choices(&self) -> String {
        let branches: Vec<_> = self
            .all()
            .map(|branch| format!(" `{}` ({})", branch.name, branch.extent()))
            .collect();
        branches.join(";")
    }
}

impl Branch {
    fn follow(&self, policy: &Policy) -> anyhow::Result<FollowedPolicy> {
        follow(policy, &self.changes, &BTreeMap::new())
    }

    fn continues(&self, other: &Self) -> bool {
        self.end.is_some() && self.descends_from(other) && other.ended_before(self)
    }

    fn descends_from(&self, other: &Self) -> bool {
        let restores = Recoveries::in_receipts(&self.changes);
        let mut lineage = restores
            .iter()
            .filter_map(|restore| name_of(restore, &self.changes));
        self.name != other.name && (other.name == MAIN || lineage.any(|name| name == other.name))
    }
}
