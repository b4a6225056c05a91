//! Attaches witnessed heads and time stamps to evidence, so that it holds against the operator.
//!
//! `candor ops anchor` stores both in the ledger. The client proves that they belong to the history of
//! the file's checkpoint; whose signatures count is for the recipient's trust policy to decide.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use candor_ledger::anchoring::{HEADS_MAX, Link, LinkedHead, OutsideProofs};
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::entry::{Entry, Op, Subject};
use candor_ledger::evidence::{Evidence, EvidenceEntry, EvidenceFile};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::head::Head;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::Observations;
use candor_ledger::internal::clock::EntryDate;
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_ledger::receipt::Receipt;
use candor_ledger::tree::leaf_hash;
use candor_macros::compiled_once;
use tokio::time::Instant;

use crate::client::Client;
use crate::error::Error;

mod activity;
mod consistency;
mod earliest;
mod records;
mod rounds;
mod tlog_proof;

pub use records::{StoredHead, StoredTimestamp};

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The head records that are read: first a few, and more if those lack a witness.
const HEAD_PAGES: [usize; 2] = [16, 1_000];
/// The rounds of time stamps that are searched for an authority that failed in the first.
const TIMESTAMP_ROUNDS_MAX: u64 = 8;

/// Options for [`Client::anchor_evidence`] and [`Client::anchors`].
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct AnchorOptions {
    /// How long to wait for witnesses to cover the entries. By default the client has them asked
    /// once, and attaches what exists then.
    pub wait: Option<Duration>,
    /// Whether waiting also needs a checker, if the client's trust policy has one.
    pub checker: bool,
    /// The trees of checkpoints that the recipient saved. The file proves that it extends them.
    pub since: Vec<Head>,
    /// Gets the warning that a party did not answer, which is otherwise logged.
    pub(crate) on_warning: Option<fn(&str)>,
    /// Leaves out the earliest heads, for evidence inside a report that has them itself.
    pub(crate) is_embedded: bool,
    /// The dates of the file's entries, in order. Without them, a sample of its range stands in.
    pub(crate) dates: Option<Vec<EntryDate>>,
}

/// Proofs about one checkpoint.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Anchors {
    /// The heads, time stamps and links, each with its path to the checkpoint.
    pub proofs: OutsideProofs,
    /// The number of entries that the heads cover, under the client's trust policy if that lists
    /// witnesses.
    pub witnessed: TreeSize,
}

impl AnchorOptions {
    pub(crate) fn set_on_warning(&mut self, report: fn(&str)) {
        self.on_warning = Some(report);
    }

    pub(crate) fn set_embedded(&mut self, is_embedded: bool) {
        self.is_embedded = is_embedded;
    }

    /// Waits this long for witnesses, and then fails with [`Error::NotWitnessed`].
    #[must_use]
    pub fn wait(mut self, timeout: Duration) -> Self {
        self.wait = Some(timeout);
        self
    }

    /// Also waits for a checker, if the client's trust policy has one.
    #[must_use]
    pub fn for_checker(mut self) -> Self {
        self.checker = true;
        self
    }

    /// States the dates of the file's entries, in order.
    #[must_use]
    pub(crate) fn for_dates(mut self, dates: impl IntoIterator<Item = EntryDate>) -> Self {
        self.dates = Some(dates.into_iter().collect());
        self
    }

    /// Adds the consistency path from a checkpoint that the recipient saved.
    #[must_use]
    pub fn since(mut self, saved: Head) -> Self {
        self.since.push(saved);
        self
    }
}

