//! An archive in memory.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};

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
    pub(crate) is_down: AtomicBool,
    /// Refuses to delete what a replacement leaves behind.
    pub(crate) keeps_versions: AtomicBool,
}

impl MemoryObjects {
    /// Starts or ends an outage. During it every operation fails, but an upload still takes effect,
    /// as if only its response were lost.
    pub fn set_down(&self, is_down: bool) {
        self.is_down.store(is_down, Ordering::SeqCst);
    }

    /// Returns the names of all objects, ascending.
    pub fn names(&self) -> Vec<String> {
        self.objects().keys().cloned().collect()
    }

    fn objects(&self) -> MutexGuard<'_, BTreeMap<String, Vec<u8>>> {
        self.objects
            .lock()
            .expect("invariant: only a failing test panics while holding it")
    }

    fn respond<T: Send + 'static>(&self, value: T) -> BoxFuture<'static, io::Result<T>> {
        let result = if self.is_down.load(Ordering::SeqCst) {
            // This kind means damage when a local read returns it.
            Err(io::ErrorKind::UnexpectedEof.into())
        } else {
            Ok(value)
        };
        std::future::ready(result).boxed()
    }
}

impl Objects for MemoryObjects {
    fn location(&self) -> &'static str {
        "bucket"
    }

    fn read(&self, name: &str, range: Range<u64>) -> BoxFuture<'static, io::Result<Option<Bytes>>> {
        self.respond(self.objects().get(name).map(|bytes| {
            let clamp = |offset| {
                usize::try_from(offset)
                    .unwrap_or(usize::MAX)
                    .min(bytes.len())
            };
            let part = bytes.get(clamp(range.start)..clamp(range.end));
            Bytes::copy_from_slice(part.unwrap_or_default())
        }))
    }

    fn create(&self, name: &str, mut bytes: Bytes) -> BoxFuture<'static, io::Result<()>> {
        if self.loses_data {
            bytes.truncate(bytes.len() / 2);
        }
        let mut objects = self.objects();
        objects.entry(name.to_owned()).or_insert(bytes.into());
        self.respond(())
    }

    fn replace(&self, name: &str, bytes: Bytes) -> BoxFuture<'static, io::Result<()>> {
        self.objects().insert(name.to_owned(), bytes.into());
        self.respond(())
    }

    fn remove_old_versions(
        &self,
        _: &str,
        _: Bytes,
    ) -> BoxFuture<'static, io::Result<Option<String>>> {
        let is_kept = self.keeps_versions.load(Ordering::SeqCst);
        self.respond(is_kept.then(|| "an older version is locked".to_owned()))
    }

    fn sync(&self, _: &str) -> BoxFuture<'static, io::Result<()>> {
        self.respond(())
    }

    fn is_locked(&self) -> BoxFuture<'static, io::Result<bool>> {
        self.respond(false)
    }
}
