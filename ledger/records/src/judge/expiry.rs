//! The counts in a declaration of expiry, which keep expiry from cleaning a record.
//!
//! The console states them, and a checker compares them. Both get the same result, because it
//! depends only on the ledger, and on no clock or file. A declaration has the counts of an early
//! judge, which every checker knows. The [`Verdicts`] before it have those of today's.

use std::collections::BTreeMap;

use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::index::Event;
use candor_ledger::internal::expiry::{CACHED, Count, Declaration, REQUESTS, UNJUDGED};
use candor_ledger::internal::name_problem;
use candor_ledger::rules::{erasure_request, model_of, roles};
use candor_ledger::time::Micros;

use crate::judge::mandate::{Approvals, Rating, judge_under, retracted_violations_under};
use crate::judge::settings::{self, Approvers, Section, Settings};
use crate::record::schema::{RecordKind, field};
use crate::record::view::{Record, Revision};

mod verdicts;

pub use verdicts::Verdicts;

/// An expired case gets no further record, so what is still due counts as missed.
const END_OF_TIME: Micros = Micros(u64::MAX);

/// Returns whether counts need an entry beside the expiring ones: a model's event, a change of a
/// role, a setting, or a record of [`Verdicts`]. None of these expires.
pub fn is_context(entry: &Entry) -> bool {
    Record::of(entry).is_some_and(|record| match &entry.subject {
        Subject::Model(_) => record.is_a(RecordKind::Model),
        subject => {
            roles::is_subject(subject) || settings::is_subject(subject) || record.is(Verdicts::KIND)
        }
    })
}

/// Counts that a ledger states, and that are not those of their subjects.
#[non_exhaustive]
pub struct Miscount {
    /// What it states.
    pub stated: Vec<Count>,
    /// What the entries give.
    pub actual: Vec<Count>,
}

/// Checks the counts of the declaration at the position `at`, and of its [`Verdicts`] unless their
/// judge is of a later release. The other arguments are those of [`count`].
pub fn find_miscount(
    context: &[&Entry],
    (declaration, at): (&Declaration, Seq),
    expiring: &[Entry],
) -> Option<Miscount> {
    let first_list = declaration.lists.first()?;
    let context = || context.iter().copied();
    let mut claims = vec![(None, declaration.counts.clone())];
    if let Some(verdicts) = Verdicts::find(context(), declaration, at)
        && let Some(revision) = verdicts.revision()
    {
        claims.push((Some(revision), verdicts.counts));
    }

    claims.into_iter().find_map(|(judge, stated)| {
        let actual = count_by(judge, context(), first_list, expiring);
        (actual != stated).then_some(Miscount { stated, actual })
    })
}

/// Counts an expiry's subjects by model, month and verdict, as its declaration does.
///
/// `context` must have all of the tenant's [such entries](is_context) before `first_list`, the
/// position of the declaration's first list. Later ones are ignored. `expiring` must have each
/// subject's first entry, records, erasures and writes. Both may be in any order.
pub fn count<'c, 'e>(
    context: impl IntoIterator<Item = &'c Entry>,
    first_list: Seq,
    expiring: impl IntoIterator<Item = &'e Entry>,
) -> Vec<Count> {
    count_by(None, context, first_list, expiring)
}

