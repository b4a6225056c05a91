//! A handle to a spawned future.

use std::future::Future;

use futures::future::{AbortHandle, Abortable};
use tokio::sync::oneshot;

/// A running task or lane. Dropping the handle detaches it.
#[must_use = "every task has an owner that joins or aborts it"]
#[derive(Debug)]
pub struct Task {
    name: &'static str,
    abort: AbortHandle,
    end: oneshot::Receiver<TaskEnd>,
}

/// How a task ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskEnd {
    /// It was aborted before it finished.
    Aborted,
    /// Its future finished.
    Finished,
    /// It panicked, or the runtime under it was shut down.
    Lost,
}

impl Task {
    /// Wraps a future and returns its handle. The caller must run the returned future.
    pub fn bind(
        name: &'static str,
        future: impl Future<Output = ()> + Send,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let (abort, registration) = AbortHandle::new_pair();
        let (ended, end) = oneshot::channel();
        let run = async move {
            let outcome = match Abortable::new(future, registration).await {
                Ok(()) => TaskEnd::Finished,
                Err(_) => TaskEnd::Aborted,
            };
            // The handle may have been dropped.
            let _ = ended.send(outcome);
        };
        (Self { name, abort, end }, run)
    }

    /// Returns the task's name.
    pub fn name(&self) -> &'static str {
        self.name
    }

    /// Cancels the task at its next await point. [`Task::join`] waits for that.
    pub fn abort(&self) {
        self.abort.abort();
    }

    /// Waits until the task has ended and its future is dropped.
    pub async fn join(self) -> TaskEnd {
        self.end.await.unwrap_or(TaskEnd::Lost)
    }
}
