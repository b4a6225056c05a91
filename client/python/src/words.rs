//! Reads the words of a case, and searches all cases for a phrase.

use std::collections::BTreeMap;

use candor_client::internal::find::{PhraseSearch, RecordFilter};
use candor_client::internal::{ClientExt as _, Verb, cases_to_export};
use candor_client::{Client, Error};
use candor_ledger::entry::Subject;
use candor_ledger::internal::base64;
use candor_records::judge::timeline::describe_content;
use candor_records::record::names::display_subject;
use candor_records::transcript::{Block, Caption, Captions, Part};
use candor_records::value::phrase::Phrase;

use crate::errors::field_error;

/// A text's subject, entry, label and words, and the bytes of a file in base64.
type RawText = (String, u64, String, String, Option<String>);

/// A hit's subject, entry, role and excerpt.
type RawHit = (String, u64, String, String);

/// The hits, the number of searched records, those of the others by reason, and whether older
/// records remain.
type RawSearch = (Vec<RawHit>, usize, BTreeMap<&'static str, usize>, bool);

/// Returns the texts of the cases that an ID stands for, and a warning for each gateway whose calls
/// may be missing.
pub(crate) async fn transcript(
    client: &Client,
    id: &str,
) -> Result<(Vec<RawText>, Vec<String>), Error> {
    let (subject, gaps) = client.subject_after_flush(id).await?;
    let cases = cases_to_export(client, Verb::Report, &subject).await?;

    let mut texts = Vec::new();
    for trail in [cases.first].into_iter().chain(cases.further) {
        texts.extend(texts_of(client, &trail.subject).await?);
    }
    let warnings = gaps
        .iter()
        .chain(&cases.left_out)
        .map(|gap| format!("the transcript does not cover {gap}"));
    Ok((texts, warnings.collect()))
}

/// Returns a case's conversation, and then its other contents.
async fn texts_of(client: &Client, subject: &Subject) -> Result<Vec<RawText>, Error> {
    let mut story = client.story(subject, false).await?;
    let transcript = client.read_transcript(&mut story, None, 0).await?;
    let events = story.trail.entries.iter();
    let entries: Vec<_> = events.map(|event| &event.entry).collect();
    let captions = Captions::new(&entries);

    let mut texts = Vec::new();
    let mut push = |entry, label, text, data| {
        texts.push((subject.to_string(), entry, label, text, data));
    };
    for turn in &transcript.turns {
        for (label, part) in turn.blocks.iter().flat_map(Block::labelled_parts) {
            let text = part.to_text();
            match part {
                Part::File { base64, .. } => push(turn.entry, label, text, Some(base64)),
                _ => push(turn.entry, label, text, None),
            }
        }
        if let Some(note) = captions.get(turn.entry).and_then(Caption::note) {
            push(turn.entry, "Note".to_owned(), note, None);
        }
    }

    for ((seq, role), content) in &story.contents {
        let is_text = str::from_utf8(&content.value).is_ok();
        for (label, text) in describe_content(role, &content.media_type, &content.value) {
            push(
                seq.0,
                label,
                text,
                (!is_text).then(|| base64(&content.value)),
            );
        }
    }
    Ok(texts)
}

pub(crate) async fn find_phrase(
    client: &Client,
    phrase: &str,
    mut filter: RecordFilter,
    limit: usize,
) -> Result<RawSearch, Error> {
    let phrase = Phrase::parse(phrase).map_err(|problem| field_error("phrase", problem))?;
    client.await_committed().await?;
    if !filter.has_name() {
        filter.known_kinds = client.recent_kinds().await?;
    }

    let mut search = PhraseSearch::start(client, phrase, &filter, usize::MAX, limit).await?;
    while search.advance().await? {}

    let report = search.report();
    let mut hits = Vec::new();
    for (hit, excerpt) in client.read_excerpts(&report.hits).await? {
        let excerpt = format!("{}{}{}", excerpt.before, excerpt.matched, excerpt.after);
        hits.push((display_subject(&hit.subject), hit.seq.0, hit.role, excerpt));
    }

    let not_searched = report.not_searched.iter();
    let not_searched = not_searched.map(|(reason, count)| (reason.as_str(), *count));
    let has_more = report.unsearched_before.is_some();
    Ok((hits, report.searched, not_searched.collect(), has_more))
}
