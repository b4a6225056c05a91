//! The paths of version 0.1.0. New code uses [`candor_storage`].

pub use candor_storage::{Archive, Storage};
#[cfg(feature = "s3")]
pub use candor_storage::{Bucket, Version};
