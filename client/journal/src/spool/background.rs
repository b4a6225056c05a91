//! A spool's two threads. One sends segments. The other flushes them to the disk and takes over
//! those of dead processes, which must not wait for a cluster that is down.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use candor_client::internal::Retries;
use candor_runtime::locked;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::directory::{Directory, mark_as_sending, remove_segment};
use super::numbering::Source;
use super::queue::{Queue, Segment};
use crate::disk;
use crate::file::{compact, preserve_damaged};
use crate::sender::Sender;

/// The pause between flushes to the disk, between partly filled batches, and after a failure.
const INTERVAL: Duration = Duration::from_millis(500);

/// The state that callers and both threads share.
pub(super) struct SpoolState {
    pub(super) directory: Directory,
    /// Held for an entire append, and taken before `progress`.
    pub(super) source: Mutex<Source>,
    /// Never held across a flush to the disk or a call to the cluster.
    pub(super) progress: Mutex<Progress>,
    /// Notified when a segment is closed or finished, and when the spool is closed.
    pub(super) changed: Condvar,
    /// Interrupts the call that the sending thread is in.
    pub(super) stop: Notify,
    /// Held during a takeover, so that a flush cannot overlook one that is in progress.
    pub(super) takeover: Mutex<()>,
}

#[derive(Default)]
pub(super) struct Progress {
    pub(super) queue: Queue,
    pub(super) is_closed: bool,
    /// True if the last flush to the disk failed.
    pub(super) has_failed_sync: bool,
    /// The size of the other spools in the directory, when it was last measured.
    pub(super) bytes_of_others: u64,
    pub(super) dead_letters: u64,
    /// The reason why the last attempt to send failed.
    pub(super) error: Option<String>,
    /// The newest problem that the caller has not seen.
    pub(super) warning: Option<String>,
}

