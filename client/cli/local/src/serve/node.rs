//! Runs the one node in this process, and initializes its ledger at the first start.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_admin::cluster::{CALL_TIMEOUT, Cluster};
use candor_client::operator::messages::GetStatusResponse;
use candor_client::operator::{Alarm, AlarmCode, NodeStatus};
use candor_client::{Client, Connection, KeyRing, Operator};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::ClusterId;
use candor_ledger::rules::RULES_NEWEST;
use candor_ledger::signature::SigningKeys;
use candor_macros::compiled_once;
use candor_node::commit::consensus::StartError;
use candor_node::data::store::StoreError;
use candor_node::data::wal::WalError;
use candor_node::env::gate::WriteGate;
use candor_node::node::NodeError;
use candor_node::process::{self, ProcessError};
use candor_services::secrets::read_secret;
use candor_storage::file;
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use super::host::{self, DirectoryHost};
use super::{ballast, defaults, layout, set_aside};
use crate::bootstrap::bootstrap_with;
use crate::provision::register_key;
use crate::{WAIT_TIMEOUT, member_from_identity};

const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A node that replays a rotation lacks the right key for a moment.
const KEY_WAIT: Duration = Duration::from_secs(10);

/// The running node, as its operator reaches it.
pub(super) struct Node {
    pub(super) cluster: Cluster,
    pub(super) operator: Operator,
    pub(super) gate: WriteGate,
}

/// Runs `work` once the node leads, and then stops the node.
pub(super) async fn run_during(
    work: impl AsyncFnOnce(&Node) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let settings = defaults::node_settings()?;
    candor_runtime::accept_clock();
    host::note_damage(false);
    // An empty node would sign a second history with the same keys.
    let has_data = settings
        .folder
        .read_dir()
        .is_ok_and(|mut files| files.next().is_some());
    ensure!(
        has_data || !Path::new(layout::POLICY).exists(),
        "the records in `{}` are missing: restore a backup with `candor restore` (docs/guides/serve.md)",
        settings.folder.display()
    );

    // A first start and a recovery must write before the node can serve anything.
    let gate = WriteGate::with_host(Arc::new(DirectoryHost(Handle::current())));
    if !Path::new(layout::POLICY).exists() || settings.folder.join("alone").exists() {
        gate.open();
    }

    let address = settings.config.listen.client.to_string();
    let (stop, stopped) = oneshot::channel::<()>();
    let stopped = async move {
        // Nothing is ever sent: dropping the sender is the signal.
        let _ = stopped.await;
    };
    let mut node = tokio::spawn(process::run_behind(Some(gate.clone()), settings, stopped));

    let work = async {
        let node = make_ready(&address, gate).await?;
        tokio::select! {
            outcome = Box::pin(work(&node)) => outcome,
            () = Box::pin(set_aside::watch()) => unreachable!("it never returns"),
        }
    };
    let outcome = tokio::select! {
        outcome = work => outcome,
        ended = &mut node => {
            ended?.map_err(explain)?;
            bail!("the node stopped unexpectedly")
        }
    };

    drop(stop);
    node.await?.map_err(explain)?;
    outcome
}

/// Replaces the advice for a member of a cluster with what the owner of a directory can do.
fn explain(error: ProcessError) -> anyhow::Error {
    let damage = match &error {
        ProcessError::Node(NodeError::Wal(WalError::Corrupt { file, offset, .. })) => {
            format!("`{file}` is damaged at byte {offset}")
        }
        ProcessError::Node(NodeError::Store(StoreError::MarkerLost { why })) => {
            format!("no marker can be read ({why})")
        }
        ProcessError::Node(NodeError::Store(error @ StoreError::Damaged { .. })) => {
            error.to_string()
        }
        ProcessError::Node(
            NodeError::Apply(_)
            | NodeError::Consensus(
                StartError::LogBehind { .. }
                | StartError::LogDiffers { .. }
                | StartError::LogPurged { .. }
                | StartError::Membership(_),
            )
            | NodeError::Genesis(_)
            | NodeError::Identity(_)
            | NodeError::State(_),
        ) if Path::new(layout::POLICY).exists() && !ballast::is_disk_full(&error) => {
            format!("the node cannot use its files ({error}). If they are damaged")
        }
        _ => return ballast::explain(error.into()),
    };
    host::note_damage(true);
    anyhow::anyhow!("{damage}: {}", host::remedy())
}

#[compiled_once]
async fn make_ready(address: &str, gate: WriteGate) -> anyhow::Result<Node> {
    let cluster = Cluster {
        nodes: vec![address.to_owned()],
        token: read_secret(Path::new(layout::OPERATOR_TOKEN))?
            .trim()
            .to_owned(),
        tls: Connection::read(Path::new(layout::OPERATOR_CLIENT))?.tls,
        timeout: CALL_TIMEOUT,
    };
    let operator = cluster.operator(address)?;

    // The node listens once it has recovered, which may take long.
    while TcpStream::connect(address).await.is_err() {
        sleep(POLL_INTERVAL).await;
    }
    let status = wait_for(&operator, |_| true).await?;

    let is_first_start = !Path::new(layout::POLICY).exists();
    if is_first_start && status.members.is_empty() {
        initialize(&operator).await?;
    }

    let status = wait_for(&operator, is_serving).await?;
    update_address(&operator, &status, address).await?;

    if is_first_start {
        let policy = operator.policy().await?;
        register_key(&owner_client(&cluster, address, &policy)?).await?;
        file::replace(Path::new(layout::POLICY), policy)?;
    }
    Ok(Node {
        cluster,
        operator,
        gate,
    })
}

