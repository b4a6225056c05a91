//! Locking for the crates that run inside Python programs, which fork.
//!
//! They cannot use `parking_lot`. It queues the waiters of all locks in one global table. If another
//! thread holds a bucket of that table during a fork, even a new lock can hang in the child.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Locks a mutex, even if a thread has panicked while holding it.
pub fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
