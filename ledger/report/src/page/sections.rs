//! The sections of layout 1, most of which are the annex of layout 2. A verifier compares
//! every byte, so each difference between the layouts depends on the bundle's layout.

use std::fmt;

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::internal::caveat::Caveat;
use candor_records::judge::mandate::{Answer, Question, Rating, ReviewState};
use candor_records::judge::timeline::{Capture, capture, seconds};
use candor_records::record::layout::Layout;
use candor_records::record::schema::{Json, field};
use candor_records::record::view::value_text;

use super::exceptions::note_further_cases;
use super::html::{Badge, Html, Text, cell};
use crate::bundle::{Bundle, Completeness, Gap, Table};
use crate::cases::{Case, Selection};
use crate::figures::Counts;
use crate::scope::Scope;

const VIOLATIONS_MAX: usize = 200;

/// Identifies a report by its data.
pub(crate) fn id(data: &str) -> String {
    TaggedDigest::sha3(sha3_256(data.as_bytes())).to_string()
}

fn is_layout_1(selection: &Selection<'_>) -> bool {
    selection.bundle.layout() == Layout::V1
}

/// Returns the number of records in the cases that were captured in this way.
fn count_captured(selection: &Selection<'_>, kind: Capture) -> usize {
    selection.figures.captured.get(&kind.to_string())
}

/// Formats a count as in "1 case" or "1200 cases", without a thousands separator.
pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Returns what a report leaves unproved, whatever the verifier's policy.
pub(crate) fn limits(selection: &Selection<'_>) -> Vec<String> {
    let Bundle {
        scope, unverified, ..
    } = selection.bundle;
    let proves_contents = selection.bundle.layout() >= Layout::V4;
    let has_receipt = selection.bundle.issued.is_some();
    let has_stated_sections = !unverified.tables.is_empty()
        || !unverified.laws.is_empty()
        || unverified.issuer.is_some()
        || unverified.tokens.is_some()
        || (!unverified.remarks.is_empty() && !is_layout_1(selection));

    // Each limit follows the condition under which it applies.
    let limits = [
        (
            true,
            Caveat::RecordedLater.with(&[&seconds(selection.as_of)]),
        ),
        (true, Caveat::StatedTimes.into()),
        (
            !is_layout_1(selection) && count_captured(selection, Capture::Observed) > 0,
            Caveat::ObservedCalls.into(),
        ),
        (scope.person.is_some(), Caveat::UnnamedRecords.into()),
        (
            !scope.is_period() && !selection.models().is_empty(),
            Caveat::LaterModelEvents.into(),
        ),
        (
            !proves_contents
                && (!unverified.contents.is_empty() || !unverified.transcripts.is_empty()),
            Caveat::DecryptedContents.into(),
        ),
        (
            has_receipt,
            Caveat::StatementsTrue.with(&[&selection.bundle.operator()]),
        ),
        (
            !has_receipt && proves_contents && selection.content_counts().unproved > 0,
            Caveat::UnprovedTexts.into(),
        ),
        (
            !has_receipt && has_stated_sections,
            Caveat::ComputedSections.into(),
        ),
        (selection.totals.is_some(), Caveat::OtherEvents.into()),
        (
            !unverified.attachments.is_empty(),
            Caveat::LinkedEvidence.into(),
        ),
    ];
    limits
        .into_iter()
        .filter_map(|(applies, limit)| applies.then_some(limit))
        .collect()
}

