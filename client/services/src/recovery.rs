//! Carries a trust policy across a recovery: a change of members that the earlier ones did not sign.
//!
//! Only the log keys sign such a change, and every node has those. So no program follows it by
//! itself: the policy's owner accepts it by an ID that the cluster's operator confirms.

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, ensure};
use candor_client::Source;
use candor_ledger::checkpoint::{Checkpoint, CosignerPublic};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Entry, MemberChange};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::note::{Note, VerifierKey};
use candor_ledger::policy::Policy;
use candor_ledger::receipt::Receipt;
use candor_ledger::succession::PolicyFollower;
use candor_macros::compiled_once;

mod comments;

pub use comments::with_comments;

/// 128 bits, because a forger would have to match one given ID.
pub const ID_BYTES: usize = 16;

/// One change of members without the earlier members' signatures.
pub struct Recovery {
    /// A digest of the new members, and of the checkpoint that added the last of them.
    pub id: String,
    /// Its first entry. The earlier members signed no checkpoint beyond it.
    seq: Seq,
    /// The members that it replaced.
    before: Vec<CosignerPublic>,
    after: Vec<CosignerPublic>,
}

/// A policy after all of a ledger's changes, if its owner accepts the recoveries among them.
pub struct FollowedPolicy {
    pub recoveries: Vec<Recovery>,
    /// It has `former` lines for the earlier members, and no `witnessed` line.
    pub policy: Policy,
}

impl std::fmt::Display for Recovery {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let members: Vec<_> = self
            .before
            .iter()
            .map(|member| member.node.to_string())
            .collect();
        write!(
            f,
            "recovery {} at entry {}, which replaced the members [{}]",
            self.id,
            self.seq,
            members.join(", ")
        )
    }
}

/// Follows the receipts of all changes, which need not be verified.
#[compiled_once]
pub async fn follow_cluster(
    cluster: &Source,
    trusted: &Policy,
    changes: &[Receipt],
) -> anyhow::Result<FollowedPolicy> {
    let followed = follow(trusted, changes, &BTreeMap::new())?;
    let mut ends = BTreeMap::new();
    for recovery in &followed.recoveries {
        if let Some(end) = recovery.restored_size(cluster, &followed.policy).await {
            ends.insert(recovery.seq, end);
        }
    }
    follow(trusted, changes, &ends)
}

/// `ends` has the sizes at which the earlier members' authority ends, by a recovery's first entry.
/// The default is that entry.
pub(crate) fn follow(
    trusted: &Policy,
    changes: &[Receipt],
    ends: &BTreeMap<Seq, TreeSize>,
) -> anyhow::Result<FollowedPolicy> {
    let mut follower = PolicyFollower::new(&trusted.without_witnessed());
    let mut recoveries = Vec::<Recovery>::new();
    // The changes since the policy last had the ledger's members. A recovery may span checkpoints.
    let mut before = follower.clone();
    let mut pending = Vec::new();

    for batch in changes.chunk_by(|a, b| a.note().text == b.note().text) {
        pending.extend_from_slice(batch);
        follow_all(&mut follower, batch);
        let after = members_after(before.policy(), &pending);

        // A change from before the policy is not followed either, but a later one undoes it.
        if let Some(after) = after
            && follower.policy().members().as_ref() != Some(&after)
        {
            let Some(recovery) = Recovery::find(before.policy(), &pending, after) else {
                continue;
            };
            let end = ends.get(&recovery.seq).copied();
            let end = end.unwrap_or(TreeSize(recovery.seq.0));
            follower = PolicyFollower::new(&recovery.apply(&before.policy_with_former(), end)?);
            // A key rotation may share the checkpoint.
            follow_all(&mut follower, batch);
            recoveries.push(recovery);
        } else if let Some(recovery) = recoveries.last_mut() {
            recovery.include_second_member(follower.policy(), batch);
        }

        before = follower.clone();
        pending.clear();
    }

    let policy = follower.policy_with_former();
    let policy = if trusted.required_nodes() > 1 {
        without_new_former_lines(&policy, trusted, |node_count| node_count == 1)?
    } else {
        policy
    };
    Ok(FollowedPolicy { recoveries, policy })
}

