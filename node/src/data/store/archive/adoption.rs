//! Adopts entry files that other nodes have archived: a node that installs a snapshot takes their
//! leaves and their index, and never stores their entries.
//!
//! | step | after a crash |
//! | --- | --- |
//! | append a file's leaves to the tree, and write its index | startup removes both |
//! | write the snapshot's marker, which is the commit point | startup deletes the local file |
//! | delete the incomplete local file that the first one replaces | the same |
//!
//! ```text
//! file   "CANDORAD" | u32 format = 1 | u32 length of the body | body | SHA3-256 of all before
//! body   varint first entry | 32 bytes root | 32 bytes chain head
//!        | varint count | count x 32 bytes                                  leaves
//!        | varint length | bytes                                            index
//!        | optionally, its stubs and removals                               (expiry/traces.rs)
//! ```

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use candor_ledger::codec::Writer;
use candor_ledger::digest::ChainHash;
use candor_ledger::ids::TreeSize;
use candor_ledger::internal::expiry::hashes_of;
use candor_ledger::tree::{Frontier, NodeHash};

use crate::data::store::archived::index::{self, IndexBuilder};
use crate::data::store::archived::{ArchivedFile, object, write_notice};
use crate::data::store::entries::EntryWriter;
use crate::data::store::expired::ExpiryTraces;
use crate::data::store::framed::{self, FrameError};
use crate::data::store::lengths::{byte_len, to_u64, to_usize};
use crate::data::store::tree::leaves_of;
use crate::data::store::{
    ArchiveError, ENTRY_BYTES_MAX, InstallError, LedgerReader, OpenedLedger, StoreError, names,
};
use crate::env::{Disk, MODE_PUBLIC};

const MAGIC: [u8; 8] = *b"CANDORAD";
const FORMAT: u32 = 1;

/// Everything that a node needs of an archived file.
pub(crate) struct AdoptedFile {
    pub(crate) first: TreeSize,
    /// The root of the tree at the end of the file.
    root: NodeHash,
    /// The chain head at the end of the file.
    pub(crate) head: ChainHash,
    pub(crate) leaves: Vec<NodeHash>,
    index: Vec<u8>,
    pub(crate) traces: ExpiryTraces,
}

impl AdoptedFile {
    pub(crate) fn end(&self) -> TreeSize {
        TreeSize(self.first.0 + to_u64(self.leaves.len()))
    }

    /// Returns the entries that the index holds, which include all changes of members and keys.
    pub(crate) fn resident_entries(&self) -> Result<Vec<Vec<u8>>, StoreError> {
        let (index, _) = index::decode(&names::index(&self.stem()), self.first.0, &self.index)?;
        Ok(index.resident.into_values().collect())
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut body = Writer::default();
        body.varint(self.first.0);
        body.raw(&self.root.0).raw(&self.head.0);
        body.varint_count(self.leaves.len());
        for leaf in &self.leaves {
            body.raw(&leaf.0);
        }
        body.varint_bytes(&self.index);
        self.traces.write(&mut body);
        framed::encode(MAGIC, FORMAT, &body.finish())
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, FrameError> {
        let mut body = framed::decode(bytes, MAGIC, FORMAT)?;
        let first = TreeSize(body.varint()?);
        let root = NodeHash(body.array()?);
        let head = ChainHash(body.array()?);
        let leaves = (0..body.varint()?)
            .map(|_| body.array().map(NodeHash))
            .collect::<Result<_, _>>()?;
        let index = body.varint_bytes()?.to_vec();

        // An earlier release may have staged it.
        let traces = match body.left() {
            0 => ExpiryTraces::default(),
            _ => ExpiryTraces::read(&mut body)?,
        };
        body.finish()?;

        Ok(Self {
            first,
            root,
            head,
            leaves,
            index,
            traces,
        })
    }

    fn stem(&self) -> String {
        names::stem(self.first.0, &self.root)
    }
}

impl<D: Disk> LedgerReader<D> {
    /// Returns the start of the first file that this ledger can adopt.
    ///
    /// Archived files are always the first ones, so a complete local file rules adoption out. Its
    /// index would also take effect under the old marker, before the snapshot is installed.
    pub(crate) fn adoptable_from(&self) -> Option<TreeSize> {
        let first = self.archived_size();
        (self.size() < self.end_of_file(first)).then_some(first)
    }

    /// Returns the end of the file that starts at `first`.
    pub(crate) fn end_of_file(&self, first: TreeSize) -> TreeSize {
        TreeSize(first.0 + self.files.archived.per_file)
    }