impl Client {
    /// Adds the newest witnessed heads to evidence, and the earliest heads and time stamps over its
    /// records, as far as it has room. The anchor is asked for those that are missing. If the ledger
    /// has none, the file stays of version 1.
    ///
    /// # Errors
    /// [`Error::NotWitnessed`] if [`AnchorOptions::wait`] runs out, and [`Error::Unproven`] if the
    /// ledger does not extend the evidence's or a saved checkpoint. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn anchor_evidence(
        &self,
        evidence: Evidence,
        options: &AnchorOptions,
    ) -> Result<EvidenceFile, Error> {
        let trees: Vec<_> = evidence.notes.iter().map(|note| parse_tree(note)).collect();
        let newest = trees
            .iter()
            .flatten()
            .find(|tree| tree.size == evidence.size)
            .ok_or_else(|| FieldError {
                field: "evidence",
                problem: format!("has no checkpoint of its size, {}", evidence.size),
            })?;

        // A verifier follows a key rotation only if its checkpoint is witnessed too.
        let rotations = evidence.entries.iter().filter(|entry| is_rotation(entry));
        let rotated = rotations.filter_map(|entry| {
            let tree = trees.get(usize::try_from(entry.note).ok()?)?.as_ref()?;
            tree.size.last()
        });
        let dates = event_dates(&evidence);
        let position = |date: Option<&EntryDate>| {
            let seq = date.map(|date| date.dated.0);
            seq.or(evidence.size.last()).unwrap_or_default()
        };
        let events = position(dates.first())..=position(dates.last());
        let options = &options.clone().for_dates(dates);
        let last = rotated.fold(*events.end(), Seq::max);
        let mut proofs = self
            .heads_and_timestamps(newest, &events, last, options)
            .await?
            .proofs;

        let mut others = options.since.clone();
        let genesis = self.policy().genesis(&newest.origin);
        if let Some(leaf) = genesis
            && evidence.entry(Seq(0)).is_none()
        {
            others.push(Head::new(&newest.origin, TreeSize(1), leaf));
        }
        if !proofs.is_empty() || !others.is_empty() {
            others.extend(
                trees
                    .iter()
                    .flatten()
                    .filter(|tree| *tree != newest)
                    .cloned(),
            );
        }
        proofs.links = self.links(newest, &others).await?;
        Ok(EvidenceFile::new(evidence, proofs))
    }

    /// Like [`Client::anchor_evidence`], for any file that rests on the checkpoint with this tree
    /// and is about these entries.
    ///
    /// # Errors
    /// See [`Client::anchor_evidence`].
    pub async fn anchors(
        &self,
        checkpoint: &Head,
        entries: RangeInclusive<Seq>,
        options: &AnchorOptions,
    ) -> Result<Anchors, Error> {
        self.anchors_across(checkpoint, entries, &[], options).await
    }

    /// Like [`Client::anchors`], for a file with these receipts of changes. A verifier follows a key
    /// rotation only if a head covers it, even if it is later than the file's entries.
    ///
    /// # Errors
    /// See [`Client::anchor_evidence`].
    #[compiled_once]
    pub async fn anchors_across(
        &self,
        checkpoint: &Head,
        entries: RangeInclusive<Seq>,
        changes: &[Receipt],
        options: &AnchorOptions,
    ) -> Result<Anchors, Error> {
        let trees = || {
            changes
                .iter()
                .filter_map(|receipt| Head::parse_prefix(&receipt.note().text).ok())
        };
        let seals = trees().filter_map(|tree| tree.size.last());
        let last = seals.fold(*entries.end(), Seq::max);
        let mut anchors = self
            .heads_and_timestamps(checkpoint, &entries, last, options)
            .await?;

        let mut others = options.since.clone();
        if !anchors.proofs.is_empty() || !others.is_empty() {
            others.extend(trees());
        }
        anchors.proofs.links = self.links(checkpoint, &others).await?;
        Ok(anchors)
    }

    /// Returns the proofs that date `entries`, and the newest heads, which should cover `last`.
    async fn heads_and_timestamps(
        &self,
        checkpoint: &Head,
        entries: &RangeInclusive<Seq>,
        last: Seq,
        options: &AnchorOptions,
    ) -> Result<Anchors, Error> {
        // A witness that answers within the caller's wait is worth no warning.
        if options.wait.is_none() {
            self.request_or_warn(last, options).await?;
        }
        let mut anchors = self.witnessed_heads(checkpoint, last, options).await?;
        if options.wait.is_some() {
            self.request_or_warn(last, options).await?;
        }

        self.date_records(&mut anchors.proofs, checkpoint, entries, options)
            .await?;
        Ok(anchors)
    }

    /// Returns the newest head of each witness, and nothing else. With [`AnchorOptions::wait`], it
    /// waits until they cover the entry `last`.
    ///
    /// # Errors
    /// See [`Client::anchor_evidence`].
    #[compiled_once]
    pub async fn witnessed_heads(
        &self,
        checkpoint: &Head,
        last: Seq,
        options: &AnchorOptions,
    ) -> Result<Anchors, Error> {
        let started = Instant::now();
        let (heads, witnessed) = loop {
            let (heads, witnessed) = self.newest_heads(last, options.checker).await?;
            let Some(wait) = options.wait else {
                break (heads, witnessed);
            };
            if witnessed.covers(last) {
                break (heads, witnessed);
            }

            if started.elapsed() >= wait {
                return Err(Error::NotWitnessed {
                    seq: last,
                    witnessed,
                    waited: wait,
                });
            }
            self.request_round(last, true).await;
            tokio::time::sleep(POLL_INTERVAL).await;
        };

        let mut proofs = OutsideProofs::default();
        for stored in heads {
            let path = self.link_trees(checkpoint, &stored.head).await?;
            proofs
                .heads
                .push(LinkedHead::new(stored.note.encode(), path));
        }

        let witnessed = witnessed.min(checkpoint.size);
        Ok(Anchors { proofs, witnessed })
    }

    /// Returns the newest head of each witness, and the number of entries that they cover.
    async fn newest_heads(
        &self,
        last: Seq,
        needs_checker: bool,
    ) -> Result<(Vec<StoredHead>, TreeSize), Error> {
        let mut newest = (Vec::new(), TreeSize(0));
        for limit in HEAD_PAGES {
            let mut heads = self.stored_heads(limit).await?;
            // Older records cannot help once the heads have become too small.
            let is_final = heads.len() < limit
                || heads
                    .last()
                    .is_some_and(|oldest| !oldest.head.size.covers(last));

            keep_new_signers(&mut heads);
            heads.truncate(HEADS_MAX);

            let witnessed = witnessed_size(&heads, self.policy(), needs_checker);
            newest = (heads, witnessed);
            if is_final || witnessed.covers(last) {
                break;
            }
        }
        Ok(newest)
    }

    /// Links the checkpoints of these receipts to a file's checkpoint.
    ///
    /// # Errors
    /// See [`Client::link_trees`].
    #[compiled_once]
    pub async fn links_of(
        &self,
        checkpoint: &Head,
        receipts: &[Receipt],
    ) -> Result<Vec<Link>, Error> {
        let trees = receipts
            .iter()
            .filter_map(|receipt| Head::parse_prefix(&receipt.note().text).ok());
        self.links(checkpoint, &trees.collect::<Vec<_>>()).await
    }

    /// Returns the tree of the genesis entry alone, which a link ties to a policy's pin.
    pub(crate) async fn genesis_tree(&self) -> Result<Head, Error> {
        let leaf = leaf_hash(&self.entry(Seq(0)).await?.line);
        Ok(Head::new(self.origin(), TreeSize(1), leaf))
    }

    pub(crate) async fn links(
        &self,
        checkpoint: &Head,
        others: &[Head],
    ) -> Result<Vec<Link>, Error> {
        let mut links = Vec::new();
        let mut distinct = BTreeSet::new();
        for other in others {
            if !distinct.insert((other.size, other.root.0)) {
                continue;
            }
            let path = self.link_trees(checkpoint, other).await?;
            links.push(Link::new(other.size, other.root, path));
        }
        Ok(links)
    }
}

