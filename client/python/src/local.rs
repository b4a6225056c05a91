//! Keeps a local ledger served while a connection, a call or a spool uses it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use candor_client::LocalLedger;
use pyo3::prelude::*;

use crate::call;
use crate::errors::to_exception;

/// One user's share in an open ledger. A forked process inherits it.
#[derive(Default)]
pub(crate) struct LedgerShare(ArcSwapOption<LocalLedger>);

impl LedgerShare {
    /// Opens or creates the ledger, unless this already has it.
    pub(crate) fn open(&self, py: Python<'_>, directory: &Path) -> PyResult<Arc<LocalLedger>> {
        if let Some(ledger) = self.get() {
            return Ok(ledger);
        }

        let directory = directory.to_owned();
        let program: PathBuf = py
            .import("candor._program")?
            .call_method0("find_program")?
            .extract()?;
        let opened = call::wait(py, async move {
            LocalLedger::open_with(&directory, &program).await
        })?;
        let opened = opened.map_err(|error| to_exception(py, &error))?;

        // Another thread may have been faster while this one waited without the GIL.
        let ledger = self.get().unwrap_or_else(|| Arc::new(opened));
        self.0.store(Some(Arc::clone(&ledger)));
        Ok(ledger)
    }

    pub(crate) fn get(&self) -> Option<Arc<LocalLedger>> {
        self.0.load_full()
    }

    pub(crate) fn copy_from(&self, other: &Self) {
        self.0.store(other.get());
    }

    /// Gives up the share. The last one closes the ledger.
    pub(crate) fn release(&self, py: Python<'_>) -> PyResult<()> {
        let Some(ledger) = self.0.swap(None).and_then(Arc::into_inner) else {
            return Ok(());
        };

        let close = async move {
            ledger.close().await;
            Ok(())
        };
        call::wait(py, close)?.map_err(|error| to_exception(py, &error))
    }
}
