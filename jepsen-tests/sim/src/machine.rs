//! One node's machine: its disk, its process and their faults.

use std::collections::BTreeMap;
use std::time::Duration;

use candor_ledger::signature::SigningKeys;
use candor_node::cluster::keys::LOG_KEY_PATH;
use candor_node::env::sim::{Crash, SimDisk};
use candor_node::env::{Disk as _, MODE_SECRET};
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::{Rng as _, RngExt as _};
use turmoil::Sim;

use crate::damage;
use crate::host::{Host, name};

/// The origin of the log keys.
pub(crate) const ORIGIN: &str = "sim.test/log";

/// A machine's relationship to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MemberState {
    Member,
    /// It is being removed or is gone. Its process may still run, but no fault targets it.
    Leaving,
    /// Like `Leaving`, and it runs under its old ID with a different data directory.
    Impostor,
}

/// A node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Process {
    Running,
    Down,
    /// It can never be started again.
    Lost,
}

/// A machine, which outlives its node's processes.
pub(crate) struct Machine {
    node: u64,
    pub(crate) host: Host,
    pub(crate) disk: SimDisk,
    process: Process,
    member_state: MemberState,
    /// A sync has failed or will fail, so the process must exit.
    pub(crate) sync_fails: bool,
    /// Its files have corruption that it has not fully repaired yet.
    pub(crate) damaged: bool,
    /// The real log keys, while the node has wrong ones or none.
    keys: Option<Vec<u8>>,
    /// A copy of its disk from before its last start.
    older: Option<SimDisk>,
    pub(crate) restart_at: Option<Duration>,
    /// The exit messages that a fault explains, each with the time until which it does.
    allowed_exits: BTreeMap<&'static str, Duration>,
}

impl Machine {
    /// Creates a machine with a running process.
    pub(crate) fn new(node: u64, host: Host, disk: SimDisk) -> Self {
        Self {
            node,
            host,
            disk,
            process: Process::Running,
            member_state: MemberState::Member,
            sync_fails: false,
            damaged: false,
            keys: None,
            older: None,
            restart_at: None,
            allowed_exits: BTreeMap::new(),
        }
    }

    /// Allows the process to exit with this message until `until`.
    pub(crate) fn allow_exit(&mut self, message: &'static str, until: Duration) {
        self.allowed_exits.insert(message, until);
    }

    /// Whether a fault explains an exit with this reason now.
    pub(crate) fn explains_exit(&self, why: &str, now: Duration) -> bool {
        let mut allowed_exits = self.allowed_exits.iter();
        allowed_exits.any(|(message, until)| now <= *until && why.contains(message))
    }

    /// Whether its process is running.
    pub(crate) fn is_running(&self) -> bool {
        self.process == Process::Running
    }

    /// Whether it is a member that is not being removed.
    pub(crate) fn is_member(&self) -> bool {
        self.member_state == MemberState::Member
    }

    /// Whether it runs under its old ID with a different data directory.
    pub(crate) fn is_impostor(&self) -> bool {
        self.member_state == MemberState::Impostor
    }

    /// Marks it for removal. Returns `false` if it already was.
    pub(crate) fn leave(&mut self) -> bool {
        let was_member = self.is_member();
        if was_member {
            self.member_state = MemberState::Leaving;
        }
        was_member
    }

    /// Marks it as permanently lost, and for removal. Returns `false` if it already was being
    /// removed.
    pub(crate) fn lose(&mut self) -> bool {
        self.process = Process::Lost;
        self.leave()
    }

    /// Corrupts its files in several places and returns their number.
    pub(crate) fn corrupt(&mut self, rng: &mut Rng) -> u64 {
        let changed = damage::corrupt(&self.disk, self.older.as_ref(), rng);
        self.damaged |= changed > 0;
        changed
    }

    /// Whether it is running without any fault to recover from.
    pub(crate) fn is_healthy(&self) -> bool {
        self.is_running() && !self.sync_fails && !self.damaged && !self.lacks_keys()
    }

    /// Whether its log keys are wrong or missing.
    pub(crate) fn lacks_keys(&self) -> bool {
        self.keys.is_some()
    }

    /// Kills the process and, with `crash`, cuts the machine's power. Nothing that it does while
    /// unwinding reaches the disk. Returns whether it was running.
    pub(crate) fn stop(&mut self, sim: &mut Sim<'_>, crash: Option<&Crash>) -> bool {
        self.host.close();
        if let Some(crash) = crash {
            self.disk.crash(crash);
        }

        // Invalidate its open files and cancel any pending sync failure.
        let free_space = self.free_space();
        self.disk.kill();
        self.disk.limit_space(free_space);
        self.sync_fails = false;

        let was_running = self.is_running();
        if was_running {
            self.process = Process::Down;
            sim.crash(name(self.node));
            // An exit in the same tick counts as part of this stop.
            self.host.take_exit_reason();
        }
        was_running
    }

    /// Starts the process unless it is running or lost. Returns whether it did.
    pub(crate) fn start(&mut self, sim: &mut Sim<'_>) -> bool {
        if self.process != Process::Down {
            return false;
        }

        self.process = Process::Running;
        self.older = Some(self.disk.fork());
        sim.bounce(name(self.node));
        true
    }

    /// Replaces the log keys with wrong ones, or removes them.
    pub(crate) fn take_keys(&mut self, rng: &mut Rng) -> anyhow::Result<()> {
        self.keys = self.disk.read(LOG_KEY_PATH)?;
        if rng.random() {
            self.disk.remove_file(LOG_KEY_PATH)?;
        } else {
            let fill = &mut |bytes: &mut [u8]| rng.fill_bytes(bytes);
            let other = SigningKeys::generate(ORIGIN, fill)?.to_secret_text();
            self.put_keys(other.as_bytes())?;
        }
        Ok(())
    }

    /// Restores the log keys if they were taken.
    pub(crate) fn restore_keys(&mut self) -> anyhow::Result<()> {
        match self.keys.take() {
            Some(keys) => self.put_keys(&keys),
            None => Ok(()),
        }
    }

    /// Writes the log keys, even if the disk is full.
    pub(crate) fn put_keys(&self, keys: &[u8]) -> anyhow::Result<()> {
        let free_space = self.free_space();
        self.disk.limit_space(None);

        if let Some((folder, _)) = LOG_KEY_PATH.rsplit_once('/') {
            self.disk.create_dir_all(folder)?;
            self.disk.sync_dir("")?;
        }
        self.disk.write_durable(LOG_KEY_PATH, keys, MODE_SECRET)?;
        self.disk.limit_space(free_space);
        Ok(())
    }

    /// Replaces the data directory with an empty one, or with the copy from before the last start.
    /// Returns whether it used the copy.
    pub(crate) fn lose_folder(&mut self, may_be_older: bool) -> anyhow::Result<bool> {
        let copy = self.older.take();
        let older = if may_be_older { copy } else { None };
        let keys = self.disk.read(LOG_KEY_PATH)?.unwrap_or_default();
        let is_older = older.is_some();

        self.disk.replace_by(&older.unwrap_or_default());
        self.put_keys(&keys)?;
        self.member_state = MemberState::Impostor;
        Ok(is_older)
    }

    /// Returns the free bytes if the disk's space is limited.
    pub(crate) fn free_space(&self) -> Option<usize> {
        match self.disk.free_bytes() {
            Ok(u64::MAX) | Err(_) => None,
            Ok(bytes) => usize::try_from(bytes).ok(),
        }
    }
}
