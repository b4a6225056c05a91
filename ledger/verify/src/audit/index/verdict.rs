//! The verdict on index evidence.

use super::coverage::{Coverage, Shown, UNKNOWN_PSEUDONYM};
use super::expiries::ProvedExpiries;
use super::file::IndexEvidence;
use super::listing::Listing;
use super::name::{By, Name};
use super::person::ExpectedPerson;
use super::register::ProvedRegister;
use super::run::shows_rules_4;
use crate::audit::anchoring::{AuditOptions, OutsideReport};
use crate::audit::verify::caveat::Caveat;
use crate::audit::verify::clock::{EntryDate, check_entry_dates};
use crate::audit::verify::known_trees::for_outcome;
use crate::audit::verify::{
    CheckpointVerdict, Fault, Finding, Judgement, NoteReport, Outcome, Report, Tests, Verdict,
    mismatches, quoted, verify_checkpoint,
};
use crate::entry::Entry;
use crate::entry::expiry::{self, Totals};
use crate::entry::tenant::is_register;
use crate::format::escape::escaped;
use crate::format::ids::{Seq, TreeSize};
use crate::format::time::Micros;
use crate::tree::NodeHash;
use crate::trust::checkpoint::Checkpoint;
use crate::trust::note::Note;
use crate::trust::policy::Policy;

const NOT_RECOMPUTED_CODE: &str = "index-not-recomputed";

/// The most names that a statement spells out.
const DESCRIBED_MAX: usize = 4;

/// The question that the auditor asked. A file that answers another one is rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExpectedIndex {
    /// The log's name.
    pub origin: Option<String>,
    /// The tenant.
    pub tenant: Option<String>,
    /// Names that the file must account for. If any name or person is given, the verdict is about
    /// those only.
    pub names: Vec<Name>,
    /// Further spellings of `names`. Only a file from before rules 4 may leave them out.
    pub other_spellings: Vec<Name>,
    /// A person that the file must account for, in every spelling and under every registered key.
    pub person: Option<ExpectedPerson>,
    /// Whether to accept a file about a part of the indexed entries.
    pub allow_partial: bool,
    /// Whether the operator's own signed index is enough, if the policy names no checker and nothing
    /// was replayed. The outcome can then be "proved" although the test of completeness is not.
    pub allow_unchecked: bool,
    /// A time up to which the file must account for all entries.
    pub until: Option<Micros>,
    /// The size and root of a ledger that the auditor has replayed, recomputing every run. They
    /// count if they are those of the file's checkpoint.
    pub replayed: Option<(TreeSize, NodeHash)>,
    /// The newest index record that the replay could not recompute, because entries have expired
    /// since. The replay counts only for later ones.
    pub unchecked: Option<Seq>,
    /// The findings of that replay, which count against the file.
    pub replay_findings: Vec<Finding>,
}

impl ExpectedIndex {
    /// Returns whether the auditor has said which name or person the file must be about.
    pub fn has_name(&self) -> bool {
        !self.names.is_empty() || self.person.is_some()
    }

    /// Returns whether the question leaves completeness to the operator's word.
    pub(crate) fn takes_operators_word(&self, policy: &Policy) -> bool {
        let has_checker = policy.witnesses().iter().any(|witness| witness.is_checker);
        self.allow_unchecked && self.replayed.is_none() && !has_checker
    }
}

/// The result of verifying index evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct IndexReport {
    /// The outcome, tests, findings and caveats. It has no claims.
    pub report: Report,
    /// The outside evidence for the checkpoint.
    pub outside: OutsideReport,
    /// What the file says, in words. `report.tests.complete` judges it.
    pub statement: String,
    /// Who recomputed the index; empty if only the operator vouches for it.
    pub recomputed_by: Vec<String>,
    /// The names that the verdict is about.
    pub names: Vec<Name>,
    /// The spellings and keys that are covered, if the verdict is about a person. Its findings and
    /// caveats are in `report` too.
    pub coverage: Option<Coverage>,
    /// The entries under these names; `None` if the file's proofs do not hold.
    pub matches: Option<Vec<Seq>>,
    /// Erasures of their contents that the file shows. There may be others.
    pub erasures: Vec<Seq>,
    /// What has expired of the tenant. Any of it may have had these names.
    pub expired: Totals,
    /// The first entry accounted for.
    pub from: Seq,
    /// The last entry accounted for.
    pub to: Seq,
    /// The time of that entry, if a run ends there.
    pub until: Option<Micros>,
}

