//! The data in a report. The verifier trusts none of it.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::contents::DisclosedRecord;
use candor_ledger::escape::escaped;
use candor_ledger::evidence::EVIDENCE_LEN_MAX;
use candor_ledger::export::parse_hidden;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::index::{Excerpt, LEAF_LEN, Leaf, RunProof, Slice};
use candor_ledger::internal::{base64, parse_base64};
use candor_ledger::tree::{Frontier, NodeHash, leaf_hash};
use candor_records::record::layout::Layout;
use candor_records::record::names;
use candor_records::transcript::{Block, Transcript};
use serde::{Deserialize, Serialize};

use crate::cache::{CacheUses, StatedRevocation};
use crate::figures::Figures;
use crate::issuer::{Issuer, LocalZone};
use crate::scope::Scope;
use crate::strays::EventCounts;
use crate::{Failure, unreadable};

/// The number of the layout of new reports.
pub(crate) const LATEST_LAYOUT: u32 = 7;

/// The maximum size of a report in bytes.
pub const REPORT_LEN_MAX: usize = EVIDENCE_LEN_MAX;

/// The most entries that a producer puts into a report. More would rarely fit its size limit.
pub const ENTRIES_MAX: usize = 100_000;

const ORGANISATION_CHARS_MAX: usize = 60;

pub(crate) const DATA_START: &str = "<script type=\"application/json\" id=\"candor.report.v1\">";
pub(crate) const DATA_END: &str = "</script>";

/// Everything from which a report is rendered.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Bundle {
    pub(crate) layout: u32,
    /// The tenant that owns the cases.
    pub tenant: String,
    /// The cases that were requested.
    pub scope: Scope,
    /// The last entry that the report accounts for.
    pub last: u64,
    /// The checkpoint that all spans lead to.
    pub note: String,
    /// The receipts of changes of members and keys, oldest first.
    pub changes: Vec<String>,
    /// Witnessed heads, time stamps and links, as a file of their own.
    pub outside: String,
    /// The entries, with their proofs.
    pub spans: Vec<Span>,
    /// The proof that no case is missing, or the reason why there is none.
    pub completeness: Completeness,
    /// For a period, the entry that started rules 4. Each run of the proof then has a slice of events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events_after: Option<u64>,
    /// In a report on a person, the proof of the tenant's register.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) register: Vec<RunSlices>,
    /// The proof of the tenant's expiries, if a run leaves out expired entries.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) expiries: Vec<RunSlices>,
    /// The stored contents with their records' keys, oldest first, from layout 4 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) contents: Vec<PackedRecord>,
    /// The actors whose approvals count. `None` if the producer has no such list.
    pub approvers: Option<BTreeSet<String>>,
    /// From layout 4 on, the earlier such lists, each with the entry that replaced it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub former_approvers: Vec<(u64, Option<BTreeSet<String>>)>,
    /// The sums over the cases of its case file, if it has one. The spans then have only examples.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub figures: Option<Figures>,
    /// From layout 7 on, the strays that worsen each chat's verdict, by their entries.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub chat_strays: BTreeMap<String, Vec<u64>>,
    /// The parts that were left out on purpose.
    pub withheld: Withheld,
    /// The parts that rest on the producer's word.
    pub unverified: Unverified,
    /// In a renewed report, the entry that recorded it first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) first_issued: Option<FirstIssued>,
    /// From layout 5 on, the proof that the ledger has recorded all of the above.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) issued: Option<Issued>,
}

impl Bundle {
    /// Returns the organisation's name, if the report states one.
    pub(crate) fn organisation(&self) -> Option<String> {
        let name = self.unverified.issuer.as_ref()?.organisation.as_deref()?;
        let name: String = name.trim().chars().take(ORGANISATION_CHARS_MAX).collect();
        (!name.is_empty()).then(|| escaped(&name).to_string())
    }

    /// Returns the words by which the page names the party that runs the ledger.
    pub(crate) fn operator(&self) -> String {
        if self.layout() < Layout::V6 {
            return "the issuer".to_owned();
        }
        self.organisation()
            .unwrap_or_else(|| "the operator".to_owned())
    }
}

/// The receipt of the entry that records a report. It is later than the report's checkpoint,
/// so it has its own.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Issued {
    pub(crate) salt: Packed,
    pub(crate) receipt: String,
    pub(crate) changes: Vec<String>,
    pub(crate) outside: String,
}

/// The entry that recorded a report before its renewal, with its path to the report's checkpoint.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct FirstIssued {
    pub(crate) line: String,
    pub(crate) path: Vec<Packed>,
}

