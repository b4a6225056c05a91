//! What `import candor` runs on: the Rust SDK, so that Python gets the same verified answers.

use pyo3::prelude::*;

mod connection;
mod errors;
mod fields;
mod process;
mod results;

#[pymodule]
mod _candor {
    #[pymodule_export]
    use crate::connection::Connection;
    #[pymodule_export]
    use crate::fields::Fields;
    #[pymodule_export]
    use crate::results::{AuditTrail, Found, Recorded};
}
