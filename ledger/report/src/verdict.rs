//! The verdict on a report.

use std::collections::BTreeMap;

use candor_ledger::anchoring::{AuditOptions, OutsideReport};
use candor_ledger::entry::Entry;
use candor_ledger::entry::tenant::is_register;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::index::{Coverage, is_indexed};
use candor_ledger::internal::caveat::Caveat;
use candor_ledger::internal::clock::{EntryDate, check_entry_dates};
use candor_ledger::internal::known_trees::for_outcome;
use candor_ledger::internal::recovery::Recoveries;
use candor_ledger::internal::{
    ExpectedIndexExt as _, JudgementExt as _, not_recomputed, quoted, recomputers,
};
use candor_ledger::policy::Policy;
use candor_ledger::receipt::Receipt;
use candor_ledger::time::Micros;
use candor_ledger::verify::{
    CheckpointVerdict, Fault, Finding, Judgement, Outcome, Report, Tests, Verdict,
    verify_checkpoint,
};
use candor_records::case::lineage::is_turn;
use candor_records::case::review::Review;
use candor_records::judge::mandate::{Answer, Question, Rating};
use candor_records::judge::timeline::seconds;
use candor_records::record::layout::Layout;

use crate::bundle::{Bundle, Completeness, LATEST_LAYOUT};
use crate::case_file::{self, CaseTally};
use crate::cases::{Case, Selection};
use crate::contents::ShownContents;
use crate::ending::Ending;
use crate::entries::Entries;
use crate::expired::{Expired, is_about_expiry};
use crate::issued::{VerifiedReceipt, not_issued, parse_proofs, receipt_missing};
use crate::judge::judge_cases;
use crate::lateness::Lateness;
use crate::rules_kept::RulesKept;
use crate::scope::Expected;
use crate::strays::EventTotals;
use crate::{Failure, caveats, completeness, coverage, page, unreadable};

/// The findings that a verdict on completeness gives as its reasons.
const REASONS_MAX: usize = 3;

/// The words before the counts in [`Verification::outdated`].
pub(crate) const OUTDATED_COUNTS_SEPARATOR: &str = ", and give:";

/// The result of verifying a report. Untrusted text in its sentences is escaped.
#[derive(Clone, Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Verification {
    /// The outcome, tests, findings and caveats. Its `subject` is the scope, and it has no claims.
    pub report: Report,
    /// The outside evidence for the checkpoint.
    pub outside: OutsideReport,
    /// The digest of the report's data, which its page also states.
    pub id: String,
    /// Each statement of the report, with its verdict.
    pub statements: Vec<(String, Judgement)>,
    /// The things that stay unproved even if the outcome is "proved".
    pub not_proved: Vec<String>,
    /// For a report on a person, the spellings and keys that it covers.
    pub coverage: Option<Coverage>,
    /// The cases in scope, or with a case file those on the page. Rely on them only if the outcome is
    /// "proved".
    pub cases: Vec<CaseSummary>,
    /// The number of all cases in scope.
    pub case_count: usize,
    /// Whether the cases were governed, with the number of each answer. For a report with an older
    /// layout, this is the answer of the current rules.
    pub governed: Option<String>,
    /// That answer alone. It is never "yes" for a report whose events do not add up.
    pub rating: Option<Rating>,
    /// The same in everyday words.
    pub(crate) rules: RulesKept,
    /// Whether anybody could have cut the last records off its cases.
    pub(crate) is_extract: bool,
    pub(crate) lateness: Lateness,
    /// For a report on a period, from layout 3 on, how its events add up.
    pub events: Option<EventTotals>,
    /// What has expired, if anything of the tenant has.
    pub expired: Option<Expired>,
    /// Whether it is on a period, and of a layout that does not count the period's events.
    pub(crate) is_uncounted: bool,
    /// For a report with an older layout, how the current rules contradict its page. Show it beside
    /// the outcome. It is also the first caveat.
    pub outdated: Option<String>,
    /// How the cases ended, by the current rules.
    pub(crate) endings: Vec<Ending>,
    /// For a report with an older layout, the warning that its page denies an override.
    pub(crate) omitted_override: Option<String>,
    /// The warning that the report's cases got answers which were revoked.
    pub(crate) revocations: Option<String>,
    /// The time up to which the report accounts for entries.
    pub as_of: Option<Micros>,
    /// Whether that time is before the end of the report's period.
    pub(crate) ends_early: bool,
    /// Whose word the list of cases is, if the question does not ask for its proof.
    pub(crate) unproved_list: Option<&'static str>,
    /// The number of cases of which a report on a person withholds records.
    pub(crate) partial_cases: usize,
    /// The contents of the cases. Rely on them only if the outcome is "proved".
    pub contents: ShownContents,
    /// The number of RFC 3161 tokens in the file.
    pub timestamps: usize,
    /// The entry that records the report, if the file proves one.
    pub issued: Option<Entry>,
    /// If that entry records a renewal, the entry that the renewal names as the first.
    pub first_issued: Option<Entry>,
    /// The organisation's name, if the receipt covers one.
    pub(crate) organisation: Option<String>,
    /// The scope without the person's name, if neither a receipt nor a key confirms that.
    pub nameless_scope: Option<String>,
    /// Whether the scope goes by a name that only the tenant key gives.
    pub(crate) has_keyed_scope: bool,
}

