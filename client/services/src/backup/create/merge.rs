//! Merges the small files of generations that are no longer kept, so that the manifest grows with
//! the amount of data, and not with the number of runs.

use std::ops::Range;

use super::archive::OBJECT_ENTRIES;
use super::{FILE_BYTES, Run};
use crate::backup::checkpoints::ParsedCheckpoint;
use crate::backup::damage::catch_damage;
use crate::backup::encoding::{decode_notes, decode_references, decode_values};
use crate::backup::manifest::{EntryFile, File, Tier};
use crate::backup::published::ENTRIES;

/// Fewer files are not worth rewriting, unless they fill one.
const FILES_MIN: usize = 8;
/// The files of each kind that one run writes, which bounds its work.
const MERGES_MAX: usize = 2;

/// A file, with the entries that it is about.
struct Part {
    entries: Range<u64>,
    /// `None` if it must stay as it is.
    len: Option<u64>,
}

impl Run<'_> {
    pub(super) async fn merge_files(&mut self) -> anyhow::Result<()> {
        let mut merged = self.merge_entries().await;
        if merged.is_ok() {
            merged = self.merge_values().await;
        }
        if merged.is_ok() {
            merged = self.merge_absent().await;
        }
        if merged.is_ok() {
            merged = self.merge_checkpoints().await;
        }

        // The next run reads that file first, and repairs it.
        if let Err(damage) = catch_damage(merged)? {
            for file in self
                .manifest
                .files()
                .filter(|file| file.name == damage.name)
            {
                file.checked = super::NEVER_CHECKED;
            }
        }
        Ok(())
    }

    /// Damage to a later generation must not reach an earlier one, so no file spans the end of one.
    fn groups(&self, parts: &[Part], step: u64) -> Vec<Range<usize>> {
        let generations = self.manifest.generations.iter();
        let ends: Vec<_> = generations.map(|generation| generation.entries).collect();
        groups(parts, |entries| {
            let last = entries.end.saturating_sub(1);
            let is_inside = |end: &u64| entries.start < *end && *end < entries.end;
            entries.start / step == last / step && !ends.iter().any(is_inside)
        })
    }

    async fn merge_entries(&mut self) -> anyhow::Result<()> {
        let part = |stored: &EntryFile| Part {
            entries: stored.entries.clone(),
            len: len_if(&stored.file, !stored.file.archived),
        };
        let parts: Vec<_> = self.manifest.entries.iter().map(part).collect();

        for group in self.groups(&parts, OBJECT_ENTRIES) {
            let mut lines = Vec::new();
            for stored in self.manifest.entries.get(group.clone()).unwrap_or_default() {
                lines.extend_from_slice(&self.context.location.load(&stored.file).await?);
            }

            let merged = EntryFile {
                entries: span(&parts, &group),
                file: self.store(ENTRIES, lines).await?,
            };
            self.manifest.entries.splice(group, [merged]);
        }
        Ok(())
    }

    async fn merge_values(&mut self) -> anyhow::Result<()> {
        let files = &mut self.manifest.values;
        files.sort_by_key(|stored| stored.entries.start);
        let parts = files.iter().map(|stored| Part {
            entries: stored.entries.clone(),
            len: stored.file.len,
        });
        let parts: Vec<_> = parts.collect();

        for group in self.groups(&parts, u64::MAX) {
            let mut values = Vec::new();
            for stored in self.manifest.values.get(group.clone()).unwrap_or_default() {
                let contents = self.context.location.load(&stored.file).await?;
                values.extend(decode_values(&contents)?);
            }

            self.store_values(&span(&parts, &group), &values).await?;
            self.manifest.values.drain(group);
        }
        Ok(())
    }

    async fn merge_absent(&mut self) -> anyhow::Result<()> {
        let lists = &mut self.manifest.absent;
        lists.sort_by_key(|list| list.entries.start);
        let parts = lists.iter().map(|list| Part {
            entries: list.entries.clone(),
            len: list.file.len,
        });
        let parts: Vec<_> = parts.collect();

        for group in self.groups(&parts, u64::MAX) {
            let mut absent = Vec::new();
            // The nodes are asked again as soon as they would have been for any of the lists.
            let mut checked = self.manifest.number;
            for list in self.manifest.absent.get(group.clone()).unwrap_or_default() {
                let contents = self.context.location.load(&list.file).await?;
                absent.extend(decode_references(&contents)?);
                checked = checked.min(list.file.checked);
            }

            self.store_absent(&span(&parts, &group), &absent, checked)
                .await?;
            self.manifest.absent.drain(group);
        }
        Ok(())
    }

    /// The other tiers are thinned or hold single checkpoints.
    async fn merge_checkpoints(&mut self) -> anyhow::Result<()> {
        let files = &mut self.manifest.checkpoints;
        files.sort_by_key(|stored| (stored.tier, stored.first));
        let parts = files.iter().map(|stored| Part {
            entries: stored.first..stored.last,
            len: len_if(&stored.file, stored.tier == Tier::Hour),
        });
        let parts: Vec<_> = parts.collect();

        for group in self.groups(&parts, u64::MAX) {
            let mut checkpoints = Vec::new();
            for stored in self
                .manifest
                .checkpoints
                .get(group.clone())
                .unwrap_or_default()
            {
                for note in decode_notes(&self.context.location.load(&stored.file).await?)? {
                    checkpoints.push(ParsedCheckpoint::parse(note)?);
                }
            }

            self.store_checkpoints(Tier::Hour, &checkpoints).await?;
            self.manifest.checkpoints.drain(group);
        }
        Ok(())
    }
}