/// Consecutive positions of the ledger, proved together like an export.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Span {
    pub(crate) from: u64,
    pub(crate) lines: Vec<String>,
    pub(crate) frontier: Packed,
    pub(crate) path: Packed,
}

/// The evidence that a report's list of cases is complete.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
#[non_exhaustive]
pub enum Completeness {
    /// Slices of the index.
    Index {
        /// For a period, an entry that was recorded before it began.
        before: Option<u64>,
        /// The runs from entry 0 on.
        runs: Vec<RunSlices>,
    },
    /// There is none.
    Missing(Gap),
}

/// The producer's reason for leaving out the proof of completeness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Gap {
    /// No index service is configured.
    NoIndex,
    /// The index service gave no proof.
    Unavailable,
    /// The proof would exceed the limits of a report.
    TooLarge,
    /// The proof would let the reader test guesses about other people.
    Neighbours,
    /// The report was requested without it.
    NotRequested,
    /// The proof would disclose the entries of cases outside the scope.
    OtherCases,
}

/// A [`RunProof`], or else the [`Excerpt`] of a run.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RunSlices {
    pub(crate) record: u64,
    pub(crate) slices: Vec<PackedSlice>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) excerpt: Option<PackedExcerpt>,
}

/// An [`Excerpt`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PackedExcerpt {
    parts: Vec<(u64, u64)>,
    leaves: Packed,
    hashes: Packed,
}

/// A [`Slice`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PackedSlice {
    start: u64,
    leaves: Packed,
    frontier: Packed,
    path: Packed,
}

/// A [`DisclosedRecord`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PackedRecord {
    key: Packed,
    seq: u64,
    stored: BTreeMap<String, Packed>,
}

/// Bytes, in base64.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct Packed(pub(crate) Vec<u8>);

/// The parts that a report leaves out on purpose.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Withheld {
    /// In a report on a person, the cases that also concern other people.
    pub cases: BTreeSet<String>,
    /// In a report on a person, the subjects of the models whose events name staff.
    pub models: BTreeSet<String>,
    /// The number of older cases that did not fit into the report.
    pub older_cases: usize,
}

/// The parts of a report that no verifier checks. The page marks each of them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Unverified {
    /// Contents of records that the file does not prove.
    pub contents: Vec<Content>,
    /// The conversations by decision ID, in layout 3.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub transcripts: BTreeMap<String, Transcript>,
    /// The parts of conversations that the file does not prove, from layout 4 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) turns: Vec<StatedTurn>,
    /// Results of queries.
    pub tables: Vec<Table>,
    /// The evidence for each selected law.
    pub laws: Vec<Table>,
    /// Evidence files by decision ID. Each can be verified by itself.
    pub attachments: BTreeMap<String, String>,
    /// The producer's sentences for the first two pages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub remarks: Vec<Remark>,
    /// Who the report is from, from layout 3 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub issuer: Option<Issuer>,
    /// The period's events outside the report's cases, from layout 3 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub events: Option<EventCounts>,
    /// Who issued the tokens of the report's actors, from layout 3 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tokens: Option<Table>,
    /// The answers of the report's cases that stand revoked, from layout 7 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revocations: Vec<StatedRevocation>,
    /// The period's calls that only the cache has recorded, from layout 7 on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub cache_uses: Vec<CacheUses>,
}

/// A result that the producer states in plain words.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Remark {
    /// The part of the page that shows it.
    pub topic: Topic,
    /// The law, the model version that was measured, or the case.
    pub title: String,
    /// The result.
    pub text: String,
    /// Whether the requirement is met. `None` if the records do not settle it.
    pub is_met: Option<bool>,
    /// The id of the finding whose steps say what was done about it; may be empty.
    pub finding: String,
}

/// The subject of a [`Remark`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Topic {
    /// Whether groups of people were treated alike.
    Fairness,
    /// Whether results moved away from those of the evaluation.
    Drift,
    /// The evidence for one law.
    Law,
    /// Something that the report leaves out.
    Omission,
    /// A violation that the file cannot show, because an approval is withheld.
    Violation,
    /// From layout 5 on, a finding that no case shows, and that somebody has closed.
    ClosedFinding,
}

impl Remark {
    /// Creates a remark without a finding.
    pub fn new(topic: Topic, title: String, text: String, is_met: Option<bool>) -> Self {
        Self {
            topic,
            title,
            text,
            is_met,
            finding: String::new(),
        }
    }
}