impl IndexReport {
    /// Returns the clause that follows the number of matches if entries have expired, else nothing.
    pub fn apart_from_expired(&self) -> String {
        apart_from(self.expired)
    }

    /// Returns the first lines of the verdict: the statement, and who vouches for it.
    pub fn summary(&self) -> Vec<String> {
        let complete = &self.report.tests.complete;
        let mut lines = vec![format!(
            "{}: {}",
            complete.verdict.in_words(),
            self.statement
        )];
        lines.extend_from_slice(&complete.reasons);
        if let Some(coverage) = &self.coverage {
            lines.push(format!("covers: {}", coverage.summary()));
        }
        lines
    }
}

/// Verifies that a file shows all entries under its names.
///
/// INV-10: completeness is proved only if there is no finding, and somebody outside the operator has
/// recomputed the index.
pub fn verify_index_evidence(
    file: &IndexEvidence,
    policy: &Policy,
    expected: &ExpectedIndex,
    options: &AuditOptions,
) -> IndexReport {
    let last = file
        .entries
        .last()
        .and_then(|last| last.index.size_including());
    let needed = last.unwrap_or(TreeSize(1));
    let note = file.note.as_bytes();
    let changes = &file.changes;
    let mut signed = verify_checkpoint(note, changes, &file.outside, needed, policy, options);
    let mut recomputed_by = Vec::new();
    if signed.checkpoint.is_some() {
        recomputed_by = recomputers(&file.records(), &signed, policy, expected);
    }
    let mut findings = signed.findings;

    let (listing, register) = match check_proofs(file) {
        Ok((listing, register)) => (Some(listing), register),
        Err(finding) => {
            findings.push(*finding);
            (None, None)
        }
    };
    let selection = Selection::new(file, expected, listing.as_ref(), register.as_ref());
    let outside = (&mut signed.outside, policy);
    check_entry_dates(outside, &signed.note, file.dates(), &mut findings);
    findings.extend_from_slice(&expected.replay_findings);

    let until = listing.as_ref().and_then(|listing| listing.until);
    findings.extend(unmet_expectations(file, expected, listing.as_ref()));
    findings.extend_from_slice(&selection.findings);

    let unvouched = not_recomputed(expected);
    if findings.is_empty() && recomputed_by.is_empty() && !expected.takes_operators_word(policy) {
        let fault = Fault::PolicyNotMet;
        let code = NOT_RECOMPUTED_CODE;
        findings.push(Finding::new(fault, code, "the index", unvouched));
    }

    let expired = listing.as_ref().map(|listing| listing.expired);
    let expired = expired.unwrap_or_default();
    let matches = listing
        .as_ref()
        .map(|listing| listing.matches(&selection.names));
    let erasures = listing
        .zip(matches.as_ref())
        .map(|(listing, matches)| listing.erasures(&file.tenant, matches));

    let mut caveats = caveats(file, &selection, expected);
    caveats.extend_from_slice(&signed.outside.caveats);

    let outcome = Outcome::of(&findings);
    let report = Report {
        outcome,
        origin: file.origin.clone(),
        tenant: file.tenant.clone(),
        subject: selection.subject.clone(),
        size: signed.note.size.unwrap_or(TreeSize(0)),
        claims: Vec::new(),
        tests: tests(&signed.note, &findings, &recomputed_by, unvouched),
        notes: vec![signed.note],
        findings,
        caveats,
    };
    if outcome == Outcome::Tampered {
        recomputed_by.clear();
    }

    IndexReport {
        report,
        outside: for_outcome(signed.outside, outcome),
        statement: statement(file, &selection.subject, matches.as_deref(), until)
            + &apart_from(expired),
        recomputed_by,
        names: selection.names,
        coverage: selection.coverage,
        matches,
        erasures: erasures.unwrap_or_default(),
        expired,
        from: file.from,
        to: file.to,
        until,
    }
}