fn len_if(file: &File, may_merge: bool) -> Option<u64> {
    if may_merge { file.len } else { None }
}

/// Returns the entries of a group of parts, which are in the order of their first entries.
fn span(parts: &[Part], group: &Range<usize>) -> Range<u64> {
    let parts = parts.get(group.clone()).unwrap_or_default();
    let start = parts.first().map_or(0, |part| part.entries.start);
    let ends = parts.iter().map(|part| part.entries.end);
    start..ends.max().unwrap_or(start)
}

/// Returns the neighbours to merge, the last first, so that replacing one group moves no other.
fn groups(parts: &[Part], may_span: impl Fn(&Range<u64>) -> bool) -> Vec<Range<usize>> {
    let limit = u64::try_from(FILE_BYTES).unwrap_or(u64::MAX);
    let mut groups = Vec::new();
    let mut start = 0;
    while start < parts.len() && groups.len() < MERGES_MAX {
        let mut end = start;
        let mut bytes = 0;
        let mut is_full = false;
        while let Some(len) = parts.get(end).and_then(|part| part.len)
            && may_span(&span(parts, &(start..end + 1)))
        {
            is_full = bytes + len > limit;
            if is_full {
                break;
            }
            bytes += len;
            end += 1;
        }

        let count = end - start;
        if count >= FILES_MIN || (is_full && count > 1) {
            groups.push(start..end);
        }
        start = end.max(start + 1);
    }

    groups.reverse();
    groups
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use candor_client::Source;
    use candor_ledger::policy::Policy;
    use candor_ledger::time::Micros;

    use super::super::{CALL_TIMEOUT, Cluster, Context, Options};
    use super::*;
    use crate::backup::encoding::Reference;
    use crate::backup::{Generation, Location, Retention};

    #[tokio::test]
    async fn merged_lists_keep_every_absent_value_and_are_due_with_the_oldest() {
        let folder = tempfile::tempdir().unwrap();
        let policy = include_str!("../../../../../ledger/report/reports/policy");
        let options = Options {
            retention: Retention::DEFAULT,
            verify_every: None,
            rehearse_every: None,
            scratch: None,
            accept_retained: false,
        };
        let location = &Location::open(folder.path().to_str().unwrap(), None, false).unwrap();
        let context = Context {
            // Merging asks no node.
            erased_by_rivals: &std::collections::BTreeSet::new(),
            is_continuous: false,
            cluster: &Cluster(Source::new("http://127.0.0.1:1", None, CALL_TIMEOUT).unwrap()),
            root: location,
            branch: "main",
            #[cfg(feature = "server")]
            owner: None,
            location,
            policy: &Policy::parse(policy).unwrap(),
            options: &options,
            progress: &|_, _| {},
            started: Micros(0),
        };
        let mut run = Run::start(context).await.unwrap();
        run.manifest.number = 20;
        run.manifest.generations = vec![Generation::after(&[], 8, Micros(0))];

        // The last list is beyond the end of the generation.
        for seed in (0..9_u8).rev() {
            let seq = u64::from(seed);
            let absent = [Reference {
                name: ("acme".to_owned(), [seed; 32]),
                len: seq,
            }];
            let entries = seq..seq + 1;
            run.store_absent(&entries, &absent, 12 - seq).await.unwrap();
        }
        run.merge_files().await.unwrap();

        let mut lists = Vec::new();
        let mut lengths = Vec::new();
        for list in &run.manifest.absent {
            lists.push((list.entries.clone(), list.count, list.file.checked));
            let contents = context.location.load(&list.file).await.unwrap();
            let absent = decode_references(&contents).unwrap();
            lengths.extend(absent.iter().map(|reference| reference.len));
        }
        assert_eq!(lists, [(8..9, 1, 4), (0..8, 8, 5)]);
        assert_eq!(lengths, [8, 0, 1, 2, 3, 4, 5, 6, 7]);
    }

    #[test]
    fn the_number_of_files_follows_the_bytes_and_not_the_runs() {
        const LEN: u64 = 100_000;
        let mut parts = Vec::new();
        for run in 0..10_000 {
            parts.push(Part {
                entries: run..run + 1,
                len: Some(LEN),
            });
            for group in groups(&parts, |entries| entries.end + 24 <= run) {
                let entries = span(&parts, &group);
                let len = Some((entries.end - entries.start) * LEN);
                parts.splice(group, [Part { entries, len }]);
            }
        }

        // A gigabyte fills 30 files, and the last 24 runs keep theirs.
        assert!(parts.len() <= 30 + 24 + FILES_MIN, "{}", parts.len());
        assert!(parts.is_sorted_by(|a, b| a.entries.end == b.entries.start));
        assert!(parts.iter().all(|part| part.len <= Some(32 << 20)));
    }
}
