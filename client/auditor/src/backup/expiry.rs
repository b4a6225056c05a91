//! Stubs in a backup, and the search for the removals that account for them.
//!
//! A published generation has stubs for all entries of every removal that it covers. Its tail, the
//! nodes' archive and other copies can be ahead of it or behind, and an audit accepts no mixture.

use std::borrow::Cow;

use bytes::Bytes;
use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::{Accounting, ExpiredSet, Stub};
use candor_ledger::rules::EvolveError;

use super::encoding::{lines, push_line};

/// Collects the removals of a ledger, by default from its start. Only an audit proves them.
#[derive(Default)]
pub struct Removals {
    accounting: Accounting,
    /// The position of the first line.
    pub first: u64,
    /// The position of the next line.
    pub size: u64,
    pub expired: ExpiredSet,
}

impl Removals {
    /// Starts after `size` entries, which have this accounting.
    pub fn after(size: u64, accounting: Accounting) -> Self {
        Self {
            accounting,
            first: size,
            size,
            expired: ExpiredSet::default(),
        }
    }

    /// Takes the next line. After an error, it is of no further use.
    pub fn push(&mut self, line: &[u8]) -> Result<(), EvolveError> {
        self.size += 1;
        if let Ok(entry) = Entry::parse(line)
            && let Some((expiry, positions)) = self.accounting.push(&entry)?.removed
        {
            self.expired.insert(expiry.declared, &positions);
        }
        Ok(())
    }
}

/// Parses a stored line. Returns `None` for a stub.
pub fn parse_entry(line: &[u8]) -> anyhow::Result<Option<Entry>> {
    if is_stub(line) {
        return Ok(None);
    }
    Ok(Some(Entry::parse(line)?))
}

pub fn is_stub(line: &[u8]) -> bool {
    Stub::parse(line).is_some()
}

/// Returns the line at `seq` as a backup stores it: if it has expired, a stub without padding.
pub fn stored_line(expired: &ExpiredSet, seq: u64, line: Bytes) -> Bytes {
    if let Some(stub) = Stub::parse(&line) {
        return stub.encode().into();
    }
    if let Cow::Owned(stub) = expired.substitute(Seq(seq), &line) {
        return stub.into();
    }
    line
}

/// Like [`stored_line`], for a file whose first entry is `first`.
pub fn stored_file(expired: &ExpiredSet, first: u64, contents: &Bytes) -> Vec<u8> {
    let mut file = Vec::new();
    for (seq, line) in (first..).zip(lines(contents)) {
        push_line(&mut file, &stored_line(expired, seq, line));
    }
    file
}