/// One case of a report.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CaseSummary {
    /// The decision ID.
    pub id: String,
    /// The entries about it.
    pub entries: Vec<Entry>,
    /// Whether it was within what was approved, as the page says; `None` if it has nothing to judge.
    pub governed: Option<Answer>,
    /// The answer of the current rules, which can differ from that of an older layout.
    pub rating: Option<Rating>,
}

/// Verifies a report. `bundle` is the result of [`Bundle::parse`] for `page`.
///
/// INV-10: the outcome is "proved" only if there is no finding. A list of cases that is not proved
/// complete is one, unless [`ExpectedIndex::allow_unchecked`] applies.
///
/// [`ExpectedIndex::allow_unchecked`]: candor_ledger::index::ExpectedIndex::allow_unchecked
///
/// # Errors
/// Describes a malformed receipt or outside proof.
pub fn verify(
    page: &str,
    bundle: &Bundle,
    policy: &Policy,
    expected: &Expected,
    options: &AuditOptions,
) -> Result<Verification, String> {
    verify_with_cases(page, bundle, None, policy, expected, options)
}

/// Like [`verify`], with the tally of the bundle's case file.
///
/// # Errors
/// See [`verify`].
#[expect(
    clippy::too_many_lines,
    reason = "half of it lists the fields of the result"
)]
pub fn verify_with_cases(
    page: &str,
    bundle: &Bundle,
    cases: Option<&CaseTally>,
    policy: &Policy,
    expected: &Expected,
    options: &AuditOptions,
) -> Result<Verification, String> {
    let (changes, proofs) = parse_proofs(&bundle.changes, &bundle.outside)?;
    let entries = Entries::from_bundle(bundle);
    let by_seq = entries.as_ref().ok().map(|entries| &entries.by_seq);
    let needed = by_seq.and_then(|by_seq| by_seq.last_key_value()?.0.size_including());
    let note = bundle.note.as_bytes();
    let needed = needed.unwrap_or(TreeSize(1));
    let mut signed = verify_checkpoint(note, &changes, &proofs, needed, policy, options);
    let mut findings = [&*signed.findings, &expected.index.replay_findings].concat();

    let data = bundle.to_json();
    let readable = entries.as_ref().map_err(Clone::clone);
    let selection = readable.and_then(|entries| Selection::for_page(bundle, entries));
    match &selection {
        Ok(selection) => findings.extend(check_page(page, selection, &data, cases)),
        Err(finding) => findings.push(Finding::clone(finding)),
    }
    let selection = selection.ok();
    let issued = check_receipt(bundle, policy, options, &mut findings);

    // The findings after this point do not bear on whether the file was changed.
    let tamper_evident = judge_integrity(&findings, signed.checkpoint.is_some());

    let dates = dates(bundle, by_seq, cases);
    let outside = (&mut signed.outside, policy);
    check_entry_dates(outside, &signed.note, dates, &mut findings);

    let for_chat = selection
        .as_ref()
        .and_then(|selection| for_chat_of_session(selection, expected));
    let expected = for_chat.as_ref().unwrap_or(expected);

    let mut coverage = None;
    if let Some(selection) = &selection {
        coverage = coverage::for_person(selection, expected);
        findings.extend(compare_with_request(selection, expected, coverage.as_ref()));
    }

    let recomputed_by = check_recomputed(bundle, &signed, policy, expected);
    let unproved_list = unproved_list(bundle, policy, expected);
    if unproved_list.is_none() {
        findings.extend(recomputed_by.clone().err().map(|finding| *finding));
    }
    let tests = Tests {
        complete: judge_completeness(&findings, recomputed_by),
        tamper_evident,
        independently_verifiable: signed.note.judgement.clone(),
    };

    findings.extend(require_receipt(bundle, issued.as_ref(), expected));
    let mut caveats = caveats(expected, &signed.outside, &changes);
    if issued.as_ref().is_some_and(|issued| !issued.is_witnessed) {
        caveats.push(caveats::UNWITNESSED_RECEIPT.to_owned());
    }
    let issued = issued.map(|issued| issued.entry);

    let outcome = Outcome::of(&findings);
    let mut verification = Verification {
        id: page::id(&data),
        statements: Vec::new(),
        not_proved: Vec::new(),
        coverage,
        cases: Vec::new(),
        case_count: 0,
        governed: None,
        rating: None,
        rules: RulesKept::default(),
        is_extract: false,
        lateness: Lateness::default(),
        events: None,
        expired: None,
        is_uncounted: bundle.scope.is_period() && bundle.layout() < Layout::V3,
        outdated: None,
        endings: Vec::new(),
        omitted_override: None,
        revocations: None,
        as_of: None,
        ends_early: false,
        unproved_list,
        partial_cases: bundle.withheld.cases.len(),
        contents: ShownContents::default(),
        timestamps: proofs.timestamps.len(),
        first_issued: issued.as_ref().and(bundle.first_issue_entry()),
        organisation: issued.as_ref().and(bundle.organisation()),
        issued,
        nameless_scope: None,
        has_keyed_scope: false,
        report: Report {
            outcome,
            origin: bundle.note.lines().next().unwrap_or_default().to_owned(),
            tenant: bundle.tenant.clone(),
            subject: bundle.scope.to_string(),
            size: signed.note.size.unwrap_or_default(),
            notes: vec![signed.note],
            claims: Vec::new(),
            tests,
            findings,
            caveats,
        },
        outside: for_outcome(signed.outside, outcome),
    };
    if let Some(selection) = &selection {
        verification.describe_cases(selection, expected, cases);
    }
    Ok(verification)
}

