//! Judges what is added to a long case, without its earlier entries.
//!
//! A record acts on the findings about others only through its [`Class`], and only the first of a
//! class changes any. So new records of known classes get the same findings beside those first ones
//! as in the whole case, and leave the others as they are. There are two exceptions:
//!
//! - A *binding* record, such as a review, can change any finding. All of them are kept, and a new
//!   one needs the whole case.
//! - A tool call goes by its requester and by the other records of the same call, which are looked up.
//!
//! A rule that lets one record act on another must be reflected here.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;

use super::approvals::Approvals;
use super::approvals::duties::deciders;
use super::judgement::Judgement;
use super::reading::Reading;
use super::uses::{ModelUse, uses};
use crate::case::Case;
use crate::copies::CopyFinder;
use crate::retraction::is_retraction;
use crate::review::Review;
use crate::schema::{RecordKind, field};
use crate::view::{Record, Revision, value_text};

const READINGS: [Reading; 3] = [Reading::Stated, Reading::Timely, Reading::Recorded];

/// What judging needs to know of a case's earlier entries. It holds for one state of the approvals.
#[derive(Default)]
pub struct GrowingCase {
    classes: BTreeSet<Class>,
    /// The first record of each class, and the binding records.
    kept: BTreeMap<Seq, Entry>,
    /// The kinds of the binding records.
    binding_kinds: BTreeSet<String>,
    /// The first use with each span ID, among those that are not binding.
    by_span: BTreeMap<String, Seq>,
    tools: CopyFinder,
    /// The span that each tool call names as its requester.
    requesters: BTreeMap<Seq, String>,
}

/// The findings that some added records bring.
#[non_exhaustive]
pub struct Extension<'e> {
    /// The added records, among the earlier ones that they depend on.
    pub case: Case<'e>,
    /// The records whose findings are replaced.
    pub judged: BTreeSet<Seq>,
    /// Their findings.
    pub judgement: Judgement,
}

/// All that a record can mean for the findings about others, unless it is binding.
#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
struct Class {
    is_late: bool,
    /// For a use or a tool call: its kind, what it names, and who made it.
    names: Vec<Option<String>>,
    /// For a use: its approval under each reading, and then those of any version.
    approvals: Vec<Option<Seq>>,
    /// For a call: the reading and the decision of which it is a step, and what it supplies to that.
    steps: Vec<(usize, Seq, Vec<bool>)>,
}

impl GrowingCase {
    /// Returns `None` for a case with a retraction, which is always judged as a whole.
    pub fn new(case: &Case<'_>, approvals: &Approvals) -> Option<Self> {
        if case.entries().any(is_retraction) {
            return None;
        }

        let records: Vec<_> = case.records().collect();
        let (mut classes, mut binding_kinds) = classify(&records, approvals);
        binding_kinds.insert(RecordKind::Review.to_string());

        // A decision gives calls their category, and reviews the result that they are about.
        let follows_decision = |record: &Record<'_>| {
            record.is_a(RecordKind::Inference) || record.is_a(RecordKind::Review)
        };
        if records.iter().any(follows_decision) {
            binding_kinds.insert(RecordKind::Decision.to_string());
        }

