//! Storage in memory that can lose power.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use candor_ledger::index::{Blob, Storage};

#[derive(Default)]
struct Contents {
    written: Vec<u8>,
    durable: Vec<u8>,
}

#[derive(Clone, Default)]
pub(super) struct Disk {
    files: Arc<Mutex<BTreeMap<String, Arc<Mutex<Contents>>>>>,
    /// The number of changes left before the power fails.
    fuse: Arc<Mutex<Option<usize>>>,
}

impl Disk {
    pub(super) fn failing_after(changes: usize) -> Self {
        let disk = Self::default();
        disk.fail_after(changes);
        disk
    }

    /// Restores the power. Of the bytes that were not synced, the first third survives, the second
    /// is zeros and the last survives too, as when pages reach the disk out of order.
    pub(super) fn restart(&self) {
        *self.fuse.lock().unwrap() = None;
        for file in self.files.lock().unwrap().values() {
            let file = &mut *file.lock().unwrap();
            let unsynced = file.written.strip_prefix(file.durable.as_slice());
            let mut tail = unsynced.unwrap_or_default().to_vec();
            let third = tail.len() / 3;
            tail[third..2 * third].fill(0);
            file.durable.extend(tail);
            file.written.clone_from(&file.durable);
        }
    }

    /// Flips one bit in the middle of the first file whose name ends like this.
    pub(super) fn damage(&self, suffix: &str) {
        let files = self.files.lock().unwrap();
        let (_, file) = files
            .iter()
            .find(|(name, _)| name.ends_with(suffix))
            .unwrap();
        let bytes = &mut file.lock().unwrap().written;
        let middle = bytes.len() / 2;
        bytes[middle] ^= 1;
    }

    pub(super) fn fail_after(&self, changes: usize) {
        *self.fuse.lock().unwrap() = Some(changes);
    }

    /// Returns whether any file has these bytes.
    pub(super) fn contains(&self, bytes: &[u8]) -> bool {
        self.files.lock().unwrap().values().any(|file| {
            let contents = file.lock().unwrap();
            contents
                .written
                .windows(bytes.len())
                .any(|part| part == bytes)
        })
    }

    pub(super) fn file_count(&self) -> usize {
        self.files.lock().unwrap().len()
    }

    fn change(&self) -> io::Result<()> {
        if let Some(left) = self.fuse.lock().unwrap().as_mut() {
            *left = left
                .checked_sub(1)
                .ok_or_else(|| io::Error::other("no power"))?;
        }
        Ok(())
    }
}

impl Storage for Disk {
    fn open(&self, name: &str) -> io::Result<Box<dyn Blob>> {
        let mut files = self.files.lock().unwrap();
        let contents = Arc::clone(files.entry(name.to_owned()).or_default());
        Ok(Box::new(Handle(self.clone(), contents)))
    }

    fn scratch(&self) -> io::Result<Box<dyn Blob>> {
        Ok(Box::new(Handle(self.clone(), Arc::default())))
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.change()?;
        let written = bytes.to_vec();
        let durable = bytes.to_vec();
        let contents = Arc::new(Mutex::new(Contents { written, durable }));
        self.files.lock().unwrap().insert(name.to_owned(), contents);
        Ok(())
    }

    fn remove(&self, is_obsolete: &dyn Fn(&str) -> bool) -> io::Result<()> {
        self.change()?;
        self.files
            .lock()
            .unwrap()
            .retain(|name, _| !is_obsolete(name));
        Ok(())
    }
}

struct Handle(Disk, Arc<Mutex<Contents>>);

impl Blob for Handle {
    fn size(&self) -> u64 {
        self.1.lock().unwrap().written.len().try_into().unwrap()
    }

    fn read_at(&self, offset: u64, target: &mut [u8]) -> io::Result<()> {
        let start = usize::try_from(offset).unwrap();
        let contents = self.1.lock().unwrap();
        let source = contents.written.get(start..start + target.len());
        target.copy_from_slice(source.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.change()?;
        self.1.lock().unwrap().written.extend(bytes);
        Ok(())
    }

    fn truncate(&mut self, size: u64) -> io::Result<()> {
        self.0.change()?;
        self.1
            .lock()
            .unwrap()
            .written
            .truncate(size.try_into().unwrap());
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        self.0.change()?;
        let contents = &mut *self.1.lock().unwrap();
        contents.durable.clone_from(&contents.written);
        Ok(())
    }
}
