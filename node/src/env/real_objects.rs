//! The production archive: a directory or an S3 bucket.
//!
//! All I/O runs on one lane, so a hung mount or a slow bucket occupies no other thread.

use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use candor_storage::Archive;
use futures::channel::{mpsc, oneshot};
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};

use super::{Env, Objects};

/// The timeout of an operation that transfers little.
const TIMEOUT_MIN: Duration = Duration::from_secs(8);
/// Long enough for a full pack at the lowest rate.
const TIMEOUT_MAX: Duration = Duration::from_mins(40);
/// The transfer rate below which an operation times out: 1 Mbit/s.
const BYTES_PER_SECOND_MIN: u64 = 128 << 10;

pub(super) struct RealObjects {
    location: String,
    archive: Arc<Archive>,
    /// The lane ends when this is dropped.
    jobs: mpsc::UnboundedSender<BoxFuture<'static, ()>>,
}

impl RealObjects {
    /// Checks the form of a location, without accessing it.
    pub(super) fn open(env: &impl Env, location: &str) -> io::Result<Self> {
        let archive = Archive::open(location).map_err(|error| flatten(&error))?;
        let (jobs, queue) = mpsc::unbounded::<BoxFuture<'static, ()>>();
        drop(env.lane("archive-io", || queue.for_each_concurrent(None, |job| job)));

        Ok(Self {
            location: location.to_owned(),
            archive: Arc::new(archive),
            jobs,
        })
    }

    /// Runs an operation that transfers up to `bytes` on the lane.
    fn run<T, F>(
        &self,
        bytes: u64,
        operation: impl FnOnce(Arc<Archive>) -> F,
    ) -> BoxFuture<'static, io::Result<T>>
    where
        T: Send + 'static,
        F: Future<Output = anyhow::Result<T>> + Send + 'static,
    {
        let transfer = Duration::from_secs(bytes / BYTES_PER_SECOND_MIN);
        let timeout = TIMEOUT_MIN.saturating_add(transfer).min(TIMEOUT_MAX);

        let operation = operation(Arc::clone(&self.archive));
        let (mut reply, result) = oneshot::channel();
        let job = async move {
            let outcome = tokio::select! {
                outcome = tokio::time::timeout(timeout, operation) => outcome,
                () = reply.cancellation() => return,
            };
            let response = match outcome {
                Ok(result) => result.map_err(|error| flatten(&error)),
                Err(_) => Err(io::Error::other(format!("no response in {timeout:?}"))),
            };
            drop(reply.send(response));
        };

        // If the lane has ended, dropping the job closes `result`.
        drop(self.jobs.unbounded_send(job.boxed()));
        let stopped = |_| Err(io::Error::other("the node is stopping"));
        result.map(move |sent| sent.unwrap_or_else(stopped)).boxed()
    }
}

impl Objects for RealObjects {
    fn location(&self) -> &str {
        &self.location
    }

    fn read(&self, name: &str, range: Range<u64>) -> BoxFuture<'static, io::Result<Option<Bytes>>> {
        let name = name.to_owned();
        let len = range.end.saturating_sub(range.start);
        self.run(len, async move |archive| archive.read(&name, range).await)
    }

    fn create(&self, name: &str, bytes: Bytes) -> BoxFuture<'static, io::Result<()>> {
        let name = name.to_owned();
        let len = bytes.len().try_into().unwrap_or(u64::MAX);
        self.run(len, async move |archive| archive.create(&name, bytes).await)
    }

    fn replace(&self, name: &str, bytes: Bytes) -> BoxFuture<'static, io::Result<()>> {
        let name = name.to_owned();
        let len = bytes.len().try_into().unwrap_or(u64::MAX);
        self.run(len, async move |archive| {
            archive.replace(&name, bytes).await
        })
    }

    fn remove_old_versions(
        &self,
        name: &str,
        newest: Bytes,
    ) -> BoxFuture<'static, io::Result<Option<String>>> {
        let name = name.to_owned();
        // The number of versions is unknown here, so this gets the longest timeout.
        self.run(u64::MAX, async move |archive| {
            archive.remove_old_versions(&name, &newest).await
        })
    }

    fn sync(&self, name: &str) -> BoxFuture<'static, io::Result<()>> {
        let name = name.to_owned();
        // The object's length is unknown here, so this gets the longest timeout.
        self.run(u64::MAX, async move |archive| archive.sync(&name).await)
    }

    fn is_locked(&self) -> BoxFuture<'static, io::Result<bool>> {
        self.run(0, async |archive| archive.is_locked().await)
    }
}

/// Joins an error and its causes, without those that an earlier message already quotes.
fn flatten(error: &anyhow::Error) -> io::Error {
    let mut text = error.to_string();
    for cause in error.chain().skip(1).map(ToString::to_string) {
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    io::Error::other(text)
}
