//! An in-memory disk that loses, tears and damages exactly the data that a test chooses.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::crash::{Crash, Pending};
use super::history::{History, Step};
use super::image::{Image, Inode, Op, ROOT};
use super::state::{DiskState, Faults};
use crate::env::{
    DirEntry, Disk, DiskFile, MODE_PUBLIC, OpenMode, Stat, SyncCounts, parts, split, with_path,
};

/// A simulated disk. Clones share the same disk, and [`SimDisk::fork`] copies it.
///
/// It holds the durable data and the ordered list of unsynced operations. A file's contents become
/// durable only through its `sync_data`, and names only through their directory's `sync_dir`.
#[derive(Clone, Debug)]
pub struct SimDisk {
    /// Held for one call, and never across a wait other than on `released`.
    state: Arc<Mutex<DiskState>>,
    /// Notified when held syncs may continue.
    released: Arc<Condvar>,
}

impl Default for SimDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl SimDisk {
    /// An empty disk.
    pub fn new() -> Self {
        Self::from_state(DiskState::new(Image::empty(), Image::empty(), Vec::new()))
    }

    /// Creates an independent disk with the same contents and unsynced operations, but no faults or
    /// history.
    #[must_use]
    pub fn fork(&self) -> Self {
        let mut fork = self.state().clone();
        fork.history = None;
        fork.faults = Faults::default();
        fork.locks = BTreeSet::new();
        Self::from_state(fork)
    }

    /// Simulates a power failure. The surviving data becomes durable, and all open files and locks
    /// become invalid.
    pub fn crash(&self, crash: &Crash) {
        let mut state = self.state();
        let mut image = state.durable.clone();
        crash.survive(&mut image, &state.pending);
        image.drop_unreachable();
        state.reset_to(image);
        state.faults.steps_until_power_cut = None;
    }

    /// Cuts the power after this many more changes and syncs. Later ones fail without effect, until
    /// [`SimDisk::crash`] decides what survives.
    pub fn cut_power_after(&self, steps: u64) {
        self.state().faults.steps_until_power_cut = Some(steps);
    }

    /// Checks whether the scheduled power cut has happened.
    pub fn is_without_power(&self) -> bool {
        self.state().faults.steps_until_power_cut == Some(0)
    }

    /// Simulates a process crash. Written data stays visible but unsynced, and all open files and
    /// locks become invalid.
    pub fn kill(&self) {
        let mut state = self.state();
        state.locks.clear();
        state.incarnation += 1;
        state.faults = Faults::default();
    }

    /// Replaces this disk's contents with another's, such as a new disk or an older copy. All open
    /// files and locks become invalid.
    pub fn replace_by(&self, other: &Self) {
        let (image, inode_next) = {
            let other = other.state();
            (other.live.clone(), other.inode_next)
        };
        let mut state = self.state();
        state.inode_next = state.inode_next.max(inode_next);
        state.reset_to(image);
    }

    /// The operations that a crash would put at risk, in order.
    pub fn pending(&self) -> Vec<Pending> {
        self.state().pending.iter().map(Pending::from_op).collect()
    }

    /// Checks whether a file in this directory has unsynced bytes that a process might believe to
    /// be durable. A process that saw the sync fail knows better, unless a retry succeeds. A later
    /// process does not.
    ///
    /// # Errors
    /// If there is no such directory.
    pub fn has_unsynced(&self, dir: &str) -> io::Result<bool> {
        let state = self.state();
        let dir = state.live.dir(dir)?;
        let mut files = state.live.dirs.get(&dir).into_iter().flatten();
        Ok(files.any(|(_, file)| state.is_unsynced(*file)))
    }

    /// Starts recording a new history.
    pub fn record(&self) {
        let mut state = self.state();
        state.history = Some(History {
            durable: state.durable.clone(),
            live: state.live.clone(),
            pending: state.pending.clone(),
            steps: Vec::new(),
        });
    }

    /// The history since [`SimDisk::record`]; `None` without one, or after a crash.
    pub fn history(&self) -> Option<History> {
        self.state().history.clone()
    }

    /// Steps recorded so far; 0 without a recording.
    pub fn history_len(&self) -> usize {
        self.state().history.as_ref().map_or(0, History::len)
    }

