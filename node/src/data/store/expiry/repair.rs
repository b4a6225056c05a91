//! Verifies stubs, and adapts a peer's entries to this node, whose expiries may be at another stage.

use std::collections::BTreeMap;
use std::ops::Range;

use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{Stub, leaf_of};
use candor_ledger::tree::NodeHash;

use crate::data::store::entries::ENTRY_BYTES_MAX;
use crate::data::store::expired::{StubSums, fit, stub_of};
use crate::data::store::files::LedgerFiles;
use crate::data::store::lengths::{byte_len, to_usize};
use crate::data::store::pause::yield_now;
use crate::data::store::{LedgerReader, StoreError};
use crate::env::Disk;

/// The bytes of stubs that are read at once.
const PAGE_BYTES: u64 = 256 << 10;

impl<D: Disk> LedgerReader<D> {
    /// Returns the first entry of each local file that has released positions.
    pub(crate) fn local_files_with_stubs(&self) -> Vec<u64> {
        let view = self.files.expiries.view();
        let mut files: Vec<u64> = view.sums.files_from(self.files.archived.size()).collect();
        files.dedup();
        files
    }

    /// Returns the declarations whose stubs in a local file have changed. Cancel-safe.
    pub(crate) async fn find_changed_stubs(&self, first: u64) -> Result<Vec<Seq>, StoreError> {
        let view = self.files.expiries.view();
        let mut sums = StubSums::default();
        for (mut run, declaration) in view.released_in(self.files.file_range(first)) {
            while !run.is_empty() {
                for line in self.entries(Seq(run.start)..Seq(run.end), PAGE_BYTES)? {
                    if let Some(stub) = stub_of(&line, declaration) {
                        sums.push(first, run.start, &stub);
                    }
                    run.start += 1;
                }
                yield_now().await;
            }
        }
        Ok(sums.differences(&view.sums))
    }

    /// Returns the positions that an expiry has in a file, if it is released.
    pub(crate) fn stub_runs(&self, first: u64, declaration: Seq) -> Vec<Range<u64>> {
        let view = self.files.expiries.view();
        let runs = view.released_in(self.files.file_range(first)).into_iter();
        runs.filter_map(|(run, named)| (named == declaration).then_some(run))
            .collect()
    }

    /// Replaces an expiry's stubs in a file with those of a peer's lines, which are by position.
    /// Readers get them at once, and the file follows. Returns `false` if they are wrong too.
    pub(crate) fn correct_stubs(
        &self,
        first: u64,
        declaration: Seq,
        lines: &BTreeMap<u64, Vec<u8>>,
    ) -> Result<bool, StoreError> {
        let mut stubs = BTreeMap::new();
        let mut sums = StubSums::default();
        for seq in self.stub_runs(first, declaration).into_iter().flatten() {
            let Some(stub) = lines.get(&seq).and_then(|line| stub_of(line, declaration)) else {
                return Ok(false);
            };
            sums.push(first, seq, &stub);
            stubs.insert(seq, stub);
        }

        let expiries = &self.files.expiries;
        if !sums.differences(&expiries.view().sums).is_empty() {
            return Ok(false);
        }
        expiries.change_view(|view| view.corrections.extend(stubs));
        expiries.examine_again(&self.files.disk, first)?;
        Ok(true)
    }

    /// Releases an expiry ahead of its turn, by the stubs that `read` fetches from a peer. Returns
    /// `false` if the markers do not allow that yet. The state's store must have the removal.
    ///
    /// Suppose that entry 64 has expired, and its line is damaged here after the peers have dropped
    /// theirs. The usual release reads that line, and a repair takes no stub before the release, so
    /// each would wait for the other.
    pub(crate) async fn release_by_peer<F>(
        &self,
        declaration: Seq,
        removal: Seq,
        read: impl Fn(Range<Seq>) -> F,
    ) -> Result<bool, StoreError>
    where
        F: Future<Output = Result<Vec<Vec<u8>>, StoreError>>,
    {
        if !self.is_in_both_markers(removal)? {
            return Ok(false);
        }

        let declared = self.read_declared(declaration).await?;
        let summary = self
            .summarize_from(declaration, declared.positions(), read)
            .await?;
        if self
            .files
            .expiries
            .view()
            .unreleased
            .contains_key(&declaration)
        {
            self.release_as_declared(removal, &declared, summary)?;
        }
        Ok(true)
    }

    /// Returns the error for a local file whose stubs have changed, and reports it as damage.
    pub(crate) fn report_changed_stubs(&self, first: u64) -> StoreError {
        let file = self.files.entry_path(first);
        let error = StoreError::damaged(file, first, "the stubs of expired entries", "others");
        self.files.registry.report(&error);
        error
    }
}

impl<D: Disk> LedgerFiles<D> {
    /// Turns a peer's entries into what this node's file must have from entry `first` on, which is at
    /// `offset`. Returns `None` if only this node could supply a line, and its own is damaged.
    pub(in crate::data::store) fn localize(
        &self,
        first: u64,
        mut offset: u64,
        mut lines: Vec<Vec<u8>>,
    ) -> Option<Vec<Vec<u8>>> {
        // Of an archived file, a repair takes only the leaves.
        if self.archived.holds(first) {
            return Some(lines);
        }

        let view = self.expiries.view();
        for (seq, line) in (first..).zip(&mut lines) {
            if view.is_foreign(seq, line) {
                let own = self.intact_line(seq, offset, leaf_of(line))?;
                if view.is_foreign(seq, &own) {
                    return None;
                }
                *line = own;
            }

            if let Some(stub) = view.stub(seq, line) {
                *line = self.stored_form(&stub, seq, offset)?;
            }
            offset += byte_len(line) + 1;
        }
        Some(lines)
    }

    /// In a plain file, a stub has whatever length it got on this node. Either its line or its
    /// offsets tell that.
    fn stored_form(&self, stub: &Stub, seq: u64, offset: u64) -> Option<Vec<u8>> {
        if self.compressed.holds(seq) {
            return Some(stub.encode());
        }
        if let Some(own) = self.intact_line(seq, offset, stub.leaf) {
            return fit(stub, own.len());
        }

        let span = self.entries.span(seq).ok()?;
        if span.start != offset {
            return None;
        }
        fit(stub, to_usize(span.end - span.start - 1))
    }

    /// Returns this node's line with a leaf, by its offsets or else at the given one.
    fn intact_line(&self, seq: u64, offset: u64, leaf: NodeHash) -> Option<Vec<u8>> {
        if let Ok(run) = self.unchecked_run(seq, seq + 1, 0)
            && let Some(line) = run.into_iter().find(|line| leaf_of(line) == leaf)
        {
            return Some(line);
        }

        let mut line = self.entries.bytes(seq, offset, ENTRY_BYTES_MAX + 1).ok()?;
        line.truncate(memchr::memchr(b'\n', &line)?);
        (leaf_of(&line) == leaf).then_some(line)
    }
}
