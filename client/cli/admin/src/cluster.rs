//! An operator's connection to the nodes of a cluster.

use std::time::Duration;

use anyhow::bail;
use candor_client::operator::messages::GetStatusResponse;
use candor_client::{Client, Environment, Operator, TlsFiles};
use candor_ledger::policy::Policy;
use candor_macros::compiled_once;
use tokio::time::Instant;

/// Timeout for probing a node that may be down.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of one request. It is below the longest deadline that nodes accept by default, 60 s.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Polling interval while waiting for an election, initialization or catch-up.
pub const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The addresses and credentials with which an operator reaches a cluster.
#[derive(Clone, Debug)]
pub struct Cluster {
    /// Client addresses.
    pub nodes: Vec<String>,
    /// An operator's token.
    pub token: String,
    /// TLS files, if the nodes use TLS.
    pub tls: Option<TlsFiles>,
    /// Timeout for one command, including all its requests.
    pub timeout: Duration,
}

impl Cluster {
    /// Returns the same cluster with a timeout of at most `limit`, for nodes that may be down.
    #[must_use]
    pub fn with_timeout_at_most(&self, limit: Duration) -> Self {
        Self {
            timeout: self.timeout.min(limit),
            ..self.clone()
        }
    }

    /// Connects to one node.
    pub fn operator(&self, address: &str) -> anyhow::Result<Operator> {
        Ok(Operator::with_environment(
            self.environment()?,
            &self.uri(address),
            Some(&self.token),
            self.timeout.min(CALL_TIMEOUT),
        )?)
    }

    /// Connects to nodes with the operator's token, and verifies their responses under a policy.
    pub fn client(
        &self,
        addresses: &[String],
        policy: &Policy,
        origin: &str,
    ) -> anyhow::Result<Client> {
        let endpoints = addresses.iter().map(|address| self.uri(address));
        let builder = endpoints
            .fold(Client::builder(), candor_client::ClientBuilder::endpoint)
            .environment(self.environment()?)
            .token(&self.token)
            .timeout(self.timeout.min(CALL_TIMEOUT))
            .policy(policy.to_text())
            .origin(origin)
            // The client reads no entry of a tenant of its own, so the token's does not matter.
            .tenant("operator");
        Ok(builder.build()?)
    }

    /// Connects to the nodes for their lists of tokens and tenants. Those come without proofs, so
    /// the leader's own policy will do.
    #[compiled_once]
    pub async fn admin_client(&self) -> anyhow::Result<Client> {
        let leader = self.leader().await?;
        let policy = Policy::parse(&leader.policy().await?)?;
        self.client(&self.nodes, &policy, &leader.status().await?.origin)
    }

    /// Connects to the nodes with the operator's token, for reads that are not verified.
    pub fn source(&self) -> anyhow::Result<candor_client::Source> {
        let uris: Vec<_> = self.nodes.iter().map(|node| self.uri(node)).collect();
        let token = Some(self.token.as_str());
        let timeout = self.timeout.min(CALL_TIMEOUT);
        let source =
            candor_client::Source::with_endpoints(self.environment()?, &uris, token, timeout);
        Ok(source?)
    }

    fn uri(&self, address: &str) -> String {
        let has_scheme = address.contains("://");
        // Either all nodes of a cluster use TLS or none does.
        let is_secured =
            self.tls.is_some() || self.nodes.iter().any(|node| node.starts_with("https://"));
        match (has_scheme, is_secured) {
            (true, _) => address.to_owned(),
            (false, true) => format!("https://{address}"),
            (false, false) => format!("http://{address}"),
        }
    }

    fn environment(&self) -> anyhow::Result<Environment> {
        Ok(match &self.tls {
            Some(files) => Environment::real().with_tls(files.clone())?,
            None => Environment::real(),
        })
    }

    /// Returns the status from the first reachable node.
    #[compiled_once]
    pub async fn status(&self) -> anyhow::Result<GetStatusResponse> {
        let mut last_error = anyhow::anyhow!("no node address was given");
        for address in &self.nodes {
            match self.operator(address)?.status().await {
                Ok(status) => return Ok(status),
                Err(error) => last_error = error.into(),
            }
        }
        Err(last_error)
    }

    /// Connects to the leader, waiting for an election if necessary.
    #[compiled_once]
    pub async fn leader(&self) -> anyhow::Result<Operator> {
        Ok(self.find_leader().await?.1)
    }

    /// Like [`Cluster::leader`], and also returns the leader's address.
    #[compiled_once]
    pub async fn find_leader(&self) -> anyhow::Result<(String, Operator)> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let mut last_error = "no node knows of a leader".to_owned();
            for address in &self.nodes {
                match self.leader_according_to(address).await {
                    Ok(Some(address)) => {
                        let leader = self.operator(&address)?;
                        return Ok((address, leader));
                    }
                    Ok(None) => {}
                    Err(error) => last_error = error.to_string(),
                }
            }

            if Instant::now() + POLL_INTERVAL >= deadline {
                bail!(
                    "no leader within {} s: {last_error}",
                    self.timeout.as_secs()
                );
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the address of the node that `address` reports as the leader, if that node confirms it.
    async fn leader_according_to(&self, address: &str) -> anyhow::Result<Option<String>> {
        let quick = self.with_timeout_at_most(PROBE_TIMEOUT);
        let status = quick.operator(address)?.status().await?;
        if status.leader_id == Some(status.node_id) {
            return Ok(Some(address.to_owned()));
        }
        if status.leader_address.is_empty() {
            return Ok(None);
        }

        let leader_status = quick.operator(&status.leader_address)?.status().await?;
        if leader_status.leader_id != Some(leader_status.node_id) {
            return Ok(None);
        }
        Ok(Some(status.leader_address))
    }
}
