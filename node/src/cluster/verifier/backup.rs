//! Repairs the single node of a ledger's directory from its backup.
//!
//! A backup has no tree, and so gives no consistency proof. Its entries therefore wait until the walk
//! that used them has arrived at the signed root.

use candor_ledger::ids::TreeSize;

use super::{Pass, Verifier};
use crate::cluster::peers::ValueKey;
use crate::data::store::{HashedValue, ScanCursor, StoreError};
use crate::env::Env;
use crate::env::gate::WriteGate;
use crate::env::host::Host;

/// The most entries that wait in memory. A further pass repairs the rest.
const WAITING_ENTRIES_MAX: usize = 100_000;

/// The entries that a walk has taken in place of what the files have.
#[derive(Default)]
pub(super) struct Replacements {
    pages: Vec<(ScanCursor, Vec<Vec<u8>>)>,
    entries: usize,
}

impl<E: Env> Verifier<E> {
    pub(super) fn host(&self) -> Option<&dyn Host> {
        self.cluster.env.gate().and_then(WriteGate::host)
    }

    /// Continues a walk with the backup's entries. Where it has none, the node's `own` may be right,
    /// and only their offsets or the tree damaged.
    pub(super) async fn continue_from_backup(
        &self,
        walk: &ScanCursor,
        until: TreeSize,
        own: Option<&[Vec<u8>]>,
        replacements: &mut Replacements,
    ) -> Option<ScanCursor> {
        if !self.config.heal {
            return None;
        }

        let host = self.host()?;
        let mut entries = host.entries(walk.size().0).await;
        entries.truncate(usize::try_from(until.0 - walk.size().0).ok()?);
        let entries = if entries.is_empty() {
            own?.to_vec()
        } else {
            self.repairer.localize(walk, entries)?
        };

        let chunk = self.repairer.chunk(walk, &entries);
        let has_lines = own.is_some_and(|own| own.starts_with(&entries));
        let is_intact = has_lines && self.repairer.matches(&chunk).unwrap_or(false);
        let next = chunk.to;
        if is_intact {
            return Some(next);
        }

        let is_first = replacements.entries == 0;
        replacements.entries += entries.len();
        if is_first || replacements.entries <= WAITING_ENTRIES_MAX {
            replacements.pages.push((walk.clone(), entries));
        }
        Some(next)
    }

    /// Writes the replacements of a walk that has arrived at the signed root.
    pub(super) fn replace(
        &self,
        pass: &mut Pass,
        replacements: &Replacements,
    ) -> Result<(), StoreError> {
        let mut written = 0;
        for (from, entries) in &replacements.pages {
            for mismatch in self.repairer.repair(&self.repairer.chunk(from, entries))? {
                pass.found.extend(self.repairer.report(&mismatch));
                tracing::warn!(file = mismatch.file, seq = %mismatch.seq, "repaired a damaged file");
                self.count_repair(pass);
            }
            written += entries.len();
        }

        if written < replacements.entries {
            pass.unrepaired += 1;
        }
        Ok(())
    }

    pub(super) async fn repair_note_from_backup(&self, size: TreeSize) -> Result<bool, StoreError> {
        let Some(host) = self.host() else {
            return Ok(false);
        };
        match host.note(size.0).await {
            Some(note) => self.repairer.repair_note(size, &note),
            None => Ok(false),
        }
    }

    /// Returns the values that are still missing.
    pub(super) async fn fetch_values_from_backup(
        &self,
        mut missing: Vec<ValueKey>,
    ) -> Result<Vec<ValueKey>, StoreError> {
        let Some(host) = self.host() else {
            return Ok(missing);
        };

        let epoch = self.repairer.erased_epoch();
        for (tenant, bytes) in host.values(missing.clone()).await {
            let value = HashedValue::of(&bytes);
            let name = (tenant, value.hash());
            // Otherwise it may be among the erasures that the store has forgotten meanwhile.
            if missing.contains(&name) && self.repairer.erased_epoch() == epoch {
                self.repairer.put_value(&name.0, value)?;
                missing.retain(|other| *other != name);
            }
        }
        Ok(missing)
    }
}
