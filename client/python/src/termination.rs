//! Flushes the spools when SIGTERM would otherwise end the process at once.
//!
//! A handler in Python would not do. It can be set only from the main thread, it does not run while
//! that thread is in native code, and other libraries would take it for the program's own. This one
//! is invisible to Python, and `signal.signal` simply replaces it.

use std::io::{self, Write as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::{Duration, Instant};
use std::{fs, process, thread};

use candor_journal::Spool;
use candor_runtime::locked;
use pyo3::prelude::*;
use signal_hook::consts::SIGTERM;
use signal_hook::{flag, low_level};

use crate::process::{PerProcess, ProcessOwned};

/// The handler sets a flag. A pipe would be shared with forked children.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

static IS_INSTALLED: AtomicBool = AtomicBool::new(false);
static IS_RECEIVED: AtomicBool = AtomicBool::new(false);
/// True while no thread of this process polls the flag. The handler then ends the process itself.
static IS_UNWATCHED: AtomicBool = AtomicBool::new(true);

/// The spools of this process, each with the time that its flush may take.
type Spools = Mutex<Vec<(Weak<ProcessOwned<Spool>>, Duration)>>;
static SPOOLS: PerProcess<Spools> = PerProcess::new();

/// Registers a spool to be flushed on SIGTERM, unless the program handles that signal.
pub(crate) fn flush_on_sigterm(
    py: Python<'_>,
    spool: &Arc<ProcessOwned<Spool>>,
    timeout: Duration,
) -> PyResult<()> {
    let signal = py.import("signal")?;
    let handler = signal.call_method1("getsignal", (SIGTERM,))?;
    let is_default = handler.eq(signal.getattr("SIG_DFL")?)?;

    // No other thread runs Python from here on, so none can set a handler or fork.
    let is_installed = IS_INSTALLED.load(Ordering::SeqCst);
    // The first process of a container ignores a signal for which it has no handler.
    if !is_default || process::id() == 1 || (!is_installed && has_native_handler()) {
        return Ok(());
    }

    let spools = SPOOLS.get(|| {
        let thread = thread::Builder::new().name("spool-sigterm".to_owned());
        thread.spawn(flush_and_exit_on_sigterm)?;
        Ok(Spools::default())
    })?;
    let mut spools = locked(&spools.value);
    spools.retain(|(spool, _)| spool.strong_count() > 0);
    spools.push((Arc::downgrade(spool), timeout));

    IS_UNWATCHED.store(false, Ordering::SeqCst);
    if !IS_INSTALLED.swap(true, Ordering::SeqCst) {
        flag::register(SIGTERM, &IS_RECEIVED)?;
        flag::register_conditional_default(SIGTERM, &IS_UNWATCHED)?;
    }
    Ok(())
}

/// Never returns once SIGTERM has arrived, so that no call succeeds whose record misses the flush.
pub(crate) fn stop_if_terminating() {
    while IS_RECEIVED.load(Ordering::SeqCst) && SPOOLS.existing().is_some() {
        thread::park();
    }
}

/// Must be called in the child after a fork, which inherits the handler but not the thread.
#[pyfunction]
pub(crate) fn after_fork() {
    IS_UNWATCHED.store(true, Ordering::SeqCst);
    if IS_RECEIVED.load(Ordering::SeqCst) {
        terminate();
    }
}

/// Whether another native library handles SIGTERM. Without Linux's `/proc`, it assumes not.
fn has_native_handler() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let caught = status
        .lines()
        .find_map(|line| line.strip_prefix("SigCgt:"))
        .and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
    caught.is_some_and(|mask| mask & (1 << (SIGTERM - 1)) != 0)
}

fn flush_and_exit_on_sigterm() {
    while !IS_RECEIVED.load(Ordering::SeqCst) {
        thread::sleep(POLL_INTERVAL);
    }

    let started = Instant::now();
    let spools = match SPOOLS.existing() {
        Some(spools) => locked(&spools.value).clone(),
        None => Vec::new(),
    };
    for (spool, timeout) in spools {
        if let Some(spool) = spool.upgrade() {
            flush(&spool.value, timeout.saturating_sub(started.elapsed()));
        }
    }
    terminate();
}

/// Flushes a spool. Warnings go to standard error: this thread must not enter the interpreter.
fn flush(spool: &Spool, timeout: Duration) {
    let flushed = spool
        .start_flush()
        .and_then(|ticket| spool.wait(ticket, timeout));
    let leftover = match flushed {
        Ok(true) => None,
        _ => Some(describe_leftover(spool)),
    };

    for warning in spool.take_warning().into_iter().chain(leftover) {
        // There is nowhere else to report a failure to.
        let _ = io::stderr().write_all(format!("candor: {warning}\n").as_bytes());
    }
}

/// Describes the records that a process leaves behind.
pub(crate) fn describe_leftover(spool: &Spool) -> String {
    let backlog = spool.describe_backlog();
    format!("{backlog}. `candor record spool drain` or the next client on this spool sends them")
}

fn terminate() {
    // It fails only for an unknown signal.
    let _ = low_level::emulate_default_handler(SIGTERM);
}