/// Returns the reader's request for a chat of the report, if their ID is only that chat's session.
fn for_chat_of_session(selection: &Selection<'_>, expected: &Expected) -> Option<Expected> {
    let id = expected.bare_id.as_deref()?;
    if selection.bundle.scope.cases().any(|case| case == id) {
        return None;
    }

    let mut cases = selection.cases.iter();
    let chat = cases.find(|case| case.contents.sessions.contains(id))?;
    Some(expected.for_chat(chat.id))
}

/// Returns the entry that records the report, or adds what is wrong with its receipt.
fn check_receipt(
    bundle: &Bundle,
    policy: &Policy,
    options: &AuditOptions,
    findings: &mut Vec<Finding>,
) -> Option<VerifiedReceipt> {
    match bundle.issued.as_ref()?.verify(bundle, policy, options) {
        Ok(receipt) => Some(receipt),
        Err(finding) => {
            // A wrong policy or a changed entry fails the receipt too, which adds nothing.
            if findings.iter().all(|other| other.fault < finding.fault) {
                findings.push(*finding);
            }
            None
        }
    }
}

/// Returns a finding if the report lacks the receipt that its layout has, or that the reader requires.
fn require_receipt(
    bundle: &Bundle,
    issued: Option<&VerifiedReceipt>,
    expected: &Expected,
) -> Option<Finding> {
    #[cfg(test)]
    if expected.waives_receipt {
        return None;
    }
    if bundle.issued.is_none() && bundle.layout() >= Layout::V5 {
        return Some(receipt_missing());
    }

    let is_met = issued.is_some_and(|issued| issued.is_witnessed);
    (expected.require_issued && !is_met).then(not_issued)
}

/// Returns whose word the list of cases is, if the recipient has no means to ask for more. The pages
/// of earlier layouts say that "proved" means complete, so they are always held to that.
fn unproved_list(bundle: &Bundle, policy: &Policy, expected: &Expected) -> Option<&'static str> {
    let is_accepted = expected.index.takes_operators_word(policy)
        && !expected.require_complete
        && bundle.layout() >= Layout::V4
        && bundle.has_best_proof();
    is_accepted.then_some(match bundle.completeness {
        Completeness::Index { .. } => caveats::OPERATORS_LIST,
        Completeness::Missing(_) => caveats::UNPROVED_LIST,
    })
}

