//! Reads ranges of the ledger page by page, verifying each page on arrival.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use candor_ledger::entry::Entry;
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::FieldErrorExt as _;
use candor_ledger::internal::expiry::Stub;
use candor_ledger::time::Micros;
use candor_ledger::tree::{Frontier, NodeHash, leaf_hash, verify_consistency};
use candor_macros::compiled_once;
use candor_proto::audit_v1::get_receipt_request::Entry as EntrySelector;
use candor_proto::audit_v1::range_item::Item;
use candor_proto::{audit_v1 as wire, header};
use tonic::metadata::MetadataValue;

use crate::client::Client;
use crate::error::{Error, VerificationError};
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::entry::parse_hashes;
use crate::proof::unproven::Unproven;
use crate::response::recorded::Recorded;
use crate::transport::endpoint::NodeChannel;

/// Positions read at a time when probing for an entry's time. This many usually include a seal,
/// unless commit groups are large.
const PROBE_SIZE: u32 = 32;

/// One position in a range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RangeItem {
    /// The entry's bytes, without LF.
    Entry(Bytes),
    /// The leaf hash of an entry that this principal may not read, or that has expired.
    Hidden(NodeHash),
}

/// A reader over a range of entries. It proves that each item is what the checkpoint commits to at
/// that position. It does not check the entries against each other.
#[derive(Debug)]
pub struct RangeReader<'a> {
    client: &'a Client,
    checkpoint: Arc<VerifiedCheckpoint>,
    first: Seq,
    end: TreeSize,
    /// The tree before `first`, once a page has proved it.
    before: Option<Frontier>,
    /// The tree up to the reader's position.
    current: Option<Frontier>,
    path: Vec<NodeHash>,
    /// Those of the last page.
    stubs: BTreeMap<Seq, Stub>,
}

/// The entries on either side of a point in time, among those that this principal may read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RangeBoundary {
    /// The last entry before that time.
    pub before: Option<Seq>,
    /// The first entry at or after that time.
    pub from: Option<Seq>,
}

impl Client {
    /// Reads the entries `from..=to` of a checkpoint that this client has verified. With the
    /// `audit` right, it returns the tenant's and the log's own entries, and leaf hashes for the
    /// rest. With `audit-all`, it returns all entries that have not expired.
    ///
    /// # Errors
    /// [`Error::Field`] if the checkpoint does not cover the range.
    pub fn range(
        &self,
        from: Seq,
        to: Seq,
        checkpoint: Arc<VerifiedCheckpoint>,
    ) -> Result<RangeReader<'_>, Error> {
        if from <= to
            && checkpoint.size().covers(to)
            && let Some(end) = to.size_including()
        {
            return Ok(self.range_until(from, end, checkpoint));
        }

        let size = checkpoint.size();
        let problem = format!("from {from} to {to} is not within the {size} sealed entries");
        Err(FieldError::new("range", problem).into())
    }

    /// Reads the entries from `first` up to the size `end`, which must be within the checkpoint.
    pub(crate) fn range_until(
        &self,
        first: Seq,
        end: TreeSize,
        checkpoint: Arc<VerifiedCheckpoint>,
    ) -> RangeReader<'_> {
        RangeReader {
            client: self,
            checkpoint,
            first,
            end,
            before: None,
            current: None,
            path: Vec::new(),
            stubs: BTreeMap::new(),
        }
    }

    /// Finds by binary search the entries around the first one for which `is_late` is true. Entry
    /// times never decrease. Entries hidden from this principal are skipped.
    ///
    /// # Errors
    /// See [`RangeReader::page`].
    pub async fn locate(
        &self,
        checkpoint: &Arc<VerifiedCheckpoint>,
        is_late: impl Fn(Micros) -> bool + Send,
    ) -> Result<RangeBoundary, Error> {
        let mut low = 0;
        let mut high = checkpoint.size().0;
        let mut boundary = RangeBoundary::default();
        while low < high {
            let middle = low + (high - low) / 2;
            match self.first_visible(middle, high, checkpoint).await? {
                Some((seq, time)) if !is_late(time) => {
                    boundary.before = Some(seq);
                    low = seq.0 + 1;
                }
                Some((seq, _)) => {
                    boundary.from = Some(seq);
                    high = middle;
                }
                // Everything from `middle` on is hidden.
                None => high = middle,
            }
        }
        Ok(boundary)
    }

    /// Reads an entry with its proof against exactly this checkpoint.
    ///
    /// # Errors
    /// [`Error::Unproven`] if the log no longer stores the checkpoint. See [`Error`] for the rest.
    pub async fn receipt_under(
        &self,
        seq: Seq,
        checkpoint: &Arc<VerifiedCheckpoint>,
    ) -> Result<Recorded, Error> {
        let wanted = EntrySelector::Seq(seq.0);
        self.inner.receipt(&wanted, Some(checkpoint), None).await
    }

    /// Returns the first entry in `start..end` that this principal may read, and its time.
    #[compiled_once]
    async fn first_visible(
        &self,
        start: u64,
        end: u64,
        checkpoint: &Arc<VerifiedCheckpoint>,
    ) -> Result<Option<(Seq, Micros)>, Error> {
        let mut range = self.range(Seq(start), Seq(end - 1), Arc::clone(checkpoint))?;
        while let Some(page) = range.read_page(PROBE_SIZE).await? {
            for item in page {
                if let RangeItem::Entry(line) = item {
                    let entry = Entry::parse(&line).map_err(|problem| Error::Unproven {
                        endpoint: "the range".to_owned(),
                        problem: Unproven::Entry {
                            index: Seq(start),
                            problem: problem.to_string(),
                        },
                    })?;
                    return Ok(Some((entry.seq, entry.time)));
                }
            }
        }
        Ok(None)
    }
}

