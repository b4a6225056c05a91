//! `candor role`: grants, revokes and lists a tenant's roles.

use std::process::ExitCode;

use anyhow::ensure;
use candor_client::Client;
use candor_client::internal::owner;
use candor_ledger::escape::escaped;
use candor_ledger::internal::name_problem;
use candor_ledger::rules::roles::{NOW, Role, RoleChange, RoleEntry, Tenure};
use candor_records::record::view::seconds;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::common::entry_status::recorded_json;
use crate::common::output::{Lines, Output};
use crate::common::session::{self, Connection};

/// Name who may approve, evaluate, review, resolve, retract and lift holds.
///
/// Roles are recorded in the ledger, and apply from then on. Once a role has been granted to
/// anybody but an invited colleague, only its holders have that duty. A change needs a token of the
/// tenant with the right `write`, and either the role `administer` or the right `admin`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor role grant approve model-risk
  candor role revoke approve model-risk
  candor role list --all")]
pub(crate) struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Give an actor a role.
    Grant(ChangeArgs),
    /// Take a role from an actor. What the actor has done so far stays valid.
    Revoke(ChangeArgs),
    /// List who holds each role, since when, and who granted it.
    List {
        /// Also list the roles that were revoked.
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        connection: Connection,
    },
}

#[derive(Args)]
struct ChangeArgs {
    /// The role.
    #[arg(value_parser = role_parser())]
    role: Role,
    /// The actor of the holder's token, as `candor token whoami` shows it. It becomes permanent.
    #[arg(value_parser = parse_actor)]
    actor: String,
    #[command(flatten)]
    connection: Connection,
}

fn role_parser() -> impl TypedValueParser<Value = Role> {
    let names = Role::ALL.iter().copied().map(Role::name);
    PossibleValuesParser::new(names).try_map(|name| Role::named(&name).ok_or("unknown role"))
}

fn parse_actor(text: &str) -> Result<String, String> {
    match name_problem(text) {
        Some(problem) => Err(format!("the actor {problem}")),
        None => Ok(text.to_owned()),
    }
}

pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    session::block_on(async {
        match &args.command {
            Command::Grant(args) => Box::pin(grant(args, output)).await,
            Command::Revoke(args) => Box::pin(revoke(args, output)).await,
            Command::List { all, connection } => list(&connection.client()?, *all, output).await,
        }
    })
}

async fn connect_as_administrator(connection: &Connection) -> anyhow::Result<Client> {
    let client = connection.client()?;
    let given = connection.config.as_deref();
    match owner::administrator_config(given, &client, &[Role::Administer]).await? {
        Some(file) => Connection {
            config: Some(file),
            ..connection.clone()
        }
        .client(),
        None => Ok(client),
    }
}

async fn grant(args: &ChangeArgs, output: Output) -> anyhow::Result<ExitCode> {
    let ChangeArgs { role, actor, .. } = args;
    let client = connect_as_administrator(&args.connection).await?;
    let recorded = client.change_role(&RoleChange::grant(*role, actor)).await?;
    output.print(recorded_json(&recorded), || {
        format!("granted {role} to {actor} in entry {}", recorded.seq())
    })
}

async fn revoke(args: &ChangeArgs, output: Output) -> anyhow::Result<ExitCode> {
    let ChangeArgs { role, actor, .. } = args;
    let client = connect_as_administrator(&args.connection).await?;

    // A mistyped name must not look like a success, while the real holder keeps the role.
    let roles = client.roles().await?;
    ensure!(
        roles.holds(actor, *role, NOW),
        "`{actor}` does not hold the role `{role}`: see `candor role list`"
    );

    let change = RoleChange::revoke(*role, actor);
    let recorded = client.change_role(&change).await?;
    if roles.holders(*role).len() == 1 {
        eprintln!("warning: nobody holds the role `{role}` now, and it stays reserved");
    }
    output.print(recorded_json(&recorded), || {
        format!("revoked {role} from {actor} in entry {}", recorded.seq())
    })
}

async fn list(client: &Client, with_revoked: bool, output: Output) -> anyhow::Result<ExitCode> {
    let roles = client.roles().await?;
    let mut tenures = roles.tenures();
    tenures.retain(|tenure| with_revoked || tenure.revoked.is_none());

    let fields = json!({ "roles": tenures.iter().map(to_json).collect::<Vec<_>>() });
    output.print(fields, || {
        if tenures.is_empty() {
            return "nobody holds a role".to_owned();
        }

        let width = tenures.iter().map(|tenure| tenure.holder.len()).max();
        let width = width.unwrap_or_default();
        let mut text = Lines::default();
        for tenure in &tenures {
            let Tenure { role, holder, .. } = tenure;
            let granted = describe(tenure.granted);
            let revoked = tenure
                .revoked
                .map(|entry| format!(", revoked {}", describe(entry)))
                .unwrap_or_default();
            text.push(format_args!(
                "{role:10}  {holder:width$}  granted {granted}{revoked}"
            ));
        }
        text.into_text()
    })
}

fn describe(entry: &RoleEntry) -> String {
    format!("{} by {}", seconds(entry.time), escaped(&entry.actor))
}

fn to_json(tenure: &Tenure<'_>) -> Value {
    let entry_json = |entry: &RoleEntry| {
        let time = entry.time.to_string();
        json!({ "entry": entry.seq.0, "time": time, "by": entry.actor })
    };
    json!({
        "role": tenure.role.name(),
        "actor": tenure.holder,
        "granted": entry_json(tenure.granted),
        "revoked": tenure.revoked.map(entry_json),
    })
}
