//! Verification of an export with public keys alone.
//!
//! ```text
//! the checkpoint      policy: three signatures, quorum
//! each line           a canonical entry with the right position and tenant, a leaf hash, or a stub
//! each pair of lines  chain, time and lifecycles, if both entries are disclosed
//! at the end          frontier + lines -> root at `to + 1` -> path -> the signed root
//! ```
//!
//! The caller supplies the bytes: first the small files ([`ExportCheck::push_file`]), then the
//! lines. The last event of each subject in the range is kept in memory.
//!
//! The ledger's rules are not fully replayed: that requires every entry from the first.

use std::collections::BTreeMap;

use super::{Export, GENESIS_FILE, parse_hidden};
use crate::audit::anchoring::silence::Silences;
use crate::audit::anchoring::{AuditOptions, OutsideProofs};
use crate::audit::receipt::Receipt;
use crate::audit::verify::clock::{ClockCheck, stored_head};
use crate::audit::verify::entries::{
    attestation_problem, fingerprint_problem, seal_problem, unreadable,
};
use crate::audit::verify::lifecycle::{LifecycleCheck, chain_broken};
use crate::audit::verify::notes::CheckedNote;
use crate::audit::verify::{CheckpointAudit, Fault, Finding, NoteReport, Outcome, Tests, quoted};
use crate::entry::Entry;
use crate::entry::expiry::Stub;
use crate::format::digest::{ChainHash, TaggedDigest, sha3_256};
use crate::format::ids::{Seq, TreeSize};
use crate::format::time::{Micros, TimeError};
use crate::tree::{Frontier, NodeHash, leaf_hash, verify_inclusion};
use crate::trust::checkpoint::Checkpoint;
use crate::trust::note::Note;
use crate::trust::policy::{GENESIS_SIZE, Pin, Policy};

mod end;
mod expiries;

use expiries::Expiries;

/// One end of the requested range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// An entry's position.
    Seq(Seq),
    /// A point in time.
    Time(Micros),
}

impl Bound {
    /// Parses the start of a range: a sequence number, a timestamp or a date.
    ///
    /// # Errors
    /// [`TimeError`] for any other text.
    pub fn parse_start(text: &str) -> Result<Self, TimeError> {
        match text.parse() {
            Ok(seq) => Ok(Self::Seq(Seq(seq))),
            Err(_) => Micros::parse_typed(text).map(Self::Time),
        }
    }

    /// Parses the inclusive end of a range. A date includes the entire day.
    ///
    /// # Errors
    /// [`TimeError`] for any other text.
    pub fn parse_end(text: &str) -> Result<Self, TimeError> {
        match text.parse() {
            Ok(seq) => Ok(Self::Seq(Seq(seq))),
            Err(_) => Micros::parse_typed_end(text).map(Self::Time),
        }
    }
}

/// The log, tenant and range that the auditor requested. An export that does not match is rejected,
/// even if it is genuine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpectedExport {
    /// The log's name.
    pub origin: Option<String>,
    /// The tenant whose entries must be disclosed.
    pub tenant: Option<String>,
    /// The start of the range.
    pub from: Option<Bound>,
    /// The end of the range, inclusive.
    pub to: Option<Bound>,
}

/// The result of checking an export.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExportReport {
    /// The overall outcome.
    pub outcome: Outcome,
    /// The log's name, as stated in the export.
    pub origin: String,
    /// The tenant whose entries are disclosed; `""` for all tenants.
    pub tenant: String,
    /// The first position.
    pub from: Seq,
    /// The last position, inclusive.
    pub to: Seq,
    /// Ledger size of the checkpoint.
    pub size: TreeSize,
    /// The number of disclosed entries.
    pub shown: u64,
    /// The number of positions given only as leaf hashes.
    pub hidden: u64,
    /// The time of the first entry in the range, if it is disclosed.
    pub first: Option<Micros>,
    /// The time of the last entry in the range, if it is disclosed.
    pub last: Option<Micros>,
    /// The checkpoint.
    pub checkpoint: Option<NoteReport>,
    /// The three tests.
    pub tests: Tests,
    /// The findings, in the order of detection.
    pub findings: Vec<Finding>,
    /// Assumptions and limits of the verdicts.
    pub caveats: Vec<String>,
}

