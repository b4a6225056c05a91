//! Deletes the outputs that only expired entries name, by mark and sweep.
//!
//! Values are stored by hash, so a remaining write or record may share one. The state forgets a
//! version when the next one is written, so only the ledger can tell.

use std::collections::BTreeSet;

use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::ExpiredSet;
use candor_ledger::rules::{Key, Prefix, StateView as _, ViewError};
use tokio::sync::oneshot;
use tokio::task::coop::consume_budget;

use crate::cluster::members::Cluster;
use crate::commit::markers::MarkerRequest;
use crate::data::pages::Pages;
use crate::data::store::{ArchivedMarks, HashStart, Repairer, StoreError};
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// Number of outputs that are deleted at once, with the same syncs.
const SWEEP_BATCH: usize = 256;

/// A tenant and the hash of a value.
type ValueName = (String, [u8; 32]);

/// The outputs that are marked for deletion. Dropping it clears their marks.
struct Orphans<'a, E: Env> {
    cluster: &'a Cluster<E>,
    repairer: &'a Repairer<E::Disk>,
    expired: &'a ExpiredSet,
    marked: BTreeSet<ValueName>,
    /// Those of archived packs, if no line names them any more.
    archived: ArchivedMarks,
}

/// Durably deletes the outputs of these expiries that nothing else needs, and returns their number.
///
/// Cost: if any of them is still stored, it reads all local entries.
pub(super) async fn delete<E: Env>(
    cluster: &Cluster<E>,
    repairer: &Repairer<E::Disk>,
    expired: &ExpiredSet,
    declarations: &[Seq],
) -> Result<usize, ApiError> {
    let _marks = cluster.ledger.state.lock_marks().await;
    let mut orphans = Orphans {
        cluster,
        repairer,
        expired,
        marked: BTreeSet::new(),
        archived: ArchivedMarks::default(),
    };
    orphans.mark(declarations).await?;

    // A command that stores one of them from now on clears its mark. An earlier one has its entries.
    drop(cluster.ledger.state.lock_writes());
    orphans.unmark_written(cluster.ledger.reader.size()).await?;
    orphans.sweep().await
}

