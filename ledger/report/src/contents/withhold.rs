//! Chooses the contents that a report on a person may carry.
//!
//! A content is disclosed whole or not at all, and a packed one discloses its bases. For each of the
//! others, the report states the texts that the person may see.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::contents::{Contents, DisclosedRecord};
use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::internal::ContentsExt as _;
use candor_ledger::internal::packing::Form;
use candor_ledger::verify::Finding;
use candor_records::record::credentials::{self, Certainty};
use candor_records::record::schema::{CaptureMethod, field};
use candor_records::record::view::Record;
use candor_records::transcript::response_words;
use candor_records::transcript::{
    self, Block, Part, Speaker, SystemPrompts, Transcript, Turn, has_more_than_messages,
};

use super::case::CaseContents;
use crate::bundle::{Content, StatedTexts, StatedTurn};

/// What a person is not given. A credential never is.
#[derive(Clone, Copy, Debug)]
pub struct Hidden {
    pub system_prompts: bool,
    /// The members of a request or a response beside its messages.
    pub settings: bool,
}

/// Like [`withhold_from_person`], which then hides the settings too.
///
/// # Errors
/// Fails if the records do not match the entries.
pub fn withhold(
    records: &mut Vec<DisclosedRecord>,
    opened: &Contents,
    entries: &[&Entry],
    hides_system_prompts: bool,
) -> Result<StatedTexts, Box<Finding>> {
    let hidden = Hidden {
        system_prompts: hides_system_prompts,
        settings: true,
    };
    withhold_from_person(records, opened, entries, hidden)
}

/// Removes from `records` what the reader of `entries` must not get, and returns the texts to show
/// in its place. `opened` has the contents of all the records.
///
/// # Errors
/// Fails if the records do not match the entries.
pub fn withhold_from_person(
    records: &mut Vec<DisclosedRecord>,
    opened: &Contents,
    entries: &[&Entry],
    hidden: Hidden,
) -> Result<StatedTexts, Box<Finding>> {
    let mut whole = CaseContents::new(entries, opened, StatedTexts::default());
    let transcript = whole.transcript.get_or_insert_default();
    let prompts = hidden
        .system_prompts
        .then(|| SystemPrompts::take_from(transcript));

    // All of a classifier's result is the person's answer.
    let records_of_calls = entries.iter().filter_map(|entry| Record::of(entry));
    let own_results: BTreeSet<_> = records_of_calls
        .filter(|call| {
            call.get(field::CAPTURE) == Some(CaptureMethod::Sdk) && call.has(field::FINGERPRINT)
        })
        .map(|call| call.entry.seq)
        .collect();

    let mut private = BTreeSet::new();
    let mut with_credentials = BTreeSet::new();
    for (seq, role, content) in opened.iter() {
        let bytes = content.to_bytes();
        let source = transcript::Content::new(role, content.media_type(), &bytes);
        // A conversation is shown as it was, so withholding its proof would hide nothing.
        let is_in_transcript = transcript.covers(seq, role);
        let least = if is_in_transcript {
            Certainty::Certain
        } else {
            Certainty::Likely
        };
        let has_credential = credentials::are_in_from(&bytes, least);
        if has_credential && is_in_transcript {
            with_credentials.insert(seq);
        }
        let has_settings = is_in_transcript
            && has_more_than_messages(source)
            && !(own_results.contains(&seq)
                && role == transcript::role::ANSWER
                && response_words::of(&bytes).is_none());
        if has_credential
            || (hidden.settings && has_settings)
            || prompts
                .as_ref()
                .is_some_and(|prompts| prompts.may_be_in(source))
        {
            private.insert((seq, role));
        }
    }
    transcript.keep_messages(|entry| hidden.settings || with_credentials.contains(&Seq(entry)));

    let by_seq: BTreeMap<_, _> = entries.iter().map(|entry| (entry.seq, *entry)).collect();
    let disclosable = find_disclosable(opened, &by_seq, &private);
    let mut affected = BTreeSet::new();
    for record in records.iter_mut() {
        let count = record.stored.len();
        record
            .stored
            .retain(|role, _| disclosable.contains(&(record.seq, role.as_str())));
        if record.stored.len() < count {
            affected.insert(record.seq);
        }
    }
    records.retain(|record| !record.stored.is_empty());

    let mut stated = StatedTexts::default();
    for seq in &affected {
        for content in whole.outside_transcript(*seq) {
            if !disclosable.contains(&(*seq, content.role.as_str())) {
                stated
                    .contents
                    .push(without_prompts(content, prompts.as_ref()));
            }
        }
    }

    let proved = Contents::open(records, |seq| by_seq.get(&seq).copied())?;
    let part = CaseContents::new(entries, &proved, stated.clone());
    let part_transcript = part.transcript.unwrap_or_default();
    stated.turns = missing_turns(
        &whole.transcript.unwrap_or_default(),
        &part_transcript,
        |seq| {
            affected.contains(&seq)
                && part
                    .left_out
                    .get(&seq)
                    .is_some_and(|roles| !roles.is_empty())
        },
    );
    Ok(stated)
}