/// Returns the dates of the tenant's entries, in order, except for its register and its expiries.
fn dates(
    bundle: &Bundle,
    entries: Option<&BTreeMap<Seq, Entry>>,
    cases: Option<&CaseTally>,
) -> Vec<EntryDate> {
    let in_case_file = cases.into_iter().flat_map(CaseTally::dates);
    let in_case_file = in_case_file.map(|dated| EntryDate {
        dated,
        is_record: true,
    });
    let mut dates: Vec<_> = entries
        .into_iter()
        .flat_map(BTreeMap::values)
        .filter(|entry| {
            entry.tenant == bundle.tenant && !is_register(entry) && !is_about_expiry(entry)
        })
        .map(EntryDate::from)
        .chain(in_case_file)
        .collect();
    dates.sort_by_key(|date| date.dated);
    dates
}

impl Bundle {
    /// Returns the dates that a verdict compares with the outside proofs.
    pub fn dates(&self, cases: Option<&CaseTally>) -> Vec<EntryDate> {
        let entries = Entries::from_bundle(self).ok();
        dates(self, entries.as_ref().map(|entries| &entries.by_seq), cases)
    }
}

impl Verification {
    fn describe_scope(&mut self, selection: &Selection<'_>, expected: &Expected) {
        let scope = &selection.bundle.scope;
        let mut records = selection.cases.iter().flat_map(Case::records);
        self.has_keyed_scope =
            scope.pseudonym.is_some() || (scope.case.is_some() && records.any(is_turn));

        // A pseudonym that the reader knows confirms whom it is about, but not how they are called.
        let is_confirmed = expected.index.person.is_some()
            && !coverage::has_unchecked_pseudonym(selection.bundle, expected);
        if scope.pseudonym.is_some() && self.issued.is_none() && !is_confirmed {
            let mut nameless = scope.clone();
            nameless.person = Some("a person whose name is not confirmed".to_owned());
            self.nameless_scope = Some(nameless.to_string());
        }
    }

    /// Fills in the parts that need the report's cases, which an unreadable report lacks.
    fn describe_cases(
        &mut self,
        selection: &Selection<'_>,
        expected: &Expected,
        cases: Option<&CaseTally>,
    ) {
        // The page of an older layout has that layout's answers, so judge again by today's rules.
        let mut rejudged = None;
        if selection.bundle.layout() != Layout::default()
            && let Ok(unjudged) = Selection::new(selection.bundle, selection.entries)
        {
            let mut current = judge_cases(unjudged, Layout::default());

            // Violations come first, so other answers give another order. Restore the page's.
            let positions: BTreeMap<_, usize> = selection
                .cases
                .iter()
                .map(|case| case.id)
                .zip(0..)
                .collect();
            current.cases.sort_by_key(|case| positions.get(case.id));
            rejudged = Some(current);
        }
        let current = rejudged.as_ref().unwrap_or(selection);

        self.describe_scope(selection, expected);
        self.statements = statements(selection, current, &self.report.tests);

        // The statements are about the time so far, which the index proves. The test claims more.
        self.ends_early = selection.ends_early();
        let complete = &mut self.report.tests.complete;
        if complete.verdict == Verdict::Proved && self.ends_early {
            let reason = "the period had not ended, so further cases may belong in this report";
            complete.verdict = Verdict::NotProved;
            complete.reasons.insert(0, reason.to_owned());
        }

        self.not_proved = not_proved(selection, expected, self.coverage.as_ref());
        self.not_proved
            .splice(..0, self.unproved_list.map(str::to_owned));
        self.contents = selection.shown_contents();
        self.contents.is_issued = self.issued.is_some();
        if let Some(cases) = cases {
            let counts = &mut self.contents.counts;
            counts.left_out = cases
                .contents
                .left_out
                .saturating_sub(counts.proved + counts.unproved);
            counts.erased = cases.contents.erased;
        }
        self.report
            .caveats
            .extend(selection.contents_caveat.clone());
        self.cases = summaries(selection, current);
        self.governed = Some(tally(current));
        self.events.clone_from(&selection.totals);
        self.expired.clone_from(&selection.expired);
        self.as_of = Some(selection.as_of);
        self.case_count = selection.figures.all_cases;
        self.lateness = match cases {
            Some(cases) => cases.lateness,
            None => Lateness::of(self.cases.iter().flat_map(|case| &case.entries)),
        };

        // The index lists only those records of a case that name the person.
        let bundle = selection.bundle;
        let has_index = matches!(bundle.completeness, Completeness::Index { .. });
        self.is_extract = self.issued.is_none() && (bundle.scope.person.is_some() || !has_index);
        if self.case_count == self.cases.len() && !self.is_extract {
            self.endings = endings(current);
        }

        self.revocations = page::cache::count_revocations(selection.bundle);
        self.omitted_override = omitted_override_warning(selection);
        if let Some(warning) = &self.omitted_override {
            self.report.caveats.insert(0, warning.clone());
        }

        self.outdated = outdated_warning(selection, current);
        if let Some(warning) = &self.outdated {
            self.report.caveats.insert(0, warning.clone());
        }
        self.describe_rules(current);
    }