/// Other alarms, such as a full disk, do not pass by themselves, and are reported by the calls.
fn is_serving(node: &NodeStatus) -> bool {
    use AlarmCode::{NoCheckpoint, NoLeader, NotInitialized, Restoring};

    let mut codes = node.alarms.iter().filter_map(|alarm| alarm.code);
    !codes.any(|code| matches!(code, NotInitialized | NoLeader | NoCheckpoint | Restoring))
}

async fn initialize(operator: &Operator) -> anyhow::Result<()> {
    let keys = SigningKeys::parse_secret_text(&read_secret(Path::new(layout::LOG_KEY))?)?;
    let keys = keys.key_set();

    // Derived from the random origin, so that the start after an interrupted one offers the
    // genesis that the node has stored.
    let digest = sha3_256(keys.origin().as_bytes());
    let id = digest
        .first_chunk()
        .expect("invariant: a digest is longer than an ID");
    let operators = std::slice::from_ref(operator);
    bootstrap_with(
        operators,
        keys,
        ClusterId(*id),
        None,
        RULES_NEWEST,
        defaults::PARAMS,
    )
    .await
}

/// Tells the membership about new ports, because `candor doctor` and backups look there.
async fn update_address(
    operator: &Operator,
    status: &GetStatusResponse,
    address: &str,
) -> anyhow::Result<()> {
    let mut members = status
        .members
        .iter()
        .filter_map(|member| member.node.as_ref());
    if members.any(|node| node.client_address == address) {
        return Ok(());
    }

    let node = member_from_identity(operator.identity().await?)?;
    let deadline = Instant::now() + WAIT_TIMEOUT;
    // A new leader refuses changes until it has committed an entry.
    while let Err(error) = operator.move_node(node.clone()).await {
        ensure!(
            Instant::now() < deadline,
            "cannot change the node's address: {error}"
        );
        sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns the client of `client.toml`, which cannot be read before the policy is stored.
fn owner_client(cluster: &Cluster, address: &str, policy: &str) -> anyhow::Result<Client> {
    let ring = KeyRing::parse_secret_text(&read_secret(Path::new(layout::TENANT_KEY))?)?;
    let builder = Client::builder()
        .endpoint(format!("https://{address}"))
        .tls(
            cluster
                .tls
                .clone()
                .context("the CA's certificate is not configured")?,
        )
        .tenant(layout::TENANT)
        .token(read_secret(Path::new(layout::CLIENT_TOKEN))?.trim())
        .key_ring(&ring)
        .policy(policy)
        .timeout(CALL_TIMEOUT);
    Ok(builder.build()?)
}

async fn wait_for(
    operator: &Operator,
    is_reached: impl Fn(&NodeStatus) -> bool,
) -> anyhow::Result<GetStatusResponse> {
    let started = Instant::now();
    let deadline = started + WAIT_TIMEOUT;
    loop {
        let problem = match operator.status_with_alarms().await {
            Ok(node) if is_reached(&node) => return Ok(node.status),
            Ok(NodeStatus { status, alarms, .. }) => {
                // The node has tried the backup by then.
                let is_damage = |alarm: &&Alarm| alarm.code == Some(AlarmCode::LedgerDamaged);
                if let Some(damage) = alarms.iter().find(is_damage)
                    && Path::new(layout::DAMAGED).exists()
                {
                    bail!("{}: {}", damage.message, host::remedy());
                }

                let is_wrong_key = |alarm: &&Alarm| {
                    matches!(
                        alarm.code,
                        Some(AlarmCode::CosignerKeyMismatch | AlarmCode::LogKeysMismatch)
                    )
                };
                if let Some(wrong) = alarms.iter().find(is_wrong_key)
                    && started.elapsed() > KEY_WAIT
                {
                    host::note_damage(true);
                    bail!(
                        "{}. If the key is damaged, {}, with `--key FILE`",
                        wrong.message,
                        host::remedy()
                    );
                }

                let is_disk_full = status.health.is_some_and(|health| health.disk_full);
                ensure!(
                    !is_disk_full || status.sealed_size > 0,
                    "the disk is too full for a new ledger: free some space, or lower \
                     `limits.disk_reserve_bytes` in `node.toml`"
                );
                status.trouble.join("; ")
            }
            Err(error @ candor_client::Error::Unavailable { .. }) => error.to_string(),
            Err(error) => return Err(error.into()),
        };

        ensure!(
            Instant::now() < deadline,
            "the node did not become ready: {problem}"
        );
        sleep(POLL_INTERVAL).await;
    }
}
