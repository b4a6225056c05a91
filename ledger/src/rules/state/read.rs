//! Typed reads from a view.

use super::{
    Key, Lifecycle, LogState, ModelSuperseded, Prefix, Record, ResultRecord, StateView, ViewError,
};
use candor_verify::entry::{Model, Subject};
use candor_verify::fingerprint::Fingerprint;

/// The log; `None` before genesis.
///
/// # Errors
/// [`ViewError`] when the state cannot be read.
pub fn get_log<V: StateView>(view: &V) -> Result<Option<LogState>, ViewError> {
    match view.get(&Key::Log)? {
        None => Ok(None),
        Some(Record::Log(log)) => Ok(Some(*log)),
        Some(other) => Err(wrong_kind("the log", &other)),
    }
}

/// Returns a fingerprint's record. [`effective`](crate::rules::effective) derives its state at a
/// given time.
///
/// # Errors
/// [`ViewError`] when the state cannot be read.
pub fn get_result<V: StateView>(
    view: &V,
    tenant: &str,
    fingerprint: Fingerprint,
) -> Result<Option<ResultRecord>, ViewError> {
    view.result(tenant, fingerprint)
}

pub(super) fn result_by_key<V: StateView + ?Sized>(
    view: &V,
    tenant: &str,
    fingerprint: Fingerprint,
) -> Result<Option<ResultRecord>, ViewError> {
    let tenant = tenant.to_owned();
    match view.get(&Key::Result {
        tenant,
        fingerprint,
    })? {
        None => Ok(None),
        Some(Record::Result(result)) => Ok(Some(*result)),
        Some(other) => Err(wrong_kind("a result", &other)),
    }
}

/// Returns the number of entries about a subject and the newest one, from which `subject_prev`
/// leads to all others. The ledger itself has the empty tenant.
///
/// # Errors
/// [`ViewError`] when the state cannot be read.
pub fn get_lifecycle<V: StateView>(
    view: &V,
    tenant: &str,
    subject: &Subject,
) -> Result<Option<Lifecycle>, ViewError> {
    match subject {
        Subject::Fingerprint(fingerprint) => {
            let result = get_result(view, tenant, *fingerprint)?;
            Ok(result.map(|result| result.lifecycle))
        }
        Subject::Ledger => Ok(get_log(view)?.map(|log| log.lifecycle)),
        Subject::Decision(_) | Subject::Model(_) => {
            let tenant = tenant.to_owned();
            let subject = subject.clone();
            match view.get(&Key::Subject { tenant, subject })? {
                None => Ok(None),
                Some(Record::Lifecycle(lifecycle)) => Ok(Some(lifecycle)),
                Some(other) => Err(wrong_kind("a lifecycle", &other)),
            }
        }
    }
}

/// Returns a model's supersession, if any.
pub(in crate::rules) fn get_model_superseded<V: StateView>(
    view: &V,
    tenant: &str,
    model: &Model,
) -> Result<Option<ModelSuperseded>, ViewError> {
    view.model_superseded(tenant, model)
}

pub(in crate::rules) fn model_superseded_by_key<V: StateView + ?Sized>(
    view: &V,
    tenant: &str,
    model: &Model,
) -> Result<Option<ModelSuperseded>, ViewError> {
    let tenant = tenant.to_owned();
    let model = model.clone();
    match view.get(&Key::ModelSuperseded { tenant, model })? {
        None => Ok(None),
        Some(Record::ModelSuperseded(superseded)) => Ok(Some(superseded)),
        Some(other) => Err(wrong_kind("a superseded model", &other)),
    }
}

pub(in crate::rules) fn wrong_kind(wanted: &str, found: &Record) -> ViewError {
    // The kind's code follows the version byte.
    let kind = found.to_bytes().get(1).copied().unwrap_or_default();
    ViewError(format!(
        "expected {wanted}, found a record of kind `{kind:#04x}`"
    ))
}

/// The tenant's fingerprints whose hex digits start with these, ascending, at most `limit`.
///
/// Cost: scans the fingerprints that share all complete bytes of the prefix.
///
/// # Errors
/// [`ViewError`] when the state cannot be read.
pub fn resolve_prefix<V: StateView>(
    view: &V,
    tenant: &str,
    hex_digits: &str,
    limit: usize,
) -> Result<Vec<Fingerprint>, ViewError> {
    let mut found = Vec::new();
    let mut after = None;

    // An odd last digit is half a byte, so it is compared below, as text.
    let even_digits = hex_digits.get(..hex_digits.len() / 2 * 2);
    let Some(head) = even_digits.and_then(|digits| hex::decode(digits).ok()) else {
        return Ok(found);
    };

    let within = Prefix::results(tenant, &head);
    while found.len() < limit
        && let Some((key, record)) = view.next(&within, after.as_ref())?
    {
        let (Key::Result { fingerprint, .. }, Record::Result(_)) = (&key, &record) else {
            return Err(wrong_kind("a result", &record));
        };
        if fingerprint.to_hex().starts_with(hex_digits) {
            found.push(*fingerprint);
        }
        after = Some(key);
    }
    Ok(found)
}

pub(in crate::rules) fn is_erased_by_key<V: StateView + ?Sized>(
    view: &V,
    tenant: &str,
    digest: &[u8; 32],
) -> Result<bool, ViewError> {
    let tenant = tenant.to_owned();
    let digest = *digest;
    match view.get(&Key::Erased { tenant, digest })? {
        None => Ok(false),
        Some(Record::Erased(_)) => Ok(true),
        Some(other) => Err(wrong_kind("an erasure", &other)),
    }
}
