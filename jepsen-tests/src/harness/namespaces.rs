//! Moves this process into private namespaces, so that none of its changes to the machine outlive
//! it.

use std::os::unix::process::CommandExt as _;
use std::process::Command;

use anyhow::{Context as _, ensure};

/// The environment variable that is set once the process is in its namespaces.
const ENTERED: &str = "CANDOR_OWN";
const MOUNTS: &str = "mounts";
const NETWORK: &str = "mounts and network";

/// The namespaces to enter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Namespaces {
    /// A private mount namespace.
    Mounts,
    /// Private mount and network namespaces, with no connection to the machine's network.
    MountsAndNetwork,
}

/// Re-executes this process, with the same arguments, in new namespaces that disappear when it
/// exits. Call it before anything else.
///
/// # Errors
/// Fails if the process is not root or `unshare` fails.
pub fn enter(namespaces: Namespaces) -> anyhow::Result<()> {
    ensure!(
        cfg!(target_os = "linux"),
        "this test needs Linux; nothing was tested"
    );
    ensure!(
        rustix::process::geteuid().is_root(),
        "this test mounts file systems and must run as root; nothing was tested"
    );
    if std::env::var_os(ENTERED).is_some() {
        return Ok(());
    }

    let (network, entered): (&[&str], _) = match namespaces {
        Namespaces::Mounts => (&[], MOUNTS),
        Namespaces::MountsAndNetwork => (&["--net"], NETWORK),
    };
    let error = Command::new("unshare")
        .args(["--mount", "--propagation", "private"])
        .args(network)
        .arg("--")
        .arg(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .env(ENTERED, entered)
        .exec();
    Err(error).context("cannot run `unshare`; nothing was tested")
}

/// Whether this process is in a private network namespace.
pub fn has_network() -> bool {
    std::env::var_os(ENTERED).is_some_and(|entered| entered == NETWORK)
}