    /// Lets `successes` more syncs succeed and makes the next one fail. As on Linux, the affected
    /// data stays visible to the process but never reaches the disk. Directory entries stay
    /// pending.
    pub fn fail_sync_after(&self, successes: u64) {
        self.state().faults.sync_fails_after = Some(successes);
    }

    /// Makes every sync wait, blocking its thread, until [`SimDisk::release_syncs`].
    pub fn hold_syncs(&self) {
        self.state().faults.syncs_held = true;
    }

    /// Lets held syncs continue.
    pub fn release_syncs(&self) {
        self.state().faults.syncs_held = false;
        self.released.notify_all();
    }

    /// Limits the total growth of all files. A write that does not fit is cut short and fails with
    /// [`io::ErrorKind::StorageFull`]. `None` removes the limit.
    pub fn limit_space(&self, bytes: Option<usize>) {
        self.state().faults.space_left = bytes;
    }

    /// Makes reads that touch this byte fail.
    ///
    /// # Errors
    /// If there is no such file.
    pub fn damage_read(&self, path: &str, offset: usize) -> io::Result<()> {
        let mut state = self.state();
        let inode = state.live.file(path)?;
        state.faults.unreadable.insert((inode, offset));
        Ok(())
    }

    /// Inverts one bit of a byte, in the durable bytes too: silent damage.
    ///
    /// # Errors
    /// If there is no such file, or it is shorter.
    pub fn flip_bit(&self, path: &str, offset: usize, bit: u8) -> io::Result<()> {
        self.corrupt(path, offset, |_, byte| byte ^ 1 << (bit % 8), 1)
    }

    /// Silently overwrites bytes, in the durable image too, like a misdirected or lost sector
    /// write. Bytes beyond the end of the file are ignored.
    ///
    /// # Errors
    /// If there is no such file, or it ends before the first byte.
    pub fn overwrite(&self, path: &str, offset: usize, bytes: &[u8]) -> io::Result<()> {
        let replacement = |index: usize, byte| bytes.get(index).copied().unwrap_or(byte);
        self.corrupt(path, offset, replacement, bytes.len())
    }

    /// Replaces `len` bytes in both images. `replacement` gets each one's index and old value.
    fn corrupt(
        &self,
        path: &str,
        offset: usize,
        replacement: impl Fn(usize, u8) -> u8,
        len: usize,
    ) -> io::Result<()> {
        let mut state = self.state();
        let inode = state.live.file(path)?;
        let DiskState { live, durable, .. } = &mut *state;
        if live.byte(inode, offset).is_none() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }

        for image in [live, durable] {
            for index in 0..len {
                if let Some(byte) = image.byte(inode, offset + index) {
                    *byte = replacement(index, *byte);
                }
            }
        }
        Ok(())
    }

    fn from_state(state: DiskState) -> Self {
        Self {
            state: Arc::new(Mutex::new(state)),
            released: Arc::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, DiskState> {
        self.state.lock()
    }

    /// Locks the state, waiting while syncs are held.
    fn state_for_sync(&self) -> MutexGuard<'_, DiskState> {
        let mut state = self.state();
        self.released
            .wait_while(&mut state, |state| state.faults.syncs_held);
        state
    }

    fn create_file(&self, path: &str, mode: u32) -> io::Result<SimFile> {
        let mut state = self.state();
        let inode = state.make_file(path, mode)?;
        Ok(self.file_handle(&state, inode, path))
    }

    fn file_handle(&self, state: &DiskState, inode: Inode, path: &str) -> SimFile {
        SimFile {
            disk: self.clone(),
            inode,
            path: path.into(),
            incarnation: state.incarnation,
        }
    }
}

impl Disk for SimDisk {
    type File = SimFile;
    type Lock = SimLock;

    fn open(&self, path: &str, mode: OpenMode) -> io::Result<SimFile> {
        let mut state = self.state();
        let inode = match (state.live.find(path)?, mode) {
            (Some(_), OpenMode::CreateNew) => {
                return Err(with_path(path, &io::ErrorKind::AlreadyExists.into()));
            }
            (None, OpenMode::Create | OpenMode::CreateNew) => state.make_file(path, MODE_PUBLIC)?,
            _ => state.live.file(path)?,
        };
        Ok(self.file_handle(&state, inode, path))
    }

