//! Errors of the SDK as Python's exceptions, which `candor/errors.py` defines.

use candor_client::{Error, Fault};
use candor_ledger::fingerprint::FieldError;
use pyo3::prelude::*;

/// The exception for an error.
pub(crate) fn raised(py: Python<'_>, error: &Error) -> PyErr {
    let name = match error {
        Error::Config(_) | Error::Memory { .. } => "ConfigError",
        Error::Field(_) | Error::Ambiguous { .. } => "FieldError",
        Error::Conflict { .. } => "Conflict",
        Error::Misbehaviour(_) => "Misbehaviour",
        Error::OutcomeUnknown { .. } => "OutcomeUnknown",
        Error::Refused { .. } => "Refused",
        Error::Rejected { .. } => "Rejected",
        Error::Stale { .. } | Error::Unproven { .. } => "Unproven",
        Error::Unavailable { .. } | Error::Withheld { .. } => "Unavailable",
        _ => "CandorError",
    };
    let fault = match error.fault() {
        Fault::Caller => "caller",
        Fault::Endpoint => "endpoint",
        Fault::Log => "log",
        _ => "world",
    };
    let request_id = match error {
        Error::OutcomeUnknown { request_id, .. } => Some(request_id.to_string()),
        _ => None,
    };
    let made = py.import("candor.errors").and_then(|errors| {
        let arguments = (error.to_string(), error.code(), fault, request_id);
        errors.getattr(name)?.call1(arguments)
    });
    made.map_or_else(|problem| problem, PyErr::from_value)
}

/// The exception for something that cannot be sent.
pub(crate) fn refused(py: Python<'_>, error: FieldError) -> PyErr {
    raised(py, &Error::Field(error))
}
