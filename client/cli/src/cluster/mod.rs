//! `candor cluster`: founding, status and membership.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use candor_client::operator::messages::{GetIdentityResponse, GetStatusResponse, Node};
use candor_client::{Operator, Surroundings, TlsFiles};
use candor_ledger::policy::Policy;
use clap::{Args, Subcommand};
use serde_json::json;
use tokio::time::Instant;

use crate::common::duration;
use crate::common::output::{Output, write_data};
use crate::common::session::{self, Connection, TlsFlags};

mod add;
mod clock;
mod init;
mod revoke_token;
mod status;

/// One look at a node that may be down.
const LOOK_TIMEOUT: Duration = Duration::from_secs(2);
/// One call: below the longest deadline that nodes accept by default, 60 s.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Elections, founding and catching up are looked at this often.
const LOOK_EVERY: Duration = Duration::from_millis(250);

#[derive(Args)]
pub(crate) struct Arguments {
    /// Client address of a node, `host:port`; for `init` give all of them. Default: the endpoints
    /// of the client configuration.
    #[arg(long = "node", global = true, value_name = "ADDRESS", value_parser = address)]
    nodes: Vec<String>,
    /// File with an operator's token, `-` for standard input. Default: `operator.token` beside the client configuration.
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Client configuration that fills in what is not given. Default: `$CANDOR_CONFIG`, else
    /// `./.candor-dev/client.toml`.
    #[arg(long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Give up after this long.
    #[arg(long, global = true, value_name = "SPAN", default_value = "30s",
          value_parser = duration::parse_positive)]
    timeout: Duration,
    #[command(flatten)]
    tls: TlsFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Accept the nodes' clocks as they are now, after a large step.
    ///
    /// Make sure that they are right: ledger time never goes back.
    AcceptClock,
    /// Add a node: the ledger names it, it catches up as a learner, then it votes.
    Add {
        /// Client address of the new node, `host:port`; it runs with the log's keys installed.
        #[arg(value_parser = address)]
        new: String,
    },
    /// Found a cluster: every node stores the same genesis before consensus starts. Prints the trust
    /// policy.
    Init {
        /// Write the trust policy (public keys only) here instead.
        #[arg(long, value_name = "FILE")]
        policy_out: Option<PathBuf>,
        /// The last checkpoint of a ledger that this one replaces. The genesis names it.
        #[arg(long, value_name = "FILE", requires = "cause")]
        former: Option<PathBuf>,
        /// Why that ledger ended.
        #[arg(long, value_name = "TEXT", requires = "former")]
        cause: Option<String>,
    },
    /// Tell all members that one of them is reached at another address.
    ///
    /// Change `advertise` (or `listen`) in its configuration and restart it before.
    Move {
        /// Its new client address, `host:port`.
        #[arg(value_parser = address)]
        to: String,
    },
    /// Print the present trust policy: clients and auditors check everything by it.
    Policy {
        /// Write it here instead.
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
        /// A policy that you trust. The present one must follow from it, by changes of members that
        /// the members before them signed. Without it, compare the output with another source.
        #[arg(long, value_name = "FILE")]
        trust: Option<PathBuf>,
        /// Leave out the `former` lines, with which the policy also verifies evidence from before
        /// the changes. Programs of earlier releases cannot read them.
        #[arg(long, requires = "trust")]
        present_only: bool,
    },
    /// Remove a node for ever; its number is not used again.
    Remove {
        /// Number of the node that leaves.
        id: u64,
    },
    /// Revoke tokens on every node, for ever, whatever the token files say.
    RevokeToken(revoke_token::RevokeArgs),
    /// Bring all nodes to one place in the log. Until a new entry comes, their `ledger/` folders are
    /// then the same, byte for byte.
    Settle,
    /// Show what a node sees of the cluster.
    Status,
    /// Hand leadership over.
    Transfer {
        /// Number of the node that is to lead. Default: the one that has most of the log.
        to: Option<u64>,
    },
    /// Put the newest rules of the ledger in force, once every node runs a program that knows them. An older
    /// program cannot join after that.
    Upgrade,
}

