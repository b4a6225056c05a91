//! Storage outside the node, for the archive.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;

/// A directory or bucket of named objects. Only an expiry replaces one.
///
/// The futures never block their thread, need no particular runtime, and end with an error after a
/// timeout. Dropping one cancels it.
pub trait Objects: Send + Sync + 'static {
    /// Returns the location, as configured.
    fn location(&self) -> &str;

    /// Reads a range, or as much of it as the object has. Returns `None` if there is no such object.
    fn read(&self, name: &str, range: Range<u64>) -> BoxFuture<'static, io::Result<Option<Bytes>>>;

    /// Creates an object atomically. Does nothing if the name is taken.
    fn create(&self, name: &str, bytes: Bytes) -> BoxFuture<'static, io::Result<()>>;

    /// Replaces an object atomically.
    fn replace(&self, _name: &str, _bytes: Bytes) -> BoxFuture<'static, io::Result<()>> {
        let message = "this archive cannot replace an object";
        std::future::ready(Err(io::Error::new(io::ErrorKind::Unsupported, message))).boxed()
    }

    /// Deletes all versions of an object but the newest, provided that it has these bytes. Returns
    /// the reason if one stays.
    fn remove_old_versions(
        &self,
        _name: &str,
        _newest: Bytes,
    ) -> BoxFuture<'static, io::Result<Option<String>>> {
        std::future::ready(Ok(None)).boxed()
    }

    /// Makes an existing object durable. Its creator may have crashed before it did that.
    fn sync(&self, name: &str) -> BoxFuture<'static, io::Result<()>>;

    /// Returns whether new objects are locked so that not even their owner can remove them.
    fn is_locked(&self) -> BoxFuture<'static, io::Result<bool>>;
}
