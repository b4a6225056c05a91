//! Storage outside the node's data directory.
//!
//! | item | feature | for |
//! | --- | --- | --- |
//! | [`mod@file`] | none | atomic, durable writes and lock files |
//! | `index` | `index` | the completeness index, for its builder and for auditors |
//! | `Storage`, `Archive` | `objects` | archives, backups and daily anchors |
//! | `Remote`, `Bucket` | `s3` | the same in buckets of S3, Azure and Google, and the console's replica |
//! | `wrapping` | `wrapping` | key files that an external command wraps, such as the client of a KMS |
//!
//! Without features the crate has no dependencies. Only `objects` and `s3` need a runtime.
#![forbid(unsafe_code)]

#[cfg(feature = "objects")]
mod archive;
#[cfg(feature = "s3")]
mod azure;
#[cfg(feature = "s3")]
mod bucket;
pub mod file;
#[cfg(feature = "index")]
pub mod index;
#[cfg(feature = "objects")]
pub mod mount;
#[cfg(feature = "s3")]
mod remote;
#[cfg(feature = "objects")]
mod storage;
#[cfg(unix)]
pub mod volume;
#[cfg(feature = "wrapping")]
pub mod wrapping;

#[cfg(feature = "s3")]
pub use bucket::{Bucket, Version};
#[cfg(feature = "s3")]
pub use remote::Remote;
#[cfg(feature = "objects")]
pub use storage::Probed;
#[cfg(feature = "objects")]
pub use {archive::Archive, storage::Storage};

/// Starts the reason for a version that a lock keeps for a known time.
#[cfg(feature = "objects")]
const LOCKED: &str = "Object Lock keeps its version until";
