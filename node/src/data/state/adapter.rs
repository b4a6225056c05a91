//! Helpers shared by the adapters for third-party storage engines.

use std::fmt::Display;
use std::ops::Bound;
use std::panic::{AssertUnwindSafe, catch_unwind};

use super::Claim;
use super::store::{StateStoreError, unreadable};

/// The key of the claim. It sorts before every other key, and is a prefix of none.
pub(super) const CLAIM: &[u8] = &[0];

/// Calls into a storage engine, and converts a panic into an error.
pub(super) fn catch_panic<T, E: Display>(
    call: impl FnOnce() -> Result<T, E>,
) -> Result<T, StateStoreError> {
    match catch_unwind(AssertUnwindSafe(call)) {
        Ok(result) => result.map_err(unreadable),
        Err(panic) => {
            let text = panic
                .downcast_ref::<String>()
                .map(String::as_str)
                .or_else(|| panic.downcast_ref::<&str>().copied())
                .unwrap_or("no message");
            Err(StateStoreError(format!("the store panicked: {text}")))
        }
    }
}

/// Moves a lower bound past the claim's key if necessary.
pub(super) fn after_claim(from: Bound<&[u8]>) -> Bound<&[u8]> {
    match from {
        Bound::Included(key) | Bound::Excluded(key) if key > CLAIM => from,
        _ => Bound::Excluded(CLAIM),
    }
}

/// Decodes a stored claim.
pub(super) fn decode_claim(bytes: &[u8]) -> Result<Claim, StateStoreError> {
    Claim::from_bytes(bytes).ok_or_else(|| {
        StateStoreError("the stored claim is invalid or has an unsupported version".to_owned())
    })
}
