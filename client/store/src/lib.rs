//! Directories and S3 buckets, for backups, daily anchors and the console's replica.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

#[cfg(feature = "s3")]
mod bucket;
mod storage;

#[cfg(feature = "s3")]
pub use bucket::{Bucket, Version};
pub use storage::Storage;
