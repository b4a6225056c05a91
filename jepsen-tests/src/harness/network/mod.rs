//! A private network for the nodes, in which every packet passes through this process.
//!
//! ```text
//! node 1 (namespace)  127.77.0.1   --- TUN ---+
//! node 2 (namespace)  127.77.0.2   --- TUN ---+-- switch: cut, drop, delay, duplicate, per direction
//! this process        127.77.0.254 --- TUN ---+
//! ```
//!
//! Nodes only bind loopback addresses, so these addresses are in 127.0.0.0/8. They are routed to
//! the TUN devices, and the loopback device keeps 127.0.0.0/16.
//!
//! The faults act on IP packets below real TCP: dropped packets are retransmitted, delayed ones
//! arrive out of order, and neither side is told about a partition. Everything stays inside this
//! process's network namespace ([`namespaces::enter`]) and disappears with it.
//!
//! The kernel's `tc netem` is not used, because it is not available everywhere and cannot be
//! seeded.

mod link;
mod switch;

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use tun_rs::{AsyncDevice, DeviceBuilder, SyncDevice};

use self::switch::Switch;
use super::namespaces;
use super::programs::run;

pub use self::link::Link;
pub use self::switch::PacketCounts;

/// The host number of this process. Nodes use their IDs.
pub const CLIENTS: u64 = 254;
/// Keeps node IDs from colliding with [`CLIENTS`].
const NODES_MAX: u64 = 64;
const DEVICE: &str = "tun0";
const ROUTE_LOCALNET: &str = "/proc/sys/net/ipv4/conf/tun0/route_localnet";
/// The directory where `ip netns` stores names. A private tmpfs is mounted over it, so that none
/// outlives this process.
const NAMES: &str = "/run/netns";

/// The network. Dropping it cuts all links.
#[derive(Debug)]
pub struct Network {
    switch: Arc<Switch>,
    nodes: u64,
}

impl Network {
    /// Creates a namespace and device for each node and a device for this process, with healthy
    /// links. Call it within a runtime, in a process with private mount and network namespaces.
    ///
    /// # Errors
    /// Fails if a system call or command fails.
    pub fn make(nodes: u64, seed: u64) -> anyhow::Result<Self> {
        ensure!(
            nodes <= NODES_MAX,
            "a network supports at most {NODES_MAX} nodes"
        );
        ensure!(
            namespaces::has_network(),
            "this process is not in a private network namespace"
        );

        fs::create_dir_all(NAMES)?;
        run("mount", &["-t", "tmpfs", "none", NAMES], &[])?;
        run("ip", &["link", "set", "lo", "up"], &[])?;

        let mut devices = vec![(CLIENTS, device(None)?)];
        for node in 1..=nodes {
            let name = name(node);
            run("ip", &["netns", "add", &name], &[])?;
            run("ip", &["-n", &name, "link", "set", "lo", "up"], &[])?;
            devices.push((node, device(Some(node))?));
        }

        for (host, _) in &devices {
            let namespace = name(*host);
            let within: &[&str] = if *host == CLIENTS {
                &[]
            } else {
                &["-n", &namespace]
            };
            let subnet = format!("{}/24", address(*host));
            for arguments in [
                ["addr", "add", &subnet, "dev", DEVICE].as_slice(),
                ["link", "set", DEVICE, "up"].as_slice(),
            ] {
                run("ip", &[within, arguments].concat(), &[])?;
            }
        }

        let devices = devices
            .into_iter()
            .map(|(host, device)| Ok((host, AsyncDevice::new(device)?)))
            .collect::<anyhow::Result<_>>()?;
        Ok(Self {
            switch: Switch::start(devices, seed),
            nodes,
        })
    }

    /// Returns a node's IP address.
    pub fn address(&self, node: u64) -> String {
        address(node)
    }

    /// Returns a command that runs in a node's namespace. The caller adds the program and
    /// arguments.
    pub fn command(&self, node: u64) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", path(node).display()));
        command.arg("--");
        command
    }

    /// Returns the number of nodes that the network has hosts for.
    pub fn nodes(&self) -> u64 {
        self.nodes
    }

    /// Sets the faulty links by `(from, to)`; all others become healthy. Packets that are already
    /// delayed stay delayed.
    pub fn disturb(&self, links: BTreeMap<(u64, u64), Link>) {
        self.switch.disturb(links);
    }

    /// Returns the packet counts so far.
    pub fn packet_counts(&self) -> PacketCounts {
        self.switch.packet_counts()
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        self.switch.stop();
    }
}

fn address(host: u64) -> String {
    format!("127.77.0.{host}")
}

fn name(node: u64) -> String {
    format!("node-{node}")
}

fn path(node: u64) -> PathBuf {
    PathBuf::from(NAMES).join(name(node))
}

/// Creates a TUN device in a node's namespace, or in this process's. Namespaces are per thread, so
/// a temporary thread enters it and returns the device.
fn device(node: Option<u64>) -> anyhow::Result<SyncDevice> {
    let created = std::thread::spawn(move || -> anyhow::Result<SyncDevice> {
        if let Some(node) = node {
            enter_namespace(node)?;
        }
        let device = DeviceBuilder::new().name(DEVICE).build_sync()?;
        // Allow loopback addresses on this device. The path refers to the calling thread's
        // namespace.
        fs::write(ROUTE_LOCALNET, "1").context(ROUTE_LOCALNET)?;
        Ok(device)
    });

    let created = created.join().ok().context("a thread panicked")?;
    created.context("cannot create a TUN device")
}

/// Moves the calling thread into a node's network namespace.
#[cfg(target_os = "linux")]
fn enter_namespace(node: u64) -> anyhow::Result<()> {
    use std::os::fd::AsFd as _;

    use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

    let path = path(node);
    let namespace = fs::File::open(&path).with_context(|| path.display().to_string())?;
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
    Ok(())
}

#[cfg(not(target_os = "linux"))]
fn enter_namespace(_node: u64) -> anyhow::Result<()> {
    anyhow::bail!("network namespaces need Linux")
}