/// An export check in progress.
pub struct ExportCheck<'p> {
    policy: &'p Policy,
    changes: Vec<Receipt>,
    proofs: OutsideProofs,
    options: AuditOptions,
    /// Present once the checkpoint was pushed.
    audit: Option<CheckpointAudit<'p>>,
    /// The sizes of the auditor's pins and saved checkpoints, with the root if the range reached
    /// it.
    roots: BTreeMap<TreeSize, Option<NodeHash>>,
    silences: Silences,
    clock: ClockCheck,
    export: Export,
    note: Vec<u8>,
    checkpoint: Option<CheckedNote>,
    /// The tree so far; `None` if the export's frontier is invalid.
    frontier: Option<Frontier>,
    /// The hash of the previous line, if that was a disclosed entry.
    previous_hash: Option<ChainHash>,
    /// The time of the newest disclosed entry.
    time: Option<Micros>,
    lifecycles: BTreeMap<(String, String), LifecycleCheck>,
    expiries: Expiries,
    /// Whether the lines show some entries of an expiry although it has taken effect.
    shows_expired: bool,
    shown: u64,
    hidden: u64,
    first: Option<Micros>,
    genesis: Option<Vec<u8>>,
    /// Whether one of the policy's pins is within the range.
    pin_compared: bool,
    findings: Vec<Finding>,
    /// Rule violations between entries. They are reported only if the checkpoint commits to the
    /// entries, which proves that the cluster caused them.
    broken_rules: Vec<Finding>,
    caveats: Vec<String>,
    stopped: bool,
}

impl<'p> ExportCheck<'p> {
    /// Starts checking the directory that `export` describes. Push the files in
    /// [`super::DIGESTED_FILES`] first, then the lines.
    pub fn new(export: Export, policy: &'p Policy) -> Self {
        let mut findings = Vec::new();
        let frontier = match Frontier::from_nodes(TreeSize(export.from.0), export.frontier.clone())
        {
            Ok(frontier) => Some(frontier),
            Err(error) => {
                let code = "range-not-committed";
                let place = "export.json: `frontier`";
                findings.push(Finding::new(
                    Fault::Tampered,
                    code,
                    place,
                    error.to_string(),
                ));
                None
            }
        };

        let mut check = Self {
            policy,
            changes: Vec::new(),
            proofs: OutsideProofs::default(),
            options: AuditOptions::default(),
            audit: None,
            roots: policy.pins().iter().map(|pin| (pin.size, None)).collect(),
            silences: Silences::default(),
            clock: ClockCheck::default(),
            export,
            note: Vec::new(),
            checkpoint: None,
            stopped: frontier.is_none(),
            frontier,
            previous_hash: None,
            time: None,
            lifecycles: BTreeMap::new(),
            expiries: Expiries::default(),
            shows_expired: false,
            shown: 0,
            hidden: 0,
            first: None,
            genesis: None,
            pin_compared: false,
            findings,
            broken_rules: Vec::new(),
            caveats: Vec::new(),
        };

        // A pinned checkpoint may end exactly where this range starts.
        check.compare_pins();
        check
    }

    /// Applies the receipts from [`super::MEMBERS_FILE`]. Call this before
    /// [`ExportCheck::push_file`].
    pub fn follow(&mut self, changes: &[Receipt]) {
        self.changes = changes.to_vec();
    }

    /// Adds the proofs from [`super::OUTSIDE_FILE`] and the auditor's options. Call this before
    /// [`ExportCheck::push_file`].
    pub fn outside(&mut self, proofs: OutsideProofs, options: AuditOptions) {
        for (_, note) in &options.since {
            let text = Note::parse(note).map(|note| note.text).unwrap_or_default();
            if let Ok(saved) = Checkpoint::parse(&text) {
                self.roots.entry(saved.size).or_default();
            }
        }

        self.proofs = proofs;
        self.options = options;
        self.remember_root();
    }

    /// Checks one of the files whose digests `export.json` lists.
    pub fn push_file(&mut self, name: &str, bytes: &[u8]) {
        let found = sha3_256(bytes);
        if let Some(expected) = self.export.files.get(name).filter(|hash| **hash != found) {
            let problem = "the file does not match its digest in export.json";
            let finding = Finding::new(Fault::Tampered, "file-changed", name, problem);
            self.findings
                .push(finding.diff(TaggedDigest::sha3(*expected), TaggedDigest::sha3(found)));
        }

        match name {
            super::CHECKPOINT_FILE => self.check_checkpoint(name, bytes),
            GENESIS_FILE => {
                // The parameters of the genesis apply until the range shows a change.
                if let Ok(receipt) = Receipt::parse(bytes)
                    && let Ok(entry) = Entry::parse(&receipt.entry)
                {
                    self.silences.push(&entry);
                }
                self.genesis = Some(bytes.to_vec());
            }
            _ => (),
        }
    }

