//! Hosts for nodes whose network or clocks can have faults.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use anyhow::ensure;
use candor_local::Hosts;

use super::injectors::Clocks;
use super::network::Network;

/// Runs each node in the test's own network and on its own clock.
#[derive(Clone, Debug, Default)]
pub struct Testbed {
    /// The network, or `None` for the loopback address.
    pub network: Option<Arc<Network>>,
    /// The clocks, or `None` for the machine's clock.
    pub clocks: Option<Clocks>,
}

impl Hosts for Testbed {
    fn address(&self, node: u64) -> anyhow::Result<String> {
        let Some(network) = &self.network else {
            return Ok("127.0.0.1".to_owned());
        };
        ensure!(
            node <= network.nodes(),
            "the network has no host for node {node}"
        );
        Ok(network.address(node))
    }

    fn command(&self, node: u64, program: &Path) -> anyhow::Result<Command> {
        let mut command = match &self.network {
            None => Command::new(program),
            Some(network) => {
                let mut command = network.command(node);
                command.arg(program);
                command
            }
        };
        if let Some(clocks) = &self.clocks {
            clocks.apply_to(node, &mut command)?;
        }
        Ok(command)
    }
}