    fn create_dir_all(&self, path: &str) -> io::Result<()> {
        let mut state = self.state();
        let mut dir = ROOT;
        for part in parts(path)? {
            dir = match state.live.entry(dir, part) {
                Some(found) if state.live.dirs.contains_key(&found) => found,
                Some(_) => return Err(with_path(path, &io::ErrorKind::NotADirectory.into())),
                None => {
                    let inode = state.allocate_inode();
                    state.perform(Op::MakeDir {
                        dir,
                        name: part.to_owned(),
                        inode,
                    })?;
                    inode
                }
            };
        }
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        let mut state = self.state();
        let inode = state.live.resolve(from)?;
        let from = state.live.parent_and_name(from)?;
        let to = state.live.parent_and_name(to)?;
        let mode = state.live.files.get(&inode).map(|file| file.mode);
        state.perform(Op::Rename {
            from,
            to,
            inode,
            mode,
        })
    }

    fn remove_file(&self, path: &str) -> io::Result<()> {
        let mut state = self.state();
        state.live.file(path)?;
        let (dir, name) = state.live.parent_and_name(path)?;
        state.perform(Op::Unlink { dir, name })
    }

    fn remove_dir_all(&self, path: &str) -> io::Result<()> {
        let mut state = self.state();
        let top = state.live.dir(path)?;
        let mut unvisited = vec![top];

        // As on a real disk, a crash in the middle leaves part of the tree.
        while let Some(dir) = unvisited.pop() {
            for (name, inode) in state.live.dirs.get(&dir).cloned().unwrap_or_default() {
                if state.live.dirs.contains_key(&inode) {
                    unvisited.push(inode);
                }
                state.perform(Op::Unlink { dir, name })?;
            }
        }

        if top != ROOT {
            let (dir, name) = state.live.parent_and_name(path)?;
            state.perform(Op::Unlink { dir, name })?;
        }
        Ok(())
    }

    fn list(&self, dir: &str) -> io::Result<Vec<DirEntry>> {
        let state = self.state();
        let inode = state.live.dir(dir)?;
        let names = state.live.dirs.get(&inode).into_iter().flatten();
        let entry = |(name, inode): (&String, &Inode)| {
            let file = state.live.files.get(inode);
            let len = file.map_or(0, |file| to_u64(file.bytes.len()));
            DirEntry {
                name: name.clone(),
                len,
                is_dir: file.is_none(),
            }
        };
        Ok(names.map(entry).collect())
    }

    fn sync_dir(&self, dir: &str) -> io::Result<()> {
        let mut state = self.state_for_sync();
        let inode = state.live.dir(dir)?;
        state.syncs.dirs += 1;
        let synced = |op: &Op| op.touches_dir(inode);
        // A failed directory sync loses nothing: the journal keeps metadata, or the whole file
        // system fails.
        state.sync(Step::SyncedDir(inode), None, synced)
    }

    fn stat(&self, path: &str) -> io::Result<Option<Stat>> {
        let state = self.state();
        let Some(inode) = state.live.find(path)? else {
            return Ok(None);
        };

        Ok(Some(match state.live.files.get(&inode) {
            Some(file) => Stat {
                len: to_u64(file.bytes.len()),
                mode: file.mode,
                is_dir: false,
            },
            None => Stat {
                len: 0,
                mode: 0o755,
                is_dir: true,
            },
        }))
    }

