//! The paths of version 0.1.0. New code uses [`candor_storage::index`].

pub use candor_storage::index::{Directory, Temporary};
