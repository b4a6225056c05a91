//! A cluster as its operator has it: founded, asked, changed, settled.

use std::fs;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_client::Operator;
use candor_client::operator::is_settled;
use candor_client::operator::messages::{GetStatusResponse, SettledNode};
use candor_ledger::entry::ClusterId;
use candor_ledger::policy::Policy;
use tokio::time::Instant;

use super::cluster::Cluster;
use super::node::LOOK_TIMEOUT;
use super::process::LOOK_EVERY;
use super::secret::random;
use crate::{PATIENCE, found, node_of};

/// One request of an operator; below the longest deadline that nodes accept, 60 s.
const OPERATOR_TIMEOUT: Duration = Duration::from_secs(30);

impl Cluster {
    /// Founds the cluster, all of whose nodes run, waits until every node has its first checkpoint, and
    /// writes what clients need.
    ///
    /// # Errors
    /// What a node refused.
    pub async fn found(&mut self) -> anyhow::Result<ClusterId> {
        let operators = self.nodes().map(|node| self.operator(node));
        let operators = operators.collect::<anyhow::Result<Vec<_>>>()?;
        let id = ClusterId(random());
        found(&operators, self.keys.key_set(), id).await?;
        let deadline = Instant::now() + PATIENCE;
        for operator in &operators {
            while operator.status().await?.sealed_size == 0 {
                ensure!(Instant::now() < deadline, "no first checkpoint came");
                tokio::time::sleep(LOOK_EVERY).await;
            }
        }
        let first = operators.first().context("a cluster needs a node")?;
        self.policy = first.policy().await?;
        let stated = Policy::parse(&self.policy)?;
        let mut stated = stated.keysets().iter();
        ensure!(
            stated.any(|set| set.id() == self.keys.key_set().id()),
            "the nodes state another key set than the one installed"
        );
        fs::write(self.root().join("policy"), &self.policy)?;
        fs::write(self.root().join("client.toml"), self.client_config()?)?;
        Ok(id)
    }

    fn client_config(&self) -> anyhow::Result<String> {
        let uris = self.nodes().map(|node| self.node(node).uri());
        let endpoints: Vec<_> = uris.map(|uri| format!("\"{uri}\"")).collect();
        let principal = self.principal("service-a")?;
        Ok(format!(
            "# Written for a local cluster: for the commands of `candor`, and for the SDK.\n\
             endpoints = [{}]\n\
             tenant = \"{}\"\n\
             token_file = \"{}.token\"\n\
             policy_file = \"policy\"\n\
             # The newest checkpoint verified: what the log shows later must continue it.\n\
             checkpoint_file = \"checkpoint.note\"\n\
             misbehaviour_dir = \".\"\n",
            endpoints.join(", "),
            principal.tenant,
            principal.actor,
        ))
    }

    /// A node as its operator reaches it.
    ///
    /// # Errors
    /// None that a test could cause.
    pub fn operator(&self, node: u64) -> anyhow::Result<Operator> {
        self.node(node).operator(OPERATOR_TIMEOUT)
    }

    /// Where a node's operator reaches it: what [`Cluster::operator`] takes, for whoever goes on without the cluster.
    ///
    /// # Errors
    /// When there is no operator.
    pub fn operator_of(&self, node: u64) -> anyhow::Result<(String, String)> {
        let uri = self.node(node).uri();
        Ok((uri, self.principal("operator")?.token.clone()))
    }

    /// What a node says of itself and the cluster.
    ///
    /// # Errors
    /// When it does not answer.
    pub async fn status(&self, node: u64) -> anyhow::Result<GetStatusResponse> {
        Ok(self.node(node).operator(LOOK_TIMEOUT)?.status().await?)
    }

    /// The node that leads by its own word, waiting out an election.
    ///
    /// # Errors
    /// When there is none.
    pub async fn leader(&self) -> anyhow::Result<u64> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            // Two may believe it for a moment: the greater term is right.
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
            ensure!(Instant::now() < deadline, "nobody leads");
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Adds a node that was made and runs: the ledger names it, it catches up, it votes.
    ///
    /// # Errors
    /// When the cluster refuses, or the node does not catch up.
    pub async fn add(&self, node: u64) -> anyhow::Result<()> {
        self.admit(node).await?;
        self.promote(node).await
    }

    /// The first half of [`Cluster::add`]: the ledger names it, and it begins to catch up.
    ///
    /// # Errors
    /// When the cluster refuses.
    pub async fn admit(&self, node: u64) -> anyhow::Result<()> {
        let joining = self.operator(node)?;
        let identity = node_of(joining.identity().await?)?;
        let leader = self.operator(self.leader().await?)?;
        let told = leader.identity().await?;
        let members = leader.status().await?.members.into_iter();
        let members = members.filter_map(|member| member.node).collect();
        let stored = joining
            .prepare_to_join(told.genesis.to_vec(), members)
            .await?;
        ensure!(stored == told.genesis_digest, "another genesis was stored");
        leader.add_node(identity).await?;
        Ok(())
    }

    /// The second half: once it has caught up it votes.
    ///
    /// # Errors
    /// When it does not catch up.
    pub async fn promote(&self, node: u64) -> anyhow::Result<()> {
        let leader = self.operator(self.leader().await?)?;
        let deadline = Instant::now() + PATIENCE;
        while let Err(problem) = leader.promote_node(node).await {
            ensure!(
                Instant::now() < deadline,
                "node {node} is no voter: {problem}"
            );
            tokio::time::sleep(LOOK_EVERY).await;
        }
        Ok(())
    }

    /// Brings all members to one place: markers at one index, one size, one head. All must run.
    ///
    /// # Errors
    /// When they do not get there.
    pub async fn settle(&self) -> anyhow::Result<Vec<SettledNode>> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let leader = self.operator(self.leader().await?)?;
            let last = match leader.settle().await {
                Ok(nodes) if is_settled(&nodes) => return Ok(nodes),
                Ok(nodes) => format!("{nodes:?}"),
                Err(problem) => problem.to_string(),
            };
            if Instant::now() > deadline {
                bail!("the nodes did not settle: {last}");
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use candor_node::config::Config;
    use candor_node::principal::Tokens;

    use super::super::setup::Setup;
    use super::*;

    #[test]
    fn what_is_written_is_read_by_nodes_and_clients_and_taken_over_later() {
        let outside = tempfile::tempdir().unwrap();
        let root = outside.path().join("cluster");
        let setup = || Setup::plain("candor").folder(&root).base_port(7_400);
        let cluster = setup().make().unwrap();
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
            again.operator_of(1).unwrap(),
            cluster.operator_of(1).unwrap()
        );
    }
}