/// Skips what cannot be followed. The caller compares the members afterwards.
fn follow_all(follower: &mut PolicyFollower, batch: &[Receipt]) {
    for change in batch {
        drop(follower.follow(change));
    }
}

/// Returns a policy's members after some changes, whoever signed those.
fn members_after(policy: &Policy, changes: &[Receipt]) -> Option<Vec<CosignerPublic>> {
    let mut members = policy.members()?;
    let origin = Checkpoint::parse(&changes.first()?.note().text)
        .ok()?
        .origin;

    for receipt in changes {
        match Entry::parse(&receipt.entry).ok()?.body {
            Body::Member(MemberChange::Join(new)) => {
                members.push(CosignerPublic::new(&origin, new.node, new.cosigner));
            }
            Body::Member(MemberChange::Leave(node)) => members.retain(|member| member.node != node),
            _ => {}
        }
    }

    members.sort_by_key(|member| member.node);
    members.dedup();
    Some(members)
}

/// Computes a recovery's ID from the checkpoint of its last change and the resulting members.
fn recovery_id(changes: &[Receipt], members: &[CosignerPublic]) -> Option<String> {
    let mut preimage = changes.last()?.note().text.clone().into_bytes();
    for member in members {
        preimage.extend(member.node.0.to_be_bytes().iter().chain(&member.key));
    }
    Some(hex::encode(sha3_256(&preimage).get(..ID_BYTES)?))
}

impl Recovery {
    /// Recognizes changes that remove some of a policy's members, under checkpoints that its log
    /// keys and the resulting members signed.
    fn find(policy: &Policy, changes: &[Receipt], after: Vec<CosignerPublic>) -> Option<Self> {
        let before = policy.members()?;
        let recovered = policy.with_members(&after)?;
        let is_signed = changes
            .iter()
            .all(|change| change.verify(&recovered).is_ok());
        let removes_member = before.iter().any(|member| !after.contains(member));
        if !is_signed || !removes_member {
            return None;
        }

        Some(Self {
            id: recovery_id(changes, &after)?,
            seq: changes.first()?.proof.index,
            before,
            after,
        })
    }

    /// Extends the ID to the first node that joins. The recovered node approves that one alone, so
    /// it could otherwise show an auditor other members under the ID that the operator confirms.
    fn include_second_member(&mut self, policy: &Policy, batch: &[Receipt]) {
        let members = policy.members().unwrap_or_default();
        if self.after.len() == 1
            && members.len() > 1
            && let Some(id) = recovery_id(batch, &members)
        {
            self.id = id;
            self.after = members;
        }
    }

    /// Returns the size of the last checkpoint that the earlier members signed, if this is a restore.
    ///
    /// The restored node may have sealed once before it changed the members. Those entries took the
    /// places of lost ones, so whoever saw the lost ones must know where the histories part.
    async fn restored_size(&self, cluster: &Source, policy: &Policy) -> Option<TreeSize> {
        if self.before.iter().any(|member| self.after.contains(member)) {
            return None;
        }

        let earlier = policy.with_members(&self.before)?;
        let mut seq = self.seq;
        for _ in 0..2 {
            let page = cluster.entries(seq).await.ok()?;
            seq = Entry::parse(page.first()?).ok()?.subject_prev?;
            let size = seq.size_including()?;
            if let Some(note) = cluster.stored_note(size).await.ok()?
                && earlier
                    .check(&Note::parse(&note).ok()?)
                    .accepted()
                    .is_some()
            {
                return Some(size);
            }
        }
        None
    }