    fn read(&self, path: &str) -> io::Result<Option<Vec<u8>>> {
        let inode = self.state().live.find(path)?;
        if inode.is_none() {
            return Ok(None);
        }

        let file = self.open(path, OpenMode::Read)?;
        let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, 0)?;
        Ok(Some(bytes))
    }

    fn write_durable(&self, path: &str, bytes: &[u8], mode: u32) -> io::Result<()> {
        let temporary = format!("{path}.tmp");
        if self.stat(&temporary)?.is_some() {
            self.remove_file(&temporary)?;
        }

        let file = self.create_file(&temporary, mode)?;
        file.write_all_at(bytes, 0)?;
        file.sync_data()?;
        self.rename(&temporary, path)?;
        self.sync_dir(split(path).0)
    }

    fn lock(&self, path: &str) -> io::Result<SimLock> {
        self.open(path, OpenMode::Create)?;
        let mut state = self.state();
        if !state.locks.insert(path.to_owned()) {
            return Err(with_path(path, &io::ErrorKind::WouldBlock.into()));
        }

        Ok(SimLock {
            disk: self.clone(),
            path: path.to_owned(),
            incarnation: state.incarnation,
        })
    }

    fn real_path(&self, _path: &str) -> Option<PathBuf> {
        None
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let free = self.state().faults.space_left;
        Ok(free.map_or(u64::MAX, |free| u64::try_from(free).unwrap_or(u64::MAX)))
    }

    fn syncs(&self) -> SyncCounts {
        self.state().syncs
    }
}

impl History {
    /// Returns the disk as it was after the first `steps` steps, including unsynced operations.
    pub fn disk_after(&self, steps: usize) -> SimDisk {
        SimDisk::from_state(DiskState::after(self, steps))
    }
}

/// A lock on a simulated directory, released on drop or when the disk crashes.
#[derive(Debug)]
pub struct SimLock {
    disk: SimDisk,
    path: String,
    incarnation: u64,
}

impl Drop for SimLock {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        if state.incarnation == self.incarnation {
            state.locks.remove(&self.path);
        }
    }
}

/// An open file of a simulated disk.
#[derive(Debug)]
pub struct SimFile {
    disk: SimDisk,
    inode: Inode,
    path: Box<str>,
    incarnation: u64,
}

impl SimFile {
    /// Returns the guard, unless the file was opened before the last crash.
    fn check_alive<'a>(
        &self,
        state: MutexGuard<'a, DiskState>,
    ) -> io::Result<MutexGuard<'a, DiskState>> {
        if state.incarnation == self.incarnation {
            return Ok(state);
        }
        Err(io::Error::other(format!(
            "`{}` was open before the crash",
            self.path
        )))
    }
}

impl DiskFile for SimFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let state = self.check_alive(self.disk.state())?;
        let offset = to_usize(offset)?;
        let stored = state
            .live
            .bytes(self.inode)
            .get(offset..)
            .unwrap_or_default();
        let read = stored.len().min(buf.len());

        let mut unreadable = state.faults.unreadable.range((self.inode, offset)..);
        if unreadable
            .next()
            .is_some_and(|(inode, byte)| *inode == self.inode && *byte < offset + read)
        {
            return Err(io::Error::other(format!(
                "`{}`: simulated read error",
                self.path
            )));
        }

        if let (Some(to), Some(from)) = (buf.get_mut(..read), stored.get(..read)) {
            to.copy_from_slice(from);
        }
        Ok(read)
    }

    fn write_all_at(&self, buf: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.check_alive(self.disk.state())?;
        let offset = to_usize(offset)?;
        let file_len = state.live.bytes(self.inode).len();
        let writable_len = state.take_space(offset, buf.len(), file_len);

        let bytes = buf.get(..writable_len).unwrap_or_default().to_vec();
        if !bytes.is_empty() {
            state.perform(Op::Write {
                inode: self.inode,
                offset,
                bytes,
            })?;
        }

        if writable_len < buf.len() {
            return Err(with_path(&self.path, &io::ErrorKind::StorageFull.into()));
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.check_alive(self.disk.state_for_sync())?;
        state.syncs.files += 1;
        let inode = self.inode;
        let synced = |op: &Op| op.touches_file(inode);
        state.sync(
            Step::SyncedFile(inode),
            Some(Step::SyncFailed(inode)),
            synced,
        )
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut state = self.check_alive(self.disk.state())?;
        let len = to_usize(len)?;
        state.perform(Op::SetLen {
            inode: self.inode,
            len,
        })
    }

    fn len(&self) -> io::Result<u64> {
        let state = self.check_alive(self.disk.state())?;
        Ok(to_u64(state.live.bytes(self.inode).len()))
    }
}

fn to_usize(offset: u64) -> io::Result<usize> {
    usize::try_from(offset).map_err(io::Error::other)
}

fn to_u64(len: usize) -> u64 {
    u64::try_from(len).expect("invariant: a length in memory fits 64 bits")
}