        let mut growing = Self {
            binding_kinds,
            ..Self::default()
        };
        for record in records {
            let is_first = growing.classes.insert(classes.remove(&record.entry.seq)?);
            if is_first || growing.is_binding(record) {
                growing.kept.insert(record.entry.seq, record.entry.clone());
            }
            growing.index(record);
        }
        Some(growing)
    }

    /// Takes in the case's next entries, and returns the earlier ones that [`Self::judge`] needs.
    /// After `None`, this value is useless, and the case must be judged as a whole.
    pub fn add(&mut self, added: &[Entry]) -> Option<Vec<Seq>> {
        for record in added.iter().filter_map(Record::of) {
            if self.is_binding(record) {
                return None;
            }
            self.index(record);
        }

        let mut needed = self.affected_by(added);
        let spans = needed.iter().filter_map(|seq| self.requesters.get(seq));
        let requesters: Vec<_> = spans.filter_map(|span| self.by_span.get(span)).collect();
        needed.extend(requesters);

        // Without its other records, a kept tool call could be taken for a new one's copy.
        needed.extend(self.kept.keys().flat_map(|seq| self.tools.same_call(*seq)));

        let first_added = added.first()?.seq;
        needed.retain(|seq| *seq < first_added && !self.kept.contains_key(seq));
        Some(needed.into_iter().collect())
    }

    /// Judges the entries that were added last, given the earlier ones that [`Self::add`] has named.
    /// After `None`, this value is useless, and the case must be judged as a whole.
    pub fn judge<'e>(
        &'e self,
        (added, earlier): (&'e [Entry], &'e [Entry]),
        approvals: &Approvals,
        approvers: &[String],
        as_of: Micros,
    ) -> Option<Extension<'e>> {
        let case = Case::new(self.kept.values().chain(earlier).chain(added));
        let records: Vec<_> = case.records().collect();

        let (classes, _) = classify(&records, approvals);
        let mut added_classes = added.iter().filter_map(|entry| classes.get(&entry.seq));
        if !added_classes.all(|class| self.classes.contains(class)) {
            return None;
        }

        // A record is compared with a limited number of calls, so fewer calls can group differently.
        let tools: Vec<_> = case.records_of(RecordKind::Tool).collect();
        let regrouped = CopyFinder::new(&tools);
        let mut seqs = tools.iter().map(|tool| tool.entry.seq);
        if seqs.any(|seq| regrouped.same_call(seq) != self.tools.same_call(seq)) {
            return None;
        }

        let judged = self.affected_by(added);
        let mut judgement = case.verdict(approvals, approvers, as_of);
        let findings = &mut judgement.findings;
        findings.retain(|finding| judged.contains(&finding.entry));
        Some(Extension {
            case,
            judged,
            judgement,
        })
    }

    fn is_binding(&self, record: Record<'_>) -> bool {
        self.binding_kinds.contains(&record.body.kind)
            || is_retraction(record.entry)
            || Review::stated_in(record).is_some()
    }

    fn index(&mut self, record: Record<'_>) {
        let seq = record.entry.seq;
        if record.is_a(RecordKind::Tool) {
            self.tools.push(record);
            if let Some(span) = record.get(field::PARENT_SPAN_ID) {
                self.requesters.insert(seq, span.to_owned());
            }
        } else if record.is_model_use()
            && !self.is_binding(record)
            && let Some(span) = record.get(field::SPAN_ID)
        {
            self.by_span.entry(span.to_owned()).or_insert(seq);
        }
    }

    /// Returns these entries, and the other records of their tool calls.
    fn affected_by(&self, added: &[Entry]) -> BTreeSet<Seq> {
        let calls = added.iter().map(|entry| self.tools.same_call(entry.seq));
        calls.flatten().collect()
    }
}

/// Returns the class of each record, and the kinds of records that the mandates require.
fn classify(
    records: &[Record<'_>],
    approvals: &Approvals,
) -> (BTreeMap<Seq, Class>, BTreeSet<String>) {
    let mut classes: BTreeMap<_, _> = records
        .iter()
        .map(|record| (record.entry.seq, Class::new(*record, approvals)))
        .collect();

    let mut required_kinds = BTreeSet::new();
    for (number, reading) in READINGS.into_iter().enumerate() {
        for model_use in uses(records, approvals, reading) {
            let seq = model_use.record.entry.seq;
            let approval = model_use.approval.map(|approval| approval.seq);
            let class = classes.entry(seq).or_default();
            class.approvals.insert(number, approval);

            for call in &model_use.calls {
                let step = (number, seq, supplied_by(*call, &model_use));
                classes.entry(call.entry.seq).or_default().steps.push(step);
            }
            if let Some((_, mandate)) = model_use.terms() {
                let required = mandate.requires.records.iter();
                required_kinds.extend(required.map(|required| required.kind.clone()));
            }
        }
    }
    (classes, required_kinds)
}

/// Returns the results of all tests that a decision's mandate makes on the values of a call.
fn supplied_by<'a>(call: Record<'a>, decision: &ModelUse<'a>) -> Vec<bool> {
    let Some((_, mandate)) = decision.terms() else {
        return Vec::new();
    };

    let alone = decision.with_only(call);
    let mut results = Vec::new();
    for path in &mandate.requires.fields {
        results.push(alone.values(path).is_empty());
    }
    for role in &mandate.requires.contents {
        results.push(call.body.content.contains_key(role));
    }
    for bound in &mandate.bounds {
        results.push(alone.bounded_values(bound).is_empty());
        results.push(alone.value_outside(bound, Revision::default()).is_some());
    }
    for limit in mandate.reference.iter().flat_map(|known| &known.limits) {
        let values = alone.values(&limit.field);
        results.push(values.is_empty());
        results.push(values.iter().all(|value| limit.allows(value)));
    }
    results
}

impl Class {
    /// Returns the part of a record's class that depends on no other record.
    fn new(record: Record<'_>, approvals: &Approvals) -> Self {
        let mut class = Self {
            is_late: record.is_late(),
            ..Self::default()
        };

        let kind = Some(record.body.kind.as_str());
        let owned = |name: Option<&str>| name.map(str::to_owned);
        if record.is_a(RecordKind::Tool) {
            let names = [kind, record.get(field::TOOL), record.get(field::MCP_SERVER)];
            class.names.extend(names.map(owned));
        } else if record.is_model_use() {
            let checksum = record.field(field::MODEL_CHECKSUM.name()).map(value_text);
            let names = [kind, record.get(field::MODEL)].into_iter();
            let actors = deciders(record).into_iter().map(Some);
            class.names.push(checksum.map(Cow::into_owned));
            class.names.extend(names.chain(actors).map(owned));

            let possible = approvals.of_any_version(record).into_iter();
            class.approvals = possible.map(|approval| Some(approval.seq)).collect();
        }
        class
    }
}
