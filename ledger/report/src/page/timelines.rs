//! The parts of a report that tell what happened: cases and approvals.

use std::collections::BTreeSet;

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::internal::base64;
use candor_ledger::rules::roles::{Role, RoleEntry, Roles};
use candor_records::judge::mandate::{Judgement, Question, Vocabulary};
use candor_records::judge::timeline::{
    Step, Timeline, describe_content_under, missing_chapters, seconds,
};
use candor_records::record::layout::Layout;
use candor_records::transcript::{Captions, Transcript};

use super::html::{Badge, Html, Text, cell};
use super::transcript::{TranscriptView, download_attributes};
use super::words::without_digests;
use crate::bundle::Content;
use crate::cases::{Case, DETAILED_MAX, Selection};
use crate::contents::CaseContents;

/// The characters of a case's ID that a file name keeps.
const FILE_NAME_CHARS_MAX: usize = 60;

/// The notice on a case of which a person's report withholds records.
pub(super) const SHOWN_IN_PART: &str = "This case is shown only in part. Its other records concern \
     other people, or nothing states whom they concern.";

const NOT_IN_FILE: &str = "A raw request or response that has no link here is not in this file.";

/// The deepest indentation of a step.
const DEPTH_MAX: usize = 5;

/// Returns the name of a case's evidence file. Different IDs can have the same letters, so it ends
/// with the position of the case's first entry.
pub fn evidence_file_name(id: &str, first: Option<Seq>) -> String {
    let letters = id.chars().take(FILE_NAME_CHARS_MAX).map(|char| {
        if char.is_ascii_alphanumeric() {
            char
        } else {
            '-'
        }
    });
    format!(
        "{}-{}.json",
        letters.collect::<String>(),
        first.unwrap_or_default()
    )
}

pub(super) fn write_cases(page: &mut Html, selection: &Selection<'_>) {
    if selection.cases.len() > DETAILED_MAX {
        page.line(format_args!(
            "<p class=\"notice\">The {DETAILED_MAX} most recent cases are shown in detail. The \
             list at the end has the others too, and the file has their entries.</p>"
        ));
    }
    for (case, number) in selection.cases.iter().zip(1..=DETAILED_MAX) {
        write_case_section(page, selection, case, number);
    }
}

/// Like [`write_cases`], with each timeline folded away.
pub(super) fn write_folded_cases(page: &mut Html, selection: &Selection<'_>) {
    page.line("<section class=\"timelines\">\n<h2>Cases in detail</h2>");
    let more = if selection.bundle.has_case_file() {
        " It has those of a few cases, beginning with any violations.".to_owned()
    } else if selection.cases.len() > selection.detailed_max() {
        format!(
            " It has those of {DETAILED_MAX} cases, beginning with any violations. The list at the \
             end has the others too, and the file has their entries."
        )
    } else {
        String::new()
    };
    let remark = format!("The timelines are in the file, and are not printed.{more}");
    page.text("p class=\"quiet\"", &remark);

    for (case, number) in selection.cases.iter().zip(1..=selection.detailed_max()) {
        page.folded(Some(case.id), |page| {
            write_case_section(page, selection, case, number);
        });
    }
    page.line("</section>");
}

fn write_case_section(page: &mut Html, selection: &Selection<'_>, case: &Case<'_>, number: usize) {
    page.line(format_args!(
        "<section class=\"case\" id=\"case-{number}\">"
    ));
    write_case(page, selection, case);
    page.line("</section>");
}