impl IndexEvidence {
    /// Returns the dates of the tenant's entries, except for its register and its expiries.
    pub(crate) fn dates(&self) -> impl Iterator<Item = EntryDate> {
        self.entries
            .iter()
            .filter_map(|entry| Entry::parse(entry.line.as_bytes()).ok())
            .filter(|entry| entry.tenant == self.tenant && !is_register(entry))
            .filter(|entry| !expiry::is_subject(&entry.subject))
            .map(|entry| EntryDate::from(&entry))
    }
}

/// The part of a file that answers the auditor's request.
#[derive(Default)]
struct Selection {
    names: Vec<Name>,
    subject: String,
    coverage: Option<Coverage>,
    findings: Vec<Finding>,
    caveats: Vec<String>,
}

impl Selection {
    fn new(
        file: &IndexEvidence,
        expected: &ExpectedIndex,
        listing: Option<&Listing>,
        register: Option<&ProvedRegister>,
    ) -> Self {
        let mut shown = Shown::new(&file.tenant, &file.names);
        shown.register = register;
        shown.has_rules_4 =
            listing.is_some_and(|listing| listing.entries().values().any(shows_rules_4));

        let mut selection = Self::default();
        selection.compare_names(file, expected, shown.has_rules_4);

        let person = expected.person.as_ref();
        let mut requested = [&*expected.names, &expected.other_spellings].concat();
        let about = if expected.has_name() {
            &requested
        } else {
            &file.names
        };
        if listing.is_some() && (person.is_some() || about.iter().any(Name::is_person)) {
            let coverage = Coverage::of(&shown, person, &expected.names);
            selection.findings.extend_from_slice(&coverage.findings);
            selection.caveats.extend_from_slice(&coverage.caveats);
            selection.coverage = Some(coverage);
        }

        if let Some(person) = person {
            requested.extend(shown.names_of(person));
        }
        selection.names.clone_from(&file.names);
        let is_other = selection
            .findings
            .iter()
            .any(|finding| finding.code == "other-name");
        let is_answered = !is_other && file.names.iter().any(|name| requested.contains(name));
        if is_answered {
            selection.names.retain(|name| requested.contains(name));
        }

        // A name says more than its pseudonyms do, but only if they are all.
        let is_covered = selection.findings.is_empty() && register.is_some();
        selection.subject = match person {
            Some(person) if is_covered && selection.names.iter().all(Name::is_person) => {
                format!("person {}", quoted(person.typed()))
            }
            _ => describe(&selection.names),
        };
        selection
    }

    fn compare_names(&mut self, file: &IndexEvidence, expected: &ExpectedIndex, has_rules_4: bool) {
        let mismatch =
            |code, problem: &str| Finding::new(Fault::OtherQuestion, code, "names", problem);
        let is_missing = |name: &&Name| !file.names.contains(name);

        let mut missing = expected.names.iter().filter(is_missing);
        if let Some(name) = missing.clone().find(|name| !name.is_wildcard()) {
            let problem = "this is evidence about a different name than requested";
            let finding = mismatch("other-name", problem).diff(name, describe(&file.names));
            return self.findings.push(finding);
        }
        if missing.next().is_some() {
            let finding = mismatch("keyed-pseudonym-unknown", UNKNOWN_PSEUDONYM);
            self.findings.push(finding);
        }

        for name in expected.other_spellings.iter().filter(is_missing) {
            let problem = format!("the file does not cover the spelling {name}");
            if has_rules_4 {
                self.findings
                    .push(mismatch("spelling-not-covered", &problem));
            } else {
                self.caveats.push(problem);
            }
        }
    }
}

