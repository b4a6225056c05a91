//! `candor cluster recover`: from one recovered node to a cluster with a policy.

use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, bail, ensure};
use candor_ledger::policy::Policy;
use candor_services::recovery::{with_abandoned, with_comments};
use serde_json::json;
use tokio::time::Instant;

use super::policy::{self, Acceptance, DoesNotFollow, Updated};
use super::{
    Cluster, POLL_INTERVAL, add, fetch_identity, kept_policies, member_from_identity,
    start_deadline,
};
use crate::common::output::{Output, write_file};
use crate::common::session::read_text;

/// Each step can be repeated, so a command that failed can be run again.
pub(super) async fn recover(
    cluster: &Cluster,
    trust: &Path,
    earlier: &[String],
    output: Output,
) -> anyhow::Result<ExitCode> {
    let trusted = read_text(trust)?;
    let mut voters = wait_for_recovered_node(cluster).await?;
    for address in &cluster.nodes {
        let node = cluster.operator(address)?;
        let identity = fetch_identity(&node, address, start_deadline(cluster)).await?;
        if !voters.contains(&member_from_identity(&identity)?.node_id) {
            voters = add::join(cluster, address).await?.voters;
        }
    }

    let updated = update_policy(cluster, trust, &trusted, earlier).await?;
    let text = with_comments(&updated.text, &trusted);
    if text != trusted {
        kept_policies::keep(trust, &trusted)?;
        write_file(trust, text.as_bytes())?;
    }
    render_deployment(trust)?;

    let fields = json!({ "voters": voters, "recovery": updated.recovery, "policy": trust });
    output.print(fields, || {
        let done = format!(
            "the cluster has the voters {voters:?}, and `{}` is its policy",
            trust.display()
        );
        match &updated.recovery {
            Some(id) => format!("{done}\ntell auditors and watchers: --accept-recovery {id}"),
            None => done,
        }
    })
}

/// Follows the current policy. If that is of a recovery which was given up, it follows a kept one.
async fn update_policy(
    cluster: &Cluster,
    trust: &Path,
    trusted: &str,
    earlier: &[String],
) -> anyhow::Result<Updated> {
    let acceptance = Acceptance::Own(earlier);
    let error = match policy::update(cluster, trust, trusted, false, acceptance).await {
        Err(error) if error.is::<DoesNotFollow>() => error,
        updated => return updated,
    };

    for (path, text) in kept_policies::read(trust)? {
        let mut updated = match policy::update(cluster, &path, &text, false, acceptance).await {
            Err(error) if error.is::<DoesNotFollow>() => continue,
            updated => updated?,
        };
        eprintln!(
            "this cluster does not continue the recovery of `{}`, which is given up",
            trust.display()
        );
        updated.text =
            with_abandoned(&Policy::parse(&updated.text)?, &Policy::parse(trusted)?)?.to_text();
        return Ok(updated);
    }
    Err(error)
}

/// Waits until the leader has finished its restore and sealed that. Returns the voters.
async fn wait_for_recovered_node(cluster: &Cluster) -> anyhow::Result<Vec<u64>> {
    let deadline = Instant::now() + cluster.timeout;
    loop {
        let node = cluster.leader().await?.status_with_alarms().await?;
        let members = node.status.members.iter();
        let is_recorded = members.clone().all(|member| member.cosigner);
        if is_recorded && !add::lacks_checkpoint(&node) {
            let voters = members.filter(|member| member.voter);
            let nodes = voters.filter_map(|member| member.node.as_ref());
            return Ok(nodes.map(|node| node.node_id).collect());
        }

        if Instant::now() >= deadline {
            bail!("the recovered node is not ready yet: see its log, and raise `--timeout`");
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Gives every host of a deployment the new policy, if `trust` is the operator's in one.
fn render_deployment(trust: &Path) -> anyhow::Result<()> {
    let trust = std::path::absolute(trust)?;
    let Some(deployment) = trust.ancestors().nth(2) else {
        return Ok(());
    };
    if !trust.ends_with("operator/policy") || !deployment.join("hosts").is_dir() {
        return Ok(());
    }

    let mut init = Command::new(std::env::current_exe()?);
    init.args(["ops", "init", "--folder"]).arg(deployment);
    let status = init.stdout(std::io::stderr()).status();
    ensure!(
        status.context("cannot run `candor ops init`")?.success(),
        "the cluster is recovered and the policy is written, but `candor ops init` failed"
    );
    Ok(())
}