fn write_case(page: &mut Html, selection: &Selection<'_>, case: &Case<'_>) {
    let bundle = selection.bundle;
    page.text("h2", &format!("Case {}", case.id));
    let is_shared = bundle.withheld.cases.contains(case.id);
    if is_shared && case.layout >= Layout::V4 {
        page.text("p class=\"notice\"", SHOWN_IN_PART);
    } else if is_shared {
        page.line(
            "<p class=\"notice\">This case also concerns other people. Only the records that name \
             this person are shown.</p>",
        );
    }

    super::cache::write_notices(page, selection, case);

    // A report on a person or on one case has it on its first pages.
    if !page.is_plain && !selection.leads_with_its_case() {
        write_conversation(page, &case.contents, &case.entries, case.layout);
    }

    let mut timeline = Timeline::default();
    timeline.layout = bundle.layout();
    timeline.entries.clone_from(&case.entries);
    timeline.results.clone_from(&case.results);
    let missing = write_chapters(page, &timeline, "h3", |seq| {
        case.contents.outside_transcript(seq)
    });
    if !is_shared {
        write_not_evidenced(page, &missing, "h3");
    }

    if case.governed().is_some() {
        page.text("h3", "Was it within what was approved?");
    }
    if let Some(judgement) = &case.judgement {
        write_judgement(page, judgement);
    } else if let Some(judgement) = &case.trial_judgement {
        page.text("h3", "Was this trial within what was approved?");
        write_judgement(page, judgement);
    } else if case.has_withheld_approval && case.layout >= Layout::V5 {
        page.line(
            "<p>The model's approval and the roles of staff are left out, so this file cannot show \
             the answer. The console's own answer is under &quot;Further figures&quot;.</p>",
        );
    } else if case.has_withheld_approval {
        page.line(
            "<p>The model's approval names staff and is left out, so this file cannot show the \
             answer. The console's own answer is under &quot;Further figures&quot;.</p>",
        );
    }

    if !page.is_plain {
        write_download_link(page, selection, case);
    }
}

pub(super) fn write_conversation(
    page: &mut Html,
    contents: &CaseContents,
    entries: &[&Entry],
    layout: Layout,
) {
    let Some(transcript) = &contents.transcript else {
        return;
    };
    let raw = |seq, role: &str| {
        let mut own = contents.by_record.get(&seq)?.iter();
        Some(&*own.find(|content| content.role == role)?.value.0)
    };
    if layout < Layout::V4 {
        page.line(format_args!("<h3>Conversation {}</h3>", page.stated()));
        return write_transcript(page, transcript, entries, raw, NOT_IN_FILE);
    }

    page.text("h3", "Conversation");
    let mut blocks = transcript.turns.iter().flat_map(|turn| &turn.blocks);
    if blocks.any(|block| block.is_unproved) {
        let mark = if page.has_receipt {
            format!("Stated by {}", page.operator)
        } else {
            "Not verified".to_owned()
        };
        let party = if layout >= Layout::V6 {
            "operator"
        } else {
            "sender"
        };
        let notice = format!(
            "The parts marked \"{mark}\" are the {party}'s word. Their proof needs \
             the whole stored request or response, which can have a system prompt or another \
             person's words."
        );
        page.text("p class=\"quiet\"", &notice);
    }
    let unlinked =
        "Only the first raw requests and responses have links. The file has all of them.";
    write_transcript(page, transcript, entries, raw, unlinked);
}

/// Adds a transcript, with a download for each content that `raw` has, and a remark if it lacks one.
fn write_transcript<'c>(
    page: &mut Html,
    transcript: &Transcript,
    entries: &[&Entry],
    raw: impl Fn(Seq, &str) -> Option<&'c [u8]>,
    remark: &str,
) {
    let link = |entry, role: &str| {
        Some(download_attributes(
            &format!("entry-{entry}"),
            raw(Seq(entry), role)?,
        ))
    };
    TranscriptView::new(
        transcript,
        Captions::under(page.layout, entries),
        str::to_owned,
        &link,
    )
    .write(page);

    let is_attached = |(entry, roles): (&u64, &BTreeSet<String>)| {
        roles.iter().all(|role| raw(Seq(*entry), role).is_some())
    };
    if !transcript.sources.iter().all(is_attached) {
        page.text("p class=\"quiet\"", remark);
    }
}

pub(super) fn write_download_link(page: &mut Html, selection: &Selection<'_>, case: &Case<'_>) {
    if let Some(evidence) = selection.bundle.unverified.attachments.get(case.id) {
        let file = evidence_file_name(case.id, case.entries.first().map(|entry| entry.seq));
        page.line(format_args!(
            "<p class=\"download\"><a download=\"{file}\" href=\"data:application/json;base64,{}\">\
             Download the evidence for this case alone: {file}</a></p>",
            base64(evidence.as_bytes())
        ));
    }
}

/// Renders a conversation and its timeline, for a page that is no report.
pub(crate) fn case_html(timeline: &Timeline<'_>, transcript: &Transcript) -> String {
    let mut page = Html::default();
    if !transcript.turns.is_empty() {
        page.text("h2", "Conversation");
        write_transcript(
            &mut page,
            transcript,
            &timeline.entries,
            |seq, role| timeline.contents.get(&(seq, role)).map(|(_, bytes)| *bytes),
            NOT_IN_FILE,
        );
    }

    let mut timeline = timeline.clone();
    timeline
        .contents
        .retain(|(seq, role), _| !transcript.covers(*seq, role));
    let missing = write_chapters(&mut page, &timeline, "h2", |_| Vec::new());
    write_not_evidenced(&mut page, &missing, "h2");
    page.markup
}

