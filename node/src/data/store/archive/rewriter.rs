//! Replaces the released lines in archived objects with their stubs.
//!
//! | step | after a crash |
//! | --- | --- |
//! | download the object, and compress the blocks with such lines again | the object is still pending |
//! | upload the result under the same name, which replaces it atomically | the same; a read renews the index |
//! | read it back, and write its index | the same |
//! | delete the object's older versions | the same |
//!
//! Nodes that share an archive all do this, and each finds out for itself what is left. If two uploads
//! cross, the later one can lack an expiry that its node has not released yet. That node then
//! rewrites the object again.

use std::collections::BTreeMap;

use bytes::Bytes;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::Stub;

use crate::data::store::archived::object;
use crate::data::store::expired::PendingFile;
use crate::data::store::pause::yield_now;
use crate::data::store::{ArchiveError, Mover, StoreError, names};
use crate::env::Disk;

/// An object without the lines of released expiries.
pub(crate) struct Replacement {
    file: PendingFile,
    object: Bytes,
    /// One position of each expiry whose lines the archive has, by its declaration. Every node that
    /// reads the object must have released these first.
    pub(crate) expiries: BTreeMap<Seq, Seq>,
}

impl<D: Disk> Mover<D> {
    /// Downloads a pending object, and makes its replacement. Cancel-safe.
    pub(crate) async fn prepare_replacement(
        &self,
        file: PendingFile,
    ) -> Result<Replacement, StoreError> {
        let (stored, _) = self.reindex(file.first).await?;
        let view = self.reader.files.expiries.view();

        let mut expiries = BTreeMap::new();
        let mut bytes = Vec::new();
        let mut rest = &stored[..];
        let mut seq = file.first;
        loop {
            let before = rest;
            let Some(mut lines) = object::take_block(&mut rest) else {
                break;
            };

            let mut is_changed = false;
            for line in &mut lines {
                if Stub::parse(line).is_none()
                    && let Some(stub) = view.stub(seq, line)
                {
                    expiries.insert(stub.expiry, Seq(seq));
                    *line = stub.encode();
                    is_changed = true;
                }
                seq += 1;
            }

            // Each block keeps its entries, so one that a reader has cached fits either index.
            if is_changed {
                object::append_block(&mut bytes, &lines)?;
            } else {
                bytes.extend_from_slice(before.split_at(before.len() - rest.len()).0);
            }
            yield_now().await;
        }

        // It may become the only copy of its other entries.
        if !expiries.is_empty() {
            let (leaves, _) = self.proved_leaves(file.first)?;
            let stem = self.archived().stem(file.first);
            self.check(&stem, file.first, &leaves, &bytes).await?;
        }
        Ok(Replacement {
            file,
            object: bytes.into(),
            expiries,
        })
    }

    /// Uploads a replacement if it differs, and deletes the object's older versions. Cancel-safe.
    pub(crate) async fn replace(&self, replacement: Replacement) -> Result<(), StoreError> {
        let archived = self.archived();
        let remote = archived.remote()?;
        let file = replacement.file;
        let name = names::object(&archived.stem(file.first));

        // A bucket that refuses these requests still serves reads, so they raise no alarm.
        let failed = |error: std::io::Error| ArchiveError::Unavailable {
            location: remote.objects.location().to_owned(),
            problem: error.to_string(),
        };

        let mut current = replacement.object;
        if !replacement.expiries.is_empty() {
            let replaced = remote.objects.replace(&name, current).await;
            replaced.map_err(failed)?;

            let (stored, has_lines) = self.reindex(file.first).await?;
            if has_lines {
                return Ok(());
            }
            tracing::info!(object = name, "replaced expired entries with their stubs");
            current = stored;
        }

        remote.objects.sync(&name).await.map_err(failed)?;
        let removed = remote.objects.remove_old_versions(&name, current).await;
        self.finish_replacing(file, removed.map_err(failed)?.as_deref())
    }

    /// Ends the work on an object, with the reason why the archive keeps its lines, if it does.
    pub(crate) fn finish_replacing(
        &self,
        file: PendingFile,
        refusal: Option<&str>,
    ) -> Result<(), StoreError> {
        let files = &*self.reader.files;
        let name = self.archived().describe(file.first);

        let mut progress = files.expiries.progress.lock();
        if let Some(reason) = refusal {
            let sentence = format!("{name} keeps expired entries: {reason}");
            progress.unreached.insert(file.first, sentence);
        } else {
            progress.unreached.remove(&file.first);
        }
        drop(progress);

        files.finish_rewriting(file)?;
        Ok(files.expiries.store_progress(&files.disk)?)
    }
}
