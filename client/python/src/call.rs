//! Runs calls on the Tokio runtime, for blocking code and for `asyncio`.
//!
//! The runtime's threads never enter the interpreter: one that did so while Python shuts down would
//! crash the process. They wake the event loop through a socket instead, and the loop's thread
//! converts the result.

use std::io::{Read as _, Write as _};
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::net::UnixStream;
use std::pin::Pin;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use candor_client::Error;
use candor_runtime::locked;
use pyo3::IntoPyObjectExt as _;
use pyo3::exceptions::PyRuntimeError;
use pyo3::prelude::*;
use tokio::task::AbortHandle;

use crate::errors::to_exception;
use crate::process;

/// The interval at which a blocking call checks for signals such as Ctrl-C.
pub(crate) const SIGNAL_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A result that has yet to be converted to a Python object or exception.
type Output = Box<dyn FnOnce(Python<'_>) -> PyResult<Py<PyAny>> + Send>;

/// A call of an `AsyncClient`.
#[pyclass(frozen, module = "candor")]
pub(crate) struct Call {
    future: Mutex<Option<Pin<Box<dyn Future<Output = Output> + Send>>>>,
    task: Mutex<Option<AbortHandle>>,
    output: Arc<Mutex<Option<Output>>>,
}

/// The IDs of the calls that have ended, with a socket that is readable while there are any.
#[pyclass(frozen, module = "candor")]
pub(crate) struct Completions(Arc<Channel>);

struct Channel {
    ids: Mutex<Vec<u64>>,
    reader: UnixStream,
    writer: UnixStream,
}

/// Reports the end of a call when it is dropped, so that a panic does not leave its caller waiting.
struct EndGuard {
    channel: Arc<Channel>,
    call_id: u64,
}

impl Call {
    pub(crate) fn new<T, F>(call: F) -> Self
    where
        T: for<'any> IntoPyObject<'any> + Send + 'static,
        F: Future<Output = Result<T, Error>> + Send + 'static,
    {
        let future = async move {
            let result = call.await;
            let output: Output = Box::new(move |py| {
                result
                    .map_err(|error| to_exception(py, &error))?
                    .into_py_any(py)
            });
            output
        };

        Self {
            future: Mutex::new(Some(Box::pin(future))),
            task: Mutex::default(),
            output: Arc::default(),
        }
    }
}

#[pymethods]
impl Call {
    /// Starts the call. `id` appears in `completions` when it ends.
    fn start(&self, completions: &Completions, id: u64) -> PyResult<()> {
        let future = locked(&self.future).take().ok_or_else(no_result)?;
        let guard = EndGuard {
            channel: Arc::clone(&completions.0),
            call_id: id,
        };
        let slot = Arc::clone(&self.output);

        let task = process::handle()?.spawn(async move {
            let output = future.await;
            *locked(&slot) = Some(output);
            drop(guard);
        });
        *locked(&self.task) = Some(task.abort_handle());
        Ok(())
    }

    /// Returns or raises the result of a call that has ended.
    fn result(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        let output = locked(&self.output).take().ok_or_else(no_result)?;
        output(py)
    }

    /// Stops the call, if it is still running.
    fn cancel(&self) {
        if let Some(task) = locked(&self.task).take() {
            task.abort();
        }
    }
}

#[pymethods]
impl Completions {
    #[new]
    fn new() -> PyResult<Self> {
        let (reader, writer) = UnixStream::pair()?;
        reader.set_nonblocking(true)?;
        let ids = Mutex::default();
        Ok(Self(Arc::new(Channel {
            ids,
            reader,
            writer,
        })))
    }

    fn fileno(&self) -> RawFd {
        self.0.reader.as_raw_fd()
    }

    /// Removes and returns the IDs.
    fn take(&self) -> PyResult<Vec<u64>> {
        let mut ids = locked(&self.0.ids);
        if !ids.is_empty() {
            (&self.0.reader).read_exact(&mut [0])?;
        }
        Ok(std::mem::take(&mut ids))
    }
}

impl Drop for EndGuard {
    fn drop(&mut self) {
        let mut ids = locked(&self.channel.ids);
        if ids.is_empty() {
            // The socket is empty and both of its ends are open, so this cannot block or fail.
            let _ = (&self.channel.writer).write_all(&[0]);
        }
        ids.push(self.call_id);
    }
}

fn no_result() -> PyErr {
    PyRuntimeError::new_err("the call's task stopped without a result")
}

/// Waits with the GIL released. Aborts the call if a signal handler raises.
pub(crate) fn wait<T, F>(py: Python<'_>, call: F) -> PyResult<Result<T, Error>>
where
    T: Send + 'static,
    F: Future<Output = Result<T, Error>> + Send + 'static,
{
    let (sender, mut receiver) = mpsc::sync_channel(1);
    let task = process::handle()?.spawn(async move {
        // The receiver is gone if a signal interrupted the wait.
        let _ = sender.send(call.await);
    });

    loop {
        // The closure must be `Send`, which a reference to a receiver is not. So the receiver moves
        // in and out.
        let result;
        (receiver, result) = py.detach(move || {
            let result = receiver.recv_timeout(SIGNAL_POLL_INTERVAL);
            (receiver, result)
        });

        match result {
            Ok(result) => return Ok(result),
            Err(RecvTimeoutError::Timeout) => {
                if let Err(error) = py.check_signals() {
                    task.abort();
                    return Err(error);
                }
            }
            Err(RecvTimeoutError::Disconnected) => return Err(no_result()),
        }
    }
}