/// Names the ledger and the tenant, and notes cases that are missing or out of scope.
pub(super) fn write_source(page: &mut Html, selection: &Selection<'_>) {
    let bundle = selection.bundle;
    let origin = &selection.entries.checkpoint.origin;
    let tenant = &bundle.tenant;
    let as_of = seconds(selection.as_of);
    page.text(
        "p class=\"quiet\"",
        &format!("Ledger {origin}, tenant {tenant}, as recorded up to {as_of}. Times are in UTC."),
    );

    if let Completeness::Missing(gap) = bundle.completeness {
        let reason = gap.reason();
        let notice = format!("This report has no proof that it lists every case: {reason}.");
        page.text("p class=\"notice\"", &notice);
    }

    if let older @ 1.. = bundle.withheld.older_cases {
        let older = count(older, "older case");
        let notice = format!("It leaves out {older}. Request shorter periods to get them.");
        page.text("p class=\"notice\"", &notice);
    }
    if let Some(expired) = &selection.expired {
        page.text("p class=\"notice\"", &format!("{}.", expired.describe()));
    }
    if let others @ 1.. = selection.other_cases.len() {
        let others = count(others, "case");
        let notice = format!(
            "For its proof, this file also contains the ledger entries of {others} outside its \
             scope. The page does not show them, but whoever has the file can read them."
        );
        page.text("p class=\"notice\"", &notice);
    }
}

pub(super) fn write_summary(page: &mut Html, selection: &Selection<'_>) {
    let cases = &selection.cases;
    let governed = selection.governed();
    page.line("<section>\n<h2>Summary</h2>");

    // In layout 2 only the headline has a colour, because it accounts for more than this answer.
    let tag = if is_layout_1(selection) {
        format!("p class=\"answer {}\"", governed.answer().name())
    } else {
        "p class=\"answer\"".to_owned()
    };
    let case_count = count(selection.figures.cases, "case");
    page.text(&tag, &format!("{case_count}. Governed? {governed}."));
    if let Some(retracted) = selection.retractions() {
        page.text(
            "p class=\"notice\"",
            &format!("Not counted are {retracted}."),
        );
    }

    let mut ratings = Rating::ALL.to_vec();
    if selection.bundle.layout() >= Layout::V4 {
        ratings.push(Rating::NotRequired);
    }
    ratings.retain(|rating| !(rating.is_as_stated() && is_layout_1(selection)));
    let row = |question: &str, answers: &Counts| {
        let counts = ratings
            .iter()
            .map(|rating| answers.get(rating.name()).to_string());
        [question.to_owned()].into_iter().chain(counts).collect()
    };
    let figures = &selection.figures;
    let questions = Question::ALL.into_iter().filter_map(|question| {
        Some(row(
            &question.to_string(),
            &figures.question(question)?.answers,
        ))
    });
    let all = row("Governed?", &figures.governed);

    let mut columns = vec!["Cases with a decision or model call".to_owned()];
    columns.extend(ratings.iter().map(ToString::to_string));
    page.table("Answers", &columns, [all].into_iter().chain(questions));
    page.line(
        "<p class=\"quiet\">A case is governed if it was approved, authorised, reconstructable \
         and within bounds. An unusual result is not a violation.</p>",
    );
    if is_layout_1(selection) {
        write_violations(page, cases);
    } else {
        write_provenance(page, selection);
    }
    page.line("</section>");
}

/// Says how much of the report rests on what was stated afterwards.
fn write_provenance(page: &mut Html, selection: &Selection<'_>) {
    if let stated @ 1.. = selection.count(Rating::AsStated) {
        let notice = format!(
            "As stated afterwards: {}. The answer would be yes only if you believe what the \
             records state. The ledger does not show that each approval came first, and that each \
             required record came in time.",
            count(stated, "case")
        );
        page.text("p class=\"notice\"", &notice);
    }

    let describe = |kind| format!("{} {kind}", count_captured(selection, kind));
    let mut counts = Capture::ALL.map(describe).to_vec();
    if count_captured(selection, Capture::ImportedUndated) > 0 {
        counts.push(describe(Capture::ImportedUndated));
    }
    let remark = format!("Records in these cases: {}.", counts.join(", "));
    page.text("p class=\"quiet\"", &remark);
}