impl SpoolState {
    /// Waits until `is_done` holds, the spool is closed, or the timeout passes.
    pub(super) fn wait(
        &self,
        timeout: Duration,
        is_done: impl Fn(&Progress) -> bool,
    ) -> MutexGuard<'_, Progress> {
        let is_waiting = |progress: &mut Progress| !progress.is_closed && !is_done(progress);
        let (progress, _) = self
            .changed
            .wait_timeout_while(locked(&self.progress), timeout, is_waiting)
            .unwrap_or_else(PoisonError::into_inner);
        progress
    }

    /// Waits for [`INTERVAL`], or until the spool is closed.
    fn pause(&self) -> MutexGuard<'_, Progress> {
        self.wait(INTERVAL, |_| false)
    }

    /// Takes over the segments that have no owner, and measures the other spools.
    pub(super) fn adopt(&self) -> io::Result<()> {
        let _takeover = locked(&self.takeover);
        if locked(&self.progress).is_closed {
            return Ok(());
        }

        self.directory.adopt(|path, len| {
            let mut progress = locked(&self.progress);
            progress.bytes_of_others = progress.bytes_of_others.saturating_sub(len);
            progress.queue.push(Segment {
                path,
                len,
                has_partial_write: false,
            });
            self.changed.notify_all();
        })?;

        let bytes = self.directory.bytes_of_others()?;
        locked(&self.progress).bytes_of_others = bytes;
        Ok(())
    }

    /// Flushes all writes so far to the disk. After an error, the next call repeats them.
    pub(super) fn sync(&self) -> io::Result<()> {
        let root = &self.directory.root;
        let mut progress = locked(&self.progress);
        let mut files = std::mem::take(&mut progress.queue.unsynced);
        let mut result = Ok(());
        if std::mem::take(&mut progress.has_failed_sync) {
            // A segment without a name was sent or compacted.
            files.retain(|file| !file.metadata().is_ok_and(|metadata| metadata.nlink() == 0));
            // Under the lock, so that no append changes a file meanwhile.
            for file in &files {
                result = result.and(disk::rewrite(file, root));
            }
        }
        drop(progress);

        if files.is_empty() {
            return Ok(());
        }

        // Flush the others even if one fails.
        result = result.and(self.directory.sync());
        for file in &files {
            result = result.and(disk::sync(file, root));
        }

        if result.is_err() {
            let mut progress = locked(&self.progress);
            progress.has_failed_sync = true;
            files.append(&mut progress.queue.unsynced);
            files.dedup_by(|file, previous| Arc::ptr_eq(file, previous));
            progress.queue.unsynced = files;
        }
        result
    }

    /// Flushes the count of the numbers that were used so far.
    fn sync_source(&self) -> io::Result<()> {
        let flush = locked(&self.source).start_flush()?;
        if let Some((file, next)) = flush {
            file.sync_data()?;
            locked(&self.source).mark_flushed(next);
        }
        Ok(())
    }

    pub(super) fn run_maintenance(&self) {
        let mut has_durable_name = false;
        loop {
            let mut result = Ok(());
            if !has_durable_name {
                result = self.directory.sync_parents();
                has_durable_name = result.is_ok();
            }

            // The count comes second, so that it shows the loss of what missed the flush.
            let result = result.and(self.sync()).and(self.sync_source());
            if let Err(error) = result.and(self.adopt()) {
                let root = self.directory.root.display();
                self.warn(format!(
                    "failed to flush or scan the spool `{root}`: {error}"
                ));
            }

            if self.pause().is_closed {
                return;
            }
        }
    }

    pub(super) fn run_sender(&self, mut sender: Sender, runtime: &Handle) {
        let mut retries = Retries::default();
        loop {
            let mut progress = self.wait(INTERVAL, |progress| progress.queue.front().is_some());
            if progress.is_closed {
                return;
            }

            if progress.queue.front().is_none() {
                progress.queue.close_segment();
            }
            let front = progress.queue.front().cloned();
            drop(progress);

            let settling = async {
                sender.settle().await;
                // Another program of this spool may have been faster. Else the next round repeats it.
                let _ = sender.delete_damaged(&self.directory.root).await;
            };
            if self.until_stopped(runtime, settling).is_none() {
                return;
            }

            let Some(mut segment) = front else { continue };
            let sending = self.send_segment(&mut sender, &mut segment);
            let sending = retries.attempt(sending, |result| !matches!(result, Ok(None)));
            let Some(result) = self.until_stopped(runtime, sending) else {
                return;
            };

            let error = match result {
                Ok(error) => error,
                Err(_) if matches!(segment.path.try_exists(), Ok(false)) => {
                    let path = segment.path.display();
                    self.warn(format!("`{path}` was deleted, so its records are lost"));
                    None
                }
                Err(error) => Some(format!("`{}`: {error}", segment.path.display())),
            };

            let has_failed = error.is_some();
            self.finish_attempt(segment, error);
            if has_failed {
                drop(self.pause());
            }
        }
    }

    /// Runs a future. Returns `None` if the spool is closed first.
    fn until_stopped<T>(&self, runtime: &Handle, future: impl Future<Output = T>) -> Option<T> {
        runtime.block_on(async {
            tokio::select! {
                biased;
                () = self.stop.notified() => None,
                result = future => Some(result),
            }
        })
    }

    /// Sends a segment and removes it. If the ledger does not take all of it, shrinks it to the
    /// rest and returns the reason.
    async fn send_segment(
        &self,
        sender: &mut Sender,
        segment: &mut Segment,
    ) -> io::Result<Option<String>> {
        if segment.has_partial_write {
            let file = OpenOptions::new().write(true).open(&segment.path)?;
            file.set_len(segment.len)?;
            segment.has_partial_write = false;
        }

        // Otherwise a power failure could give the numbers of sent records to later ones.
        self.sync_source()?;
        let is_in_sync = mark_as_sending(&mut segment.path)?;
        sender.writer.clear_cache();

        let attempt = crate::segment::send(&segment.path, sender, is_in_sync, |_, letter| {
            locked(&self.progress).dead_letters += 1;
            let reason = letter.reason;
            self.warn(format!(
                "a record was rejected and stored as a dead letter: {reason}"
            ));
        });
        let attempt = attempt.await?;

        if attempt.is_damaged {
            let stem = segment.path.file_stem().unwrap_or_default();
            let name = format!("{}.damaged", stem.to_string_lossy());
            let copy = preserve_damaged(&segment.path, &self.directory.root, &name)?;
            self.warn(format!(
                "lines of the spool are damaged and were not sent: see `{}`",
                copy.display()
            ));
        }

        if attempt.error.is_none() {
            // A flush returns once the segment is gone, and the program may then end.
            Box::pin(sender.settle_covered()).await;
            remove_segment(&segment.path)?;
        } else if attempt.needs_compaction() {
            segment.len = compact(&segment.path, &attempt.recorded)?.bytes;
        }
        Ok(attempt.error)
    }

    fn finish_attempt(&self, segment: Segment, error: Option<String>) {
        let mut progress = locked(&self.progress);
        let remainder = if error.is_some() { Some(segment) } else { None };
        progress.queue.update_front(remainder);

        // Warn only about the first failure of a series.
        if progress.error.is_none()
            && let Some(error) = &error
        {
            progress.warning = Some(format!(
                "failed to send records, which stay in the spool: {error}"
            ));
        }
        progress.error = error;
        self.changed.notify_all();
    }

    fn warn(&self, warning: String) {
        locked(&self.progress).warning = Some(warning);
    }
}
