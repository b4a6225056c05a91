//! Directories and S3 buckets, for archives, backups, daily anchors and the console's replica.
#![forbid(unsafe_code)]
#![warn(missing_docs)]

mod archive;
#[cfg(feature = "s3")]
mod bucket;
mod storage;

pub use archive::Archive;
#[cfg(feature = "s3")]
pub use bucket::{Bucket, Version};
pub use storage::Storage;