/// Adds the chapters of a timeline, and returns a notice for each that is missing.
pub(super) fn write_chapters<'c>(
    page: &mut Html,
    timeline: &Timeline<'_>,
    heading_tag: &str,
    contents: impl Fn(Seq) -> Vec<&'c Content>,
) -> Vec<&'static str> {
    let chapters = timeline.chapters_with_provenance();
    let mut seen = BTreeSet::new();
    for chapter in &chapters {
        page.text(heading_tag, chapter.heading);
        for step in &chapter.steps {
            // A review that a decision states is a second step of the same entry.
            let is_repeated = !seen.insert(step.seq) && timeline.layout >= Layout::V3;
            let contents = if is_repeated {
                Vec::new()
            } else {
                contents(step.seq)
            };
            write_step(page, step, &contents, timeline.layout);
        }
    }
    missing_chapters(&chapters)
}

pub(super) fn write_not_evidenced(page: &mut Html, missing: &[&str], heading_tag: &str) {
    if !missing.is_empty() {
        page.text(heading_tag, "Not evidenced");
        page.text("p", &missing.join(" "));
    }
}

fn write_step(page: &mut Html, step: &Step, contents: &[&Content], layout: Layout) {
    let depth = step.depth.min(DEPTH_MAX);
    page.line(format_args!("<div class=\"step\" data-depth=\"{depth}\">"));
    let headline = display_text(page, &step.headline);
    page.text("p class=\"what\"", &headline);
    page.text(
        "p class=\"quiet\"",
        &format!("{}, entry {}", step.time, step.seq),
    );

    if !step.details.is_empty() {
        write_details(page, &step.details);
    }

    for contents in contents.chunk_by(|previous, next| previous.is_proved == next.is_proved) {
        if contents.iter().all(|content| content.is_proved) {
            page.line("<div><p>Contents</p>");
        } else {
            page.line(format_args!(
                "<div class=\"unverified\"><p>Contents {}</p>",
                page.stated()
            ));
        }
        let describe = |content: &&Content| {
            describe_content_under(layout, &content.role, &content.media_type, &content.value.0)
        };
        let described: Vec<_> = contents.iter().flat_map(describe).collect();
        write_contents(page, &described);
        if page.has_full_contents {
            write_binary_links(page, contents);
        }
        page.line("</div>");
    }
    page.line("</div>");
}

/// Adds the labels and values of decrypted contents.
pub(super) fn write_contents(page: &mut Html, contents: &[(String, String)]) {
    if !page.has_full_contents {
        return write_details(page, contents);
    }
    page.facts(contents.iter().map(|(label, value)| (&**label, &**value)));
}

/// Adds a link to each content that is not text. The fixed media type keeps browsers from running it.
fn write_binary_links(page: &mut Html, contents: &[&Content]) {
    for content in contents {
        if std::str::from_utf8(&content.value.0).is_err() {
            page.line(format_args!(
                "<p class=\"download\"><a download=\"entry-{}.bin\" \
                 href=\"data:application/octet-stream;base64,{}\">Download: {}</a></p>",
                content.seq,
                base64(&content.value.0),
                Text(&content.role)
            ));
        }
    }
}

/// Adds the labels and values of a record.
fn write_details(page: &mut Html, details: &[(String, String)]) {
    let is_count = |label: &str| label.contains("tokens") || label == "provider usage";
    let is_technical = |(label, value): &&(String, String)| {
        is_count(label) || (!value.contains(' ') && without_digests(value) != *value)
    };

    let visible: Vec<_> = details
        .iter()
        .filter(|detail| !(page.is_plain && is_technical(detail)))
        .map(|(label, value)| (label.as_str(), display_text(page, value)))
        .collect();
    page.facts(
        visible
            .iter()
            .map(|(label, value)| (*label, value.as_str())),
    );
}

fn display_text(page: &Html, text: &str) -> String {
    if page.is_plain {
        without_digests(text)
    } else {
        text.to_owned()
    }
}

