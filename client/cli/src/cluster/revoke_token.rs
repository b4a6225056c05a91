//! `candor cluster revoke-token`.

use std::path::PathBuf;
use std::process::ExitCode;

use candor_client::operator::messages::RevokeTokenRequest;
use clap::Args;
use serde_json::json;

use super::Cluster;
use crate::common::output::{Lines, Output};
use crate::common::session::read_text;

#[derive(Args)]
pub(super) struct RevokeArgs {
    /// Revoke every token and certificate name of this actor, in the ledger or the leader's token file.
    #[arg(long, required_unless_present = "token")]
    actor: Option<String>,
    /// Limit --actor to this tenant.
    #[arg(long, requires = "actor")]
    tenant: Option<String>,
    /// Revoke the token in this file.
    #[arg(long, value_name = "FILE", conflicts_with = "actor")]
    token: Option<PathBuf>,
}

pub(super) async fn revoke(
    cluster: &Cluster,
    args: RevokeArgs,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let token = args.token.as_deref().map(read_text).transpose()?;
    let request = RevokeTokenRequest {
        token: token.unwrap_or_default().trim().to_owned(),
        actor: args.actor.unwrap_or_default(),
        tenant: args.tenant.unwrap_or_default(),
    };
    let response = cluster.leader().await?.revoke_token(request).await?;

    let ids = &response.token_ids;
    let unconfirmed = &response.unconfirmed_nodes;
    let fields = json!({ "token_ids": ids, "unconfirmed_nodes": unconfirmed });
    output.print(fields, || {
        let mut text = Lines::default();
        text.push(format_args!(
            "revoked for the whole cluster: {}",
            ids.join(", ")
        ));
        for node in unconfirmed {
            text.push(format_args!(
                "node {node} did not confirm: it accepts the token until it runs this \
                     release and has caught up"
            ));
        }
        text.into_text()
    })
}
