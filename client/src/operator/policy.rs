//! Brings an auditor's trust policy up to date, and trusts nothing but that policy to do so.

use candor_ledger::anchoring::{AuditOptions, OutsideProofs};
use candor_ledger::head::Head;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::policy::{GENESIS_SIZE, Policy};
use candor_ledger::receipt::Receipt;
use candor_ledger::signature::KeySet;
use candor_ledger::succession::PolicyFollower;
use candor_ledger::verify::verify_checkpoint;
use candor_macros::compiled_once;
use candor_proto::cluster_v1::{GetPolicyRequest, GetPolicyResponse};

use crate::anchor::AnchorOptions;
use crate::client::Client;
use crate::error::Error;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::Unproven;
use crate::transport::endpoint::NodeChannel;

/// A trust policy with the ledger's current keys and members.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct PolicyUpdate {
    /// The policy.
    pub policy: Policy,
    /// The same with a `former` line for the members before each change, so that it also verifies
    /// older files.
    pub with_former: Policy,
    /// Whether the genesis pin is new.
    pub pinned_genesis: bool,
}

impl Client {
    /// Returns this client's configured trust policy after all key rotations and membership
    /// changes, and with a genesis pin. Its other lines stay.
    ///
    /// Everything that is added must pass an audit under the configured policy. If that has a
    /// `witnessed` or a `retire` line, the token must be able to read heads and time stamps.
    ///
    /// # Errors
    /// [`Error::NotWitnessed`] if [`AnchorOptions::wait`] runs out, and [`Error::Unproven`] if the
    /// cluster's keys and members do not follow from the policy. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn update_policy(
        &self,
        anchors: &AnchorOptions,
        audit: &AuditOptions,
    ) -> Result<PolicyUpdate, Error> {
        let trusted = self.policy();
        let origin = self.origin();
        let reported = self.reported_policy().await?;
        let checkpoint = self.checkpoint(None).await?;
        let changes = if has_current_signers(trusted, &reported)
            && !trusts_retired_keys(trusted, &reported)
        {
            Vec::new()
        } else {
            self.membership_changes(&checkpoint).await?
        };

        // Witnesses are checked below, once for all changes.
        let mut follower = PolicyFollower::new(&trusted.without_witnessed());
        // A change from before the policy fails, because the policy does not list its signers.
        let mut last_refusal = String::new();
        for change in &changes {
            if let Err(refusal) = follower.follow(change) {
                last_refusal = format!(": {refusal}");
            }
        }
        if !has_current_signers(follower.policy(), &reported) {
            return Err(unproven(format!(
                "no signed changes lead to the cluster's keys and members{last_refusal}"
            )));
        }

        let genesis = trusted.genesis(origin).or(reported.genesis(origin));
        let pinned = |policy: &Policy| match genesis {
            Some(leaf) => policy.with_genesis(origin, leaf),
            None => policy.clone(),
        };
        let pinned_genesis = trusted.genesis(origin) != genesis;
        if follower.last().is_some() || pinned_genesis {
            self.audit_changes(&pinned(trusted), &checkpoint, &changes, anchors, audit)
                .await?;
        }

        let complete = |policy: &Policy| match trusted.witnessed() {
            Some(name) => pinned(policy).with_lines(&format!("witnessed {name}")),
            None => Ok(pinned(policy)),
        };
        let invalid = |error| unproven(format!("the updated policy is invalid: {error}"));
        Ok(PolicyUpdate {
            policy: complete(follower.policy()).map_err(invalid)?,
            with_former: complete(&follower.policy_with_former()).map_err(invalid)?,
            pinned_genesis,
        })
    }

    /// Requires that the genesis entry and all changes are in the history of a checkpoint, and that
    /// the policy accepts that checkpoint as far as the last change.
    async fn audit_changes(
        &self,
        policy: &Policy,
        checkpoint: &VerifiedCheckpoint,
        changes: &[Receipt],
        anchors: &AnchorOptions,
        audit: &AuditOptions,
    ) -> Result<(), Error> {
        let tree = Head::of(checkpoint.checkpoint());
        let mut trees: Vec<_> = changes.iter().map(receipt_tree).collect::<Result<_, _>>()?;
        let needed = trees
            .iter()
            .map(|tree| tree.size)
            .fold(GENESIS_SIZE, TreeSize::max);
        if let Some(leaf) = policy.genesis(&tree.origin) {
            trees.push(Head::new(&tree.origin, GENESIS_SIZE, leaf));
        }

        let mut proofs = OutsideProofs::default();
        if policy.witnessed().is_some() || policy.retired_algorithms().next().is_some() {
            let last = Seq(needed.0 - 1);
            let mut anchors = anchors.clone();
            if policy.witnessed().is_none() {
                anchors.wait = None;
            }
            proofs = self.anchors(&tree, last..=last, &anchors).await?.proofs;
        }

        proofs.links = self.links(&tree, &trees).await?;
        let note = checkpoint.note().encode();
        let verdict = verify_checkpoint(note.as_bytes(), changes, &proofs, needed, policy, audit);
        match (verdict.findings.last(), verdict.outside.caveats.first()) {
            (None, _) => Ok(()),
            (Some(finding), None) => Err(unproven(finding.to_string())),
            (Some(finding), Some(caveat)) => Err(unproven(format!("{finding}; {caveat}"))),
        }
    }

    /// Returns the policy that a node states. It is not verified.
    async fn reported_policy(&self) -> Result<Policy, Error> {
        let send = |channel: NodeChannel, _| {
            let request = channel.request(GetPolicyRequest::default());
            async move { channel.cluster().get_policy(request).await }
        };
        let parse = |_, _, response: GetPolicyResponse| async move {
            let policy = Policy::parse(&response.policy);
            Ok(policy.map_err(|_| Unproven::Missing("a valid policy"))?)
        };
        self.inner.read(None, send, parse).await
    }
}

/// Whether a policy has the keys in force and the members of the reported one. A quorum that is no
/// majority of nodes is its author's choice, and stays.
fn has_current_signers(policy: &Policy, reported: &Policy) -> bool {
    let in_force = reported.keysets().last();
    let members = policy.members();
    in_force.is_some_and(|keys| policy.keysets().contains(keys))
        && (members.is_none() || members == reported.members())
}

/// Whether a policy trusts a retired key set without a limit.
fn trusts_retired_keys(policy: &Policy, reported: &Policy) -> bool {
    let mut ids = policy.keysets().iter().map(KeySet::id);
    ids.any(|id| policy.last_size(&id).is_none() && reported.last_size(&id).is_some())
}

fn receipt_tree(change: &Receipt) -> Result<Head, Error> {
    Head::parse_prefix(&change.note().text).map_err(|error| unproven(error.to_string()))
}

fn unproven(problem: String) -> Error {
    Error::Unproven {
        endpoint: "the cluster".to_owned(),
        problem: Unproven::Succession(problem),
    }
}