fn write_judgement(page: &mut Html, judgement: &Judgement) {
    page.line("<dl class=\"judgement\">");
    let governed = Badge(judgement.rating());
    page.line(format_args!("<dt>Governed?</dt><dd>{governed}</dd>"));

    for question in Question::ALL {
        let answer = judgement.rating_of(question);
        page.line(format_args!("<dt>{question}</dt><dd>"));
        if question.is_binding() {
            page.line(Badge(answer));
        } else {
            page.line(format_args!("<b class=\"badge\">{answer}</b>"));
        }

        for finding in judgement
            .findings
            .iter()
            .filter(|finding| finding.question == question)
        {
            // The reason of a rating that is no answer begins with its name.
            let text = if finding.rating() == answer || finding.rating() != finding.answer.into() {
                finding.to_string()
            } else {
                format!("{}, {finding}", finding.answer)
            };
            page.text("p", &text);
        }
        page.line("</dd>");
    }
    page.line("</dl>");
}

/// Lists the events of the models, which the judgements cite by entry.
pub(super) fn write_approvals(page: &mut Html, selection: &Selection<'_>) {
    let mut timeline = Timeline::default();
    timeline.layout = selection.bundle.layout();
    timeline.models = selection.lifecycles.values().flatten().copied().collect();
    let others = selection.other_versions.values().flatten().copied();
    timeline
        .models
        .extend(others.filter(|entry| Vocabulary::of(entry).is_some()));
    let chapters = timeline.chapters_with_provenance();
    if chapters.is_empty() {
        return;
    }

    page.line("<section>\n<h2>Approvals and mandates</h2>");
    let approvers = selection.bundle.approvers.as_ref();
    let remark = match approvers.map(|actors| actors.iter().cloned().collect::<Vec<_>>()) {
        None => "The console has no list of the actors who may approve.".to_owned(),
        Some(actors) if actors.is_empty() => {
            "The console accepts none of these approvers.".to_owned()
        }
        Some(actors) => format!(
            "The console accepts the approvals of: {}.",
            actors.join(", ")
        ),
    };
    let roles = Roles::of(selection.roles.iter().copied());
    if !roles.names_anybody(Role::Approve) {
        page.text("p class=\"quiet\"", &remark);
    } else if approvers.is_some() {
        let remark = format!("{remark} That applies until the role \"approve\" was first granted.");
        page.text("p class=\"quiet\"", &remark);
    }
    if !selection.bundle.scope.is_period() {
        page.line("<p class=\"quiet\">This file cannot rule out later events of these models.</p>");
    }
    write_roles(page, selection, &roles);

    let is_folded = selection.bundle.layout() != Layout::V1;
    page.folded(
        is_folded.then_some("Show the history of the models"),
        |page| {
            for step in chapters.iter().flat_map(|chapter| &chapter.steps) {
                write_step(page, step, &[], selection.bundle.layout());
            }
        },
    );
    page.line("</section>");
}

/// Lists who held each role, and who granted it.
fn write_roles(page: &mut Html, selection: &Selection<'_>, roles: &Roles) {
    if roles.is_empty() {
        return;
    }

    let describe = |entry: &RoleEntry| cell(&format!("{} by {}", seconds(entry.time), entry.actor));
    let rows = roles.tenures().into_iter().map(|tenure| {
        vec![
            tenure.role.to_string(),
            cell(tenure.holder),
            describe(tenure.granted),
            tenure.revoked.map_or_else(|| "no".to_owned(), describe),
        ]
    });
    page.text("h3", "Roles");
    page.table("Roles", &["Role", "Holder", "Granted", "Revoked"], rows);
    if !selection.bundle.scope.is_period() {
        page.line("<p class=\"quiet\">This file cannot rule out later changes of roles.</p>");
    }
}

/// Lists the entries that name the person and belong to no case, such as cached responses.
pub(super) fn write_other_entries(page: &mut Html, selection: &Selection<'_>) {
    let scope = &selection.bundle.scope;
    let is_other = |entry: &&Entry| {
        !matches!(entry.subject, Subject::Decision(_)) && scope.is_own(entry) == Some(true)
    };
    let rows = selection.own_entries().filter(is_other).map(|entry| {
        let seq = entry.seq.to_string();
        let subject = entry.subject.to_string();
        vec![
            seq,
            seconds(entry.time),
            entry.op().to_string(),
            cell(&display_text(page, &subject)),
        ]
    });
    let rows: Vec<_> = rows.collect();
    if !rows.is_empty() {
        let title = "Other entries about this person";
        page.line(format_args!("<section>\n<h2>{}</h2>", Text(title)));
        page.table(title, &["Entry", "Recorded", "Operation", "Subject"], rows);
        page.line("</section>");
    }
}
