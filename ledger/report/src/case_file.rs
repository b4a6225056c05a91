//! The case file, which has the cases of a report that is too large for one page.
//!
//! Each line is a part: whole cases, with their proofs under the report's checkpoint. The parts
//! ascend by their cases' first events, so none can count twice. The index proves how many events
//! the scope has, and the file is complete if its cases have as many.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::contents::Contents;
use candor_ledger::ids::Seq;
use candor_ledger::internal::clock::EntryDate;
use candor_ledger::internal::without_bom;
use candor_ledger::time::Micros;
use candor_ledger::verify::{Fault, Finding};
use candor_records::judge::findings::violations;
use candor_records::judge::mandate::Rating;
use candor_records::record::schema::field;
use serde::{Deserialize, Serialize};

use crate::bundle::{Bundle, Completeness, Span, StatedTexts};
use crate::cases::{Case, DETAILED_MAX, Selection};
use crate::contents::{CaseContents, ContentCounts};
use crate::entries::Entries;
use crate::figures::Figures;
use crate::judge::judge_cases;
use crate::lateness::Lateness;
use crate::{Failure, completeness, unreadable};

/// The ending that takes the place of `html` in the report's name.
pub const CASE_FILE_EXTENSION: &str = "cases";

/// A page has so many examples of each sort, however long they are.
const EXAMPLES_MIN: usize = 3;

/// It has further ones only while all have fewer entries than this.
const EXAMPLE_ENTRIES_MAX: usize = 5_000;

const MINUTE_MICROS: u64 = 60_000_000;

const PLACE: &str = "the case file";

/// One line of a case file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CasePart {
    pub spans: Vec<Span>,
    pub completeness: Completeness,
}

/// Verifies a case file line by line, and keeps only its sums.
pub struct CaseTally {
    /// What all parts share with the report.
    shared: Bundle,
    figures: Figures,
    examples: Examples,
    /// The latest of the cases' first events.
    newest_start: Option<Seq>,
    /// The first record of each minute, to compare with the witnesses' clocks.
    dates: BTreeMap<u64, (Seq, Micros)>,
    actors: BTreeSet<String>,
    /// The contents that the cases have, of which the file holds none.
    pub(crate) contents: ContentCounts,
    pub(crate) lateness: Lateness,
    failure: Option<Failure>,
}

/// The cases that the page shows. A rule chooses them, so that the sender cannot.
#[derive(Default)]
struct Examples {
    ids: BTreeSet<String>,
    entries: usize,
    by_sort: BTreeMap<&'static str, usize>,
    /// For each model, its most recent case, whose limits the first page lists.
    newest: BTreeMap<String, (Micros, String)>,
}

impl CaseTally {
    pub fn new(report: &Bundle) -> Self {
        let mut shared = Bundle::new(
            &report.tenant,
            report.scope.clone(),
            Seq(report.last),
            report.note.clone(),
        );
        shared.layout = report.layout;
        shared.completeness = report.completeness.clone();
        shared.events_after = report.events_after;
        shared.approvers.clone_from(&report.approvers);
        shared.former_approvers.clone_from(&report.former_approvers);
        shared
            .unverified
            .issuer
            .clone_from(&report.unverified.issuer);
        shared.figures = Some(Figures::default());

        Self {
            shared,
            figures: Figures::default(),
            examples: Examples::default(),
            newest_start: None,
            dates: BTreeMap::new(),
            actors: BTreeSet::new(),
            contents: ContentCounts::default(),
            lateness: Lateness::default(),
            failure: None,
        }
    }

    /// Verifies and counts the next line.
    ///
    /// # Errors
    /// Says what is wrong with it. The report's verdict will have that too.
    pub fn add(&mut self, line: Vec<u8>) -> Result<(), Box<Finding>> {
        // An editor may have added a byte-order mark, or an empty line.
        let json = without_bom(&line);
        if json.trim_ascii().is_empty() {
            return Ok(());
        }

        let part = serde_json::from_slice(json);
        drop(line);
        let result = match part {
            Ok(part) => self.add_part(part),
            Err(error) => Err(unreadable(format!(
                "its case file is cut off or damaged after {} cases, at byte {} of the next line",
                self.figures.all_cases,
                error.column()
            ))),
        };
        result.inspect_err(|finding| self.failure = Some(finding.clone()))
    }

    pub fn figures(&self) -> &Figures {
        &self.figures
    }

    /// Returns the IDs of the cases that the page must have.
    pub fn examples(&self) -> BTreeSet<&str> {
        let newest = self.examples.newest.values().map(|(_, id)| id);
        self.examples
            .ids
            .iter()
            .chain(newest)
            .map(String::as_str)
            .collect()
    }

    /// Returns the actors who wrote the entries.
    pub fn actors(&self) -> &BTreeSet<String> {
        &self.actors
    }

    /// Returns entries from all times of the file, with their dates.
    pub fn dates(&self) -> impl Iterator<Item = (Seq, Micros)> {
        self.dates.values().copied()
    }

