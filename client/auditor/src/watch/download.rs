//! Downloading entries up to a checkpoint that the policy accepts.

use std::path::Path;

use candor_ledger::entry::{Entry, Op};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::{Declared, ExpiredSet, leaf_of};
use candor_ledger::tree::{NodeHash, Nodes as _, root_at};
use memchr::memmem::Finder;

use super::alarm::Accusation;
use super::error::WatchError;
use super::policy::{FollowedPolicy, SignedCheckpoint};
use super::source::Source;
use super::spool::SpoolWriter;
use super::tree::TreeFile;
use crate::expiry::DeclaredEntries;
use crate::pages::Lines;

/// The number of entries after which a download ends at the next stored checkpoint.
const BATCH_ENTRIES: u64 = 100_000;

/// The parts of a watcher that a download uses.
pub(super) struct Download<'a> {
    pub(super) source: &'a Source,
    pub(super) policy: &'a FollowedPolicy,
    pub(super) tree: &'a TreeFile,
    /// The positions that must be stubs, whatever the source sends.
    pub(super) expired: &'a ExpiredSet,
}

impl Download<'_> {
    /// Appends entries from `start` to the tree and the spool, up to `newest` or an earlier
    /// checkpoint. Returns that checkpoint, and the root that the entries give at its size.
    ///
    /// It ends at the first checkpoint after a change of members or keys, because the policy cannot
    /// accept later ones before it has followed the change.
    pub(super) fn run(
        &self,
        start: TreeSize,
        newest: &SignedCheckpoint,
        spool: &Path,
    ) -> Result<(SignedCheckpoint, NodeHash), WatchError> {
        let failed = |error| WatchError::file(spool, error);
        let mut tree = self.tree.append_at(start).map_err(WatchError::damaged)?;
        let mut entries = SpoolWriter::create(spool, Seq(start.0)).map_err(failed)?;

        let ledger_op_finder = Finder::new(br#""op":"ledger."#);
        let mut has_change = false;
        let end = 'pages: loop {
            for line in self.source.entries(tree.size())? {
                let line = self.expired.substitute(Seq(tree.size().0), &line);
                tree.push(leaf_of(&line)).map_err(failed)?;
                entries.push(&line).map_err(failed)?;
                let size = tree.size();
                if size == newest.checkpoint.size {
                    self.policy.check(newest)?;
                    break 'pages newest.clone();
                }

                // Only the ledger's own operations matter here, so the others are not parsed.
                if ledger_op_finder.find(&line).is_none() {
                    continue;
                }
                match Entry::parse(&line).ok().map(|entry| entry.op()) {
                    Some(Op::LedgerKeys | Op::LedgerMember) => has_change = true,
                    Some(Op::LedgerSeal) if has_change || size.0 - start.0 >= BATCH_ENTRIES => {
                        if let Some(signed) = self.accepted_at(size)? {
                            break 'pages signed;
                        }
                    }
                    _ => (),
                }
            }
        };

        let root = tree.root();
        tree.finish().and(entries.finish()).map_err(failed)?;
        Ok((end, root))
    }

    /// Reads the entries that a declaration lists, and verifies them against the tree.
    pub(super) fn declared_entries(
        &self,
        declared: &Declared,
    ) -> Result<DeclaredEntries, WatchError> {
        let mut lines = Lines::new(|start: Seq| self.source.entries(TreeSize(start.0)));
        let mut entries = DeclaredEntries::new(&declared.tenant);
        for seq in declared.positions().iter() {
            let line = lines.get(seq)?.unwrap_or_default();
            if leaf_of(line) != self.tree.node(0, seq.0).map_err(WatchError::damaged)? {
                let problem = format!("the source's entry {seq} does not match its checkpoint");
                return Err(WatchError::Source(problem));
            }
            if !entries.push(&self.expired.substitute(seq, line)) {
                break;
            }
        }
        Ok(entries)
    }

    /// Returns the source's checkpoint of this size, if it stores one that the policy accepts.
    fn accepted_at(&self, size: TreeSize) -> Result<Option<SignedCheckpoint>, WatchError> {
        let note = self.source.stored_note(size)?;
        let signed = note.and_then(|note| SignedCheckpoint::parse(&note).ok());
        Ok(signed
            .filter(|signed| signed.checkpoint.size == size && self.policy.check(signed).is_ok()))
    }

    /// Finds out why a larger, accepted checkpoint does not match the entries that were appended to
    /// ours. The source may merely have sent wrong entries, so this rebuilds its whole tree in the
    /// file `scratch`. Returns an accusation only if that tree is signed and contradicts ours.
    pub(super) fn prove_fork(
        &self,
        ours: &SignedCheckpoint,
        theirs: &SignedCheckpoint,
        scratch: &Path,
    ) -> Result<Option<Accusation>, WatchError> {
        let failed = |error| WatchError::file(scratch, error);
        let size = ours.checkpoint.size;
        let larger = theirs.checkpoint.size;
        let tree = TreeFile::open(scratch).map_err(failed)?;

        // The open file stays usable, and no crash leaves it behind.
        std::fs::remove_file(scratch).map_err(failed)?;
        let mut writer = tree.append_at(TreeSize(0)).map_err(failed)?;
        while writer.size() < larger {
            for line in self.source.entries(writer.size())? {
                writer.push(leaf_of(&line)).map_err(failed)?;
            }
        }

        writer.finish().map_err(failed)?;
        let root = |size| root_at(&tree, size).map_err(failed);
        if root(larger)? != theirs.checkpoint.root || root(size)? == ours.checkpoint.root {
            return Ok(None);
        }

        // Binary search for the largest size at which the two trees agree.
        let mut same = 0;
        let mut different = size.0;
        while different - same > 1 {
            let middle = TreeSize(same.midpoint(different));
            if root(middle)? == root_at(self.tree, middle).map_err(WatchError::damaged)? {
                same = middle.0;
            } else {
                different = middle.0;
            }
        }

        let explanation = format!(
            "history was rewritten from entry {same} on: the checkpoint of size {larger} does not \
             extend that of size {size}"
        );
        let ours = (&*ours.note, size);
        let theirs = (&*theirs.note, larger);
        Accusation::fork(explanation, ours, theirs, &tree)
            .map(Some)
            .map_err(failed)
    }
}
