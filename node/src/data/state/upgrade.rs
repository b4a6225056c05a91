//! Converts a store of release 0.2.0, whose digest also covers the secondary indexes.

use candor_ledger::rules::{Key, Prefix};

use super::checksums::IndexChecksum;
use super::packing::unpack;
use super::{Claim, StateStore, StateStoreError};

/// Moves the index keys from the digest to a checksum of their own, unless the store has one.
/// Returns the store's claim.
///
/// This reads the indexes once, which is far quicker than a rebuild and needs no archive. It hides
/// no damage: a key that was lost stays in the digest, which the next comparison then refutes.
pub(super) fn upgrade(store: &dyn StateStore, mut claim: Claim) -> Result<Claim, StateStoreError> {
    if IndexChecksum::read(store)?.is_some() {
        return Ok(claim);
    }

    tracing::info!(size = %claim.size, "converting the stored state of an earlier release");
    let mut checksum = IndexChecksum::default();
    let mut unpacked = Ok(());
    // The contents come before all other index keys.
    store.each(Prefix::contents().as_bytes(), &mut |key, stored| {
        if Key::is_secondary(key) {
            unpacked = unpack(key, stored, |key, record| {
                claim.digest.subtract(key, record);
                checksum.add(key);
            });
        }
        unpacked.is_ok()
    })?;
    unpacked?;

    store.keep(&[checksum.to_change()], &claim)?;
    Ok(claim)
}