impl RangeReader<'_> {
    /// Reads and verifies the next page. Returns `None` after the last one.
    ///
    /// # Errors
    /// [`Error::Unproven`] if no endpoint returns a valid page, or [`Error::Rejected`] with
    /// `PERMISSION_DENIED` if the principal lacks the right. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn page(&mut self) -> Result<Option<Vec<RangeItem>>, Error> {
        // Zero selects the node's default size.
        self.read_page(0).await
    }

    /// The tree before the range: the roots of its complete subtrees, largest first. Available
    /// after the first page.
    pub fn frontier(&self) -> &[NodeHash] {
        self.before.as_ref().map_or(&[], Frontier::nodes)
    }

    /// The consistency proof from the end of the range to the checkpoint. Available after the last
    /// page.
    pub fn path(&self) -> &[NodeHash] {
        &self.path
    }

    /// Returns the stub that the node sent for a hidden position of the last page. Only a reader of
    /// all tenants gets stubs, and only their leaves are proved.
    pub(crate) fn stub(&self, seq: Seq) -> Option<&Stub> {
        self.stubs.get(&seq)
    }

    async fn read_page(&mut self, page_size: u32) -> Result<Option<Vec<RangeItem>>, Error> {
        let start = self
            .current
            .as_ref()
            .map_or(self.first.0, |current| current.size().0);
        if start >= self.end.0 {
            return Ok(None);
        }

        let inner = &*self.client.inner;
        let end = self.end;
        let checkpoint = &self.checkpoint;
        let current = &self.current;
        let message = wire::ListRangeRequest {
            start,
            end: end.0,
            size: checkpoint.size().0,
            page_size,
        };
        let send = |channel: NodeChannel, _| {
            let mut request = channel.request(message);
            let wanted = MetadataValue::from_static("1");
            request.metadata_mut().insert(header::STUBS, wanted);
            async move { channel.audit().list_range(request).await }
        };

        let verify = |_, _, response: wire::ListRangeResponse| async move {
            Page::prove(&response, start, end, current.as_ref(), checkpoint)
        };

        let page = inner.read(None, send, verify).await?;
        self.before.get_or_insert(page.before);
        self.current = Some(page.after);
        self.path = page.path;
        self.stubs = page.stubs;
        Ok(Some(page.items))
    }
}

struct Page {
    items: Vec<RangeItem>,
    stubs: BTreeMap<Seq, Stub>,
    before: Frontier,
    after: Frontier,
    path: Vec<NodeHash>,
}

impl Page {
    /// Computes a root from the frontier and the items, and verifies that it is consistent with the
    /// signed root.
    fn prove(
        response: &wire::ListRangeResponse,
        start: u64,
        end: TreeSize,
        current: Option<&Frontier>,
        checkpoint: &VerifiedCheckpoint,
    ) -> Result<Self, VerificationError> {
        let before = match current {
            Some(current) => current.clone(),
            None => Frontier::from_nodes(TreeSize(start), parse_hashes(&response.frontier)?)
                .map_err(|error| Unproven::differs("the frontier", "that of the start", error))?,
        };

        let mut after = before.clone();
        let mut items = Vec::with_capacity(response.items.len());
        let mut stubs = BTreeMap::new();
        for item in &response.items {
            let (item, leaf) = if let Some(stub) = read_stub(item) {
                let leaf = stub.leaf;
                stubs.insert(Seq(after.size().0), stub);
                (RangeItem::Hidden(leaf), leaf)
            } else {
                read_item(item)?
            };
            if after.size() == end {
                return Err(Unproven::differs("the page's end", end, "beyond it").into());
            }
            after.push(leaf);
            items.push(item);
        }
        if items.is_empty() {
            return Err(Unproven::Missing("a position").into());
        }

        let path = parse_hashes(&response.path)?;
        let known = checkpoint.size();
        let received = after.size();
        let signed = &checkpoint.checkpoint().root;
        verify_consistency(received, &after.root(), known, signed, &path).map_err(|_| {
            Unproven::Consistency {
                known,
                shown: received,
            }
        })?;

        Ok(Self {
            items,
            stubs,
            before,
            after,
            path,
        })
    }
}

fn read_stub(item: &wire::RangeItem) -> Option<Stub> {
    match &item.item {
        Some(Item::Entry(line)) => Stub::parse(line),
        _ => None,
    }
}

fn read_item(item: &wire::RangeItem) -> Result<(RangeItem, NodeHash), VerificationError> {
    match &item.item {
        Some(Item::Entry(line)) => Ok((RangeItem::Entry(line.clone()), leaf_hash(line))),
        Some(Item::LeafHash(hash)) => {
            let hash = parse_hashes(std::slice::from_ref(hash))?;
            let leaf = *hash.first().ok_or(Unproven::Missing("a leaf hash"))?;
            Ok((RangeItem::Hidden(leaf), leaf))
        }
        None => Err(Unproven::Missing("an entry or a leaf hash").into()),
    }
}