    fn add_part(&mut self, part: CasePart) -> Result<(), Failure> {
        let mut bundle = self.shared.clone();
        bundle.spans = part.spans;
        bundle.completeness = part.completeness;
        if bundle.index_records() != self.shared.index_records() {
            return Err(tampered("index-gap", "it belongs to another report").into());
        }

        let entries = Entries::from_bundle(&bundle)?;
        bundle.spans = Vec::new();
        let selection = judge_cases(Selection::new(&bundle, &entries)?, bundle.layout());
        for seq in completeness::required_by_scope(&selection)? {
            entries.require(seq)?;
        }
        if let Some(gap) = selection.gaps().next() {
            return Err(gap.into());
        }

        let mut cases: Vec<_> = selection
            .cases
            .iter()
            .map(|case| (selection.events_of(case).next(), case))
            .collect();
        cases.sort_by_key(|(start, _)| *start);
        for (start, case) in cases {
            if start <= self.newest_start {
                return Err(
                    tampered("counts-wrong", "it repeats a case, or is out of order").into(),
                );
            }
            self.newest_start = start;
            self.add_case(case);
        }
        self.figures.add(&selection);
        Ok(())
    }

    fn add_case(&mut self, case: &Case<'_>) {
        self.examples.offer(case);
        self.contents +=
            CaseContents::new(&case.entries, &Contents::default(), StatedTexts::default()).counts();
        for entry in &case.entries {
            self.actors.insert(entry.actor.clone());
            self.lateness.add(entry);
            let EntryDate { dated, is_record } = EntryDate::from(*entry);
            if !is_record {
                continue;
            }

            let first = self
                .dates
                .entry(entry.time.0 / MINUTE_MICROS)
                .or_insert(dated);
            *first = dated.min(*first);
        }
    }
}

impl Examples {
    fn offer(&mut self, case: &Case<'_>) {
        let mut sorts = BTreeSet::from([case.governed().map_or("unjudged", Rating::name)]);
        let findings = case.judgement.iter().flat_map(violations);
        sorts.extend(findings.map(|finding| finding.question.name()));
        if !case.retracted.is_empty() {
            sorts.insert("retracted");
        }
        if !case.retracted_violations.is_empty() {
            sorts.insert("retracted violation");
        }

        let has_room = self.entries + case.entries.len() <= EXAMPLE_ENTRIES_MAX;
        let limit = if has_room { DETAILED_MAX } else { EXAMPLES_MIN };
        if sorts
            .iter()
            .any(|sort| self.by_sort.get(sort) < Some(&limit))
        {
            self.ids.insert(case.id.to_owned());
            self.entries += case.entries.len();
            for sort in sorts {
                *self.by_sort.entry(sort).or_default() += 1;
            }
        }

        if !case.is_retracted
            && let Some(record) = case.main_record().filter(|record| !record.is_unanswered())
            && let Some(model) = record.get(field::MODEL)
            && self
                .newest
                .get(model)
                .is_none_or(|(time, _)| *time <= record.occurred())
        {
            self.newest
                .insert(model.to_owned(), (record.occurred(), case.id.to_owned()));
        }
    }
}

/// Compares a report with its case file, if it needs one.
pub(crate) fn check(report: &Selection<'_>, tally: Option<&CaseTally>) -> Result<(), Failure> {
    let bundle = report.bundle;
    let Some((stated, listing)) = bundle.figures.as_ref().zip(report.entries.listing.as_ref())
    else {
        return Ok(());
    };
    let Some(tally) = tally else {
        let problem = format!(
            "this report's figures can be checked only with it: put it beside the report, under the \
             same name with the ending `.{CASE_FILE_EXTENSION}`, and run `candor-audit verify`"
        );
        return Err(Finding::new(Fault::PolicyNotMet, "case-file-missing", PLACE, problem).into());
    };
    if let Some(failure) = &tally.failure {
        return Err(failure.clone());
    }

    let indexed = listing.count(
        &bundle
            .scope
            .selector()
            .bounds(&bundle.tenant, &report.period),
    )?;
    if indexed != tally.figures.selected_events {
        let finding = tampered(
            "entry-hidden",
            "cases are missing: the index has more events in this scope",
        );
        return Err(finding.diff(indexed, tally.figures.selected_events).into());
    }

    let json = |figures: &Figures| {
        serde_json::to_string(figures).expect("invariant: all keys are strings")
    };
    let shown: BTreeSet<_> = report.cases.iter().map(|case| case.id).collect();
    if json(stated) != json(&tally.figures) || shown != tally.examples() {
        return Err(tampered(
            "counts-wrong",
            "its cases give other figures or examples than the page has",
        )
        .into());
    }
    Ok(())
}

fn tampered(code: &'static str, problem: &str) -> Finding {
    Finding::new(Fault::Tampered, code, PLACE, problem)
}