/// A decrypted content of a record.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Content {
    pub(crate) seq: u64,
    pub(crate) role: String,
    pub(crate) media_type: String,
    pub(crate) value: Packed,
    /// True if the verifier itself has decrypted it. No file can set this.
    #[serde(skip)]
    pub(crate) is_proved: bool,
}

/// The texts that a file shows in place of contents which it may not disclose whole.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct StatedTexts {
    pub contents: Vec<Content>,
    pub turns: Vec<StatedTurn>,
}

/// What a record adds to a conversation beyond its proved contents.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StatedTurn {
    pub(crate) entry: u64,
    /// The blocks that precede the proved ones, usually those of the request.
    pub(crate) before: Vec<Block>,
    pub(crate) after: Vec<Block>,
}

/// A table of plain text.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Table {
    /// The heading above the table.
    pub title: String,
    /// A remark below the heading; may be empty.
    pub remark: String,
    /// The names of the columns.
    pub columns: Vec<String>,
    /// The cells, row by row.
    pub rows: Vec<Vec<String>>,
}

/// Returns whether a file is a page, as opposed to the JSON of other evidence.
pub fn is_html(text: &str) -> bool {
    text.trim_start().starts_with('<')
}

impl Bundle {
    /// Starts a bundle without entries, on a checkpoint that covers the entry `last`.
    pub fn new(tenant: &str, scope: Scope, last: Seq, note: String) -> Self {
        Self {
            layout: LATEST_LAYOUT,
            tenant: tenant.to_owned(),
            scope,
            last: last.0,
            note,
            changes: Vec::new(),
            outside: candor_ledger::anchoring::OutsideProofs::default().render(),
            spans: Vec::new(),
            completeness: Completeness::Missing(Gap::NotRequested),
            events_after: None,
            register: Vec::new(),
            expiries: Vec::new(),
            contents: Vec::new(),
            approvers: None,
            former_approvers: Vec::new(),
            figures: None,
            chat_strays: BTreeMap::new(),
            withheld: Withheld::default(),
            unverified: Unverified::default(),
            first_issued: None,
            issued: None,
        }
    }

    /// Reads the bundle in a report. Nothing is verified.
    ///
    /// # Errors
    /// Describes why the page has no readable bundle.
    pub fn parse(page: &str) -> Result<Self, String> {
        let data = page
            .split_once(DATA_START)
            .and_then(|(_, rest)| rest.split_once(DATA_END));
        let (data, _) = data.ok_or(
            "this page has no report data of version 1: it is cut off, from another release, or \
             no report; if it has links to evidence files, save and verify those",
        )?;
        serde_json::from_str(data).map_err(|error| format!("invalid report data: {error}"))
    }

    pub(crate) fn layout(&self) -> Layout {
        Layout::numbered(self.layout)
    }

    /// Returns whether the proof of completeness consists of excerpts.
    pub(crate) fn has_excerpts(&self) -> bool {
        matches!(&self.completeness, Completeness::Index { runs, .. }
            if runs.iter().any(|run| run.excerpt.is_some()))
    }

    /// Returns whether its cases are in a file beside it.
    pub fn has_case_file(&self) -> bool {
        self.figures.is_some()
    }

    /// Returns whether it has a part that its layout would neither show nor check.
    pub(crate) fn has_foreign_part(&self) -> bool {
        let may_have_case_file =
            self.layout() >= Layout::V4 && self.scope.is_period() && self.has_excerpts();
        if self.has_case_file() && !may_have_case_file {
            return true;
        }
        if self.issued.is_some() && self.layout() < Layout::V5 {
            return true;
        }
        let stated = &self.unverified;
        if self.layout() < Layout::V7
            && !(stated.revocations.is_empty() && stated.cache_uses.is_empty())
        {
            return true;
        }
        if self.layout() >= Layout::V4 {
            return !self.unverified.transcripts.is_empty();
        }

        let needs_layout_4 = !self.contents.is_empty()
            || !self.unverified.turns.is_empty()
            || !self.former_approvers.is_empty();
        needs_layout_4 || (self.layout() < Layout::V3 && self.needs_layout_3())
    }

    /// Returns whether it lists its cases by the index. A report on some of a person's cases need
    /// not, because that proof would disclose the others.
    pub(crate) fn has_best_proof(&self) -> bool {
        let scope = &self.scope;
        let has_condition = [&scope.case, &scope.since, &scope.until]
            .iter()
            .any(|condition| condition.is_some());
        match self.completeness {
            Completeness::Index { .. } => true,
            Completeness::Missing(Gap::OtherCases) => {
                scope.person.is_some() && (has_condition || scope.is_narrowed())
            }
            Completeness::Missing(_) => false,
        }
    }

