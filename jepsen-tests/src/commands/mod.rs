//! The fault-test subcommands: each module has one command's arguments and prints its report.

mod catch_up;
mod check;
mod disk_full;
mod mass_invalidation;
mod mutants;
mod power_loss;
mod smoke;
mod upgrade;

use candor_jepsen::block_on;
use candor_jepsen::harness::namespaces::{self, Namespaces};
use clap::{Args, Subcommand};

#[derive(Subcommand)]
pub(crate) enum FaultTest {
    /// Run all faults against a real cluster and check the history (needs root)
    ///
    /// Clients send every kind of request for about 90 seconds while a nemesis injects faults. The
    /// history is stored and checked. Fails unless every verdict is `true`. Needs loop devices.
    Smoke(smoke::Arguments),
    /// Run the checkers on a stored run, without a cluster
    ///
    /// Fails unless every verdict is `true`.
    Check(check::Arguments),
    /// Repeatedly cut the power of all nodes at once (needs root)
    ///
    /// The cuts hit while the nodes purge the Raft log, install a snapshot, roll over to a new file
    /// or write their state. Fails if an acknowledged entry is lost or the ledger forks. Needs loop
    /// devices.
    PowerLoss(power_loss::Arguments),
    /// Repeatedly fill the disk of all nodes (needs root)
    ///
    /// Fills it both almost and completely. Fails if an acknowledged entry is lost or a node exits
    /// in an unexpected way. Needs loop devices.
    DiskFull(disk_full::Arguments),
    /// Catch up lagging and new nodes from peers that serve forged data
    ///
    /// Runs sustained load until the Raft log has been purged many times. Then a node that was down
    /// and a new node catch up, while leaders are killed. Fails if a guarantee is violated.
    CatchUp(catch_up::Arguments),
    /// Supersede or expire many results at once, under load
    ///
    /// Kills the leader partway through and prints the effect on other requests. Fails if a
    /// guarantee is violated.
    MassInvalidation(mass_invalidation::Arguments),
    /// Run a rolling upgrade to this program, under load
    ///
    /// Upgrades the leader last. Fails if a response is wrong or an acknowledged entry is lost.
    Upgrade(upgrade::Arguments),
    /// Check that the simulation or the tests detect each planted bug
    ///
    /// Applies known bugs to a copy of the sources and enables one at a time. Fails if one is missed.
    Mutants(mutants::Arguments),
}

impl FaultTest {
    pub(crate) fn run(&self) -> anyhow::Result<()> {
        match self {
            Self::Smoke(arguments) => {
                namespaces::enter(Namespaces::MountsAndNetwork)?;
                block_on(smoke::run(arguments))
            }
            Self::Check(arguments) => check::run(arguments),
            Self::PowerLoss(arguments) => {
                namespaces::enter(Namespaces::Mounts)?;
                block_on(power_loss::run(arguments))
            }
            Self::DiskFull(arguments) => {
                namespaces::enter(Namespaces::Mounts)?;
                block_on(disk_full::run(arguments))
            }
            Self::CatchUp(arguments) => block_on(catch_up::run(arguments)),
            Self::MassInvalidation(arguments) => block_on(mass_invalidation::run(arguments)),
            Self::Upgrade(arguments) => block_on(upgrade::run(arguments)),
            Self::Mutants(arguments) => mutants::run(arguments),
        }
    }
}

/// The `--seed` flag.
#[derive(Args)]
pub(crate) struct Seed {
    /// Seed for the timing of faults. Random by default, and printed.
    #[arg(long)]
    seed: Option<u64>,
}

impl Seed {
    pub(crate) fn choose(&self) -> u64 {
        self.seed.unwrap_or_else(rand::random)
    }
}