/// Drops each head whose signers have all signed one before it in the list.
fn keep_new_signers(heads: &mut Vec<StoredHead>) {
    let mut signers = BTreeSet::new();
    heads.retain(|stored| {
        let before = signers.len();
        let lines = stored.note.signatures.iter();
        signers.extend(lines.map(|line| (line.name.clone(), line.key_id)));
        signers.len() > before
    });
}

/// Returns the number of entries that the policy's witnesses cover. If it lists none, any head
/// counts: the recipient's policy may know them.
fn witnessed_size(heads: &[StoredHead], policy: &Policy, needs_checker: bool) -> TreeSize {
    let listed = policy.witnesses();
    if listed.is_empty() {
        let sizes = heads.iter().map(|stored| stored.head.size);
        return sizes.max().unwrap_or_default();
    }

    let mut observations = Observations::default();
    for verified in heads
        .iter()
        .filter_map(|stored| policy.check_head(&stored.note).ok())
    {
        observations.add_head(verified.head.size, &verified.cosignatures);
    }

    // Whether a retired algorithm still counts depends on time stamps, which only an audit checks.
    let report = observations.report(&policy.without_retired_algorithms(), TreeSize(0));
    let witnessed = report.witnessed.unwrap_or_default();
    if needs_checker && listed.iter().any(|witness| witness.is_checker) {
        let checked = report.checked().map(|checker| checker.size);
        return witnessed.min(checked.unwrap_or_default());
    }
    witnessed
}

/// Returns the dates of the entries that the evidence is about.
fn event_dates(evidence: &Evidence) -> Vec<EntryDate> {
    let is_about_the_log = evidence.subject == Subject::Ledger.to_string();
    evidence
        .entries
        .iter()
        .filter_map(|source| Entry::parse(source.line.as_bytes()).ok())
        .filter(|entry| is_about_the_log || entry.subject != Subject::Ledger)
        .map(|entry| EntryDate::from(&entry))
        .collect()
}

fn is_rotation(source: &EvidenceEntry) -> bool {
    source.line.contains(Op::LedgerKeys.as_str())
        && Entry::parse(source.line.as_bytes()).is_ok_and(|entry| entry.op() == Op::LedgerKeys)
}

fn parse_tree(note: &str) -> Option<Head> {
    let note = Note::parse(note.as_bytes()).ok()?;
    Some(Head::of(&Checkpoint::parse(&note.text).ok()?))
}
