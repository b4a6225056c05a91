//! What nodes run on when their network or their clocks are to be broken.

use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use anyhow::ensure;
use candor_local::Hosts;

use super::injectors::Clocks;
use super::network::Network;

/// A place for each node in a test's own world.
#[derive(Clone, Debug, Default)]
pub struct Testbed {
    /// What the nodes are on, if it is not the loopback address.
    pub network: Option<Arc<Network>>,
    /// What they go by, if it is not the machine's clock.
    pub clocks: Option<Clocks>,
}

impl Hosts for Testbed {
    fn address(&self, node: u64) -> anyhow::Result<String> {
        let Some(network) = &self.network else {
            return Ok("127.0.0.1".to_owned());
        };
        ensure!(
            node <= network.nodes(),
            "the network has no place for node {node}"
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
            clocks.give(node, &mut command)?;
        }
        Ok(command)
    }
}
