//! An archive in memory.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;

use crate::env::Objects;

/// An archive in memory. Every operation is complete when it returns its future.
#[derive(Debug, Default)]
pub struct MemoryObjects {
    pub(crate) objects: Mutex<BTreeMap<String, Vec<u8>>>,
    /// Reports success for uploads, but stores only half of each.
    pub(crate) loses_data: bool,
    pub(crate) is_down: Mutex<bool>,
}

impl MemoryObjects {
    /// Starts or ends an outage. During it every operation fails, but an upload still takes effect,
    /// as if only its response were lost.
    pub fn set_down(&self, is_down: bool) {
        *locked(&self.is_down) = is_down;
    }

    /// Returns the names of all objects, ascending.
    pub fn names(&self) -> Vec<String> {
        locked(&self.objects).keys().cloned().collect()
    }

    fn respond<T: Send + 'static>(&self, value: T) -> BoxFuture<'static, io::Result<T>> {
        let is_down = *locked(&self.is_down);
        // This kind means damage when a local read returns it.
        let error = || io::ErrorKind::UnexpectedEof.into();
        std::future::ready((!is_down).then_some(value).ok_or_else(error)).boxed()
    }
}

impl Objects for MemoryObjects {
    fn location(&self) -> &'static str {
        "bucket"
    }

    fn read(&self, name: &str, range: Range<u64>) -> BoxFuture<'static, io::Result<Option<Bytes>>> {
        self.respond(locked(&self.objects).get(name).map(|bytes| {
            let within = |at| usize::try_from(at).unwrap_or(usize::MAX).min(bytes.len());
            let part = bytes.get(within(range.start)..within(range.end));
            Bytes::copy_from_slice(part.unwrap_or_default())
        }))
    }

    fn create(&self, name: &str, mut bytes: Bytes) -> BoxFuture<'static, io::Result<()>> {
        if self.loses_data {
            bytes.truncate(bytes.len() / 2);
        }
        let mut objects = locked(&self.objects);
        objects.entry(name.to_owned()).or_insert(bytes.into());
        self.respond(())
    }

    fn sync(&self, _: &str) -> BoxFuture<'static, io::Result<()>> {
        self.respond(())
    }

    fn is_locked(&self) -> BoxFuture<'static, io::Result<bool>> {
        self.respond(false)
    }
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