    fn needs_layout_3(&self) -> bool {
        let stated = &self.unverified;
        self.has_excerpts()
            || !self.expiries.is_empty()
            || stated.issuer.is_some()
            || stated.events.is_some()
            || stated.tokens.is_some()
    }

    /// Returns the number of calls outside any case for which no approval was in force.
    pub(crate) fn unapproved_cache_uses(&self) -> usize {
        let uses = self.unverified.cache_uses.iter();
        uses.fold(0, |sum, uses| sum.saturating_add(uses.unapproved))
    }

    /// Returns the time zone of the dates on the first pages, unless that is UTC.
    pub(crate) fn zone(&self) -> Option<&LocalZone> {
        self.unverified.issuer.as_ref()?.zone.as_ref()
    }

    /// Returns a stored name as the page shows it.
    pub(crate) fn display_name(&self, stored: &str) -> String {
        if self.layout() < Layout::V3 {
            return stored.to_owned();
        }
        names::display(stored).into_owned()
    }

    /// Returns the lines of all spans: entries, and the hashes of hidden ones. Nothing is verified.
    pub fn lines(&self) -> impl Iterator<Item = &String> {
        self.spans.iter().flat_map(|span| &span.lines)
    }

    /// Returns whether it has contents of records, proved or not.
    pub fn has_contents(&self) -> bool {
        let stated = &self.unverified;
        !(self.contents.is_empty()
            && stated.contents.is_empty()
            && stated.turns.is_empty()
            && stated.transcripts.is_empty())
    }

    /// Adds the contents of a case that is shown in detail.
    pub fn add_contents(&mut self, records: Vec<DisclosedRecord>, stated: StatedTexts) {
        self.contents
            .extend(records.into_iter().map(PackedRecord::from));
        self.contents.sort_by_key(|record| record.seq);
        self.unverified.contents.extend(stated.contents);
        self.unverified.turns.extend(stated.turns);
    }

    /// Adds the proof of the tenant's register. The spans must show the entries that it lists.
    pub fn set_register(&mut self, runs: &[RunProof]) {
        self.register = runs.iter().map(RunSlices::pack).collect();
    }

    /// Adds the proof of the tenant's expiries. The spans must show the entries that it needs.
    pub fn set_expiries(&mut self, runs: &[RunProof]) {
        self.expiries = runs.iter().map(RunSlices::pack).collect();
    }

    /// Returns the positions of the index records that its proofs use.
    pub(crate) fn index_records(&self) -> Vec<Seq> {
        let Completeness::Index { runs, .. } = &self.completeness else {
            return Vec::new();
        };
        let runs = runs.iter().chain(&self.register).chain(&self.expiries);
        runs.map(|run| Seq(run.record)).collect()
    }

    /// Returns the bundle as JSON that cannot end the element around it.
    pub(crate) fn to_json(&self) -> String {
        let json = serde_json::to_string(self).expect("invariant: all keys are strings");
        json.replace('<', "\\u003c")
    }
}

impl Span {
    /// Creates a span. A line is an entry, or [`candor_ledger::export::hidden_line`] of its hash.
    pub fn new(from: Seq, lines: Vec<String>, frontier: &[NodeHash], path: &[NodeHash]) -> Self {
        Self {
            from: from.0,
            lines,
            frontier: Packed::from_hashes(frontier),
            path: Packed::from_hashes(path),
        }
    }

    /// The position of the first line.
    pub fn start(&self) -> Seq {
        Seq(self.from)
    }

    /// Returns the tree that ends with the last line, or `None` if the frontier is malformed.
    pub fn tree(&self) -> Option<Frontier> {
        let mut tree =
            Frontier::from_nodes(TreeSize(self.from), self.frontier.hashes().ok()?).ok()?;
        for line in self.lines.iter().map(String::as_bytes) {
            tree.push(parse_hidden(line).unwrap_or_else(|| leaf_hash(line)));
        }
        Some(tree)
    }

    /// Replaces the consistency path from [`Span::tree`] to the bundle's checkpoint.
    pub fn set_path(&mut self, path: &[NodeHash]) {
        self.path = Packed::from_hashes(path);
    }
}

impl Completeness {
    /// Packs the proofs of the index service.
    pub fn index(before: Option<Seq>, runs: &[RunProof]) -> Self {
        Self::Index {
            before: before.map(|seq| seq.0),
            runs: runs.iter().map(RunSlices::pack).collect(),
        }
    }

