//! The Tokio runtime. Each process gets its own, because a fork does not copy threads.

use std::future::Future;
use std::pin::Pin;
use std::process;
use std::sync::{Arc, LazyLock};

use arc_swap::ArcSwapOption;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use pyo3_async_runtimes::TaskLocals;
use pyo3_async_runtimes::generic::{self, ContextExt};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::{JoinError, JoinHandle};

/// A value that is created separately in each process. It uses no locks, because a fork could leave
/// one held forever.
pub(crate) struct PerProcess<T> {
    current: ArcSwapOption<(u32, T)>,
}

impl<T> PerProcess<T> {
    pub(crate) const fn new() -> Self {
        Self {
            current: ArcSwapOption::const_empty(),
        }
    }

    /// Returns this process's value, creating it on first use.
    pub(crate) fn get(&self, create: impl FnOnce() -> PyResult<T>) -> PyResult<Arc<(u32, T)>> {
        let process = process::id();
        if let Some(current) = self
            .current
            .load_full()
            .filter(|current| current.0 == process)
        {
            return Ok(current);
        }
        let value = Arc::new((process, create()?));
        if let Some(inherited) = self.current.swap(Some(Arc::clone(&value))) {
            // Its threads exist only in the parent, so dropping it would block forever.
            std::mem::forget(inherited);
        }
        Ok(value)
    }
}

impl<T> Drop for PerProcess<T> {
    fn drop(&mut self) {
        // An inherited value may hold locks that belong to the parent's threads.
        if let Some(inherited) = self
            .current
            .swap(None)
            .filter(|current| current.0 != process::id())
        {
            std::mem::forget(inherited);
        }
    }
}

static RUNTIME: LazyLock<PerProcess<Runtime>> = LazyLock::new(PerProcess::new);

/// Returns a handle to this process's runtime.
pub(crate) fn handle() -> PyResult<Handle> {
    let create = || {
        Builder::new_multi_thread()
            .worker_threads(2)
            .thread_name("candor")
            .enable_all()
            .build()
            .map_err(|error| {
                PyRuntimeError::new_err(format!("failed to start the runtime's threads: {error}"))
            })
    };
    Ok(RUNTIME.get(create)?.1.handle().clone())
}

/// Connects `asyncio` to this process's runtime.
pub(crate) struct ProcessRuntime;

tokio::task_local! {
    static LOCALS: TaskLocals;
}

/// The error of a task that panicked or was cancelled.
pub(crate) struct TaskError(JoinError);

impl generic::JoinError for TaskError {
    fn is_panic(&self) -> bool {
        self.0.is_panic()
    }

    fn into_panic(self) -> Box<dyn std::any::Any + Send + 'static> {
        self.0.into_panic()
    }
}

/// A task on this process's runtime.
pub(crate) struct Task(JoinHandle<()>);

impl Future for Task {
    type Output = Result<(), TaskError>;

    fn poll(
        mut self: Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map_err(TaskError)
    }
}

impl generic::Runtime for ProcessRuntime {
    type JoinError = TaskError;
    type JoinHandle = Task;

    fn spawn<F>(task: F) -> Task
    where
        F: Future<Output = ()> + Send + 'static,
    {
        Task(
            handle()
                .expect("invariant: the client has started the runtime")
                .spawn(task),
        )
    }

    fn spawn_blocking<F>(task: F) -> Task
    where
        F: FnOnce() + Send + 'static,
    {
        Task(
            handle()
                .expect("invariant: the client has started the runtime")
                .spawn_blocking(task),
        )
    }
}

impl ContextExt for ProcessRuntime {
    fn scope<F, R>(locals: TaskLocals, task: F) -> Pin<Box<dyn Future<Output = R> + Send>>
    where
        F: Future<Output = R> + Send + 'static,
    {
        Box::pin(LOCALS.scope(locals, task))
    }

    fn get_task_locals() -> Option<TaskLocals> {
        LOCALS.try_with(Clone::clone).ok()
    }
}