/// Checks the proofs even under a checkpoint that the policy rejects, so that tampering is named.
fn check_proofs(file: &IndexEvidence) -> Result<(Listing, Option<ProvedRegister>), Box<Finding>> {
    let unreadable = |code, problem: String| {
        Finding::new(
            Fault::NotUnderstood,
            code,
            "the file",
            escaped(&problem).to_string(),
        )
    };
    file.check_form()
        .map_err(|error| unreadable("not-readable", error.to_string()))?;

    let note = Note::parse(file.note.as_bytes()).ok();
    let checkpoint = note
        .and_then(|note| Checkpoint::parse(&note.text).ok())
        .ok_or_else(|| {
            unreadable(
                "checkpoint-not-readable",
                "no proof can be checked without a checkpoint".into(),
            )
        })?;
    if checkpoint.origin != file.origin {
        let problem = "the checkpoint belongs to a different log than the file states";
        let finding = Finding::new(Fault::Tampered, "note-foreign", "checkpoint", problem);
        return Err(Box::new(
            finding.diff(quoted(&file.origin), quoted(&checkpoint.origin)),
        ));
    }

    let mut listing = Listing::check(file, &checkpoint)?;
    let register = ProvedRegister::check(&file.tenant, &file.register, listing.entries(), file.to)?;
    let used = file.records();
    let expiries = ProvedExpiries::check(&file.tenant, &file.expiries, listing.entries(), &used)?;
    listing.expired = expiries.map(|proved| proved.totals).unwrap_or_default();
    Ok((listing, register))
}

fn unmet_expectations(
    file: &IndexEvidence,
    expected: &ExpectedIndex,
    listing: Option<&Listing>,
) -> Vec<Finding> {
    let origin = ("origin", "other-origin", &expected.origin, &file.origin);
    let tenant = ("tenant", "other-tenant", &expected.tenant, &file.tenant);
    let mut findings = mismatches("evidence about", [origin, tenant]);

    let mismatch =
        |code, place, problem: &str| Finding::new(Fault::OtherQuestion, code, place, problem);
    let Some(listing) = listing else {
        return findings;
    };
    if !expected.allow_partial && (file.from > Seq(0) || listing.until.is_none()) {
        let problem = format!(
            "the file accounts only for entries {} to {}",
            file.from, file.to
        );
        findings.push(mismatch("range-not-covered", "range", &problem));
    }

    // Later entries can have the same time as the last one covered.
    if let Some(required) = expected.until.filter(|time| listing.until <= Some(*time)) {
        let found = listing
            .until
            .map_or("no time".to_owned(), |time| time.to_string());
        let finding = mismatch("range-not-covered", "range", "the index ends too early");
        findings.push(finding.diff(format_args!("a time after {required}"), found));
    }
    findings
}

/// Names those who have recomputed all of these index records. A checker vouches for the records
/// below the size of its head. Whoever got entries as stubs vouches only for later records.
pub fn recomputers(
    records: &[Seq],
    signed: &CheckpointVerdict,
    policy: &Policy,
    expected: &ExpectedIndex,
) -> Vec<String> {
    let are_after = |unchecked| records.iter().all(|record| Some(*record) > unchecked);

    let mut names = Vec::new();
    for checker in &signed.outside.checkers {
        let is_covered = records.iter().all(|record| checker.size.covers(*record));
        if is_covered && are_after(policy.checked_after(&checker.name)) {
            names.push(format!("the checker {}", escaped(&checker.name)));
        }
    }

    if let Some(checkpoint) = &signed.checkpoint
        && expected.replayed == Some((checkpoint.size, checkpoint.root))
        && are_after(expected.unchecked)
    {
        names.push("your own replay of the ledger".to_owned());
    }
    names
}

