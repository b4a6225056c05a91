//! An ext4 file system on a loop device, for simulating power cuts.
//!
//! ```text
//! a node's write     page cache of the ext4        lost with the power
//! fsync, writeback   the loop device's file        what a power cut leaves
//! ```
//!
//! The backing file contains only what ext4 has written to the device, not its page cache. A copy
//! taken while all writers are frozen is therefore the disk after a power cut at that instant:
//! fsynced data is present, the journal awaits replay, and the rest is lost. Nothing forces a sync,
//! as `fsfreeze` would. A copy is valid only if the device wrote nothing while it was taken. This
//! cannot simulate torn sectors, or a device that loses or reorders unflushed writes.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hasher as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};

use super::programs::run;

/// The maximum number of attempts to copy the disk while the device is idle.
const COPIES_MAX: u32 = 50;
const PAUSE: Duration = Duration::from_millis(20);
/// A file system stays busy until the last process that uses it is gone.
const UNMOUNT_WITHIN: Duration = Duration::from_secs(10);
/// Only fsync commits the journal, while old pages are written back as usual. Background inode
/// table initialization is off, because it would keep the device busy.
const OPTIONS: &str = "loop,noatime,noinit_itable,commit=300";

/// A mounted file system. Dropping it unmounts it and deletes its files.
#[derive(Debug)]
pub struct LoopDisk {
    folder: PathBuf,
    mount: PathBuf,
    image: PathBuf,
    /// The number of images created so far, used to name them.
    images: u64,
    mounted: bool,
}

/// A point-in-time image of the disk.
#[derive(Debug)]
pub struct Image {
    file: PathBuf,
    /// The attempts needed to copy it while the device was idle.
    pub copies: u32,
}

/// The state of all files under a directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskScan(pub BTreeMap<PathBuf, FileState>);

/// The state of one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileState {
    len: u64,
    /// The modification time in nanoseconds.
    changed: i128,
    /// The hash of the contents, if they were read. Only comparable within one process.
    hash: Option<u64>,
}

/// The differences between a scan and a later one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lost {
    /// Files that disappeared.
    pub files: u64,
    /// Files that were truncated.
    pub shorter: u64,
    /// Files that are not shorter, but whose contents or modification time differ.
    pub changed: u64,
    /// Removed files that reappeared.
    pub back: u64,
    /// Bytes lost from missing and truncated files.
    pub bytes: u64,
}

impl LoopDisk {
    /// Creates and mounts an ext4 file system of `bytes` bytes, with its files in `folder`.
    ///
    /// # Errors
    /// Fails if a system command fails.
    pub fn make(folder: &Path, bytes: u64) -> anyhow::Result<Self> {
        let mut disk = Self {
            folder: folder.to_owned(),
            mount: folder.join("disk"),
            image: folder.join("0.img"),
            images: 0,
            mounted: false,
        };
        fs::create_dir(&disk.mount)?;
        File::create_new(&disk.image)?.set_len(bytes)?;

        let image = [disk.image.as_path()];
        // Reserve no blocks for root, which the nodes run as, so the free space they see is all
        // there is.
        let options = ["-q", "-m", "0", "-E", "lazy_itable_init=1"];
        run("mkfs.ext4", &options, &image)?;
        disk.mount()?;
        Ok(disk)
    }

    /// Returns the mount point.
    pub fn path(&self) -> &Path {
        &self.mount
    }

    /// Copies the disk without its unsynced data. All writers must be frozen.
    ///
    /// # Errors
    /// Fails if the device keeps writing.
    pub fn copy(&mut self) -> anyhow::Result<Image> {
        let device = self.device()?;
        self.images += 1;
        let file = self.folder.join(format!("{}.img", self.images));

        for copies in 1..=COPIES_MAX {
            let before = activity(&device)?;
            run("cp", &["--sparse=always"], &[&self.image, &file])?;
            if before.in_flight == 0 && activity(&device)? == before {
                return Ok(Image { file, copies });
            }
            std::thread::sleep(PAUSE);
        }
        bail!("the device wrote during each of {COPIES_MAX} copies")
    }

    /// Replaces the disk with an image. No process may be using it.
    ///
    /// # Errors
    /// Fails if a system command fails.
    pub fn switch(&mut self, to: Image) -> anyhow::Result<()> {
        self.unmount()?;
        fs::remove_file(&self.image)?;
        self.image = to.file;
        self.mount()
    }

    /// Restores one directory from an image, to simulate a power cut of a single machine. No
    /// process may be using that directory.
    ///
    /// # Errors
    /// Fails if a system command fails.
    pub fn put_back(&self, image: Image, folder: &Path) -> anyhow::Result<()> {
        let Image { file, .. } = image;
        let name = folder.strip_prefix(&self.mount)?;

        let image_mount = self.folder.join("side");
        fs::create_dir(&image_mount)?;
        run("mount", &["-o", OPTIONS], &[&file, &image_mount])?;
        fs::remove_dir_all(folder)?;
        let copied = run("cp", &["--archive"], &[&image_mount.join(name), folder]);

        run("umount", &[], &[&image_mount])?;
        fs::remove_dir(&image_mount)?;
        fs::remove_file(&file)?;
        copied?;

        // Data that survived a power cut is durable, so sync it.
        for name in super::directories::list_files(folder)? {
            let file = folder.join(name);
            File::open(&file)?.sync_all()?;
            File::open(file.parent().context("the file has no parent directory")?)?.sync_all()?;
        }
        Ok(File::open(&self.mount)?.sync_all()?)
    }