    /// Checks the next line, without its LF. Returns `false` once the check has stopped; the
    /// findings say why.
    pub fn push_line(&mut self, line: &[u8]) -> bool {
        let Some(seq) = self.next_seq() else {
            return false;
        };
        if seq > self.export.to {
            let problem = format!("the range ends with entry {}", self.export.to);
            let code = "entry-out-of-order";
            self.stop(Finding::tampered(code, seq, problem));
            return false;
        }

        if let Some(leaf) = parse_hidden(line) {
            self.push_hidden(seq, leaf);
        } else if let Some(stub) = Stub::parse(line) {
            self.expiries.push_stub(seq, stub.expiry);
            self.push_hash(stub.leaf);
        } else {
            match Entry::parse(line) {
                Ok(entry) => self.push_entry(seq, &entry, line),
                Err(error) => self.stop(unreadable(seq, &error)),
            }
        }
        !self.stopped
    }

    /// Returns whether the lines look as if they were read during a removal. Call this after the last.
    /// An exporter then reads them again, since some verifiers would take that for tampering.
    pub(crate) fn has_met_removal(&self) -> bool {
        self.shows_expired || self.unaccounted_stub().is_some()
    }

    /// Nodes serve a stub only once a checkpoint covers its removal, so a range that ends with the
    /// checkpoint has that.
    fn unaccounted_stub(&self) -> Option<Finding> {
        if self.export.size.last() == Some(self.export.to) {
            self.expiries.unaccounted()
        } else {
            None
        }
    }

    /// Adds a finding made by the caller.
    pub fn report(&mut self, finding: Finding) {
        self.findings.push(finding);
    }

    /// Adds a caveat to the report.
    pub fn remark(&mut self, caveat: String) {
        self.caveats.push(caveat);
    }

    /// The position of the next line.
    fn next_seq(&self) -> Option<Seq> {
        if self.stopped {
            return None;
        }
        let frontier = self.frontier.as_ref()?;
        Some(Seq(frontier.size().0))
    }

    fn check_checkpoint(&mut self, place: &str, note: &[u8]) {
        let audit = CheckpointAudit::new(
            note,
            &self.changes,
            &self.proofs,
            self.policy,
            &self.options,
        );
        let checked = audit.members.check(place, note, &mut self.findings);
        self.audit = Some(audit);

        if let Some(checkpoint) = &checked.checkpoint {
            let facts = [
                (
                    "origin",
                    quoted(&checkpoint.origin),
                    quoted(&self.export.origin),
                ),
                (
                    "size",
                    checkpoint.size.to_string(),
                    self.export.size.to_string(),
                ),
            ];
            for (what, expected, found) in facts {
                if expected != found {
                    let problem = format!("export.json and the checkpoint differ in {what}");
                    let code = "export-contradicts-checkpoint";
                    let place = "export.json";
                    let finding = Finding::new(Fault::Tampered, code, place, problem);
                    self.findings.push(finding.diff(expected, found));
                }
            }
        }

        self.note = note.to_vec();
        self.checkpoint = Some(checked);
    }

    fn push_hidden(&mut self, seq: Seq, leaf: NodeHash) {
        if self.export.tenant.is_empty() {
            let problem = "only the entry's hash is given, although the export claims to disclose all entries";
            let finding = Finding::tampered("entry-hidden", seq, problem);
            self.findings.push(finding);
        }

        self.push_hash(leaf);
    }

    fn push_hash(&mut self, leaf: NodeHash) {
        self.hidden += 1;
        self.previous_hash = None;
        self.push_leaf(leaf);
    }

    fn push_entry(&mut self, seq: Seq, entry: &Entry, line: &[u8]) {
        if entry.seq != seq {
            let problem = "a different entry is at this position";
            let finding = Finding::tampered("entry-out-of-order", seq, problem);
            return self.stop(finding.diff(seq, entry.seq));
        }

        self.check_tenant(entry);
        self.check_against_previous(entry);
        self.check_lifecycle(entry);
        self.expiries.push(entry);
        self.silences.push(entry);
        self.check_date(entry);

        let checkpoint = self.checkpoint.as_ref();
        let problem = fingerprint_problem(entry)
            .or_else(|| attestation_problem(entry, checkpoint?.signed_origin()?))
            .or_else(|| seal_problem(entry, line, checkpoint?));
        self.broken_rules.extend(problem);

        if seq == self.export.from {
            self.first = Some(entry.time);
        }

        self.shown += 1;
        self.time = Some(entry.time);
        self.previous_hash = Some(ChainHash::of(line));
        self.push_leaf(leaf_hash(line));
    }

    fn check_date(&mut self, entry: &Entry) {
        let dated = (entry.seq, entry.time);
        if let Some(history) = self.audit.as_ref().and_then(|audit| audit.history.as_ref()) {
            let seen = history.observations();
            self.clock.push_entry(self.policy, seen, entry.into());
        }
        if let Some(stored) = stored_head(entry, self.policy) {
            self.clock.push_stored(self.policy, dated, &stored);
        }
    }