fn find_disclosable<'c>(
    opened: &'c Contents,
    shown: &BTreeMap<Seq, &Entry>,
    private: &BTreeSet<(Seq, &str)>,
) -> BTreeSet<(Seq, &'c str)> {
    let mut disclosable = BTreeSet::new();
    for (seq, role, _) in opened.iter() {
        let record = shown.get(&seq).and_then(|entry| Record::of(entry));
        let Some(recorded) = record.and_then(|record| record.body.content.get(role)) else {
            continue;
        };
        if let (_, Form::Packed(Some(base))) = Form::parse(&recorded.media_type)
            && !disclosable.contains(&(base, role))
        {
            continue;
        }

        if !private.contains(&(seq, role)) {
            disclosable.insert((seq, role));
        }
    }
    disclosable
}

fn without_prompts(content: &Content, prompts: Option<&SystemPrompts>) -> Content {
    let cleaned = prompts.and_then(|prompts| prompts.remove_from(content.as_source()));
    let bytes = cleaned.as_ref().map_or(&*content.value.0, String::as_bytes);
    Content::new(
        Seq(content.seq),
        &content.role,
        &content.media_type,
        &credentials::mask_from(bytes, Certainty::Likely),
    )
}

/// Returns what the whole conversation has beyond its proved part. A record with a withheld content
/// is listed even if that adds nothing, as a retry's request does.
fn missing_turns(
    whole: &Transcript,
    proved: &Transcript,
    has_withheld: impl Fn(Seq) -> bool,
) -> Vec<StatedTurn> {
    let mut turns = BTreeMap::new();
    for entry in whole
        .sources
        .keys()
        .filter(|entry| has_withheld(Seq(**entry)))
    {
        turns.insert(*entry, missing_blocks(&Turn::empty(*entry), &[]));
    }

    let proved: BTreeMap<_, _> = proved
        .turns
        .iter()
        .map(|turn| (turn.entry, &*turn.blocks))
        .collect();
    for turn in &whole.turns {
        let missing = missing_blocks(turn, proved.get(&turn.entry).copied().unwrap_or_default());
        let mut blocks = missing.before.iter().chain(&missing.after);
        if has_withheld(Seq(turn.entry)) || blocks.any(|block| block.speaker != Speaker::Transcript)
        {
            turns.insert(turn.entry, missing);
        }
    }
    turns.into_values().collect()
}

fn missing_blocks(turn: &Turn, proved: &[Block]) -> StatedTurn {
    let mut before = Vec::new();
    let mut after = Vec::new();
    let mut side = &mut before;
    for block in &turn.blocks {
        if proved.contains(block) {
            side = &mut after;
        } else if let Some(results) = results_of_proved_call(block, proved) {
            side = &mut after;
            side.push(results);
        } else {
            side.push(block.clone());
        }
    }
    StatedTurn {
        entry: turn.entry,
        before,
        after,
    }
}

/// A tool's call is in a response, and its result in the next request, which may be withheld.
fn results_of_proved_call(block: &Block, proved: &[Block]) -> Option<Block> {
    let mut results = block.clone();
    let Part::Tool(tool) = &mut results.part else {
        return None;
    };
    let call = proved.iter().find_map(|block| match &block.part {
        Part::Tool(call)
            if call.id == tool.id && call.name == tool.name && call.arguments == tool.arguments =>
        {
            Some(call)
        }
        _ => None,
    })?;

    tool.arguments = None;
    tool.entries.clear();
    tool.results.retain(|result| !call.results.contains(result));
    results.speaker = Speaker::Tool;
    Some(results)
}
