//! Reads a branch's entries one by one, from its files and then from its tail. None is verified.

use std::collections::BTreeSet;

use bytes::Bytes;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::internal::recovery::is_by_recovery;

use super::location::{EntryReader, Location};
use super::manifest::Manifest;
use super::tail;

pub(super) struct History<'a> {
    location: &'a Location,
    files: EntryReader<'a>,
    segments: BTreeSet<u64>,
    page: std::vec::IntoIter<Bytes>,
    /// The position of the next line.
    next: u64,
}

impl<'a> History<'a> {
    pub(super) async fn from(
        location: &'a Location,
        manifest: &Manifest,
        first: u64,
    ) -> anyhow::Result<Self> {
        // An emptied branch has no tail, although a lock may have kept its deleted segments.
        let mut segments = BTreeSet::new();
        if manifest.size > 0 {
            let after_files = first.max(manifest.size);
            segments = tail::after(&location.storage, after_files).await?.firsts;
        }

        Ok(Self {
            location,
            files: EntryReader::new(location, &manifest.entries, first..manifest.size),
            segments,
            page: Vec::new().into_iter(),
            next: first,
        })
    }

    pub(super) async fn next(&mut self) -> anyhow::Result<Option<Bytes>> {
        if self.page.len() == 0 {
            self.page = self.next_page().await?.into_iter();
        }
        self.next += 1;
        Ok(self.page.next())
    }

    /// Returns whether any of the remaining entries [`is_change`].
    pub(super) async fn has_change(mut self) -> anyhow::Result<bool> {
        while let Some(line) = self.next().await? {
            if is_change(&line) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn next_page(&mut self) -> anyhow::Result<Vec<Bytes>> {
        if let Some(lines) = self.files.next().await? {
            return Ok(lines);
        }

        while let Some(first) = self.segments.pop_first() {
            if let Some(segment) = tail::load_after(self.location, first, self.next).await? {
                anyhow::ensure!(
                    first <= self.next,
                    "{} is missing",
                    self.location.storage.describe(&tail::name(self.next))
                );
                return Ok(segment
                    .lines()
                    .skip((self.next - first).try_into()?)
                    .collect());
            }
        }
        Ok(Vec::new())
    }
}

/// Returns whether a user would miss this entry. Seals, reads and what the services record about
/// themselves also arise in a ledger that was only started and looked at.
pub(super) fn is_change(line: &[u8]) -> bool {
    let Ok(entry) = Entry::parse(line) else {
        return true;
    };

    match &entry.body {
        Body::Seal(_)
        | Body::Member(_)
        | Body::Expire(_)
        | Body::ReadAsOf(_)
        | Body::ReadHit(_)
        | Body::ReadMiss(_)
        | Body::RecordRead(_) => false,
        // A report is a way of looking, too.
        _ if candor_ledger::internal::issued::digest_in(&entry).is_some() => false,
        // The nodes record their access trail under their own names.
        _ if entry.tenant == "_cluster" && entry.actor.starts_with("node-") => false,
        _ => entry.tenant != candor_ledger::entry::reserved::TENANT && !is_by_recovery(&entry),
    }
}
