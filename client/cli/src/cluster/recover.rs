//! `candor cluster recover`: from one recovered node to a cluster with a policy.

use std::path::Path;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, bail, ensure};
use candor_services::recovery::with_comments;
use serde_json::json;
use tokio::time::Instant;

use super::policy::{self, Acceptance};
use super::{Cluster, POLL_INTERVAL, add, fetch_identity, member_from_identity, start_deadline};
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

    let updated = policy::update(cluster, trust, &trusted, false, Acceptance::Own(earlier)).await?;
    let text = with_comments(&updated.text, &trusted);
    if text != trusted {
        // A backup that ends before the recovery verifies only under the old policy.
        let mut old = trust.as_os_str().to_owned();
        old.push(".before-recovery");
        write_file(Path::new(&old), trusted.as_bytes())?;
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
