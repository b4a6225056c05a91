//! `candor cluster revoke-token`.

use std::path::PathBuf;
use std::process::ExitCode;

use candor_client::Caller;
use candor_client::access::messages::Token;
use candor_client::internal::token_hash;
use candor_client::operator::messages::RevokeTokenRequest;
use clap::Args;
use serde_json::json;

use super::Cluster;
use crate::common::output::{Lines, Output};
use crate::common::session::read_text;
use crate::token::last_admin::Confirmation;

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
    #[command(flatten)]
    confirmation: Confirmation,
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
    // A stolen token must be revocable even where nodes cannot list their tokens.
    let listed = async { anyhow::Ok(cluster.admin_client().await?.admin().tokens().await?) };
    match listed.await {
        Ok(tokens) => args
            .confirmation
            .require(&tokens, |token| is_selected(token, &request))?,
        Err(error) => {
            eprintln!("warning: cannot tell whether an administrator's token remains: {error:#}");
        }
    }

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

fn is_selected(token: &Token, request: &RevokeTokenRequest) -> bool {
    if request.token.is_empty() {
        let holder = Caller::of(token);
        return holder.actor == request.actor
            && (request.tenant.is_empty() || holder.tenant == request.tenant);
    }

    hex::encode(token_hash(&request.token)).starts_with(&token.id)
}