    /// Syncs the disk and saves an image of it. No process may be using it.
    ///
    /// # Errors
    /// Fails if a system command fails.
    pub fn keep(&mut self) -> anyhow::Result<Image> {
        self.unmount()?;
        self.mount()?;
        self.copy()
    }

    /// Copies a saved image.
    ///
    /// # Errors
    /// Fails if a system command fails.
    pub fn again(&mut self, saved: &Image) -> anyhow::Result<Image> {
        self.images += 1;
        let file = self.folder.join(format!("{}.img", self.images));
        run("cp", &["--sparse=always"], &[&saved.file, &file])?;
        Ok(Image { file, copies: 1 })
    }

    /// Returns the number of ext4 errors since mounting, which would reveal an inconsistent copy.
    ///
    /// # Errors
    /// Fails if the kernel does not report it.
    pub fn faults(&self) -> anyhow::Result<u64> {
        let name = format!("/sys/fs/ext4/{}/errors_count", self.device()?);
        let text = fs::read_to_string(&name).with_context(|| format!("cannot read `{name}`"))?;
        Ok(text.trim().parse()?)
    }

    /// Returns the loop device's name, such as `loop0`.
    fn device(&self) -> anyhow::Result<String> {
        let mounts = fs::read_to_string("/proc/self/mountinfo")?;
        let mount = self.mount.to_string_lossy();
        let line = mounts
            .lines()
            .find(|line| line.split(' ').nth(4) == Some(&*mount));
        let source = line.and_then(|line| line.split(" - ").nth(1)?.split(' ').nth(1));
        let name = source.and_then(|source| source.strip_prefix("/dev/"));
        Ok(name.context("the file system is not mounted")?.to_owned())
    }

    fn mount(&mut self) -> anyhow::Result<()> {
        run("mount", &["-o", OPTIONS], &[&self.image, &self.mount])?;
        self.mounted = true;
        Ok(())
    }

    fn unmount(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + UNMOUNT_WITHIN;
        while let Err(error) = run("umount", &[], &[&self.mount]) {
            if Instant::now() > deadline {
                return Err(error);
            }
            std::thread::sleep(PAUSE);
        }
        self.mounted = false;
        Ok(())
    }
}

impl Drop for LoopDisk {
    fn drop(&mut self) {
        if self.mounted && self.unmount().is_err() {
            let _ = run("umount", &["--lazy"], &[&self.mount]);
        }
        let _ = fs::remove_file(&self.image);
        let _ = fs::remove_dir(&self.mount);
    }
}

impl DiskScan {
    /// Scans all files under `root`, and hashes those that `read` selects.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn of(root: &Path, read: impl Fn(&Path) -> bool) -> anyhow::Result<Self> {
        let mut files = BTreeMap::new();
        for name in super::directories::list_files(root)? {
            // The file may be renamed in the meantime.
            if let Ok(file) = fs::metadata(root.join(&name)) {
                let hash = read(&name)
                    .then(|| hash_file(&root.join(&name)))
                    .transpose()?;
                let file = FileState {
                    len: file.len(),
                    changed: nanoseconds(&file),
                    hash,
                };
                files.insert(name, file);
            }
        }
        Ok(Self(files))
    }

    /// Compares the selected files with a later scan.
    pub fn lost(&self, later: &Self, is_selected: impl Fn(&Path) -> bool) -> Lost {
        let mut lost = Lost::default();
        for (name, before) in self.0.iter().filter(|(name, _)| is_selected(name)) {
            match later.0.get(name) {
                None => {
                    lost.files += 1;
                    lost.bytes += before.len;
                }
                Some(after) if after.len < before.len => {
                    lost.shorter += 1;
                    lost.bytes += before.len - after.len;
                }
                Some(after) => lost.changed += u64::from(after != before),
            }
        }

        for name in later.0.keys() {
            lost.back += u64::from(is_selected(name) && !self.0.contains_key(name));
        }
        lost
    }
}

impl Lost {
    /// Whether anything was lost.
    pub fn any(&self) -> bool {
        *self != Self::default()
    }
}

/// Returns a file's modification time in nanoseconds.
pub(crate) fn nanoseconds(metadata: &fs::Metadata) -> i128 {
    i128::from(metadata.mtime()) * 1_000_000_000 + i128::from(metadata.mtime_nsec())
}

fn hash_file(file: &Path) -> anyhow::Result<u64> {
    let mut hasher = DefaultHasher::new();
    hasher.write(&fs::read(file)?);
    Ok(hasher.finish())
}

#[derive(PartialEq, Eq)]
struct Activity {
    written: u64,
    discarded: u64,
    in_flight: u64,
}

/// Reads a block device's I/O counters.
fn activity(device: &str) -> anyhow::Result<Activity> {
    let text = fs::read_to_string(format!("/sys/block/{device}/stat"))?;
    let numbers = text.split_whitespace().map(str::parse);
    let numbers = numbers.collect::<Result<Vec<u64>, _>>()?;
    let field = |at: usize| numbers.get(at).copied().context("counters are missing");
    Ok(Activity {
        written: field(4)?,
        discarded: field(11)?,
        in_flight: field(8)?,
    })
}
