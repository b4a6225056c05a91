//! `candor cluster policy --trust`: brings an auditor's policy up to date.

use std::path::Path;

use anyhow::{Context as _, anyhow};
use candor_client::{AnchorOptions, Error};
use candor_ledger::anchoring::AuditOptions;
use candor_ledger::policy::Policy;
use candor_ledger::signature::KeySet;
use candor_services::recovery;

use super::Cluster;

/// The recoveries that the policy's owner accepts.
#[derive(Clone, Copy)]
pub(super) enum Acceptance<'a> {
    ById(&'a [String]),
    /// The newest, which the owner has just carried out, and these earlier ones.
    Own(&'a [String]),
}

pub(super) struct Updated {
    pub(super) text: String,
    /// The ID of the newest recovery that was accepted.
    pub(super) recovery: Option<String>,
}

/// The cluster is not the one that a policy is for.
#[derive(Debug)]
pub(super) struct DoesNotFollow(String);

impl std::fmt::Display for DoesNotFollow {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns the policy that follows from `text`, which is the contents of the file `path`.
pub(super) async fn update(
    cluster: &Cluster,
    path: &Path,
    text: &str,
    current_only: bool,
    acceptance: Acceptance<'_>,
) -> anyhow::Result<Updated> {
    let path = path.display();
    let trusted = Policy::parse(text).with_context(|| format!("cannot use `{path}`"))?;
    let refusal = || {
        let changes = match trusted.retired_algorithms().next() {
            Some(_) => "changes whose signatures still count under its `retire` lines",
            None => "signed changes",
        };
        DoesNotFollow(format!(
            "the current policy does not follow from `{path}` through {changes}: compare it with a \
             copy from a source you trust"
        ))
    };

    // The leader is asked, because a lagging node may lack a change.
    let (address, leader) = cluster.find_leader().await?;
    let reported = Policy::parse(&leader.policy().await?)?;
    let origin = shared_origin(&trusted, &reported).with_context(refusal)?;
    let connect = |policy: &Policy| cluster.client(std::slice::from_ref(&address), policy, origin);

    let mut changes = Vec::new();
    if trusted.members().is_some() && trusted.members() != reported.members() {
        let client = connect(&reported)?;
        let checkpoint = client.checkpoint(None).await?;
        changes = client.membership_changes(&checkpoint).await?;
    }

    let followed = recovery::follow_cluster(&cluster.source()?, &trusted, &changes).await?;
    let newest = followed.newest_id();
    let accepted_recoveries = match acceptance {
        Acceptance::ById(ids) => ids.to_vec(),
        Acceptance::Own(earlier) => [earlier, newest.as_slice()].concat(),
    };
    let is_recovered = !followed.recoveries.is_empty();
    if is_recovered {
        followed.require_accepted(&trusted, &accepted_recoveries)?;
    } else if !accepted_recoveries.is_empty() {
        eprintln!("warning: --accept-recovery is ignored: no recovery is newer than `{path}`");
    }

    // Witnesses cosign a recovered ledger only once they have the policy that is written here.
    let client = connect(if is_recovered {
        &followed.policy
    } else {
        &trusted
    })?;

    let mut audit = AuditOptions::default();
    audit.timestamps = Some(candor_audit::timestamp::verify);
    let anchors = AnchorOptions::default().wait(cluster.timeout);
    let update = match client.update_policy(&anchors, &audit).await {
        Err(Error::Unproven { problem, .. }) => return Err(anyhow!(problem).context(refusal())),
        Err(error @ Error::NotWitnessed { .. }) => {
            let context = format!("the witnesses of `{path}` do not cover the update");
            return Err(anyhow!(error).context(context));
        }
        update => update?,
    };

    for recovery in &followed.recoveries {
        eprintln!("accepted {recovery}");
    }

    let exception = if is_recovered {
        ", apart from what you accepted"
    } else {
        ""
    };
    eprintln!("verified: the current policy follows from `{path}`{exception}");
    if update.pinned_genesis {
        eprintln!(
            "pinned the genesis entry: evidence that lacks it needs `candor evidence renew`, or the \
             old policy"
        );
    }

    let mut policy = if current_only {
        recovery::without_new_former_lines(&update.policy, &trusted, |_| true)?
    } else {
        update.with_former
    };
    if is_recovered && let Some(name) = trusted.witnessed() {
        policy = policy.with_lines(&format!("witnessed {name}"))?;
    }
    Ok(Updated {
        text: policy.to_text(),
        recovery: newest,
    })
}

/// Returns the log of the reported policy, unless the trusted one is for other logs.
fn shared_origin<'a>(trusted: &Policy, reported: &'a Policy) -> Option<&'a str> {
    reported
        .keysets()
        .iter()
        .map(KeySet::origin)
        .find(|origin| {
            trusted
                .keysets()
                .iter()
                .any(|keyset| keyset.origin() == *origin)
        })
}

/// Warns about a policy that one compromised machine can meet.
pub(super) fn warn_if_one_node_suffices(text: &str) {
    if Policy::parse(text).is_ok_and(|policy| policy.required_nodes() < 2) {
        eprintln!(
            "warning: this policy accepts the cosignature of one node. After a recovery, add nodes \
             first, and pass the earlier policy to --trust (docs/operate/recovery.md)"
        );
    }
}
