//! `candor cluster`: initialization, status and membership changes.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use candor_admin::Cluster;
use candor_admin::cluster::{POLL_INTERVAL, PROBE_TIMEOUT};
use candor_client::operator::messages::{GetIdentityResponse, Node};
use candor_client::{Error, Operator};
use candor_services::recovery;
use clap::{Args, Subcommand};
use serde_json::json;
use tokio::time::Instant;
use tonic::transport::Uri;

use crate::common::duration;
use crate::common::output::{Output, write_data, write_file};
use crate::common::retry::retry;
use crate::common::session::{self, Connection, TlsFlags};

mod add;
mod clock;
mod init;
pub(crate) mod kept_policies;
mod policy;
mod recover;
mod revoke_token;
mod status;
mod third_parties;

const START_WAIT_MAX: Duration = Duration::from_secs(30);

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    cluster: ClusterFlags,
    #[command(subcommand)]
    command: Command,
}

#[derive(Args, Clone)]
pub(crate) struct ClusterFlags {
    /// Client address of a node. Repeatable; for `init`, list every node. Default: the endpoints in
    /// the client configuration.
    #[arg(long = "node", global = true, value_name = "HOST:PORT", value_parser = parse_address)]
    nodes: Vec<String>,
    /// File with an operator token, or `-` for standard input. Default: `operator.token` next to
    /// the client configuration.
    #[arg(long, global = true, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Client configuration file that supplies the defaults. Default: `$CANDOR_CONFIG`, then
    /// `./.candor-dev/client.toml`,
    /// then `./ledger`.
    #[arg(long, global = true, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Timeout for the command.
    #[arg(long, global = true, value_name = "DURATION", default_value = "30s",
          value_parser = duration::parse_positive)]
    timeout: Duration,
    #[command(flatten)]
    tls: TlsFlags,
}

#[derive(Subcommand)]
enum Command {
    /// Accept the nodes' current clocks after a large clock step.
    ///
    /// Check first that the clocks are correct: ledger time never moves backward.
    AcceptClock,
    /// Add a node to the cluster.
    ///
    /// The membership change is recorded in the ledger. The node catches up as a learner and is
    /// then promoted to voter.
    Add {
        /// Client address of the new node. It must be running, with the log keys installed.
        #[arg(value_parser = parse_address, value_name = "HOST:PORT")]
        new: String,
    },
    /// Initialize a new cluster and print its trust policy.
    ///
    /// Every node stores the same genesis before consensus starts.
    #[command(after_help = "\
Example:
  candor cluster init --node node-1:7401 --node node-2:7401 --node node-3:7401 \\
    --token-file operator.token --policy-out policy")]
    Init {
        /// Write the trust policy (public keys only) to this file instead of standard output.
        #[arg(long, value_name = "FILE")]
        policy_out: Option<PathBuf>,
        /// Last checkpoint of a ledger that this one replaces. It is recorded in the genesis.
        #[arg(long, value_name = "FILE", requires = "cause")]
        previous_checkpoint: Option<PathBuf>,
        /// Reason why the previous ledger ended.
        #[arg(long, value_name = "TEXT", requires = "previous_checkpoint")]
        cause: Option<String>,
    },
    /// Update a member's address.
    ///
    /// First change `advertise` (or `listen`) in the node's configuration and restart the node.
    Move {
        /// New client address of the member.
        #[arg(value_name = "HOST:PORT", value_parser = parse_address)]
        to: String,
    },
    /// Print the current trust policy, which clients and auditors verify against.
    Policy {
        /// Write the policy to this file instead of standard output.
        #[arg(long, value_name = "FILE")]
        out: Option<PathBuf>,
        /// Bring this trusted policy up to date, through signed membership changes and key
        /// rotations, and pin the genesis entry. Its other lines stay. If it requires witnesses,
        /// they must cover each change within --timeout, and the token also needs `audit-all`.
        /// Without this flag, compare the output with an independent source.
        #[arg(long, value_name = "FILE")]
        trust: Option<PathBuf>,
        /// Omit the `former` lines, which let the policy verify evidence from before the membership
        /// changes. Use it for a verifier that cannot read these lines.
        #[arg(long, requires = "trust")]
        current_only: bool,
        /// Follow the recovery with this ID, although the members in the trusted policy did not sign
        /// it. Without the flag, the command prints the ID and fails: confirm it with the cluster's
        /// operator. It does not wait for witnesses. Repeatable.
        #[arg(long, value_name = "ID", requires = "trust", value_parser = parse_recovery_id)]
        accept_recovery: Vec<String>,
        #[command(flatten)]
        outside: third_parties::OutsideArgs,
    },
    /// Complete a restore or a recovery: add the other nodes, and update the trust policy.
    ///
    /// The recovered node and the new ones must be running. If the policy is that of a deployment,
    /// `candor ops init` then hands it to every host.
    Recover {
        /// The policy from before the loss. It is replaced, and kept as `FILE.before-recovery`, or later with a number.
        #[arg(long, value_name = "FILE")]
        trust: PathBuf,
        /// Also follow an earlier recovery that the policy lacks, as `candor backup restore` did. Repeatable.
        #[arg(long, value_name = "ID", value_parser = parse_recovery_id)]
        accept_recovery: Vec<String>,
    },
    /// Remove a node permanently. Its ID is never reused.
    Remove {
        /// ID of the node to remove.
        #[arg(value_name = "NODE_ID")]
        id: u64,
    },
    /// Revoke tokens permanently on all nodes, overriding their token files.
    RevokeToken(revoke_token::RevokeArgs),
    /// Wait until all nodes have applied the same log index.
    ///
    /// Their `ledger/` directories are then byte-for-byte identical until the next entry is
    /// written.
    Settle,
    /// Show the cluster's status as seen by one node.
    Status,
    /// Transfer leadership to another node.
    Transfer {
        /// ID of the new leader. Default: the most up-to-date node.
        #[arg(value_name = "NODE_ID")]
        to: Option<u64>,
    },
    /// Activate the latest version of the ledger rules.
    ///
    /// Every node must run this version. Older nodes cannot join afterward, and older auditors and watchers cannot check later entries.
    Upgrade,
}

