//! Applies the lines of the node's own ledger, in which some entries may have expired.
//!
//! The rules need the entries of an expiry all as lines, or all as stubs. A replay takes them as
//! stubs, whatever the files still hold, unless its state has some of them already.

use std::collections::BTreeSet;
use std::sync::Arc;

use candor_ledger::entry::Entry;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::{
    Context, ExpiredSet, Expiring, ExpiryRecord, Forgotten, Stub,
};

use crate::data::pages::Pages;
use crate::data::store::{LedgerReader, StoreError};
use crate::env::Disk;

/// The expiries that one replay meets.
pub(super) struct ReplayedExpiries {
    expired: Arc<ExpiredSet>,
    /// The declarations whose entries it takes as lines.
    as_lines: BTreeSet<Seq>,
}

impl ReplayedExpiries {
    /// Prepares a replay from size `from`. It takes lines for a removal after the size `durable`: a
    /// crash could undo that, and leave a stored state that lacks them.
    pub(super) fn new<D: Disk>(
        ledger: &LedgerReader<D>,
        from: TreeSize,
        durable: TreeSize,
    ) -> Self {
        let expired = ledger.expired();
        let begun = expired.runs_in(0..from.0);
        let mut as_lines = BTreeSet::new();
        as_lines.extend(begun.map(|(_, declaration)| declaration));

        for (declaration, removal) in ledger.unreleased_expiries() {
            if !durable.covers(removal) {
                as_lines.insert(declaration);
            }
        }
        Self { expired, as_lines }
    }

    /// Returns whether any entry of the ledger has expired.
    pub(super) fn is_any(&self) -> bool {
        !self.expired.declarations().is_empty()
    }

    /// Returns the stub to apply in the place of an entry, if there is one.
    pub(super) fn stub_of(&self, entry: &Entry, line: &[u8]) -> Option<Stub> {
        let declaration = self.expired.expiry_of(entry.seq)?;
        (!self.as_lines.contains(&declaration)).then(|| Stub::of(entry, line, declaration))
    }

    /// Returns what the rules need to apply an entry. They refuse a removal whose lines are needed
    /// and gone.
    ///
    /// It blocks the thread for archived lines. A rebuild at startup reads none.
    pub(super) fn context<D: Disk>(
        &self,
        ledger: &LedgerReader<D>,
        entry: &Entry,
    ) -> Result<Context, StoreError> {
        // The node checked these entries when it appended or fetched them.
        let mut context = Context {
            awaits_removal: self.is_any(),
            waives_floor: self.is_any(),
            forgotten: None,
        };
        let Some(ExpiryRecord::Removal(removal)) = ExpiryRecord::of(entry) else {
            return Ok(context);
        };

        let declaration = removal.declaration;
        if self.as_lines.contains(&declaration) {
            let mut entries = Expiring::new(&entry.tenant);
            let size = TreeSize(entry.seq.0);
            let mut pages = Pages::expired_under(&self.expired, &[declaration], size);
            while let Some(lines) = futures::executor::block_on(pages.read(ledger))? {
                for line in &lines {
                    entries.push(line);
                }
            }
            context.forgotten = entries.subjects().is_ok().then(|| entries.forgotten());
        } else if self.expired.declarations().contains(&declaration) {
            context.forgotten = Some(Forgotten::default());
        }
        Ok(context)
    }
}