/// Does what an operator asked.
pub(crate) fn run(arguments: Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let (cluster, command) = arguments.resolve()?;
    session::block_on(async {
        match command {
            Command::AcceptClock => clock::accept(&cluster, output).await,
            Command::Add { new } => add::add(&cluster, &new, output).await,
            Command::Init {
                policy_out,
                former,
                cause,
            } => {
                let former = former
                    .zip(cause)
                    .map(|(note, cause)| init::former(&note, cause));
                let policy = init::init(&cluster, former.transpose()?).await?;
                hand_out(&policy, policy_out.as_deref())
            }
            Command::Move { to } => move_node(&cluster, &to, output).await,
            Command::Policy {
                out,
                trust,
                present_only,
            } => {
                let policy = policy(&cluster, trust.as_deref(), present_only).await?;
                hand_out(&policy, out.as_deref())
            }
            Command::Remove { id } => {
                let leader = cluster.leader().await?;
                let done = leader.remove_node(id).await?;
                let fields = json!({ "node_id": id, "seq": done.seq, "voters": done.voters });
                output.print(fields, || match done.seq {
                    0 => format!("node {id} was no member any more; voters {:?}", done.voters),
                    seq => format!(
                        "removed node {id} with entry {seq}; voters {:?}",
                        done.voters
                    ),
                })
            }
            Command::RevokeToken(args) => revoke_token::revoke(&cluster, args, output).await,
            Command::Settle => {
                let nodes = cluster.leader().await?.settle().await?;
                status::print_settled(&nodes, output)
            }
            Command::Status => {
                let status = cluster.status().await?;
                output.print(status::status_json(&status), || {
                    status::status_text(&status)
                })
            }
            Command::Transfer { to } => {
                let leader = cluster.leader().await?;
                let done = leader.transfer_leadership(to).await?;
                let fields = json!({ "leader_id": done.leader_id, "term": done.term });
                output.print(fields, || {
                    format!("node {} leads in term {}", done.leader_id, done.term)
                })
            }
            Command::Upgrade => {
                let done = cluster.leader().await?.upgrade_rules().await?;
                let fields = json!({ "rules": done.rules, "seq": done.seq });
                output.print(fields, || match done.seq {
                    Some(seq) => format!("rules {} are in force from entry {seq} on", done.rules),
                    None => format!("rules {} were in force already", done.rules),
                })
            }
        }
    })
}

async fn move_node(cluster: &Cluster, to: &str, output: Output) -> anyhow::Result<ExitCode> {
    let leader = cluster.leader().await?;
    let node = member_of(&cluster.to(to)?.identity().await?)?;
    leader.move_node(node.clone()).await?;
    let Node {
        node_id,
        peer_address,
        client_address,
        ..
    } = node;
    let fields = json!({ "node_id": node_id, "peer_address": peer_address,
                                     "client_address": client_address });
    output.print(fields, || {
        format!("node {node_id} is at {peer_address}, for clients at {client_address}")
    })
}