    fn describe_rules(&mut self, current: &Selection<'_>) {
        let mut rating = current.governed();
        if self.is_extract {
            rating = rating.max(Rating::NotEvidenced);
        }

        let provisos = [
            (self.ends_early, " so far"),
            (self.outdated.is_some(), " by today's rules"),
            // The list of approvers and the count of other events are stated.
            (
                self.issued.is_none(),
                ", if what the file states is unchanged",
            ),
        ];
        let provisos = provisos.into_iter().filter(|(applies, _)| *applies);
        let provisos: String = provisos.map(|(_, words)| words).collect();
        self.rules = RulesKept::new(current, rating, &provisos);
        self.rating = Some(rating);
    }
}

/// Checks that the report has exactly the entries that it should, and that its page follows from them.
fn check_page(
    page: &str,
    selection: &Selection<'_>,
    data: &str,
    cases: Option<&CaseTally>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Err(finding) = check_listed(selection).and_then(|()| case_file::check(selection, cases))
    {
        findings.push(*finding);
    }
    let totals = selection.totals.as_ref();
    if totals.is_some_and(|totals| totals.is_overstated) {
        let problem = "the report counts more events in its period than the index has";
        let fault = Fault::Tampered;
        findings.push(Finding::new(fault, "counts-wrong", "events", problem));
    }
    findings.extend(selection.gaps());
    findings.extend(selection.find_stripped_contents());
    findings.extend(selection.unrelated().map(unrelated_entry_finding));
    findings.extend(compare_page(page, selection, data));
    findings
}

/// Requires every entry that the index lists, and withholding only where it has a reason.
fn check_listed(selection: &Selection<'_>) -> Result<(), Failure> {
    let bundle = selection.bundle;
    let withheld = &bundle.withheld;
    let hides_people = !withheld.cases.is_empty() || !withheld.models.is_empty();
    let has_proof = matches!(bundle.completeness, Completeness::Index { .. });
    if (hides_people && bundle.scope.person.is_none()) || (withheld.older_cases > 0 && has_proof) {
        let problem = "the report withholds entries that its scope and proof require";
        let finding = Finding::new(Fault::Tampered, "entry-hidden", "withheld", problem);
        return Err(Box::new(finding));
    }
    if !bundle.scope.has_only_own_aliases() {
        let problem = "the report counts another name's entries as the person's";
        return Err(Finding::new(Fault::Tampered, "entry-unrelated", "scope", problem).into());
    }
    if !is_indexed(&bundle.tenant) {
        return Err(unreadable("the tenant has no cases"));
    }

    for seq in completeness::required(selection)? {
        selection.entries.require(seq)?;
    }
    Ok(())
}

fn unrelated_entry_finding(seq: Seq) -> Finding {
    let problem = "this entry is about another case, person or model than the report";
    Finding::tampered("entry-unrelated", seq, problem)
}

fn compare_page(page: &str, selection: &Selection<'_>, data: &str) -> Option<Finding> {
    let stated = selection.bundle.layout;
    if !(1..=LATEST_LAYOUT).contains(&stated) {
        let problem = "this verifier cannot check the text of a page with this layout: use a \
             verifier that is at least as new as the report";
        let finding = Finding::new(Fault::NotUnderstood, "layout-unknown", "the page", problem);
        return Some(finding.diff(LATEST_LAYOUT, stated));
    }

    page::find_edit(page, &page::render(selection, data))
}

