//! Builds the proof that some entries are all that the tenant has under a name.
//!
//! The index service supplies only leaves and paths. Every entry comes from the nodes, with this
//! client's own rights.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::Arc;

use candor_ledger::anchoring::{AuditOptions, OutsideProofs};
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::entry::{Body, Entry, Op, Subject};
use candor_ledger::head::Head;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::index::{
    By, ExpectedIndex, IndexEntry, IndexEvidence, Leaf, Name, ProvedRegister, verify_index_evidence,
};
use candor_ledger::internal::IndexEvidenceExt as _;
use candor_ledger::receipt::Receipt;
use candor_ledger::time::Micros;
use candor_ledger::tree::leaf_hash;
use candor_ledger::verify::Fault;
use candor_macros::compiled_once;
use candor_proto::audit_v1::{GetEntryRequest, GetEntryResponse};
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::anchor::AnchorOptions;
use crate::client::Client;
use crate::error::Error;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::Unproven;
use crate::response::recorded::Recorded;
use crate::transport::endpoint::{NodeChannel, bearer};

mod query;
pub(crate) mod service;
pub mod wire;

pub use query::{IndexOptions, IndexQuery};
pub use service::IndexProofs;

/// The number of reads in flight.
const CONCURRENCY: usize = 16;

impl Client {
    /// Returns a file with all of the tenant's entries under a name, and the proof that they are
    /// all, or that there are none. It accounts for everything that was sealed before the call.
    /// For a person it also shows the tenant's register, and the erasures of the records' contents.
    ///
    /// Pass the file and [`IndexQuery::expected`] to
    /// [`candor_ledger::index::verify_index_evidence`] for the verdict: unless a checker has
    /// cosigned, completeness is the operator's word. Needs a token with the right `read` or `audit`.
    ///
    /// # Errors
    /// [`Error::Rejected`] if there are too many matches, or if the tenant has keyed pseudonyms and
    /// this client has no key. The error of [`Client::pseudonyms`] if it lacks a registered key.
    /// [`Error::Unproven`] if the proofs do not hold. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn index_evidence(
        &self,
        query: &IndexQuery,
        options: &IndexOptions,
    ) -> Result<IndexEvidence, Error> {
        let (names, proofs) = self.query_proofs(query, options).await?;
        let IndexProofs {
            to,
            runs,
            register,
            expiries,
        } = proofs;
        let unproven = |problem| Error::Unproven {
            endpoint: options.endpoint.clone(),
            problem,
        };

        let newest = runs
            .iter()
            .chain(&register)
            .chain(&expiries)
            .map(|run| run.record)
            .max()
            .ok_or_else(|| unproven(Unproven::Missing("an index run")))?;
        let sealed = self.receipt(newest).await?.sealed;
        let checkpoint = sealed
            .ok_or_else(|| unproven(Unproven::Missing("a sealed run")))?
            .checkpoint;

        let note = checkpoint.note().encode();
        let mut file = IndexEvidence::new(self.origin(), self.tenant(), names, note);
        file.from = *query.entries.start();
        file.to = to;
        file.runs = runs;
        file.register = register;
        file.expiries = expiries;
        if file.register.is_empty() {
            drop_unused_clear_names(&mut file);
        }

        let mut seqs = referenced_entries(&file);
        seqs.extend(self.expiry_entries(&file.expiries, Micros::MAX).await?);
        let mut entries = self.receipts(seqs, &checkpoint).await?;
        if file.names.iter().any(Name::is_person) {
            let erasures = self.erasures(&entries, checkpoint.size()).await?;
            entries.append(&mut self.receipts(erasures, &checkpoint).await?);
        }

        file.entries = entries.into_values().map(index_entry).collect();
        file.changes = self.membership_changes(&checkpoint).await?;
        let position =
            |entry: Option<&IndexEntry>| entry.map(|entry| entry.index).unwrap_or_default();
        let covered = position(file.entries.first())..=position(file.entries.last());
        let anchors = options.anchors.clone().for_dates(file.dates());
        let outside = self.outside_proofs(&checkpoint, &file.changes, covered, &anchors);
        file.outside = outside.await?;

        let expected = ExpectedIndex::default();
        let audit = AuditOptions::default();
        let report = verify_index_evidence(&file, self.policy(), &expected, &audit).report;
        match report
            .findings
            .iter()
            .find(|finding| finding.fault >= Fault::NotUnderstood)
        {
            Some(finding) => Err(unproven(Unproven::differs(
                "the index",
                "a valid proof",
                finding,
            ))),
            None => Ok(file),
        }
    }

    /// Returns the names that answer a query, and their proofs.
    async fn query_proofs(
        &self,
        query: &IndexQuery,
        options: &IndexOptions,
    ) -> Result<(Vec<Name>, IndexProofs), Error> {
        let mut ever_folded = false;
        if let Some(person) = query.typed_person() {
            // A proof fails for a missing key just as a search does.
            self.pseudonyms(person).await?;
            ever_folded = self
                .register()
                .await?
                .is_some_and(|register| register.ever_folded());
        }

        let names = query.names(self.tenant(), self.key_ring(), ever_folded)?;
        let proofs = self
            .request_proofs((&names, &[]), &query.entries, options)
            .await?;
        Ok((names, proofs))
    }

    /// Asks a node for an entry with somebody else's token, and returns the entry's tenant. The
    /// index service checks its callers' rights with this.
    ///
    /// # Errors
    /// [`Error::Rejected`] if the token may not read the entry.
    #[compiled_once]
    pub(crate) async fn tenant_of_entry_as(&self, token: &str, seq: Seq) -> Result<String, Error> {
        let token = bearer(token)?;
        let send = |channel: NodeChannel, _| {
            let seq = seq.0;
            let known_size = channel.known_size();
            let mut request = channel.request(GetEntryRequest { seq, known_size });
            request
                .metadata_mut()
                .insert("authorization", token.clone());
            async move { channel.audit().get_entry(request).await }
        };

        let verify = |_, _, response: GetEntryResponse| async move {
            let entry = response
                .proof
                .and_then(|proof| Entry::parse(&proof.entry).ok());
            Ok(entry.ok_or(Unproven::Missing("the entry"))?.tenant)
        };
        self.inner.read(None, send, verify).await
    }

    async fn receipts(
        &self,
        seqs: BTreeSet<Seq>,
        checkpoint: &Arc<VerifiedCheckpoint>,
    ) -> Result<BTreeMap<Seq, Recorded>, Error> {
        let read = |seq| async move { Ok((seq, self.receipt_under(seq, checkpoint).await?)) };
        stream::iter(seqs)
            .map(read)
            .buffer_unordered(CONCURRENCY)
            .try_collect()
            .await
    }

    /// Returns the erasures below `size` of these records' contents, as their lifecycles show them.
    async fn erasures(
        &self,
        entries: &BTreeMap<Seq, Recorded>,
        size: TreeSize,
    ) -> Result<BTreeSet<Seq>, Error> {
        let mut subjects = BTreeSet::<Subject>::new();
        let mut digests = BTreeSet::new();
        for Recorded { entry, .. } in entries.values() {
            if let Body::RecordAdd(record) = &entry.body
                && !record.content.is_empty()
            {
                subjects.insert(entry.subject.clone());
                digests.extend(record.content.values().map(|content| content.digest));
            }
        }

        let read = |subject: Subject| async move { self.auditlog(&subject.to_string()).await };
        let mut trails = stream::iter(subjects)
            .map(read)
            .buffer_unordered(CONCURRENCY);
        let mut erasures = BTreeSet::new();
        while let Some(trail) = trails.try_next().await? {
            for entry in trail.entries.iter().map(|event| &event.entry) {
                if let Body::Erase(erase) = &entry.body
                    && digests.contains(&erase.digest)
                    && size.covers(entry.seq)
                {
                    erasures.insert(entry.seq);
                }
            }
        }
        Ok(erasures)
    }

    /// Returns heads and time stamps, with links to the genesis and to each key rotation. The
    /// recipient's policy may need those links even if this client's does not.
    ///
    /// # Errors
    /// See [`Client::anchors`].
    #[compiled_once]
    pub(crate) async fn outside_proofs(
        &self,
        checkpoint: &VerifiedCheckpoint,
        changes: &[Receipt],
        covered: RangeInclusive<Seq>,
        anchors: &AnchorOptions,
    ) -> Result<OutsideProofs, Error> {
        let rotations: Vec<Head> = changes.iter().filter_map(rotation_tree).collect();
        let rotated = rotations.iter().filter_map(|tree| tree.size.last());
        let (first, last) = covered.into_inner();
        let last = rotated.fold(last, Seq::max);

        let genesis = leaf_hash(&self.entry(Seq(0)).await?.line);
        let mut anchors = anchors.clone().for_checker();
        anchors
            .since
            .push(Head::new(self.origin(), TreeSize(1), genesis));
        anchors.since.extend(rotations);

        let head = Head::of(checkpoint.checkpoint());
        Ok(self.anchors(&head, first..=last, &anchors).await?.proofs)
    }
}