fn hand_out(policy: &str, path: Option<&Path>) -> anyhow::Result<ExitCode> {
    match path {
        Some(path) => std::fs::write(path, policy)
            .with_context(|| format!("cannot write `{}`", path.display()))?,
        None => write_data(policy.as_bytes(), false)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// The present policy, from the leader: a node that lags knows an older one.
async fn policy(
    cluster: &Cluster,
    trust: Option<&Path>,
    present_only: bool,
) -> anyhow::Result<String> {
    let leader = cluster.leader().await?;
    let Some(path) = trust else {
        return Ok(leader.policy().await?);
    };
    let trusted = Policy::parse(&session::text_of(path)?)
        .with_context(|| format!("cannot use `{}`", path.display()))?;
    let followed = if present_only {
        leader.policy_from(&trusted).await?
    } else {
        leader.policy_with_former(&trusted).await?
    };
    let followed = followed.with_context(|| {
        format!(
            "the present policy does not follow from `{}` by signed changes of members: compare it \
             with one from someone you trust",
            path.display()
        )
    })?;
    eprintln!("followed from `{}`", path.display());
    Ok(followed.to_text())
}

impl Arguments {
    fn resolve(self) -> anyhow::Result<(Cluster, Command)> {
        let connection = Connection {
            config: self.config,
            timeout: None,
            tls: self.tls,
        };
        let nodes = match self.nodes {
            nodes if nodes.is_empty() => {
                let settings = connection.file().context("no --node given")?;
                candor_client::Connection::read(&settings)?.endpoints
            }
            nodes => nodes,
        };
        let token_file = match self.token_file {
            Some(file) => file,
            None => connection
                .file()
                .context("no --token-file given")?
                .with_file_name("operator.token"),
        };
        let token = if token_file.as_os_str() == "-" {
            std::io::read_to_string(std::io::stdin()).context("cannot read the token")?
        } else {
            session::text_of(&token_file)?
        };
        let token = token.trim().to_owned();
        let config = connection.file().ok();
        Ok((
            Cluster {
                nodes,
                token,
                tls: connection.tls.files(config.as_deref())?,
                timeout: self.timeout,
            },
            self.command,
        ))
    }
}

/// `host:port`, or that as an `https://` or `http://` URL. Whatever is dialled gets the operator's token, so a
/// number or a name alone is refused before.
fn address(text: &str) -> Result<String, String> {
    let rest = ["https://", "http://"]
        .into_iter()
        .find_map(|scheme| text.strip_prefix(scheme));
    let rest = rest.unwrap_or(text);
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let (host, port) = rest.rsplit_once(':').unwrap_or_default();
    let is_host = !host.is_empty() && !host.contains(['/', '@']);
    match port.parse::<u16>() {
        Ok(1..) if is_host => Ok(text.to_owned()),
        _ => Err("want a client address, `host:port`".to_owned()),
    }
}

/// A cluster as an operator reaches it.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    /// Client addresses.
    pub(crate) nodes: Vec<String>,
    /// An operator's token.
    pub(crate) token: String,
    /// Where they speak TLS.
    pub(crate) tls: Option<TlsFiles>,
    /// For one command, all its calls together.
    pub(crate) timeout: Duration,
}

impl Cluster {
    /// A connection to one node.
    pub(crate) fn to(&self, address: &str) -> anyhow::Result<Operator> {
        let has_scheme = address.contains("://");
        // A cluster's nodes all speak TLS, or none does.
        let is_secured =
            self.tls.is_some() || self.nodes.iter().any(|node| node.starts_with("https://"));
        let uri = match (has_scheme, is_secured) {
            (true, _) => address.to_owned(),
            (false, true) => format!("https://{address}"),
            (false, false) => format!("http://{address}"),
        };
        let around = Surroundings::real();
        let around = match &self.tls {
            Some(files) => around.with_tls(files.clone())?,
            None => around,
        };
        Ok(Operator::within(
            around,
            &uri,
            Some(&self.token),
            self.timeout.min(CALL_TIMEOUT),
        )?)
    }

    /// The view of the first node that answers.
    pub(crate) async fn status(&self) -> anyhow::Result<GetStatusResponse> {
        let mut problem = anyhow::anyhow!("no node is named");
        for address in &self.nodes {
            match self.to(address)?.status().await {
                Ok(status) => return Ok(status),
                Err(error) => problem = error.into(),
            }
        }
        Err(problem)
    }

    /// The leader, waiting out an election.
    pub(crate) async fn leader(&self) -> anyhow::Result<Operator> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let mut problem = "no node knows one".to_owned();
            for address in &self.nodes {
                match self.leader_by(address).await {
                    Ok(Some(leader)) => return Ok(leader),
                    Ok(None) => {}
                    Err(error) => problem = error.to_string(),
                }
            }
            if Instant::now() + LOOK_EVERY >= deadline {
                bail!("no leader within {} s: {problem}", self.timeout.as_secs());
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// The leader as this node sees it, if that node agrees.
    async fn leader_by(&self, address: &str) -> anyhow::Result<Option<Operator>> {
        let quick = Self {
            timeout: self.timeout.min(LOOK_TIMEOUT),
            ..self.clone()
        };
        let status = quick.to(address)?.status().await?;
        if status.leader_id == Some(status.node_id) {
            return Ok(Some(self.to(address)?));
        }
        if status.leader_address.is_empty() {
            return Ok(None);
        }
        let of_leader = quick.to(&status.leader_address)?.status().await?;
        let agrees = of_leader.leader_id == Some(of_leader.node_id);
        Ok(if agrees {
            Some(self.to(&status.leader_address)?)
        } else {
            None
        })
    }
}

/// A node as a member: what it says of itself.
fn member_of(identity: &GetIdentityResponse) -> anyhow::Result<Node> {
    let node = identity.node.clone().filter(|node| node.node_id > 0);
    node.context("a node does not say its number")
}