    /// Returns the policy with the new members as its quorum, and the earlier ones as former up to
    /// the size `end`.
    fn apply(&self, policy: &Policy, end: TreeSize) -> anyhow::Result<Policy> {
        let former = former_line(end, &self.before)?;
        let policy = policy
            .with_members(&self.after)
            .with_context(|| format!("the policy has no room for {self}"))?;

        // A change just before the recovery has left a line that reaches as far.
        if policy.former_at(end).is_some() {
            return Ok(policy);
        }
        policy
            .with_lines(&former)
            .map_err(|error| anyhow!("cannot add the former members: {}", error.problem))
    }
}

impl FollowedPolicy {
    pub fn newest_id(&self) -> Option<String> {
        self.recoveries.last().map(|recovery| recovery.id.clone())
    }

    /// Fails unless the owner of `trusted` named each recovery, and gives up no safety by it.
    pub fn require_accepted(&self, trusted: &Policy, ids: &[String]) -> anyhow::Result<()> {
        ensure!(
            self.policy.required_nodes() > 1 || trusted.required_nodes() < 2,
            "the recovered cluster has one node, whose cosignature alone would be enough: add \
             nodes with `candor cluster add`, then write the policy"
        );

        let is_unknown = |id: &&String| self.recoveries.iter().all(|recovery| recovery.id != **id);
        if let Some(id) = ids.iter().find(is_unknown) {
            return Err(anyhow!(
                "this cluster has no recovery `{id}` that the policy lacks: check the ID, and that \
                 you reach the cluster whose operator gave it to you"
            ));
        }

        match self
            .recoveries
            .iter()
            .find(|recovery| !ids.contains(&recovery.id))
        {
            Some(recovery) => Err(anyhow!(
                "the members that the policy trusts did not sign {recovery}. A thief of one \
                 node's keys could claim the same: confirm the ID with the cluster's operator, then \
                 add `--accept-recovery {}`",
                recovery.id
            )),
            None => Ok(()),
        }
    }
}

fn former_line(end: TreeSize, members: &[CosignerPublic]) -> anyhow::Result<String> {
    let key = |member: &CosignerPublic| {
        Ok(VerifierKey::for_cosigner(&member.name, &member.key)?.to_string())
    };
    let keys: Vec<_> = members.iter().map(key).collect::<anyhow::Result<_>>()?;
    Ok(format!("former {end} {}", keys.join(" ")))
}

/// Names the members of a recovery that was given up, so that clients set their checkpoints aside.
///
/// Their authority ends at size 1, which no checkpoint has.
pub fn with_abandoned(policy: &Policy, abandoned: &Policy) -> anyhow::Result<Policy> {
    let Some(members) = abandoned.members() else {
        return Ok(policy.clone());
    };
    let line = former_line(TreeSize(1), &members)?;

    let text = policy.to_text();
    let mut lines: Vec<_> = text
        .lines()
        .filter(|line| !line.starts_with("former 1 "))
        .collect();
    let first_former = lines.iter().position(|line| line.starts_with("former "));
    lines.insert(first_former.unwrap_or(lines.len()), &line);
    Ok(Policy::parse(&(lines.join("\n") + "\n"))?)
}

/// Removes the `former` lines that `trusted` lacks, if `is_unwanted` holds for their number of nodes.
///
/// A recovered node signs alone until others have joined. A line for that time would let it sign
/// any history of that size, for ever.
pub fn without_new_former_lines(
    policy: &Policy,
    trusted: &Policy,
    is_unwanted: impl Fn(usize) -> bool,
) -> anyhow::Result<Policy> {
    let text = policy.to_text();
    let trusted = trusted.to_text();
    let should_retain = |line: &&str| match line.strip_prefix("former ") {
        // The size comes first, and then one key for each node.
        Some(rest) if is_unwanted(rest.split(' ').skip(1).count()) => {
            trusted.lines().any(|known| known == *line)
        }
        _ => true,
    };
    let lines: Vec<_> = text.lines().filter(should_retain).collect();
    Ok(Policy::parse(&(lines.join("\n") + "\n"))?)
}