    /// Downloads the file that extends `frontier` to `root`, and returns it with the length
    /// of its object. Returns `None` if the archive does not have it. Cancel-safe.
    pub(crate) async fn download_file(
        &self,
        mut frontier: Frontier,
        root: NodeHash,
    ) -> Result<Option<(AdoptedFile, u64)>, ArchiveError> {
        let archived = &self.files.archived;
        let first = frontier.size();
        let stem = names::stem(first.0, &root);

        // The timeout grows with the range, so a short read finds an outage sooner.
        if archived.download(&stem, 0..1).await?.is_none() {
            return Ok(None);
        }

        let len_max = archived.per_file * (ENTRY_BYTES_MAX + 1);
        let Some(object) = archived.download(&stem, 0..len_max).await? else {
            return Ok(None);
        };

        // The index holds the seal after each change in any case, and no other seal is needed.
        let mut index = IndexBuilder::new(first.0, BTreeSet::new());
        let mut rest = &object[..];
        let mut leaves = Vec::new();
        let mut head = ChainHash::EMPTY;
        let mut traces = ExpiryTraces::default();
        while to_u64(leaves.len()) < archived.per_file {
            let block = rest;
            let Some(entries) = object::take_block(&mut rest) else {
                break;
            };

            let (compressed, _) = block.split_at(block.len() - rest.len());
            traces.push(index.next_seq(), &entries);
            index.add(compressed, &entries);
            leaves.extend(leaves_of(&entries));
            if let Some(last) = entries.last() {
                head = hashes_of(last).1;
            }
            tokio::task::yield_now().await;
        }

        frontier.extend(leaves.clone());
        if !rest.is_empty() || frontier.size() != self.end_of_file(first) || frontier.root() != root
        {
            return Err(archived.report_damaged(&stem, first.0, "was changed"));
        }

        // The node that uploaded it may have crashed before it was durable.
        let remote = archived.remote()?;
        archived.track_availability(remote, remote.objects.sync(&names::object(&stem)).await)?;

        let file = AdoptedFile {
            first,
            root,
            head,
            leaves,
            index: index.finish(),
            traces,
        };
        Ok(Some((file, byte_len(&object))))
    }
}

impl<D: Disk> OpenedLedger<D> {
    /// Extends the ledger to the end of the file that starts at [`LedgerReader::adoptable_from`].
    /// Nothing takes effect before [`OpenedLedger::install`] has written its marker.
    pub(crate) fn adopt(&mut self, file: &AdoptedFile) -> Result<(), InstallError> {
        self.ledger.begin_import();
        if let Some(import) = &mut self.ledger.import {
            import.traces.extend(&file.traces);
            let adopted = import.adopted.get_or_insert(file.first.0..file.end().0);
            adopted.end = file.end().0;
        }

        // The tree already has the leaves of the file's local part.
        let local_count = self.ledger.size().0.checked_sub(file.first.0);
        let new_leaves = local_count.and_then(|count| file.leaves.get(to_usize(count)..));
        self.append_adopted(file, new_leaves.unwrap_or_default())?;

        if self.ledger.tree.root() != file.root {
            let reason = format!("the archived file at `{}` has another root", file.first);
            return Err(InstallError::Differs(reason));
        }
        Ok(())
    }

    /// Appends a file's new leaves, writes its index, and moves the ledger's tip to its end.
    fn append_adopted(
        &mut self,
        file: &AdoptedFile,
        leaves: &[NodeHash],
    ) -> Result<(), StoreError> {
        let ledger = &mut self.ledger;
        let stem = file.stem();
        let end = file.end().0;
        let files = &ledger.files;
        let disk = &ledger.files.disk;
        let new_nodes = ledger.tree.append_leaves(&files.dirty, leaves.to_vec())?;

        // This bounds the files held open for the marker.
        files.dirty.take().sync(disk)?;

        disk.create_dir_all(names::ARCHIVED)?;
        files.dirty.mark_dir("ledger");
        disk.write_durable(&names::index(&stem), &file.index, MODE_PUBLIC)?;

        files.archived.files.write().push(ArchivedFile {
            stem,
            index_bytes: byte_len(&file.index),
            summary: None,
        });
        files.archived.size.store(end, Ordering::Release);
        ledger.entries = EntryWriter::new(disk.clone(), files.archived.per_file, end, 0);

        let mut published = files.published.write();
        published.size = end;
        published.head = file.head;
        published.root = file.root;
        published.recent.extend(new_nodes);
        Ok(())
    }

    /// Deletes the local part of the file at `first`, after an install that adopted it.
    pub(crate) fn finish_adoption(&mut self, first: TreeSize) -> Result<(), StoreError> {
        // The other slot still references that part, and may have the format of earlier releases.
        self.markers.rewrite()?;
        self.marker = self.markers.newest().clone();

        let files = &self.ledger.files;
        files.remove_plain_entries(first.0)?;
        write_notice(&files.disk)
    }
}