/// Says why there are no [`recomputers`].
pub fn not_recomputed(expected: &ExpectedIndex) -> &'static str {
    if expected.unchecked.is_some() {
        "completeness is the operator's word: no checker in the policy has cosigned this index, \
         and your replay cannot recompute it, because entries have expired since"
    } else {
        "completeness is the operator's word: no checker in the policy has cosigned this index, \
         and you have not replayed the ledger"
    }
}

fn tests(
    note: &NoteReport,
    findings: &[Finding],
    recomputed_by: &[String],
    unvouched: &str,
) -> Tests {
    let severe = Judgement::of_most_severe(findings);
    let tamper_evident = severe
        .clone()
        .unwrap_or_else(|| match note.judgement.verdict {
            Verdict::Proved => Judgement::new(
                Verdict::Proved,
                "every entry shown is unchanged and at its committed position",
            ),
            _ => Judgement::new(
                Verdict::NotProved,
                "the policy does not accept the checkpoint",
            ),
        });

    let complete = severe.unwrap_or_else(|| {
        let recomputed = match recomputed_by {
            [] => unvouched.to_owned(),
            names => format!("the index was recomputed by {}", names.join(" and ")),
        };
        let verdict = if findings.is_empty() && !recomputed_by.is_empty() {
            Verdict::Proved
        } else {
            Verdict::NotProved
        };
        let reasons = findings
            .iter()
            .filter(|finding| finding.code != NOT_RECOMPUTED_CODE)
            .map(ToString::to_string)
            .chain([recomputed])
            .collect();
        Judgement { verdict, reasons }
    });

    Tests {
        tamper_evident,
        independently_verifiable: note.judgement.clone(),
        complete,
    }
}

fn describe(names: &[Name]) -> String {
    let real = names.iter().filter(|name| !name.is_wildcard());
    let real: Vec<_> = real.map(ToString::to_string).collect();
    if real.len() > DESCRIBED_MAX && names.iter().all(Name::is_person) {
        return format!("{} names of persons", real.len());
    }
    real.join(" or ")
}

fn statement(
    file: &IndexEvidence,
    subject: &str,
    matches: Option<&[Seq]>,
    until: Option<Micros>,
) -> String {
    let count = match matches.map(<[Seq]>::len) {
        None => "only the entries shown".to_owned(),
        Some(0) => "no entry".to_owned(),
        Some(1) => "exactly 1 entry".to_owned(),
        Some(count) => format!("exactly {count} entries"),
    };

    let tenant = quoted(&file.tenant);
    let from = file.from;
    let to = file.to;
    let time = until.map_or(String::new(), |time| format!(", up to {time}"));
    format!("tenant {tenant} has {count} under {subject} among entries {from} to {to}{time}")
}

fn apart_from(expired: Totals) -> String {
    match expired.entries {
        0 => String::new(),
        count => format!(", apart from {count} of the tenant that expired, under unknown names"),
    }
}

fn caveats(file: &IndexEvidence, selection: &Selection, expected: &ExpectedIndex) -> Vec<String> {
    let names = || selection.names.iter().filter(|name| !name.is_wildcard());
    let has = |by| names().any(|name| name.by() == by);
    let has_register = selection
        .coverage
        .iter()
        .any(|coverage| coverage.register.is_some());
    let is_keyless = file.names.iter().any(Name::is_wildcard);

    let mut caveats = selection.caveats.clone();
    caveats.push(Caveat::OnlyThisName.into());
    if !expected.has_name() {
        caveats.push(Caveat::FileChose.with(&[&"name"]));
    }
    if expected.tenant.is_none() {
        caveats.push(Caveat::FileChose.with(&[&"tenant"]));
    }

    if has(By::Fingerprint) {
        caveats.push(Caveat::UpperCaseFingerprints.into());
    }
    if has(By::KeyedPerson) && !has(By::Person) {
        caveats.push(Caveat::UnkeyedEntries.into());
    }
    if has(By::Person) && !has(By::KeyedPerson) && !is_keyless && !has_register {
        caveats.push(Caveat::KeyedEntries.into());
    }

    caveats.push(Caveat::NotAudited.into());
    caveats
}
