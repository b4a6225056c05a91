//! Operator actions on a local cluster: initialization, status, membership changes and settling.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_admin::files::ClientFile;
use candor_client::Operator;
use candor_client::operator::is_settled;
use candor_client::operator::messages::{GetStatusResponse, SettledNode};
use candor_ledger::entry::ClusterId;
use candor_ledger::policy::Policy;
use tokio::time::Instant;

use super::cluster::Cluster;
use super::node::PROBE_TIMEOUT;
use super::process::POLL_INTERVAL;
use super::random::random;
use crate::bootstrap::bootstrap_with_rules;
use crate::{WAIT_TIMEOUT, member_from_identity};

/// The timeout for one operator request. Nodes accept deadlines of at most 60 s.
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(30);

impl Cluster {
    /// Initializes the cluster, waits until every node has its first checkpoint, and writes the
    /// trust policy and client configuration. All nodes must be running.
    ///
    /// # Errors
    /// Fails if a node rejects a step.
    pub async fn bootstrap(&mut self) -> anyhow::Result<ClusterId> {
        let operators = self
            .nodes()
            .map(|node| self.operator(node))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let id = ClusterId(random());
        bootstrap_with_rules(&operators, self.keys.key_set(), id, None, self.rules).await?;

        let deadline = Instant::now() + WAIT_TIMEOUT;
        for operator in &operators {
            while operator.status().await?.sealed_size == 0 {
                ensure!(
                    Instant::now() < deadline,
                    "timed out waiting for the first checkpoint"
                );
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }

        let first = operators
            .first()
            .context("a cluster needs at least one node")?;
        self.policy = first.policy().await?;
        let reported = Policy::parse(&self.policy)?;
        ensure!(
            reported
                .keysets()
                .iter()
                .any(|set| set.id() == self.keys.key_set().id()),
            "the nodes report a different key set than the one installed"
        );

        fs::write(self.root().join("policy"), &self.policy)?;
        fs::write(self.root().join("client.toml"), self.client_config()?)?;
        Ok(id)
    }

    fn client_config(&self) -> anyhow::Result<String> {
        let endpoints = self.nodes().map(|node| self.node(node).uri()).collect();
        let principal = self.principal("service-a")?;
        let token_file = format!("{}.token", principal.actor);

        let file = ClientFile {
            checkpoint_file: Some("checkpoint.note".into()),
            misbehaviour_dir: Some(".".into()),
            ..ClientFile::new(endpoints, &principal.tenant, token_file)
        };
        Ok(file.to_text())
    }

    /// Creates an operator client for a node.
    ///
    /// # Errors
    /// Fails if the client cannot be configured.
    pub fn operator(&self, node: u64) -> anyhow::Result<Operator> {
        self.node(node).operator(OPERATOR_TIMEOUT)
    }

    /// Returns a node's URI and the operator's token, for use after the `Cluster` is gone.
    ///
    /// # Errors
    /// Fails if there is no operator principal.
    pub fn operator_credentials(&self, node: u64) -> anyhow::Result<(String, String)> {
        let uri = self.node(node).uri();
        Ok((uri, self.principal("operator")?.token.clone()))
    }

    /// Returns a node's view of itself and the cluster.
    ///
    /// # Errors
    /// Fails if the node is unreachable.
    pub async fn status(&self, node: u64) -> anyhow::Result<GetStatusResponse> {
        Ok(self.node(node).operator(PROBE_TIMEOUT)?.status().await?)
    }

    /// Returns the node that reports itself as leader, waiting for an election if necessary.
    ///
    /// # Errors
    /// Fails if no leader is elected in time.
    pub async fn leader(&self) -> anyhow::Result<u64> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            // Two nodes may briefly both claim to lead; the higher term wins.
            let mut leader = None;
            for node in self.running() {
                if let Ok(status) = self.status(node).await
                    && status.leader_id == Some(node)
                {
                    leader = leader.max(Some((status.term, node)));
                }
            }

            if let Some((_, node)) = leader {
                return Ok(node);
            }
            ensure!(Instant::now() < deadline, "timed out waiting for a leader");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Adds a running node as a learner and promotes it once it has caught up.
    ///
    /// # Errors
    /// If the cluster refuses, or the node does not catch up.
    pub async fn add(&self, node: u64) -> anyhow::Result<()> {
        self.add_learner(node).await?;
        self.promote(node).await
    }

    /// Adds a running node as a learner: the first step of [`Cluster::add`].
    ///
    /// # Errors
    /// If the cluster refuses.
    pub async fn add_learner(&self, node: u64) -> anyhow::Result<()> {
        let joining = self.operator(node)?;
        let identity = member_from_identity(joining.identity().await?)?;
        let leader = self.operator(self.leader().await?)?;
        let leader_identity = leader.identity().await?;

        let members = leader
            .status()
            .await?
            .members
            .into_iter()
            .filter_map(|member| member.node)
            .collect();
        let stored_digest = joining
            .prepare_to_join(leader_identity.genesis.to_vec(), members)
            .await?;
        ensure!(
            stored_digest == leader_identity.genesis_digest,
            "the new node stored a different genesis body"
        );

        leader.add_node(identity).await?;
        Ok(())
    }

    /// Promotes a learner once it has caught up: the second step of [`Cluster::add`].
    ///
    /// # Errors
    /// If it does not catch up.
    pub async fn promote(&self, node: u64) -> anyhow::Result<()> {
        let leader = self.operator(self.leader().await?)?;
        let deadline = Instant::now() + WAIT_TIMEOUT;
        while let Err(error) = leader.promote_node(node).await {
            ensure!(
                Instant::now() < deadline,
                "cannot promote node {node}: {error}"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Removes a member. If it is the leader, it first hands over to `successor`.
    ///
    /// # Errors
    /// If the cluster keeps refusing.
    pub async fn remove(&self, node: u64, successor: u64) -> anyhow::Result<()> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        // A new leader needs a moment until it can write, and an election can come at any time.
        while let Err(error) = self.try_remove(node, successor).await {
            ensure!(
                Instant::now() < deadline,
                "cannot remove node {node}: {error}"
            );
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn try_remove(&self, node: u64, successor: u64) -> anyhow::Result<()> {
        if self.leader().await? == node {
            let leader = self.operator(node)?;
            leader.transfer_leadership(Some(successor)).await?;
        }

        let leader = self.operator(self.leader().await?)?;
        leader.remove_node(node).await?;
        Ok(())
    }

    /// Waits until all members' markers have the same index, size and head. All members must be
    /// running.
    ///
    /// # Errors
    /// Fails if they do not converge in time.
    pub async fn settle(&self) -> anyhow::Result<Vec<SettledNode>> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let leader = self.operator(self.leader().await?)?;
            let last_result = match leader.settle().await {
                Ok(nodes) if is_settled(&nodes) => return Ok(nodes),
                Ok(nodes) => format!("{nodes:?}"),
                Err(error) => error.to_string(),
            };

            if Instant::now() > deadline {
                bail!("the nodes did not settle: {last_result}");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use candor_node::api::tokens::Tokens;
    use candor_node::config::Config;

    use super::super::setup::Setup;
    use super::*;

    #[test]
    fn generated_files_are_valid_for_nodes_and_clients_and_can_be_reopened() {
        let outside = tempfile::tempdir().unwrap();
        let root = outside.path().join("cluster");
        let setup = || Setup::plain("candor").folder(&root).base_port(7_400);
        let cluster = setup().create().unwrap();
        let read = |name: &str| fs::read_to_string(root.join(name)).unwrap();
        for node in cluster.nodes() {
            let config = Config::parse(&read(&format!("node-{node}.toml"))).unwrap();
            let client = config.listen.client.to_string();
            assert_eq!(client, cluster.client_address(node));
        }

        let tokens = Tokens::parse(&read("tokens")).unwrap();
        let principal = tokens.principal(&read("service-a.token")).unwrap();
        assert_eq!(principal.actor, "service-a");
        fs::write(root.join("policy"), "candor-policy v1\n").unwrap();
        fs::write(root.join("client.toml"), cluster.client_config().unwrap()).unwrap();
        let settings = candor_client::Config::read(&root.join("client.toml")).unwrap();
        assert_eq!(settings.endpoints.len(), 3);

        let again = setup().reopen().unwrap();
        assert_eq!(again.client_address(3), "127.0.0.1:7407");
        assert_eq!(again.keys.key_set().id(), cluster.keys.key_set().id());
        assert_eq!(
            again.operator_credentials(1).unwrap(),
            cluster.operator_credentials(1).unwrap()
        );
    }
}
