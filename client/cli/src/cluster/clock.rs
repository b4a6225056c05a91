//! `candor cluster accept-clock`.

use std::path::PathBuf;
use std::process::ExitCode;

use candor_client::internal::LedgerDirectory;
use candor_ledger::escape::escaped;
use candor_storage::file::parent;
use serde_json::json;

use super::Cluster;
use crate::common::output::{Lines, Output};

/// Sends the request to every member directly, because a cluster with wrong clocks may have no
/// leader.
pub(super) async fn accept(
    cluster: &Cluster,
    config: Option<PathBuf>,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let members = cluster.status().await?.members;
    let mut fields = Vec::new();
    let mut text = Lines::default();
    let mut code = ExitCode::SUCCESS;

    let mut was_unconfirmed = false;
    if let Some(directory) = config.as_deref().map(parent) {
        was_unconfirmed = directory.join(LedgerDirectory::START_UNCONFIRMED).exists();

        // The server of a directory follows this file.
        let marker = directory.join(LedgerDirectory::CLOCK_UNCONFIRMED);
        if marker.exists() {
            std::fs::remove_file(marker)?;
            was_unconfirmed = true;
        }
    }

    for node in members.into_iter().filter_map(|member| member.node) {
        let id = node.node_id;
        let accepted = cluster.operator(&node.client_address)?.accept_clock().await;
        let accepted = accepted.map_err(|error| error.to_string());
        match &accepted {
            Ok(Some(step_ms)) => text.push(format_args!(
                "node {id}: accepted a clock step of {:+} s",
                step_ms / 1_000
            )),
            Ok(None) => text.push(format_args!(
                "node {id}: no clock step to accept, and the time is confirmed"
            )),
            Err(error) => {
                code = ExitCode::FAILURE;
                text.push(format_args!("node {id}: {}", escaped(error)));
            }
        }

        let step_ms = accepted.clone().ok().flatten();
        let error = accepted.err();
        fields.push(json!({ "node_id": id, "step_ms": step_ms, "error": error }));
    }

    if was_unconfirmed && code == ExitCode::SUCCESS {
        let message = "the clock is confirmed, and scheduled retention and expiry go on";
        return output.print(json!({ "nodes": [], "confirmed": true }), || {
            message.to_owned()
        });
    }
    output.print(json!({ "nodes": fields }), || text.into_text())?;
    Ok(code)
}