fn write_violations(page: &mut Html, cases: &[Case<'_>]) {
    let findings = cases.iter().flat_map(|case| {
        case.judgement
            .iter()
            .flat_map(|judgement| &judgement.findings)
            .map(|finding| (case.id, finding))
    });
    let violations = findings
        .filter(|(_, finding)| finding.answer == Answer::No && finding.question.is_binding());
    let total = violations.clone().count();
    if total == 0 {
        return;
    }

    page.line("<h3>Violations</h3>");
    let rows = violations.take(VIOLATIONS_MAX).map(|(id, finding)| {
        vec![
            cell(id),
            finding.question.to_string(),
            cell(&finding.to_string()),
        ]
    });
    page.table("Violations", &["Case", "Question", "Reason"], rows);
    if total > VIOLATIONS_MAX {
        let remark = format!("These are the first {VIOLATIONS_MAX} of {total} violations.");
        page.text("p class=\"quiet\"", &remark);
    }
}

pub(super) fn write_case_list(page: &mut Html, selection: &Selection<'_>) {
    let has_review_column = selection.bundle.layout() >= Layout::V3;
    let rows = selection.cases.iter().zip(1..).map(|(case, number)| {
        let record = case.main_record();
        let name_cell = |field| {
            let name = record
                .and_then(|record| record.get::<Json>(field))
                .map(value_text);
            cell(&selection.bundle.display_name(&name.unwrap_or_default()))
        };
        let id = Text(case.id);
        let is_late = record.is_some_and(|record| capture(record.entry) == Capture::ImportedLater);
        let answer = match case.governed() {
            _ if case.is_retracted => "Retracted".to_owned(),
            Some(rating) => Badge(rating).to_string(),
            None => String::new(),
        };

        let mut row = vec![
            if number <= selection.detailed_max() {
                format!("<a href=\"#case-{number}\">{id}</a>")
            } else {
                id.to_string()
            },
            record
                .map(|record| seconds(record.occurred()))
                .unwrap_or_default(),
            record
                .map(|record| seconds(record.entry.time))
                .unwrap_or_default()
                + if is_late { ", late" } else { "" },
            format!(
                "{} {}",
                name_cell(field::MODEL.raw()),
                name_cell(field::MODEL_VERSION.raw())
            ),
            cell(&case.shown_result().unwrap_or_default()),
        ];
        if has_review_column {
            row.push(
                case.review_state
                    .map_or("not shown", ReviewState::name)
                    .to_owned(),
            );
        }
        row.push(answer);
        row
    });

    page.line("<section class=\"list\">\n<h2>List of cases</h2>");
    let mut columns = vec!["Case", "Occurred", "Recorded", "Model", "Result"];
    if has_review_column {
        columns.push("Review");
    }
    columns.push("Governed?");

    let label = format!("Show {}", count(selection.cases.len(), "case"));
    let label = (!is_layout_1(selection)).then_some(&*label);
    page.folded(label, |page| page.table("List of cases", &columns, rows));
    note_further_cases(page, selection.figures.all_cases, selection.cases.len());
    page.line("</section>");
}

pub(super) fn write_annexes(page: &mut Html, bundle: &Bundle) {
    let laws = (
        "unverified laws",
        "Regulatory requirements and supporting evidence",
        "The console counted the recorded evidence for each requirement. This does not determine \
         whether a regulation applies or whether the evidence is sufficient.",
        &bundle.unverified.laws,
    );
    let tables = (
        "unverified",
        "Further figures",
        "The console computed these tables from its replica of the ledger.",
        &bundle.unverified.tables,
    );

    for (class, title, remark, tables) in [laws, tables] {
        if tables.is_empty() {
            continue;
        }

        page.line(format_args!(
            "<section class=\"{class}\">\n<h2>{title} {}</h2>",
            page.stated()
        ));
        page.text("p class=\"quiet\"", remark);
        let is_folded = bundle.layout() != Layout::V1 && class == "unverified";
        page.folded(is_folded.then_some("Show the tables"), |page| {
            for table in tables {
                write_annex_table(page, table);
            }
        });
        page.line("</section>");
    }
}

/// Lists who issued the tokens of the report's actors, if the report states that.
pub(super) fn write_tokens(page: &mut Html, bundle: &Bundle) {
    if let Some(table) = &bundle.unverified.tokens {
        page.line("<section>\n<h2>Who could act under each name</h2>");
        write_annex_table(page, table);
        page.line("</section>");
    }
}

fn write_annex_table(page: &mut Html, table: &Table) {
    page.line(format_args!(
        "<h3>{} {}</h3>",
        Text(&table.title),
        page.stated()
    ));
    if !table.remark.is_empty() {
        page.text("p class=\"quiet\"", &table.remark);
    }

    let rows = table
        .rows
        .iter()
        .map(|row| row.iter().map(|text| cell(text)).collect());
    page.table(&table.title, &table.columns, rows);
}

/// A page names this flag even if it has no receipt, since whoever removes one renders the page again.
pub(super) fn required_flag(bundle: &Bundle) -> &'static str {
    if bundle.layout() >= Layout::V5 {
        " --require issued"
    } else {
        ""
    }
}