/// Returns the ways in which the report differs from the auditor's request.
fn compare_with_request(
    selection: &Selection<'_>,
    expected: &Expected,
    coverage: Option<&Coverage>,
) -> Vec<Finding> {
    let bundle = selection.bundle;
    let index = &expected.index;
    let mismatch = |code, place, problem| Finding::new(Fault::OtherQuestion, code, place, problem);

    let uncovered = coverage
        .map(|coverage| &*coverage.findings)
        .unwrap_or_default();
    let is_same_person = uncovered.iter().all(|finding| finding.code != "other-name");
    let mut findings = match expected.compare(&bundle.scope, is_same_person) {
        Some(finding) => vec![finding],
        None => uncovered.to_vec(),
    };

    let origin = &selection.entries.checkpoint.origin;
    for (code, place, wanted, found) in [
        ("other-origin", "origin", &index.origin, origin),
        ("other-tenant", "tenant", &index.tenant, &bundle.tenant),
    ] {
        if let Some(wanted) = wanted.as_ref().filter(|wanted| *wanted != found) {
            let finding = mismatch(code, place, "this is not the one that you requested");
            findings.push(finding.diff(quoted(wanted), quoted(found)));
        }
    }

    // Later entries can have the same time as the last one covered.
    if let Some(required) = index.until.filter(|time| selection.as_of <= *time) {
        let finding = mismatch("range-not-covered", "range", "the report ends too early");
        findings.push(finding.diff(format_args!("a time after {required}"), selection.as_of));
    }

    let asks_for_period = expected.period.is_some() || expected.require_complete;
    if asks_for_period && selection.ends_early() {
        let problem = "the report was made before its period ended: ask for a new one";
        let end = selection.period.end();
        let finding = mismatch("range-not-covered", "period", problem);
        findings.push(finding.diff(format_args!("a time after {end}"), selection.as_of));
    }

    let uses_models = !bundle.scope.is_period() && !selection.models().is_empty();
    if expected.require_complete && (uses_models || bundle.scope.person.is_some()) {
        let problem = "you require that no entry is missing, but this report cannot rule out later \
             entries about a model or a person's cases: request a report on a period";
        let fault = Fault::PolicyNotMet;
        findings.push(Finding::new(fault, "not-complete", "scope", problem));
    }

    if let Some(totals) = selection.totals.as_ref().filter(|totals| !totals.adds_up()) {
        let objections = page::objections(totals).join(" ");
        let problem = format!(
            "the period does not add up. {}",
            objections.trim_end_matches('.')
        );
        let fault = Fault::PolicyNotMet;
        findings.push(Finding::new(fault, "not-complete", "events", problem));
    }

    let mut approvers = selection.approvers().into_iter();
    let foreign = approvers.find(|actor| !expected.approvers.contains(actor));
    if let Some(actor) = foreign
        && !expected.approvers.is_empty()
    {
        let problem = "the judgements accept an approver whom you do not";
        let finding = mismatch("other-approver", "approvers", problem);
        findings.push(finding.diff(quoted(&expected.approvers.join(", ")), quoted(actor)));
    }
    findings
}

/// Returns who has recomputed the index.
fn check_recomputed(
    bundle: &Bundle,
    signed: &CheckpointVerdict,
    policy: &Policy,
    expected: &Expected,
) -> Result<String, Failure> {
    let unmet = |code, place, problem: String| {
        Box::new(Finding::new(Fault::PolicyNotMet, code, place, problem))
    };
    if let Completeness::Missing(gap) = bundle.completeness {
        let reason = gap.reason();
        let problem = format!("the report has no proof that it is complete, and says: {reason}");
        return Err(unmet("not-complete", "the list of cases", problem));
    }

    let names = recomputers(&bundle.index_records(), signed, policy, &expected.index);
    if names.is_empty() {
        let problem = not_recomputed(&expected.index).to_owned();
        return Err(unmet("index-not-recomputed", "the index", problem));
    }

    Ok(format!(
        "the index was recomputed by {}",
        names.join(" and ")
    ))
}