    /// Packs the proof of a period in a ledger that began under rules 4: for each run, the position
    /// of its record and its excerpt.
    pub fn excerpts(runs: &[(Seq, Excerpt)]) -> Self {
        let pack = |(record, excerpt): &(Seq, Excerpt)| RunSlices {
            record: record.0,
            slices: Vec::new(),
            excerpt: Some(PackedExcerpt {
                parts: excerpt.parts.clone(),
                leaves: Packed::from_leaves(&excerpt.leaves),
                hashes: Packed::from_hashes(&excerpt.hashes),
            }),
        };
        Self::Index {
            before: None,
            runs: runs.iter().map(pack).collect(),
        }
    }
}

impl RunSlices {
    fn pack(run: &RunProof) -> Self {
        let slice = |slice: &Slice| PackedSlice {
            start: slice.start,
            leaves: Packed::from_leaves(&slice.leaves),
            frontier: Packed::from_hashes(&slice.frontier),
            path: Packed::from_hashes(&slice.path),
        };
        Self {
            record: run.record.0,
            slices: run.slices.iter().map(slice).collect(),
            excerpt: None,
        }
    }

    pub(crate) fn unpack(&self) -> Result<RunProof, Failure> {
        let slices: Result<_, _> = self.slices.iter().map(PackedSlice::unpack).collect();
        Ok(RunProof::new(Seq(self.record), slices?))
    }
}

impl Content {
    /// Creates a content.
    pub fn new(seq: Seq, role: &str, media_type: &str, value: &[u8]) -> Self {
        Self {
            seq: seq.0,
            role: role.to_owned(),
            media_type: media_type.to_owned(),
            value: Packed(value.to_vec()),
            is_proved: false,
        }
    }
}

impl From<DisclosedRecord> for PackedRecord {
    fn from(record: DisclosedRecord) -> Self {
        let stored = record
            .stored
            .into_iter()
            .map(|(role, bytes)| (role, Packed(bytes)));
        Self {
            key: Packed(record.key.to_vec()),
            seq: record.seq.0,
            stored: stored.collect(),
        }
    }
}

impl TryFrom<&PackedRecord> for DisclosedRecord {
    type Error = Failure;

    fn try_from(record: &PackedRecord) -> Result<Self, Failure> {
        let key = record
            .key
            .0
            .as_slice()
            .try_into()
            .map_err(|_| unreadable("a record's key must have 32 bytes"))?;
        let stored = record
            .stored
            .iter()
            .map(|(role, bytes)| (role.clone(), bytes.0.clone()));
        Ok(Self::new(Seq(record.seq), key, stored.collect()))
    }
}

impl PackedSlice {
    pub(crate) fn unpack(&self) -> Result<Slice, Failure> {
        let mut slice = Slice::default();
        slice.start = self.start;
        slice.leaves = self.leaves.leaves()?;
        slice.frontier = self.frontier.hashes()?;
        slice.path = self.path.hashes()?;
        Ok(slice)
    }
}

impl PackedExcerpt {
    pub(crate) fn unpack(&self) -> Result<Excerpt, Failure> {
        let mut excerpt = Excerpt::default();
        excerpt.parts.clone_from(&self.parts);
        excerpt.leaves = self.leaves.leaves()?;
        excerpt.hashes = self.hashes.hashes()?;
        Ok(excerpt)
    }
}

impl Packed {
    fn from_leaves(leaves: &[Leaf]) -> Self {
        Self(leaves.iter().flat_map(|leaf| leaf.to_bytes()).collect())
    }

    fn leaves(&self) -> Result<Vec<Leaf>, Failure> {
        let leaves = self.chunks::<LEAF_LEN>()?.iter();
        Ok(leaves.map(Leaf::from_bytes).collect())
    }

    fn from_hashes(hashes: &[NodeHash]) -> Self {
        Self(hashes.iter().flat_map(|hash| hash.0).collect())
    }

    pub(crate) fn hashes(&self) -> Result<Vec<NodeHash>, Failure> {
        Ok(self.chunks()?.iter().copied().map(NodeHash).collect())
    }

    fn chunks<const N: usize>(&self) -> Result<&[[u8; N]], Failure> {
        match self.0.as_chunks() {
            (chunks, []) => Ok(chunks),
            _ => Err(unreadable(format!("a proof is no multiple of {N} bytes"))),
        }
    }
}

impl TryFrom<String> for Packed {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        parse_base64(&text).map(Self).ok_or("expected base64")
    }
}

impl From<Packed> for String {
    fn from(packed: Packed) -> Self {
        base64(&packed.0)
    }
}