/// Like [`count`], with the verdicts of another judge.
fn count_by<'c, 'e>(
    judge: Option<Revision>,
    context: impl IntoIterator<Item = &'c Entry>,
    first_list: Seq,
    expiring: impl IntoIterator<Item = &'e Entry>,
) -> Vec<Count> {
    let earlier: Vec<_> = context
        .into_iter()
        .filter(|entry| entry.seq < first_list && entry.subject != Verdicts::subject())
        .collect();
    let settings = Settings::of(earlier.iter().copied());
    let declared = revision(&settings);
    let mut approvals = Approvals::under(judge.unwrap_or(declared));
    approvals.prefer_roles();
    approvals.set_former_approvers(settings.former_approvers());
    for entry in earlier {
        approvals.add(entry);
    }
    let approvers: Approvers = settings.get().ok().flatten().unwrap_or_default();

    let mut subjects = BTreeMap::<&Subject, Vec<&Entry>>::new();
    for entry in expiring {
        subjects.entry(&entry.subject).or_default().push(entry);
    }

    let mut counts = BTreeMap::<(String, String, &str), u64>::new();
    for (subject, mut entries) in subjects {
        entries.sort_by_key(|entry| entry.seq);
        let (origin, mut verdict) = match subject {
            Subject::Fingerprint(_) => (result_origin(&entries), CACHED),
            _ => (
                case_origin(declared, &entries),
                case_verdict(&entries, &approvals, &approvers.actors),
            ),
        };
        if verdict == UNJUDGED && erasure_request::is_request(subject, erasure_request::KIND) {
            verdict = REQUESTS;
        }

        let first = entries.first().map(|entry| entry.time).unwrap_or_default();
        let (model, time) = origin.unwrap_or((None, first));
        let model = model.filter(|name| name_problem(name).is_none());
        let month = time.to_string().chars().take("2026-01".len()).collect();
        let key = (model.unwrap_or_default(), month, verdict);
        *counts.entry(key).or_default() += 1;
    }

    let counts = counts.into_iter();
    counts
        .map(|((model, month, verdict), subjects)| Count {
            model,
            month,
            verdict: verdict.to_owned(),
            subjects,
        })
        .collect()
}

/// Returns the rules of a tenant's declarations. A checker of release 0.3.0 knows only
/// revision 3, so an upgraded tenant keeps that until it records a section which that release lacks.
fn revision(settings: &Settings) -> Revision {
    match settings.version(Section::Safeguards) {
        Some(_) => Revision::V4,
        None => Revision::V3,
    }
}

/// Returns the model and the time of a case's last decision, or else of its first model call, or else
/// of its first record. A later event gives the time instead, so that reports on later periods can
/// rule the case out.
///
/// A case that used several models has none, because it may belong to the report on each.
fn case_origin(revision: Revision, entries: &[&Entry]) -> Option<(Option<String>, Micros)> {
    let records = || entries.iter().copied().filter_map(Record::of);
    let record = records()
        .rfind(|record| record.is_a(RecordKind::Decision))
        .or_else(|| records().find(|record| record.is_model_use()))
        .or_else(|| records().next())?;

    let mut model = record.get(field::MODEL);
    let is_shared = records()
        .filter(|record| record.is_model_use())
        .filter_map(|record| record.get(field::MODEL))
        .any(|other| Some(other) != model);
    if is_shared && revision >= Revision::V4 {
        model = None;
    }

    let events = entries.iter().copied().filter_map(Event::of);
    let time = events
        .map(|event| event.time)
        .fold(record.occurred(), Ord::max);
    Some((model.map(str::to_owned), time))
}

/// Returns the model and the time of a result's last write.
fn result_origin(entries: &[&Entry]) -> Option<(Option<String>, Micros)> {
    entries.iter().rev().find_map(|entry| match &entry.body {
        Body::Write(write) => Some((model_of(&write.fields).map(|model| model.name), entry.time)),
        _ => None,
    })
}

fn case_verdict(case: &[&Entry], approvals: &Approvals, approvers: &[String]) -> &'static str {
    let revision = approvals.revision();
    let judgement = judge_under(revision, case, approvals, approvers, END_OF_TIME);
    // No figure on real use counts a trial.
    if judgement.is_trial() {
        return UNJUDGED;
    }
    if !judgement.findings.is_empty() {
        return judgement.rating().name();
    }

    // A retraction is its writer's statement, so it does not make a violation vanish.
    if retracted_violations_under(revision, case, approvals, approvers, END_OF_TIME).is_empty() {
        UNJUDGED
    } else {
        Rating::AsStated.name()
    }
}
