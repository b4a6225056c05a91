//! The steps of a rotation. Each reads the cluster's state anew, so any of them can be repeated.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_admin::Cluster;
use candor_client::operator::messages::{
    GetKeysResponse, InstallKeysRequest, Node, RotateKeysRequest, RotateKeysResponse,
};
use candor_client::{Error, Operator};
use candor_ledger::signature::SigningKeys;
use candor_node::cluster::keys::authorization::authorize;
use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::common::retry::{TransientError, retry};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Timeout for asking a node that may be down.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout of one request to the leader, which may be deposed while it waits for a checkpoint.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to wait for the nodes to delete the retired keys. They do so on their own.
const DELETION_TIMEOUT: Duration = Duration::from_secs(10);

/// A member, and its view of the keys if it responded.
pub(super) struct Member {
    pub(super) node: Node,
    pub(super) keys: Result<GetKeysResponse, Error>,
}

/// Asks every member that is not skipped about its keys. This needs no leader, because missing keys
/// may be the reason why there is none.
pub(super) async fn survey(cluster: &Cluster, skipped: &[u64]) -> anyhow::Result<Vec<Member>> {
    let quick = cluster.with_timeout_at_most(PROBE_TIMEOUT);
    let nodes = quick
        .status()
        .await?
        .members
        .into_iter()
        .filter_map(|member| member.node)
        .filter(|node| !skipped.contains(&node.node_id));

    let requests = nodes.map(async |node| {
        let keys = quick.operator(&node.client_address)?.keys().await;
        let id = node.node_id;
        let address = &node.client_address;
        ensure!(
            keys.as_ref().ok().is_none_or(|keys| keys.node_id == id),
            "a different node is running at `{address}`, the address of node {id}"
        );
        Ok(Member { node, keys })
    });
    join_all(requests).await.into_iter().collect()
}

/// Returns the view of the member that knows the most rotations.
pub(super) fn newest_view(members: &[Member]) -> anyhow::Result<&GetKeysResponse> {
    let views = members
        .iter()
        .filter_map(|member| member.keys.as_ref().ok());
    if let Some(view) = views.max_by_key(|view| applied_steps(view)) {
        return Ok(view);
    }

    match members.iter().find_map(|member| member.keys.as_ref().err()) {
        Some(error) => Err(error.clone().into()),
        None => {
            bail!("no member is left to ask: the cluster is not initialized, or all are skipped")
        }
    }
}

/// Counts the steps of all rotations that a node has applied.
fn applied_steps(view: &GetKeysResponse) -> usize {
    let retired = view.keysets.iter().filter(|set| set.last_size.is_some());
    view.keysets.len() + retired.count()
}

/// Whether the ledger names these keys, in force or retired.
pub(super) fn is_in_ledger(view: &GetKeysResponse, keys: &SigningKeys) -> bool {
    let id = keys.key_set().id();
    view.keysets.iter().any(|set| set.keyset_id == id[..])
}

/// Whether a node still has the secret keys of a set from before `newest`.
pub(super) fn holds_retired_keys(view: &GetKeysResponse, newest: &[u8; 32]) -> bool {
    view.keysets
        .iter()
        .map(|set| &set.keyset_id)
        .take_while(|id| **id != newest[..])
        .any(|id| view.held.contains(id))
}

/// One rotation of one cluster.
pub(super) struct Rotation<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) current: Option<SigningKeys>,
    pub(super) next: SigningKeys,
    pub(super) reason: &'a str,
    pub(super) skipped: &'a [u64],
}

impl Rotation<'_> {
    /// Installs the next keys on the members, and puts them in force.
    pub(super) async fn attempt(&self) -> anyhow::Result<RotateKeysResponse> {
        let members = survey(self.cluster, self.skipped).await?;
        let newest = newest_view(&members)?;
        let is_committed = is_in_ledger(newest, &self.next);

        let installations = members.iter().map(async |member| {
            let id = member.node.node_id;
            match &member.keys {
                Ok(view) => self.install_on(&member.node, view, newest).await,
                // Once the ledger names the keys, an absent node must not hold up the rest.
                Err(Error::Unavailable { .. }) if is_committed => Ok(()),
                Err(error @ Error::Unavailable { .. }) => {
                    let hint = format!("start it, or rotate without it with `--skip-node {id}`");
                    Err(anyhow::Error::new(error.clone()).context(hint))
                }
                Err(error) => Err(error.clone().into()),
            }
            .with_context(|| format!("cannot install the keys on node {id}"))
        });
        join_all(installations)
            .await
            .into_iter()
            .collect::<anyhow::Result<()>>()?;

        let quick = self.cluster.with_timeout_at_most(LEADER_TIMEOUT);
        let leader = quick
            .leader()
            .await
            .map_err(|error| TransientError(error.to_string()))?;
        let request = RotateKeysRequest {
            keyset_id: self.next.key_set().id().to_vec().into(),
            authorization: self.authorization().into(),
            reason: self.reason.to_owned(),
            skipped_nodes: self.skipped.to_vec(),
        };
        Ok(leader.rotate_keys(request).await?)
    }

    /// Installs and tests the next keys on a node. `view` is that node's, and `newest` that of the
    /// member that knows the most rotations.
    async fn install_on(
        &self,
        node: &Node,
        view: &GetKeysResponse,
        newest: &GetKeysResponse,
    ) -> anyhow::Result<()> {
        let operator = self.cluster.operator(&node.client_address)?;
        let installed = async {
            // A node that missed the previous rotation needs its keys to check the authorization.
            if let Some(current) = &self.current
                && !is_in_ledger(view, &self.next)
                && !view.held.iter().any(|id| *id == current.key_set().id()[..])
            {
                install(&operator, current, Vec::new()).await?;
            }
            install(&operator, &self.next, self.authorization()).await?;
            operator.test_keys(self.next.key_set().id()).await
        };

        match installed.await {
            Err(error) if applied_steps(view) < applied_steps(newest) => {
                Err(TransientError(format!("it has not caught up: {error}")).into())
            }
            installed => Ok(installed?),
        }
    }

    /// Returns the current keys' authorization of the next ones. Without `--current` it is empty.
    fn authorization(&self) -> Vec<u8> {
        match &self.current {
            Some(current) => authorize(current, self.next.key_set()),
            None => Vec::new(),
        }
    }

    /// Waits until the members that respond have deleted the retired keys. Returns their last views.
    pub(super) async fn wait_for_deletion(&self) -> anyhow::Result<Vec<Member>> {
        let deadline = Instant::now() + DELETION_TIMEOUT;
        let next = self.next.key_set().id();
        loop {
            let survey = async || survey(self.cluster, self.skipped).await;
            let members = retry(deadline, survey).await?;
            let mut views = members
                .iter()
                .filter_map(|member| member.keys.as_ref().ok());
            if !views.any(|view| holds_retired_keys(view, &next)) || Instant::now() >= deadline {
                return Ok(members);
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

async fn install(node: &Operator, keys: &SigningKeys, authorization: Vec<u8>) -> Result<(), Error> {
    let request = InstallKeysRequest {
        secret_keys: String::clone(&keys.to_secret_text()),
        authorization: authorization.into(),
    };
    node.install_keys(request).await
}