/// Returns the entries that a file's proofs refer to.
fn referenced_entries(file: &IndexEvidence) -> BTreeSet<Seq> {
    let mut seqs = BTreeSet::new();
    for run in &file.runs {
        seqs.insert(run.record);
        for (name, slice) in file.names.iter().zip(&run.slices) {
            if name.is_wildcard() {
                continue;
            }
            let bounds = Leaf::bounds(&file.tenant, name, &(file.from..=file.to));
            let matches = slice.leaves.iter().filter(|leaf| bounds.contains(leaf));
            seqs.extend(matches.map(|leaf| leaf.seq()));
        }
    }

    seqs.extend(ProvedRegister::entries(&file.tenant, &file.register));
    seqs
}

/// Removes the names in clear text that no entry has.
fn drop_unused_clear_names(file: &mut IndexEvidence) {
    let is_needed = |(position, name): (usize, &Name)| {
        let bounds = Leaf::bounds(&file.tenant, name, &(file.from..=file.to));
        let slices = file.runs.iter().filter_map(|run| run.slices.get(position));
        let mut leaves = slices.flat_map(|slice| &slice.leaves);
        name.by() != By::ClearPerson || leaves.any(|leaf| bounds.contains(leaf))
    };
    let needed: Vec<_> = file.names.iter().enumerate().map(is_needed).collect();

    retain_marked(&mut file.names, &needed);
    for run in &mut file.runs {
        retain_marked(&mut run.slices, &needed);
    }
}

fn retain_marked<T>(items: &mut Vec<T>, marks: &[bool]) {
    let mut marks = marks.iter();
    items.retain(|_| marks.next() != Some(&false));
}

fn index_entry(recorded: Recorded) -> IndexEntry {
    let line = String::from_utf8_lossy(&recorded.line).into_owned();
    let path = recorded
        .sealed
        .map(|sealed| sealed.path)
        .unwrap_or_default();
    IndexEntry::new(recorded.entry.seq, line, path)
}

fn rotation_tree(receipt: &Receipt) -> Option<Head> {
    if Entry::parse(&receipt.entry).ok()?.op() != Op::LedgerKeys {
        return None;
    }
    Some(Head::of(&Checkpoint::parse(&receipt.proof.note.text).ok()?))
}
