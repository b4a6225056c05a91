//! Feeds a full audit's replay, and checks each declaration whose entries still exist.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::Entry;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::{Declared, Expiry, Stub};
use candor_ledger::internal::{ReadEntryExt as _, ReplayExt as _};
use candor_ledger::replay::{ReadEntry, RecordText, Replay};
use candor_ledger::rules::{roles, settings};
use candor_ledger::tree::NodeHash;
use candor_ledger::verify::{Fault, Finding};
use candor_records::judge::expiry::{Verdicts, is_context};
use candor_records::record::schema::RecordKind;

use super::blocks::{Block, Blocks};
use super::{DeclaredEntries, KnownExpiries, check_counts};
use crate::pages::{Lines, Page};
use crate::read::ReadError;

/// The expiries of one audit, which may take several passes over the ledger.
#[derive(Default)]
pub(crate) struct ExpiryAudit {
    known: KnownExpiries,
    pass: Pass,
    /// What the last pass has found expired.
    pub(crate) removed: Vec<Expiry>,
    /// Whether the last pass may have met a removal in progress. Its report is then void.
    pub(crate) must_repeat: bool,
}

#[derive(Default)]
struct Pass {
    blocks: Blocks,
    /// The declarations that stubs name.
    named: BTreeSet<Seq>,
    /// The entries that verdicts depend on.
    context: Vec<Entry>,
    /// The declarations whose counts are false.
    miscounted: BTreeMap<Seq, Finding>,
}

impl ExpiryAudit {
    /// Like [`Replay::push_read`]. `read_page` reads from the same source.
    pub(crate) fn push(
        &mut self,
        replay: &mut Replay<'_>,
        read: &ReadEntry,
        read_page: impl FnMut(Seq) -> Result<Page, ReadError>,
        mut completed: impl FnMut(u8, u64, NodeHash),
    ) -> bool {
        let stub = self.stub_for(Seq(replay.size().0), read);
        let read = stub.as_deref().unwrap_or(read);
        let mut on_node = |level: u8, index: u64, hash: NodeHash| {
            self.pass.blocks.push(level, hash);
            completed(level, index, hash);
        };
        if !replay.push_read(read, &mut on_node) {
            return false;
        }

        if let Some(stub) = read.stub() {
            self.pass.named.insert(stub.expiry);
        } else if read.record().as_ref().is_some_and(may_be_context)
            && let Some(entry) = read.entry()
            && is_context(&entry)
        {
            self.pass.context.push(entry.into_owned());
        }

        if let Some(declared) = replay.wanted_expiry().cloned() {
            self.check_declaration(replay, &declared, read_page);
        }
        replay.stopped().is_none()
    }

    /// Ends a pass, after its last checkpoint.
    pub(crate) fn end_pass(
        &mut self,
        replay: &mut Replay<'_>,
        read_page: impl FnMut(Seq) -> Result<Page, ReadError>,
    ) -> Result<(), ReadError> {
        self.removed = replay.expiries().to_vec();
        for expiry in &mut self.removed {
            let own = self
                .pass
                .context
                .iter()
                .filter(|entry| entry.tenant == expiry.tenant);
            if let Some(verdicts) = Verdicts::find(own, &expiry.declaration, expiry.declared) {
                expiry.declaration.counts = verdicts.counts;
            }
        }
        self.report_miscounted(replay);

        let mut named = std::mem::take(&mut self.pass).named;
        for expiry in &self.removed {
            if replay.sealed().covers(expiry.removed) {
                named.remove(&expiry.declared);
            }
        }

        let has_failed = replay.stopped().is_some() || replay.unaccounted_stub().is_some();
        self.must_repeat = has_failed && self.known.learn(&named, read_page)?;
        Ok(())
    }

    /// Any writer can declare false counts, and nodes cannot tell. They conceal something only once
    /// the entries are removed.
    fn report_miscounted(&mut self, replay: &mut Replay<'_>) {
        for expiry in &mut self.removed {
            if let Some(finding) = self.pass.miscounted.remove(&expiry.declared) {
                expiry.is_checked = false;
                expiry.is_vouched = false;
                replay.report(finding);
            }
        }

        if let Some((_, newest)) = self.pass.miscounted.last_key_value() {
            let number = self.pass.miscounted.len();
            replay.remark(format!(
                "declarations of expiry with false counts, which have removed nothing: {number}; \
                 the newest is {newest}"
            ));
        }
    }

    /// Returns the stub that must take the place of what was read at `seq`, if any.
    fn stub_for(&self, seq: Seq, read: &ReadEntry) -> Option<Box<ReadEntry>> {
        let declaration = self.known.expired.expiry_of(seq)?;
        let entry = read.entry()?;
        let stub = Stub::of(&entry, &entry.encode(), declaration).encode();
        ReadEntry::each(&[stub.as_slice()]).pop().map(Box::new)
    }

    fn check_declaration(
        &mut self,
        replay: &mut Replay<'_>,
        declared: &Declared,
        read_page: impl FnMut(Seq) -> Result<Page, ReadError>,
    ) {
        let entries = match self.read_entries(declared, replay.size(), read_page) {
            Ok(entries) => entries,
            Err(cause) => {
                let problem = format!("the entries that it declares cannot be read again: {cause}");
                let fault = Fault::NotUnderstood;
                replay.report(Finding::at(fault, "not-readable", declared.seq, problem));
                return replay.stop();
            }
        };

        self.pass.named.extend(entries.expired_by);
        if replay.supply_expiry(entries.expiring)
            && let Some(finding) = check_counts(declared, &entries.counted, &self.pass.context)
        {
            self.pass.miscounted.insert(declared.seq, finding);
        }
    }

    /// Reads the declared entries, and verifies that they are the ones that were replayed. The
    /// declaration's digest does not show that: its writer chose it.
    fn read_entries(
        &self,
        declared: &Declared,
        size: TreeSize,
        read_page: impl FnMut(Seq) -> Result<Page, ReadError>,
    ) -> Result<DeclaredEntries, String> {
        let mut lines = Lines::new(read_page);
        let mut entries = DeclaredEntries::new(&declared.tenant);
        let mut block = Block::new();
        for seq in declared.positions().iter() {
            if !block.contains_key(&seq) {
                block.clear();
                for position in Blocks::around(seq, size).map(Seq) {
                    let line = lines.get(position).map_err(|error| error.to_string())?;
                    block.insert(position, line.unwrap_or_default().to_vec());
                }
                if !self.pass.blocks.matches(seq, &block) {
                    return Err(format!("the lines around entry {seq} have changed"));
                }
            }

            let line = block.get(&seq).map(Vec::as_slice).unwrap_or_default();
            if !entries.push(&self.known.expired.substitute(seq, line)) {
                break;
            }
        }
        Ok(entries)
    }
}

/// Spares most records the cost of becoming an [`Entry`].
fn may_be_context(record: &RecordText<'_>) -> bool {
    record.kind == RecordKind::Model
        || [roles::KIND, settings::KIND, Verdicts::KIND].contains(&record.kind)
}
