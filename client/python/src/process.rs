//! The Tokio runtime. Each process gets its own, because a fork does not copy threads.

use std::process;
use std::sync::{Arc, LazyLock};

use arc_swap::ArcSwapOption;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use tokio::runtime::{Builder, Handle, Runtime};

/// A value that is created separately in each process. It uses no locks, because a fork could leave
/// one held forever.
pub(crate) struct PerProcess<T> {
    current: ArcSwapOption<ProcessOwned<T>>,
}

/// A value, with the process that created it.
pub(crate) struct ProcessOwned<T> {
    process_id: u32,
    pub(crate) value: T,
}

impl<T> ProcessOwned<T> {
    fn is_inherited(&self) -> bool {
        self.process_id != process::id()
    }
}

impl<T> PerProcess<T> {
    pub(crate) const fn new() -> Self {
        Self {
            current: ArcSwapOption::const_empty(),
        }
    }

    /// Returns the value that this process inherited through a fork, if it has none of its own.
    pub(crate) fn inherited(&self) -> Option<Arc<ProcessOwned<T>>> {
        self.current
            .load_full()
            .filter(|current| current.is_inherited())
    }

    /// Returns this process's value, if it has one.
    pub(crate) fn existing(&self) -> Option<Arc<ProcessOwned<T>>> {
        self.current
            .load_full()
            .filter(|current| !current.is_inherited())
    }

    /// Drops this process's value, if it has one.
    pub(crate) fn clear(&self) {
        if self.existing().is_some() {
            self.current.store(None);
        }
    }

    /// Returns this process's value, creating it on first use.
    pub(crate) fn get(
        &self,
        create: impl FnOnce() -> PyResult<T>,
    ) -> PyResult<Arc<ProcessOwned<T>>> {
        if let Some(current) = self.existing() {
            return Ok(current);
        }

        let value = Arc::new(ProcessOwned {
            process_id: process::id(),
            value: create()?,
        });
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
        if let Some(current) = self.current.swap(None)
            && current.is_inherited()
        {
            std::mem::forget(current);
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
    Ok(RUNTIME.get(create)?.value.handle().clone())
}