    /// Checks that an entry belongs to the export's tenant or to the log itself.
    fn check_tenant(&mut self, entry: &Entry) {
        let tenant = &self.export.tenant;
        if tenant.is_empty() || entry.tenant.is_empty() || entry.tenant == *tenant {
            return;
        }

        let problem = "the entry belongs to a different tenant than the export";
        let finding = Finding::tampered("entry-foreign", entry.seq, problem);
        self.findings
            .push(finding.diff(quoted(tenant), quoted(&entry.tenant)));
    }

    fn check_against_previous(&mut self, entry: &Entry) {
        if let Some(previous_hash) = self
            .previous_hash
            .filter(|previous_hash| *previous_hash != entry.prev)
        {
            self.findings.push(chain_broken(entry, previous_hash));
        }
        if let Some(time) = self.time.filter(|time| entry.time < *time) {
            let problem = "rule broken by the cluster: time goes backwards";
            let finding = Finding::tampered("time-goes-back", entry.seq, problem);
            self.broken_rules
                .push(finding.diff(format_args!("{time} or later"), entry.time));
        }
    }

    fn check_lifecycle(&mut self, entry: &Entry) {
        let key = (entry.tenant.clone(), entry.subject.to_string());
        let lifecycle = self.lifecycles.entry(key).or_default();

        // After its expiry, a subject starts again.
        if entry.n == 1
            && let Some(last) = lifecycle.last()
            && self.expiries.has_removed(last)
        {
            self.shows_expired = true;
            *lifecycle = LifecycleCheck::default();
        }

        // The subject's previous event is inside the range, but did not come as a disclosed entry.
        if let Some(missing) = entry.subject_prev
            && missing >= self.export.from
            && missing < entry.seq
            && lifecycle.last() < Some(missing)
        {
            self.shows_expired |= self.expiries.has_stub(missing);
            let problem = format!(
                "only the entry's hash is given, but it must be disclosed because entry {} \
                     of the same subject refers to it",
                entry.seq
            );
            self.broken_rules
                .push(Finding::tampered("entry-hidden", missing, problem));
        }

        lifecycle.next(entry, &mut self.broken_rules);
    }

    fn push_leaf(&mut self, leaf: NodeHash) {
        let Some(frontier) = &mut self.frontier else {
            return;
        };
        frontier.push(leaf);
        self.compare_pins();
    }

    /// Stores the current root, if the auditor knows one at this size.
    fn remember_root(&mut self) {
        if let Some(frontier) = &self.frontier
            && let Some(root) = self.roots.get_mut(&frontier.size())
        {
            *root = Some(frontier.root());
        }
    }

    /// Compares the current root with the policy's pins at this size.
    fn compare_pins(&mut self) {
        self.remember_root();
        let Some(frontier) = &self.frontier else {
            return;
        };

        let size = frontier.size();
        let origin = &self.export.origin;
        let Some(last) = size.last() else {
            return;
        };

        let is_at_this_size = |pin: &&Pin| pin.size == size && pin.origin == *origin;
        for pin in self.policy.pins().iter().filter(is_at_this_size) {
            self.pin_compared |= size > GENESIS_SIZE;
            let root = frontier.root();
            if pin.root != root {
                let problem = format!("the root at size {size} differs from the policy's pin");
                let code = "history-rewritten";
                let finding = Finding::tampered(code, last, problem);
                self.findings.push(finding.diff(pin.root, root));
            }
        }
    }

    fn stop(&mut self, finding: Finding) {
        self.findings.push(finding);
        self.stopped = true;
    }
}

/// Verifies that a receipt proves entry 0 under the export's own checkpoint, and returns the entry.
fn genesis_entry(receipt: &[u8], note: &[u8], checkpoint: &CheckedNote) -> Result<Entry, String> {
    let receipt = Receipt::parse(receipt).map_err(|error| error.to_string())?;
    if receipt.note().encode().as_bytes() != note {
        return Err("the receipt uses a different checkpoint than the export".to_owned());
    }
    let Some(checkpoint) = &checkpoint.checkpoint else {
        return Err("the checkpoint cannot be read".to_owned());
    };

    let leaf = leaf_hash(&receipt.entry);
    let proof = &receipt.proof;
    verify_inclusion(
        &leaf,
        proof.index,
        checkpoint.size,
        &proof.path,
        &checkpoint.root,
    )
    .map_err(|error| error.to_string())?;
    let entry = Entry::parse(&receipt.entry).map_err(|error| error.to_string())?;

    // A dishonest log could have committed a second genesis entry at a later position.
    if (proof.index, entry.seq) != (Seq(0), Seq(0)) {
        return Err(format!("the receipt is for entry {}, not 0", proof.index));
    }
    Ok(entry)
}