pub(super) fn write_verification(page: &mut Html, selection: &Selection<'_>, id: &str) {
    let completeness = if selection.adds_up() && selection.bundle.layout() < Layout::V4 {
        "the list of cases is complete, and that "
    } else {
        ""
    };
    let required = required_flag(selection.bundle);
    page.line(format_args!(
        "<section>\n<h2>Verify this report</h2>
<p>Anyone can write a page like this one, so reading it proves nothing. Get the ledger's trust \
policy and a verifier from a source that you trust. Then drop this file on \
<code>candor-verify.html</code>, or run <code>candor-audit verify FILE --trust POLICY{required}</code>. \
Use the file as you received it: a printout or a copy saved by a browser cannot be verified.</p>
<p>The verdict &quot;proved&quot; means that {completeness}this page \
follows from ledger entries that nobody has changed. It does not cover:</p>\n<ul>",
    ));
    for limit in limits(selection) {
        page.text("li", &limit);
    }

    page.line("</ul>");
    if !is_layout_1(selection) && selection.bundle.scope.person.is_some() {
        // A person is shown no hashes, but the page must still depend on all of its data.
        return page.line(format_args!("<div data-report=\"{id}\"></div>\n</section>"));
    }

    let checkpoint = &selection.entries.checkpoint;
    let sealed = format!(
        "{} entries, sealed {}",
        checkpoint.size,
        seconds(checkpoint.sealed)
    );

    let pseudonym = selection.bundle.scope.pseudonym.as_deref();
    let facts = [("Report ID", id), ("Checkpoint", &sealed)].into_iter();
    page.facts(facts.chain(pseudonym.map(|text| ("Pseudonym", text))));
    page.line("</section>");
}

impl Gap {
    /// Returns the reason as a clause.
    pub fn reason(self) -> &'static str {
        match self {
            Self::NoIndex => "no index service is configured",
            Self::Unavailable => "the index service gave no proof",
            Self::TooLarge => "the proof would be too large for one report",
            Self::Neighbours => "the proof would let its reader test guesses about other people",
            Self::NotRequested => "the report was requested without it",
            Self::OtherCases => "the proof would disclose cases outside the report's scope",
        }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.case {
            Some(case) => write!(f, "case {case}")?,
            None => f.write_str("decisions")?,
        }
        for case in &self.further_cases {
            write!(f, " and case {case}")?;
        }

        let conditions = [
            ("about", &self.person),
            ("by model", &self.model),
            ("version", &self.version),
            ("in category", &self.category),
            ("from", &self.since),
            ("through", &self.until),
        ];
        for (word, value) in conditions {
            if let Some(value) = value {
                write!(f, " {word} {value}")?;
            }
        }
        Ok(())
    }
}