/// Runs `candor cluster`.
pub(crate) fn run(arguments: Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let connection = arguments.cluster.connection();
    let cluster = arguments.cluster.resolve()?;
    let command = arguments.command;

    session::block_on(async {
        match command {
            Command::AcceptClock => clock::accept(&cluster, connection.file().ok(), output).await,
            Command::Add { new } => add::add(&cluster, &new, output).await,
            Command::Init {
                policy_out,
                previous_checkpoint,
                cause,
            } => {
                let former = match previous_checkpoint.zip(cause) {
                    Some((note, cause)) => Some(init::read_former(&note, cause)?),
                    None => None,
                };
                let policy = init::init(&cluster, former).await?;
                write_policy(&policy, policy_out.as_deref())
            }
            Command::Move { to } => move_node(&cluster, &to, output).await,
            Command::Policy {
                out,
                trust,
                current_only,
                accept_recovery: ids,
                outside,
            } => {
                let policy =
                    fetch_policy(&cluster, trust.as_deref(), current_only, &ids, &outside).await?;
                write_policy(&policy, out.as_deref())
            }
            Command::Recover {
                trust,
                accept_recovery,
            } => recover::recover(&cluster, &trust, &accept_recovery, output).await,
            Command::Remove { id } => remove_node(&cluster, id, output).await,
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
                let response = leader.transfer_leadership(to).await?;
                let fields = json!({ "leader_id": response.leader_id, "term": response.term });
                output.print(fields, || {
                    format!(
                        "node {} is the leader in term {}",
                        response.leader_id, response.term
                    )
                })
            }
            Command::Upgrade => {
                let response = cluster.leader().await?.upgrade_rules().await?;
                let fields = json!({ "rules": response.rules, "seq": response.seq });
                output.print(fields, || match response.seq {
                    Some(seq) => format!(
                        "rules version {} is active from entry {seq}",
                        response.rules
                    ),
                    None => format!("rules version {} is already active", response.rules),
                })
            }
        }
    })
}

async fn remove_node(cluster: &Cluster, id: u64, output: Output) -> anyhow::Result<ExitCode> {
    // Right after a transfer, the new leader can change Raft's members before it can write to the
    // ledger. A repeated removal continues where the last one stopped.
    let remove = async || Ok(cluster.leader().await?.remove_node(id).await?);
    let response = retry(Instant::now() + cluster.timeout, remove).await?;

    let fields = json!({ "node_id": id, "seq": response.seq, "voters": response.voters });
    output.print(fields, || match response.seq {
        0 => format!(
            "node {id} was already removed; voters {:?}",
            response.voters
        ),
        seq => format!(
            "removed node {id} (entry {seq}); voters {:?}",
            response.voters
        ),
    })
}