fn judge_integrity(findings: &[Finding], is_trusted: bool) -> Judgement {
    Judgement::of_most_severe(findings).unwrap_or_else(|| match findings.first() {
        None if is_trusted => Judgement::new(
            Verdict::Proved,
            "every entry is unchanged and at its committed position, and rendering them gives \
             exactly this page",
        ),
        Some(finding) if is_trusted => Judgement::new(Verdict::NotProved, finding.to_string()),
        _ => Judgement::new(
            Verdict::NotProved,
            "the policy does not accept the checkpoint",
        ),
    })
}

fn judge_completeness(findings: &[Finding], recomputed_by: Result<String, Failure>) -> Judgement {
    Judgement::of_most_severe(findings).unwrap_or_else(|| match (findings, recomputed_by) {
        ([], Ok(reason)) => Judgement::new(Verdict::Proved, reason),
        ([], Err(unchecked)) => Judgement::new(Verdict::NotProved, unchecked.problem),
        _ => Judgement {
            verdict: Verdict::NotProved,
            reasons: findings
                .iter()
                .take(REASONS_MAX)
                .map(ToString::to_string)
                .collect(),
        },
    })
}

/// Returns the answer about all cases, and how many have each. Every case is in one of the counts.
fn tally(selection: &Selection<'_>) -> String {
    let mut counts = Rating::ALL
        .map(|rating| (selection.count(rating), rating.to_string()))
        .map(|(count, name)| format!("{count} {}", name.to_lowercase()))
        .to_vec();
    let figures = &selection.figures;
    for (count, label) in [
        (figures.retractions.whole_cases, "retracted"),
        (figures.trials.cases, "labelled shadow or staging"),
        (
            figures.unanswered.saturating_add(figures.unjudged),
            "with nothing to judge",
        ),
    ] {
        if count > 0 {
            counts.push(format!("{count} {label}"));
        }
    }

    let retracted = selection
        .retractions()
        .map(|retractions| format!("; {retractions}"));
    let answer = selection.governed();
    let retracted = retracted.unwrap_or_default();
    let unapproved = page::cache::count_unapproved(selection.bundle);
    let unapproved = unapproved.map_or_else(String::new, |calls| format!("; {calls}"));
    format!("{answer} ({}){retracted}{unapproved}", counts.join(", "))
}

/// Returns a warning if the current rules answer differently from the report's.
fn outdated_warning(original: &Selection<'_>, current: &Selection<'_>) -> Option<String> {
    let changed = original
        .cases
        .iter()
        .zip(&current.cases)
        .filter(|(original, current)| answers(original) != answers(current))
        .count();
    if changed == 0 {
        return None;
    }

    let difference = match original.bundle.layout() {
        Layout::V1 => ", which believed stated times",
        _ => "",
    };
    let cases = page::count(changed, "case");
    let answers = format!("{OUTDATED_COUNTS_SEPARATOR} Governed? {}", tally(current));
    Some(Caveat::OlderRules.with(&[&difference, &cases, &answers]))
}

/// Returns a warning if the page leaves out overrides that only a decision states.
fn omitted_override_warning(selection: &Selection<'_>) -> Option<String> {
    let overrides =
        |reviews: Vec<Review<'_>>| reviews.into_iter().filter(Review::is_override).count();
    let omitted = selection
        .cases
        .iter()
        .filter(|case| overrides(case.shown_reviews()) < overrides(case.folded.reviews()))
        .count();
    (omitted > 0).then(|| Caveat::OverrideOmitted.with(&[&page::count(omitted, "case")]))
}

fn endings(current: &Selection<'_>) -> Vec<Ending> {
    let approvals = current.approvals(Layout::default());
    let ending = |case: &Case<'_>| {
        let approvals = case.review_state.is_some().then_some(&approvals);
        Ending::new(&case.entries, approvals)
    };

    // The reviews of a shared case may be withheld.
    let shared = &current.bundle.withheld.cases;
    current
        .cases
        .iter()
        .filter(|case| !shared.contains(case.id))
        .filter_map(ending)
        .collect()
}

fn answers(case: &Case<'_>) -> Option<(Rating, [Rating; Question::ALL.len()])> {
    let judgement = case.judgement.as_ref()?;
    // Earlier layouts have no name for "not required". Where that matters, the whole verdict differs.
    let answers = Question::ALL.map(|question| match judgement.rating_of(question) {
        Rating::NotRequired => Rating::NotEvidenced,
        rating => rating,
    });
    Some((judgement.rating(), answers))
}

