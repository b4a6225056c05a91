//! `candor cluster policy --trust`: brings an auditor's policy up to date.

use std::path::Path;

use anyhow::{Context as _, anyhow};
use candor_client::{AnchorOptions, Client, Error};
use candor_ledger::anchoring::AuditOptions;
use candor_ledger::policy::Policy;
use candor_ledger::signature::KeySet;

use super::{CALL_TIMEOUT, Cluster};

/// Returns the policy that follows from `text`, which is the contents of the file `path`.
pub(super) async fn update(
    cluster: &Cluster,
    (path, text): (&Path, &str),
    current_only: bool,
) -> anyhow::Result<String> {
    let path = path.display();
    let trusted = Policy::parse(text).with_context(|| format!("cannot use `{path}`"))?;
    let refused = || {
        let changes = match trusted.retired_algorithms().next() {
            Some(_) => "changes whose signatures still count under its `retire` lines",
            None => "signed changes",
        };
        format!(
            "the current policy does not follow from `{path}` through {changes}: compare it with a \
             copy from a source you trust"
        )
    };
    let client = client(cluster, &trusted).await?.with_context(refused)?;
    let mut audit = AuditOptions::default();
    audit.timestamps = Some(candor_audit::timestamp::verify);
    let anchors = AnchorOptions::default().wait(cluster.timeout);
    let update = match client.update_policy(&anchors, &audit).await {
        Err(Error::Unproven { problem, .. }) => return Err(anyhow!(problem).context(refused())),
        Err(error @ Error::NotWitnessed { .. }) => {
            let context = format!("the witnesses of `{path}` do not cover the update");
            return Err(anyhow!(error).context(context));
        }
        update => update?,
    };
    eprintln!("verified: the current policy follows from `{path}`");
    if update.pinned_genesis {
        eprintln!(
            "pinned the genesis entry: evidence that lacks it needs `candor evidence renew`, or the \
             old policy"
        );
    }
    let policy = if current_only {
        update.policy
    } else {
        update.with_former
    };
    Ok(policy.to_text())
}

/// Connects to the leader under the trusted policy, because a lagging node may lack a change.
/// Returns `None` if that policy is for other logs.
async fn client(cluster: &Cluster, trusted: &Policy) -> anyhow::Result<Option<Client>> {
    let (address, leader) = cluster.find_leader().await?;
    let reported = Policy::parse(&leader.policy().await?)?;
    let mut origins = reported.keysets().iter().map(KeySet::origin);
    let is_trusted = |origin: &&str| trusted.keysets().iter().any(|it| it.origin() == *origin);
    let Some(origin) = origins.find(is_trusted) else {
        return Ok(None);
    };
    let builder = Client::builder()
        .endpoint(cluster.uri(&address))
        .environment(cluster.environment()?)
        .token(&cluster.token)
        .timeout(cluster.timeout.min(CALL_TIMEOUT))
        .policy(trusted.to_text())
        .origin(origin)
        // The client reads no entry of any tenant, so the token's own does not matter.
        .tenant("operator");
    Ok(Some(builder.build()?))
}

/// Copies the comments of the old text into the new one, each above the line that it was above. Those
/// of lines that are gone come last.
pub(super) fn with_comments(new: &str, old: &str) -> String {
    let (mut blocks, mut block) = (Vec::new(), Vec::new());
    for line in old.lines().skip(1).filter(|line| !line.trim().is_empty()) {
        if line.trim_start().starts_with('#') {
            block.push(line);
        } else {
            blocks.push((identity(line), std::mem::take(&mut block)));
        }
    }
    let mut lines = Vec::new();
    for line in new.lines() {
        if let Some((_, comments)) = blocks.iter_mut().find(|(of, _)| *of == identity(line)) {
            lines.append(comments);
        }
        lines.push(line);
    }
    lines.extend(blocks.into_iter().flat_map(|(_, rest)| rest).chain(block));
    lines.join("\n") + "\n"
}

/// Returns the items of a line that stay the same when a policy is updated.
fn identity(line: &str) -> Vec<&str> {
    let count = match line.split_whitespace().next() {
        Some("keyset") => 6,
        Some("pin") => 3,
        _ => 2,
    };
    line.split_whitespace().take(count).collect()
}

#[cfg(test)]
mod tests {
    use super::with_comments;

    #[test]
    fn every_comment_of_the_auditor_stays_with_its_line() {
        let old = "candor-policy v1\n# confirmed by phone\nkeyset o 1 a b c\n\n# gone\nnode n1 k\n\
                   # two of three\ngroup  nodes 2 n1 n2 n3\n# the end\n";
        let new = "candor-policy v2\nkeyset o 1 a b c until 6\nkeyset o 1 d e f\n\
                   group nodes 2 n2 n3\n";
        assert_eq!(
            with_comments(new, old),
            "candor-policy v2\n# confirmed by phone\nkeyset o 1 a b c until 6\nkeyset o 1 d e f\n\
             # two of three\ngroup nodes 2 n2 n3\n# gone\n# the end\n"
        );
    }
}