impl<E: Env> Orphans<'_, E> {
    async fn mark(&mut self, declarations: &[Seq]) -> Result<(), ApiError> {
        let cluster = self.cluster;
        let reader = &cluster.ledger.reader;
        let unreleased = reader.unreleased_expiries().into_iter();
        let mut readable: Vec<_> = unreleased.map(|(declaration, _)| declaration).collect();
        readable.retain(|declaration| declarations.contains(declaration));
        if readable.len() < declarations.len() {
            self.mark_all_outputs()?;
        }

        let mut pages = Pages::expired_under(self.expired, &readable, reader.size());
        while let Some(lines) = pages.read(reader).await? {
            for line in &lines {
                if let Some((tenant, hash)) = output_of(line)
                    && reader.has_value(&tenant, &hash)
                {
                    self.repairer.mark_value(&tenant, &hash);
                    self.marked.insert((tenant, hash));
                }
            }
            consume_budget().await;
        }
        Ok(())
    }

    /// For a node whose lines went in a catch-up, and which cannot tell any more what they named.
    fn mark_all_outputs(&mut self) -> Result<(), StoreError> {
        // The sweep reports a state that cannot be read.
        let is_output = |name: &ValueName| self.is_content(name) != Ok(true);
        self.repairer.mark_values_if(&is_output);
        self.marked.extend(self.repairer.marked_values(usize::MAX));

        // These come last, so that a pack which moves meanwhile is not missed.
        let reader = &self.cluster.ledger.reader;
        let archived = ArchivedMarks::mark_if(reader, |tenant, start| {
            self.has_content_like(tenant, start) != Ok(true)
        })?;
        self.archived = archived;
        Ok(())
    }

    fn has_marks(&self) -> bool {
        !self.marked.is_empty() || !self.archived.is_empty()
    }

    fn is_marked(&self, name: &ValueName) -> bool {
        self.marked.contains(name) || self.archived.contains(&name.0, &name.1)
    }

    /// Unmarks the outputs of the remaining writes among the first `size` entries.
    async fn unmark_written(&mut self, size: TreeSize) -> Result<(), StoreError> {
        let cluster = self.cluster;
        let reader = &cluster.ledger.reader;
        let mut from = 0;
        while self.has_marks() && reader.archived_size().covers(Seq(from)) {
            let (outputs, end) = reader.archived_outputs(Seq(from))?;
            let names = outputs
                .into_iter()
                .map(|output| (output.tenant, output.hash));
            let names: Vec<_> = names.filter(|name| self.is_marked(name)).collect();

            // A file's index does not say which entry names an output.
            if self.expired.count_in(from..end.0) == 0 {
                for name in &names {
                    self.unmark(name);
                }
            } else if !names.is_empty() {
                self.unmark_lines(from, end.0).await?;
            }
            from = end.0;
            consume_budget().await;
        }
        self.unmark_lines(from, size.0).await
    }

    async fn unmark_lines(&mut self, mut seq: u64, end: u64) -> Result<(), StoreError> {
        let cluster = self.cluster;
        let mut pages = Pages::new((seq < end).then_some(seq..end));
        while self.has_marks()
            && let Some(lines) = pages.read(&cluster.ledger.reader).await?
        {
            for line in &lines {
                if self.expired.expiry_of(Seq(seq)).is_none()
                    && let Some(name) = output_of(line)
                {
                    self.unmark(&name);
                }
                seq += 1;
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn sweep(&self) -> Result<usize, ApiError> {
        let names: Vec<_> = self.marked.iter().collect();
        let mut removed = 0;
        for names in names.chunks(SWEEP_BATCH) {
            let mut outputs = Vec::new();
            for name in names.iter().copied() {
                if !self.is_content(name)? {
                    outputs.push(name.clone());
                }
            }
            removed += self.repairer.remove_values_if_marked(outputs)?;
            tokio::task::yield_now().await;
        }

        // If the state cannot be read, the value stays, and the copy of the state fails the round.
        let reader = &self.cluster.ledger.reader;
        removed += self.archived.sweep(reader, |tenant, start| {
            self.has_content_like(tenant, start) == Ok(false)
        })?;

        // A marker makes the deletions durable, including those of a round that failed later.
        let (reply, written) = oneshot::channel();
        let request = MarkerRequest::Again { reply };
        if self.cluster.log.markers.send(request).await.is_err() || written.await.is_err() {
            let message = "the node is stopping, or has postponed its markers";
            return Err(ApiError::new(ErrorCode::StorageDamaged, message));
        }
        Ok(removed)
    }

    fn unmark(&mut self, name: &ValueName) {
        self.archived.unmark(&name.0, &name.1);
        if self.marked.remove(name) {
            self.repairer.unmark_value(&name.0, &name.1);
        }
    }

    /// Returns whether a record has these bytes as a content, which stays until it is erased.
    fn is_content(&self, (tenant, digest): &ValueName) -> Result<bool, ViewError> {
        let tenant = tenant.clone();
        let digest = *digest;
        let state = self.cluster.ledger.state.read();
        Ok(state.get(&Key::Content { tenant, digest })?.is_some())
    }

    /// Like [`Orphans::is_content`], for any value whose hash starts with these bytes.
    fn has_content_like(&self, tenant: &str, start: &HashStart) -> Result<bool, ViewError> {
        let mut lowest = [0; 32];
        lowest.split_at_mut(start.len()).0.copy_from_slice(start);
        let lowest = Key::Content {
            tenant: tenant.to_owned(),
            digest: lowest,
        };

        let state = self.cluster.ledger.state.read();
        let next = state.keys(&Prefix::contents(), Some(&lowest), 1)?.pop();
        Ok(matches!(next, Some(Key::Content { tenant: owner, digest })
            if owner == tenant && digest.starts_with(start)))
    }
}

impl<E: Env> Drop for Orphans<'_, E> {
    fn drop(&mut self) {
        for (tenant, hash) in &self.marked {
            self.repairer.unmark_value(tenant, hash);
        }
    }
}

/// Returns the output that a line names, if it is a write.
fn output_of(line: &[u8]) -> Option<ValueName> {
    // A substring search saves parsing the entries that cannot be writes.
    memchr::memmem::find(line, br#""op":"cache.write""#)?;
    let entry = Entry::parse(line).ok()?;
    let Body::Write(write) = &entry.body else {
        return None;
    };
    Some((entry.tenant, write.output_hash))
}
