//! `candor token`: tokens that are recorded in the ledger, and so are known to every node.

mod create;
mod describe;
mod directory;
pub(crate) mod last_admin;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use candor_client::Caller;
use candor_client::access::messages::{Token, TokenStatus};
use candor_client::internal::{ClientExt as _, owner};
use candor_ledger::escape::escaped;
use clap::{Args, Subcommand};
use serde_json::json;

use self::last_admin::Confirmation;
use crate::common::admin::{AdminFlags, time_after};
use crate::common::output::Output;
use crate::common::{duration, session};

/// Create, list, expire and revoke tokens.
///
/// Changes are recorded in the ledger and apply to all nodes. They need the right `admin`, and
/// `list` that or `operate`. The tokens in the nodes' token files can be listed, expired and revoked too.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor token create --for application --actor billing --out billing
  candor token create --tenant acme --actor support-bot --rights gateway --expires 90d
  candor token revoke --tenant acme --actor billing")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Create(Box<create::Arguments>),
    /// List the active tokens.
    List {
        /// List only this tenant's tokens.
        #[arg(long)]
        tenant: Option<String>,
        /// Include expired and revoked tokens.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        flags: AdminFlags,
    },
    /// Make a token expire, for example once its replacement is rolled out.
    ///
    /// A token's life can only be shortened.
    Expire {
        /// The token's ID, as `candor token list` shows it.
        id: String,
        /// Time that the token has left, such as `1h`. Default: none.
        #[arg(long = "in", value_name = "DURATION", value_parser = duration::parse_positive)]
        after: Option<Duration>,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        flags: AdminFlags,
    },
    /// Revoke tokens on all nodes. This cannot be undone.
    Revoke {
        /// The tokens' IDs, as `candor token list` shows them.
        #[arg(value_name = "ID", required_unless_present = "actor")]
        ids: Vec<String>,
        /// Revoke every token and certificate name of this actor.
        #[arg(long, conflicts_with = "ids")]
        actor: Option<String>,
        /// The actor's tenant. Needed if several tenants have an actor of that name.
        #[arg(long, requires = "actor", conflicts_with = "ids")]
        tenant: Option<String>,
        #[command(flatten)]
        confirmation: Confirmation,
        #[command(flatten)]
        flags: AdminFlags,
    },
    /// Show the tenant, actor and rights of your own token.
    Whoami {
        #[command(flatten)]
        flags: AdminFlags,
    },
}

pub(crate) fn run(mut args: Arguments, output: Output) -> anyhow::Result<ExitCode> {
    match &mut args.command {
        Command::Create(args) => args.flags.prefer(owner::ADMINISTRATOR),
        Command::Expire { flags, .. } | Command::Revoke { flags, .. } => {
            flags.prefer(owner::ADMINISTRATOR);
        }
        Command::List { .. } | Command::Whoami { .. } => {}
    }

    session::block_on(async {
        match &args.command {
            Command::Create(args) => create::run(args, output).await,
            Command::List { tenant, all, flags } => {
                list(tenant.as_deref(), *all, flags, output).await
            }
            Command::Expire {
                id,
                after,
                confirmation,
                flags,
            } => expire(id, *after, confirmation, flags, output).await,
            Command::Revoke {
                ids,
                actor,
                tenant,
                confirmation,
                flags,
            } => {
                let client = flags.client()?;
                let tokens = client.admin().tokens().await?;
                let ids = match actor {
                    Some(actor) => actor_token_ids(tokens.clone(), actor, tenant.as_deref())?,
                    None => ids.clone(),
                };
                confirmation.require(&tokens, |token| ids.contains(&token.id))?;

                client.admin().revoke_tokens(&ids).await?;
                output.print(json!({ "token_ids": ids }), || {
                    format!("revoked on all nodes: {}", escaped(&ids.join(", ")))
                })
            }
            Command::Whoami { flags } => {
                let caller = flags.client()?.whoami().await?;
                output.print(describe::caller_json(&caller), || describe::caller(&caller))
            }
        }
    })
}

async fn expire(
    id: &str,
    after: Option<Duration>,
    confirmation: &Confirmation,
    flags: &AdminFlags,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let client = flags.client()?;
    confirmation.require(&client.admin().tokens().await?, |token| token.id == id)?;

    let requested = after.map(time_after);
    let token = client.admin().expire_token(id, requested).await?;
    let expires = Caller::of(&token).expires.unwrap_or_default();
    let when = describe::time(expires);
    if requested.is_some_and(|requested| expires < requested) {
        bail!(
            "token {id} already expires at {when}, and its life cannot be extended: create a new one"
        );
    }

    let verb = if requested.is_some() {
        "expires"
    } else {
        "expired"
    };
    output.print(describe::token_json(&token), || {
        format!("token {id} {verb} at {when}")
    })
}

/// Returns the IDs of one actor's tokens. Actors of the same name in two tenants are unrelated.
fn actor_token_ids(
    mut tokens: Vec<Token>,
    actor: &str,
    tenant: Option<&str>,
) -> anyhow::Result<Vec<String>> {
    tokens.retain(|token| matches_tenant(token, tenant) && Caller::of(token).actor == actor);
    let mut tenants: Vec<_> = tokens
        .iter()
        .map(|token| Caller::of(token).tenant)
        .collect();
    tenants.dedup();

    match tenants.len() {
        0 => bail!("actor `{actor}` has no token: see `candor token list --all`"),
        1 => Ok(tokens.into_iter().map(|token| token.id).collect()),
        _ => bail!(
            "`{}` each have an actor `{actor}`: choose one with --tenant",
            tenants.join("`, `")
        ),
    }
}

async fn list(
    tenant: Option<&str>,
    all: bool,
    flags: &AdminFlags,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let mut tokens = flags.client()?.admin().tokens().await?;
    // Otherwise a mistyped name would look like a tenant whose tokens are all revoked.
    if let Some(name) = tenant
        && !tokens.iter().any(|token| matches_tenant(token, tenant))
    {
        eprintln!(
            "warning: no token, not even a revoked one, is of the tenant `{}`: check the name \
             with `candor ops tenant list`",
            escaped(name)
        );
    }

    tokens.retain(|token| matches_tenant(token, tenant) && (all || is_active(token)));
    let listed: Vec<_> = tokens.iter().map(describe::token_json).collect();
    output.print(json!({ "tokens": listed }), || describe::list(&tokens))
}

fn matches_tenant(token: &Token, tenant: Option<&str>) -> bool {
    tenant.is_none_or(|tenant| Caller::of(token).tenant == tenant)
}

fn is_active(token: &Token) -> bool {
    token.status() == TokenStatus::Active
}
