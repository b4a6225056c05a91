//! The native module of the `candor` package. It wraps the Rust SDK, so Python gets the same
//! verification.

use pyo3::prelude::*;

mod arguments;
mod buffer;
mod cache;
mod call;
mod cases;
mod connection;
mod draft;
mod errors;
mod fields;
mod frames;
mod local;
mod process;
mod records;
mod results;
mod rows;
mod schema;
mod termination;
mod words;

#[pymodule]
mod _candor {
    #[pymodule_export]
    use crate::buffer::Buffer;
    #[pymodule_export]
    use crate::cache::Computation;
    #[pymodule_export]
    use crate::call::{Call, Completions};
    #[pymodule_export]
    use crate::connection::{Connection, has_default_config};
    #[pymodule_export]
    use crate::draft::Draft;
    #[pymodule_export]
    use crate::fields::Fields;
    #[pymodule_export]
    use crate::frames::FrameMapper;
    #[pymodule_export]
    use crate::results::{AuditTrail, Recorded, SearchPage};
    #[pymodule_export]
    use crate::schema::{field_warnings, is_credential};
    #[pymodule_export]
    use crate::termination::after_fork;

    #[pymodule_export]
    const VERSION: &str = env!("CARGO_PKG_VERSION");
}
