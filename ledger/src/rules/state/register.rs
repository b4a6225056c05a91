//! The tenants' registers in the state.
//!
//! Each change is one index key whose name contains the change itself. So a register can be read
//! without its entries, and a ledger without one has the same state as under earlier rules.

use candor_verify::canonical::{Value, parse_canonical};
use candor_verify::digest::{DigestAlgorithm, TaggedDigest};
use candor_verify::entry::tenant::{Change, ENCRYPTED_MEDIA_TYPE, Register};
use candor_verify::ids::Seq;
use candor_verify::internal::TaggedDigestExt as _;

use super::keys::REGISTER_NAME;
use super::{Key, Prefix, StateView, ViewError};
use crate::rules::index::Index;

/// Returns the key that stores the change which this entry made.
pub(in crate::rules) fn change_key(tenant: &str, seq: Seq, change: &Change) -> Key {
    let change = Value::Object(change.to_object()).to_text();
    Key::Indexed {
        tenant: tenant.to_owned(),
        by: Index::Trace,
        name: format!("{REGISTER_NAME}{change}"),
        seq,
    }
}

/// Returns the tenant and the change, if the key stores a change of a register.
pub fn change_in(key: &Key) -> Option<(&str, Change)> {
    let Key::Indexed {
        tenant,
        by: Index::Trace,
        name,
        ..
    } = key
    else {
        return None;
    };

    let record = parse_canonical(name.strip_prefix(REGISTER_NAME)?.as_bytes()).ok()?;
    Some((tenant, Change::read(record.as_object()?).ok()?))
}

/// Returns the changes of a tenant's register with their entries, oldest first.
///
/// # Errors
/// [`ViewError`] when the state cannot be read.
pub fn changes<V: StateView + ?Sized>(
    view: &V,
    tenant: &str,
) -> Result<Vec<(Seq, Change)>, ViewError> {
    let within = Prefix::register(tenant);
    let mut after = None;
    let mut changes = Vec::new();
    while let Some((key, _)) = view.next(&within, after.as_ref())? {
        let (Key::Indexed { seq, .. }, Some((_, change))) = (&key, change_in(&key)) else {
            return Err(ViewError("a change of a register is invalid".to_owned()));
        };
        changes.push((*seq, change));
        after = Some(key);
    }

    changes.sort_by_key(|(seq, _)| *seq);
    Ok(changes)
}

/// Reads a tenant's register from the records. [`StateView::register`] may be quicker.
///
/// # Errors
/// [`ViewError`] when the state cannot be read.
pub fn read<V: StateView + ?Sized>(view: &V, tenant: &str) -> Result<Register, ViewError> {
    let mut register = Register::default();
    for (_, change) in changes(view, tenant)? {
        register.apply(&change);
    }
    Ok(register)
}

/// Returns whether every person must be under a usable key: the tenant is strict and has a key.
pub fn requires_keys(register: &Register) -> bool {
    register.is_strict() && !register.keys().is_empty()
}

/// Returns whether a text is a pseudonym or digest under a tenant key.
pub fn is_keyed(text: &str) -> bool {
    TaggedDigest::parse_tagged(text)
        .is_some_and(|digest| digest.algorithm == DigestAlgorithm::HmacSha3_256)
}

/// Returns whether a media type is that of a value encrypted with a usable key.
pub fn is_under_a_usable_key(register: &Register, media_type: &str) -> bool {
    let id = media_type.strip_prefix(ENCRYPTED_MEDIA_TYPE);
    id.is_some_and(|id| register.is_usable(id))
}