async fn move_node(cluster: &Cluster, to: &str, output: Output) -> anyhow::Result<ExitCode> {
    let leader = cluster.leader().await?;
    let identity = fetch_identity(&cluster.operator(to)?, to, start_deadline(cluster)).await?;
    let node = member_from_identity(&identity)?;
    leader.move_node(node.clone()).await?;

    let Node {
        node_id,
        peer_address,
        client_address,
        ..
    } = node;
    let fields = json!({
        "node_id": node_id,
        "peer_address": peer_address,
        "client_address": client_address,
    });
    output.print(fields, || {
        format!("node {node_id} is at {peer_address} (peers) and {client_address} (clients)")
    })
}

/// Fetches a node's identity, retrying while the node is still starting.
async fn fetch_identity(
    operator: &Operator,
    address: &str,
    deadline: Instant,
) -> anyhow::Result<GetIdentityResponse> {
    loop {
        match operator.identity().await {
            Err(Error::Unavailable { .. }) if Instant::now() + POLL_INTERVAL < deadline => {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            response => return response.with_context(|| format!("node at `{address}`")),
        }
    }
}

/// Returns until when to wait for a node that was just started. A long `--timeout` is meant for
/// catching up, and must not delay the error about a mistyped address.
fn start_deadline(cluster: &Cluster) -> Instant {
    Instant::now() + cluster.timeout.min(START_WAIT_MAX)
}

fn write_policy(policy: &str, path: Option<&Path>) -> anyhow::Result<ExitCode> {
    match path {
        Some(path) => write_file(path, policy.as_bytes())?,
        None => write_data(policy.as_bytes())?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Fetches the current policy from the leader, because a lagging node may have an older one.
async fn fetch_policy(
    cluster: &Cluster,
    trust: Option<&Path>,
    current_only: bool,
    accepted_recoveries: &[String],
    outside: &third_parties::OutsideArgs,
) -> anyhow::Result<String> {
    let Some(path) = trust else {
        let reported = cluster.leader().await?.policy().await?;
        policy::warn_if_one_node_suffices(&reported);
        return outside.apply(reported);
    };

    let trusted = session::read_text(path)?;
    let acceptance = policy::Acceptance::ById(accepted_recoveries);
    let updated = policy::update(cluster, path, &trusted, current_only, acceptance).await?;
    Ok(recovery::with_comments(
        &outside.apply(updated.text)?,
        &trusted,
    ))
}

pub(crate) fn parse_recovery_id(text: &str) -> Result<String, &'static str> {
    let is_id = text.len() == 2 * recovery::ID_BYTES && hex::decode(text).is_ok();
    if !is_id {
        return Err("expected 32 hex digits: run the command without this flag to see the ID");
    }
    Ok(text.to_ascii_lowercase())
}

impl ClusterFlags {
    /// Returns the flags that select the client configuration.
    pub(crate) fn connection(&self) -> Connection {
        Connection {
            config: self.config.clone(),
            timeout: Some(self.timeout.min(candor_admin::cluster::CALL_TIMEOUT)),
            tls: self.tls.clone(),
        }
    }

    /// Reads the files that the flags name, and fills in the defaults.
    pub(crate) fn resolve(self) -> anyhow::Result<Cluster> {
        let connection = Connection {
            config: self.config,
            timeout: None,
            tls: self.tls,
        };
        let nodes = match self.nodes {
            nodes if nodes.is_empty() => {
                candor_client::internal::owner::find_config(connection.config.as_deref())
                    .context("no --node given")?;
                candor_client::Connection::read(&connection.file()?)?.endpoints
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
            session::read_text(&token_file)?
        };
        let token = token.trim().to_owned();

        let config = connection.file().ok();
        Ok(Cluster {
            nodes,
            token,
            tls: connection.tls.files(config.as_deref())?,
            timeout: self.timeout,
        })
    }
}

/// Parses `host:port`, optionally with an `https://` or `http://` prefix. The operator's token is
/// sent to this address, so a bare number or name is rejected before connecting.
fn parse_address(text: &str) -> Result<String, String> {
    let is_address = |uri: Uri| {
        let has_user = uri
            .authority()
            .is_some_and(|authority| authority.as_str().contains('@'));
        let is_http = matches!(uri.scheme_str(), None | Some("http" | "https"));
        is_http
            && !has_user
            && uri.host() != Some("")
            && uri.port_u16() > Some(0)
            && uri.path().len() <= 1
    };
    if !text.parse().is_ok_and(is_address) {
        return Err("expected a client address, `host:port`".to_owned());
    }
    Ok(text.to_owned())
}

/// Extracts the member description from a node's identity.
fn member_from_identity(identity: &GetIdentityResponse) -> anyhow::Result<Node> {
    identity
        .node
        .clone()
        .filter(|node| node.node_id > 0)
        .context("the node did not report its ID")
}
