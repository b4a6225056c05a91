//! The spool behind `BufferedClient`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use candor_journal::{Spool, SpoolError};
use pyo3::prelude::*;

use crate::call::SIGNAL_POLL_INTERVAL;
use crate::connection::Connection;
use crate::draft::Draft;
use crate::errors::{spool_exception, to_exception};
use crate::local::LedgerShare;
use crate::process::{self, PerProcess, ProcessOwned};
use crate::termination;

/// A spool directory, with a separate spool in it for each process.
#[pyclass(frozen, module = "candor")]
pub(crate) struct Buffer {
    connection: Py<Connection>,
    path: PathBuf,
    max_bytes: u64,
    /// The time that a flush on SIGTERM may take, or `None` to leave that signal alone.
    sigterm_timeout: Option<Duration>,
    spool: PerProcess<Spool>,
    ledger: LedgerShare,
}

#[pymethods]
impl Buffer {
    /// Opens the spool and starts sending what dead processes left in it.
    #[new]
    fn new(
        py: Python<'_>,
        connection: Py<Connection>,
        path: PathBuf,
        max_bytes: u64,
        sigterm_timeout: Option<f64>,
    ) -> PyResult<Self> {
        let buffer = Self {
            connection,
            path,
            max_bytes,
            sigterm_timeout: sigterm_timeout.map(to_duration),
            spool: PerProcess::new(),
            ledger: LedgerShare::default(),
        };
        buffer.spool(py)?;
        Ok(buffer)
    }

    /// Writes all records or none, and returns a warning if the background threads have a new one.
    ///
    /// It keeps the GIL: getting it back from a busy thread would take far longer than the write.
    fn append(
        &self,
        py: Python<'_>,
        drafts: Vec<Py<Draft>>,
        deduplicate: bool,
    ) -> PyResult<Option<String>> {
        let mut records = Vec::new();
        for draft in drafts.iter().map(Py::get) {
            let parsed = draft
                .parsed
                .as_ref()
                .map_err(|error| to_exception(py, error))?;
            records.push((draft.to_spool_record(deduplicate), parsed));
        }

        let spool = &self.spool(py)?.value;
        spool
            .append_parsed(records)
            .map_err(|error| spool_exception(py, error))?;

        termination::stop_if_terminating();
        Ok(spool.take_warning())
    }

    /// Waits until the ledger has the records. Returns `false` after `timeout` seconds.
    fn flush(&self, py: Python<'_>, timeout: f64) -> PyResult<bool> {
        let spool = &self.spool(py)?.value;
        let started = Instant::now();
        let timeout = to_duration(timeout);

        let raise = |error: SpoolError| spool_exception(py, error);
        let ticket = py.detach(|| spool.start_flush()).map_err(raise)?;

        loop {
            let interval = timeout
                .saturating_sub(started.elapsed())
                .min(SIGNAL_POLL_INTERVAL);
            let is_done = py.detach(|| spool.wait(ticket, interval)).map_err(raise)?;
            if is_done || interval.is_zero() {
                return Ok(is_done);
            }
            py.check_signals()?;
        }
    }

    /// Returns the pending bytes, the number of dead letters and the last error.
    fn status(&self) -> (u64, u64, Option<String>) {
        let Some(spool) = self.spool.existing() else {
            return (0, 0, None);
        };
        let status = spool.value.status();
        (status.pending_bytes, status.dead_letters, status.error)
    }

    fn describe_backlog(&self) -> Option<String> {
        Some(self.spool.existing()?.value.describe_backlog())
    }

    /// Returns the warning about the records that remain, if any do.
    fn describe_leftover(&self) -> Option<String> {
        let spool = &self.spool.existing()?.value;
        if spool.status().pending_bytes == 0 {
            return None;
        }
        Some(termination::describe_leftover(spool))
    }

    fn take_warning(&self) -> Option<String> {
        self.spool.existing()?.value.take_warning()
    }

    /// False in a forked process that has not used the buffer.
    #[getter]
    fn is_started(&self) -> bool {
        self.spool.existing().is_some()
    }

    fn close(&self, py: Python<'_>) -> PyResult<()> {
        let Some(spool) = self.spool.existing() else {
            return self.ledger.release(py);
        };
        termination::stop_if_terminating();
        py.detach(|| spool.value.close())
            .map_err(|error| spool_exception(py, error))?;
        self.ledger.release(py)
    }

    /// Must be called in the child after a fork.
    fn after_fork(&self) {
        if let Some(inherited) = self.spool.inherited() {
            inherited.value.close_inherited_lock();
        }
    }
}

impl Buffer {
    /// Returns this process's spool, which is opened on first use.
    fn spool(&self, py: Python<'_>) -> PyResult<Arc<ProcessOwned<Spool>>> {
        if let Some(spool) = self.spool.existing() {
            return Ok(spool);
        }

        let connection = self.connection.get();
        let client = connection.client(py)?;
        let spool = self.spool.get(|| {
            self.ledger.copy_from(&connection.ledger);
            let spool = Spool::open(&self.path, self.max_bytes, client, process::handle()?);
            spool.map_err(|error| spool_exception(py, error))
        })?;
        if let Some(timeout) = self.sigterm_timeout {
            termination::flush_on_sigterm(py, &spool, timeout)?;
        }
        Ok(spool)
    }
}

fn to_duration(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(Duration::MAX)
}