/// Returns the report's claims with their verdicts. `current` is judged by today's rules.
fn statements(
    selection: &Selection<'_>,
    current: &Selection<'_>,
    tests: &Tests,
) -> Vec<(String, Judgement)> {
    let mut answer = format!("they give: Governed? {}", selection.governed());
    if outdated_warning(selection, current).is_some() {
        answer = format!("{answer} by older rules; by today's: {}", tally(current));
    } else if let stated @ 1.. = current.count(Rating::AsStated) {
        answer = format!(
            "{answer}; as stated afterwards: {}",
            page::count(stated, "case")
        );
    }

    let bundle = selection.bundle;
    let count = page::count(selection.figures.all_cases, "case");
    let tenant = quoted(&bundle.tenant);
    let as_of = seconds(selection.as_of);
    let verdict = |test: &Judgement, reason: &str| match test.verdict {
        Verdict::Proved => Judgement::new(Verdict::Proved, reason),
        _ => Judgement::new(Verdict::NotProved, "see the three tests"),
    };

    let scope = if selection.adds_up() {
        "in this scope"
    } else {
        "under this scope's exact names"
    };
    let apart = match selection.expired {
        Some(_) => ", apart from any that expired",
        None => "",
    };
    let mut statements = vec![
        (
            format!(
                "tenant {tenant} has exactly {count} {scope}{apart}, as recorded up to {as_of}"
            ),
            verdict(&tests.complete, &tests.complete.reasons.join("; ")),
        ),
        (
            "the page's list, timelines, approvals and judgements follow from its entries".into(),
            verdict(&tests.tamper_evident, &answer),
        ),
    ];

    if let Some(retractions) = selection.retractions() {
        let judgement = verdict(&tests.complete, "each retraction is an entry of its case");
        statements.push((retractions, judgement));
    }
    if let Some(expired) = &selection.expired {
        let judgement = verdict(&tests.complete, "the index lists no other expiry");
        statements.push((expired.describe(), judgement));
    }
    if bundle.scope.is_period() {
        statements.push((
            "no approval, withdrawal or evaluation of the models is missing".into(),
            verdict(&tests.complete, "the index lists no other"),
        ));
    }
    if let Some(proved) = selection.totals.as_ref().and_then(|totals| totals.proved) {
        let events = page::count(proved, "event");
        statements.push((
            format!("tenant {tenant} has exactly {events} with a date in this period{apart}"),
            verdict(&tests.complete, "the index has that many"),
        ));
    }
    statements
}

fn not_proved(
    selection: &Selection<'_>,
    expected: &Expected,
    coverage: Option<&Coverage>,
) -> Vec<String> {
    let bundle = selection.bundle;
    let mut items = page::limits(selection);
    if let Some(coverage) = coverage {
        items.extend_from_slice(&coverage.caveats);
    }
    if coverage::has_unchecked_pseudonym(bundle, expected) {
        items.push(Caveat::PseudonymUnchecked.into());
    }
    let has_approvers = bundle.approvers.is_some() || !selection.approvers().is_empty();
    if has_approvers && expected.approvers.is_empty() {
        items.push(Caveat::ApproversUnchecked.into());
    }
    items
}

fn summaries(original: &Selection<'_>, current: &Selection<'_>) -> Vec<CaseSummary> {
    let summaries = original
        .cases
        .iter()
        .zip(&current.cases)
        .map(|(case, current)| CaseSummary {
            id: case.id.to_owned(),
            entries: case.entries.iter().copied().cloned().collect(),
            governed: case.governed().map(Rating::answer),
            rating: current.governed(),
        });
    summaries.collect()
}

fn caveats(expected: &Expected, outside: &OutsideReport, changes: &[Receipt]) -> Vec<String> {
    let mut caveats = Vec::new();
    if !expected.has_scope() {
        caveats.push(Caveat::ReportChose.with(&[&"its scope"]));
    }
    if expected.index.tenant.is_none() {
        caveats.push(Caveat::ReportChose.with(&[&"the tenant"]));
    }

    if let Some(id) = &expected.session {
        caveats.push(Caveat::SharedSession.with(&[&quoted(id)]));
    }

    caveats.push(Caveat::NotAudited.into());
    caveats.extend_from_slice(&outside.caveats);
    let recoveries = Recoveries::in_receipts(changes);
    caveats.extend(recoveries.iter().map(ToString::to_string));
    caveats
}
