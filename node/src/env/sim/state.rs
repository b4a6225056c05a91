//! The internal state of a simulated disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::history::{History, Step};
use super::image::{Image, Inode, Op, ROOT};
use crate::env::SyncCounts;

#[derive(Clone, Debug)]
pub(super) struct DiskState {
    /// The image that a running process sees.
    pub(super) live: Image,
    /// The image that is guaranteed to survive a crash.
    pub(super) durable: Image,
    /// The operations that may survive a crash, in order.
    pub(super) pending: Vec<Op>,
    /// Everything since the recording began, and the two images it began with.
    pub(super) history: Option<History>,
    pub(super) faults: Faults,
    /// Files whose visible bytes a failed sync has lost, each with the process that saw the
    /// failure. The process is cleared by the next successful sync.
    pub(super) lost: BTreeMap<Inode, Option<u64>>,
    /// Files and locks from an earlier incarnation are invalid.
    pub(super) incarnation: u64,
    pub(super) inode_next: Inode,
    pub(super) locks: BTreeSet<String>,
    pub(super) syncs: SyncCounts,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Faults {
    /// This many syncs succeed, then one fails.
    pub(super) sync_fails_after: Option<u64>,
    pub(super) syncs_held: bool,
    /// Changes and syncs until the power is gone.
    pub(super) steps_until_power_cut: Option<u64>,
    /// Growth in bytes until the disk is full.
    pub(super) space_left: Option<usize>,
    pub(super) unreadable: BTreeSet<(Inode, usize)>,
}

impl DiskState {
    pub(super) fn new(durable: Image, live: Image, pending: Vec<Op>) -> Self {
        let highest_inode = live.files.keys().chain(live.dirs.keys()).max().copied();
        Self {
            inode_next: highest_inode.unwrap_or(ROOT) + 1,
            live,
            durable,
            pending,
            history: None,
            faults: Faults::default(),
            lost: BTreeMap::new(),
            incarnation: 0,
            locks: BTreeSet::new(),
            syncs: SyncCounts::default(),
        }
    }

    /// Returns the state after the first `steps` steps of a history.
    pub(super) fn after(history: &History, steps: usize) -> Self {
        let durable = history.durable.clone();
        let live = history.live.clone();
        let mut state = Self::new(durable, live, history.pending.clone());
        for step in history.steps.iter().take(steps) {
            match step {
                Step::SyncFailed(inode) => state.discard_pending(|op| op.touches(*inode)),
                Step::Op(op) => state.apply_unsynced(op.clone()),
                Step::SyncedDir(dir) => state.make_durable(|op| op.touches_dir(*dir)),
                Step::SyncedFile(file) => state.make_durable(|op| op.touches_file(*file)),
            }
        }

        // Rebuild the state, so that the next inode accounts for those that the steps used.
        Self::new(state.durable, state.live, state.pending)
    }

    /// Resets the disk to a fully durable image and invalidates all open files and locks.
    pub(super) fn reset_to(&mut self, image: Image) {
        self.live = image.clone();
        self.durable = image;
        self.pending.clear();
        self.lost.clear();
        self.locks.clear();
        self.incarnation += 1;
        self.history = None;
    }

    pub(super) fn allocate_inode(&mut self) -> Inode {
        let inode = self.inode_next;
        self.inode_next += 1;
        inode
    }

    pub(super) fn make_file(&mut self, path: &str, mode: u32) -> io::Result<Inode> {
        let (dir, name) = self.live.parent_and_name(path)?;
        let inode = self.allocate_inode();
        self.perform(Op::MakeFile {
            dir,
            name,
            inode,
            mode,
        })?;
        Ok(inode)
    }

    /// Applies an operation to the live image, where it stays pending until a sync.
    ///
    /// # Errors
    /// If the power has been cut.
    pub(super) fn perform(&mut self, op: Op) -> io::Result<()> {
        self.count_step()?;
        self.apply_unsynced(op);
        Ok(())
    }

    fn apply_unsynced(&mut self, op: Op) {
        self.live.apply(&op);
        self.record_step(Step::Op(op.clone()));
        self.pending.push(op);
    }

    /// Counts one change or sync towards a scheduled power cut.
    fn count_step(&mut self) -> io::Result<()> {
        match &mut self.faults.steps_until_power_cut {
            Some(0) => return Err(io::Error::other("simulated power cut")),
            Some(remaining) => *remaining -= 1,
            None => {}
        }
        Ok(())
    }

    fn record_step(&mut self, step: Step) {
        if let Some(history) = &mut self.history {
            history.steps.push(step);
        }
    }

    /// Makes the chosen operations durable, or fails. If `lost` is set, a failure discards them.
    pub(super) fn sync(
        &mut self,
        done: Step,
        lost: Option<Step>,
        chosen: impl Fn(&Op) -> bool,
    ) -> io::Result<()> {
        self.count_step()?;
        match &mut self.faults.sync_fails_after {
            Some(0) => {
                self.faults.sync_fails_after = None;
                if let Some(lost) = lost {
                    self.discard_pending(chosen);
                    if let Step::SyncFailed(file) = lost {
                        self.lost.insert(file, Some(self.incarnation));
                    }
                    self.record_step(lost);
                }
                return Err(io::Error::other("simulated sync error"));
            }
            Some(remaining) => *remaining -= 1,
            None => {}
        }

        self.make_durable(chosen);
        if let Step::SyncedFile(file) = done
            && let Some(notified) = self.lost.get_mut(&file)
        {
            *notified = None;
        }
        self.record_step(done);
        Ok(())
    }

    /// Checks whether a process might believe that unsynced bytes of this file are durable. Only
    /// the process that saw the sync fail knows better.
    pub(super) fn is_unsynced(&self, file: Inode) -> bool {
        let live_bytes = self.live.files.get(&file).map(|file| &file.bytes);
        let durable_bytes = self.durable.files.get(&file).map(|file| &file.bytes);
        let may_be_believed = self
            .lost
            .get(&file)
            .is_some_and(|notified| *notified != Some(self.incarnation));

        self.pending.iter().any(|op| op.touches_file(file))
            || may_be_believed && live_bytes != durable_bytes
    }

    fn make_durable(&mut self, chosen: impl Fn(&Op) -> bool) {
        let (synced, pending): (Vec<Op>, Vec<Op>) = std::mem::take(&mut self.pending)
            .into_iter()
            .partition(chosen);
        self.pending = pending;
        for op in &synced {
            self.durable.apply(op);
        }
    }

    fn discard_pending(&mut self, chosen: impl Fn(&Op) -> bool) {
        self.pending.retain(|op| !chosen(op));
    }

    /// Returns how many of the bytes fit, and subtracts the file's growth from the free space.
    pub(super) fn take_space(&mut self, offset: usize, len: usize, file_len: usize) -> usize {
        let Some(free) = &mut self.faults.space_left else {
            return len;
        };
        let writable_len = (file_len.max(offset) + *free)
            .saturating_sub(offset)
            .min(len);
        *free -= (offset + writable_len).saturating_sub(file_len.max(offset));
        writable_len
    }
}
