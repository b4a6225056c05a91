//! The follower's part in expiry: it checks declarations, starts again when lines that it needs are
//! gone, and deletes what has expired from its files.

use std::time::Instant;

use candor_ledger::head::Head;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::index::Checker;
use candor_ledger::tree::root_at;
use candor_ledger::verify::Finding;
use candor_storage::index::Directory;

use super::{EntryFault, Follower, INDEX_DIR};
use crate::expiry::{KnownExpiries, check_counts};
use crate::pages::Page;
use crate::watch::error::WatchError;
use crate::watch::expiries::{self, Expiries};
use crate::watch::policy::FollowedPolicy;
use crate::watch::store::Store;
use crate::watch::store_dirs;

/// A purge copies the state. The pause after it is this many times as long, so that purges take at
/// most a twentieth of the time, however many removals there are.
const PURGE_PAUSE_FACTOR: u32 = 19;

impl Follower {
    /// Checks the entries and counts of the entry at `seq`, if it is a declaration whose entries this
    /// replay has seen. The state must end with it.
    pub(super) fn check_declaration(&mut self, seq: Seq) -> Result<(), EntryFault> {
        let Some(declared) = self.expiries.wanted(TreeSize(seq.0 + 1)).cloned() else {
            return Ok(());
        };

        let entries = self.downloader().declared_entries(&declared)?;
        self.expiries.named.extend(entries.expired_by);
        let counted = &entries.counted;
        let supplied = self
            .expiries
            .supply(&mut self.store, seq, entries.expiring, counted);
        if !supplied? {
            return Ok(());
        }

        let context = expiries::context(&self.store, &declared.tenant).map_err(WatchError::from)?;
        if let Some(finding) = check_counts(&declared, counted, &context) {
            // Nodes cannot tell whether a tenant's counts are false. So it is not the log's fault.
            eprintln!("candor-audit: {finding}");
            self.expiries.tally.miscounted.insert(seq.0);
        }
        Ok(())
    }

    /// Prepares another replay after one that failed over stubs. Fails with the finding if that one
    /// would end alike.
    pub(super) fn learn_from(&mut self, finding: Box<Finding>) -> Result<(), WatchError> {
        let mut named = self.expiries.named.clone();
        let unaccounted = self.expiries.unaccounted();
        named.extend(unaccounted.map(|(_, declaration)| declaration));

        // The state may hold false stubs, so it goes in any case.
        self.start_again()?;
        let read_page = |start: Seq| {
            if self.source_size.covers(start) {
                self.source.entries(TreeSize(start.0))
            } else {
                Ok(Page::new())
            }
        };
        if self.known.learn(&named, read_page)? {
            return Ok(());
        }

        self.known = KnownExpiries::default();
        Err(WatchError::Stubs(finding))
    }

    /// Discards the replay. The newest replayed checkpoint and the cosigned heads still bind it.
    pub(super) fn start_again(&mut self) -> Result<(), WatchError> {
        eprintln!("candor-audit: replaying the ledger again, to account for expired entries");
        // The witness must not read the tree while it is written again.
        self.ledger.position.send_replace(None);

        let mut expiries = Expiries::default();
        expiries.tally.vouched = self.expiries.tally.vouched;
        store_dirs::replace(&self.dir, &mut self.store, |_, new| expiries.save(new))?;
        self.expiries = expiries;
        self.signed = None;
        self.policy = FollowedPolicy::restore(&self.ledger.origin, &self.configured, None)?;
        self.clock.start_again();

        let index = Directory::open(&self.dir.path(INDEX_DIR)).map_err(WatchError::damaged)?;
        index.clear().map_err(WatchError::damaged)?;
        self.index = Checker::open(index).map_err(WatchError::damaged)?;
        self.clear_spool()
    }

    /// Deletes the names of expired subjects from the files, unless that was done a moment ago.
    pub(super) fn purge_if_due(&mut self) -> Result<(), WatchError> {
        let started = Instant::now();
        if !self.expiries.tally.needs_purge || started < self.next_purge {
            return Ok(());
        }

        self.clear_spool()?;
        self.index.purge().map_err(WatchError::damaged)?;
        store_dirs::replace(&self.dir, &mut self.store, Store::copy_to)?;
        self.expiries.tally.needs_purge = false;
        self.commit()?;

        self.next_purge = Instant::now() + started.elapsed() * PURGE_PAUSE_FACTOR;
        Ok(())
    }

    /// Takes a head that a checker has cosigned, from the entry at `seq`.
    pub(super) fn push_vouched(&mut self, seq: Seq, head: &Head) -> Result<(), WatchError> {
        let tally = &mut self.expiries.tally;
        if head.origin == self.ledger.origin
            && (tally.vouched + 1..=seq.0).contains(&head.size.0)
            && root_at(&self.ledger.tree, head.size).map_err(WatchError::damaged)? == head.root
        {
            tally.vouched = head.size.0;
        }
        Ok(())
    }

    /// Returns the newest index record that this replay could not recompute, unless a checker did.
    pub(super) fn unvouched_index_record(&self) -> Option<Seq> {
        let vouched = TreeSize(self.expiries.tally.vouched);
        self.index.unchecked().filter(|seq| !vouched.covers(*seq))
    }

    /// Returns the size of the smallest head that the checker's key may cosign, if there is one.
    pub(super) fn checked_from(&mut self) -> Option<TreeSize> {
        if let Some(seq) = self.expiries.tally.miscounted.first().copied().map(Seq) {
            if self.reported_obstacle.replace(seq) != Some(seq) {
                eprintln!(
                    "candor-audit: entry {seq} declares an expiry with false counts: the checker's \
                     key cosigns nothing until it is void, such as by a hold on one of its cases"
                );
            }
            return None;
        }

        let size = TreeSize(self.expiries.tally.checked_from);
        let Some(record) = self.unvouched_index_record() else {
            return Some(size);
        };

        let is_accepted = self.accepted.covers(record);
        if self.reported_obstacle.replace(record) != Some(record) {
            let advice = if is_accepted {
                format!(
                    "policies that name this checker need the line `checked-after NAME {record}`"
                )
            } else {
                format!(
                    "the checker's key cosigns nothing until you pass --accept-expiries-before {}",
                    record.0 + 1
                )
            };
            eprintln!(
                "candor-audit: the index up to entry {record} cannot be recomputed, because entries \
                 have expired: {advice}"
            );
        }
        is_accepted.then_some(size)
    }
}
