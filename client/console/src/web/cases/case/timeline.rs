//! A case's records, with what only a program needs folded away.

use askama::Template;
use candor_client::{Chapter, Story};
use candor_ledger::entry::Entry;
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_records::judge::timeline;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;

use super::trails::omitted_reads;
use crate::internal_records::is_internal;
use crate::web::page::frame::Frame;
use crate::web::page::unit::with_plain_times;

/// The chapters that are about something else than the case.
const BACKGROUND: [&str; 2] = ["Model lifecycle", "Cached model responses"];

const STEPS: &str = "Processing steps";

/// Words in the labels of technical details.
const TECHNICAL: [&str; 6] = [
    "captured",
    "digest",
    "fingerprint",
    "latency",
    "pseudonym",
    "tokens",
];

/// A run of this many hex digits is a hash.
const HASH_DIGITS_MIN: usize = 32;

/// Deeper steps are not indented further.
const DEPTH_MAX: usize = 5;

#[derive(Template)]
#[template(path = "timeline.html")]
pub(super) struct Timeline {
    sections: Vec<TimelineSection>,
    cached: Vec<CachedCall>,
    /// What the proofs of the entries show, and what they do not.
    verification: String,
}

/// A call whose answer is a cached output.
struct CachedCall {
    seq: Seq,
    fingerprint: String,
    is_hit: bool,
}

struct TimelineSection {
    heading: &'static str,
    is_folded: bool,
    steps: Vec<Step>,
}

struct Step {
    headline: String,
    time: String,
    seq: Seq,
    depth: usize,
    facts: Vec<(String, String)>,
    technical: Vec<(String, String)>,
}

impl Timeline {
    /// The page may also show the processing steps as a tree, and as a conversation.
    pub(super) fn from_story(story: &Story, has_tree: bool, has_conversation: bool) -> Self {
        let mut timeline = timeline::Timeline::default();
        let entries = story.trail.entries.iter().map(|event| &event.entry);
        timeline.entries = entries.filter(|entry| !is_internal(entry)).collect();
        timeline.models = story.models.iter().map(|event| &event.entry).collect();
        timeline.results = story.results.iter().map(|event| &event.entry).collect();
        for ((seq, role), content) in &story.contents {
            let typed_bytes = (content.media_type.as_str(), &*content.value);
            timeline.contents.insert((*seq, role.as_str()), typed_bytes);
        }

        let chapters = timeline.chapters_with_provenance();
        // The steps are all that some cases have.
        let starts_with_steps = chapters.first().is_some_and(|first| first.heading == STEPS);
        let shows_steps =
            !has_conversation && ((starts_with_steps && !has_tree) || !story.contents.is_empty());

        let section = |Chapter { heading, steps }| TimelineSection {
            heading,
            is_folded: BACKGROUND.contains(&heading) || (heading == STEPS && !shows_steps),
            steps: steps.iter().map(|step| Step::new(step, story)).collect(),
        };

        let mut verification = vec![story.verdict().trim().to_owned()];
        let omitted = omitted_reads(&story.trail);
        if omitted > 0 {
            verification.push(format!(
                "  The withheld events are {omitted} reads of contents, which an earlier view verified."
            ));
        }
        Self {
            sections: chapters.into_iter().map(section).collect(),
            cached: story
                .trail
                .entries
                .iter()
                .filter_map(|event| CachedCall::of(&event.entry))
                .collect(),
            verification: verification.join("\n"),
        }
    }

    /// Leaves out the steps of the entries that fail a test.
    pub(super) fn retain(&mut self, is_shown: impl Fn(Seq) -> bool) {
        self.cached.retain(|call| is_shown(call.seq));
        for section in &mut self.sections {
            section.steps.retain(|step| is_shown(step.seq));
        }
    }

    /// Returns the entry, the headline and the time of each step of a chapter.
    pub(super) fn headlines(&self, heading: &str) -> Vec<(Seq, &str, &str)> {
        self.sections
            .iter()
            .filter(|section| section.heading == heading)
            .flat_map(|section| &section.steps)
            .map(|step| (step.seq, &*step.headline, &*step.time))
            .collect()
    }
}

impl CachedCall {
    fn of(entry: &Entry) -> Option<Self> {
        let call = Record::of(entry)?;
        if !call.is_a(RecordKind::Inference) || call.has(field::CANDOR_UNCACHED) {
            return None;
        }
        Some(Self {
            seq: entry.seq,
            fingerprint: Fingerprint::parse(call.get(field::FINGERPRINT)?)
                .ok()?
                .to_hex(),
            is_hit: call.has(field::READ_SEQ),
        })
    }
}

impl Step {
    fn new(step: &candor_client::Step, story: &Story) -> Self {
        let frame = Frame::current();
        let escape_detail = |(label, value): &(String, String)| {
            let lines: Vec<_> = value
                .lines()
                .map(|line| escaped(line).to_string())
                .collect();
            let value = match label.as_str() {
                "recorded" | "recorded late" => with_plain_times(&lines.join("\n")),
                "recorded by" | "stated by" => frame.person(value),
                _ => lines.join("\n"),
            };
            (escaped(label).to_string(), value)
        };
        let details = step.details.iter().map(escape_detail);
        let (technical, facts) = details.partition(|(label, value)| is_technical(label, value));

        // A name that a record only states gets no displayed name.
        let events = &story.trail.entries;
        let own = events.binary_search_by_key(&step.seq, |event| event.entry.seq);
        let actor = own.ok().and_then(|at| Some(&events.get(at)?.entry.actor));
        let headline = match (actor, step.headline.split_once(' ')) {
            (Some(actor), Some((first, rest))) if first == actor => {
                format!("{} {}", frame.person(actor), escaped(rest))
            }
            _ => escaped(&step.headline).to_string(),
        };

        Self {
            headline,
            time: with_plain_times(&step.time),
            seq: step.seq,
            depth: step.depth.min(DEPTH_MAX),
            facts,
            technical,
        }
    }
}

fn is_technical(label: &str, value: &str) -> bool {
    let mut runs = value.split(|char: char| !char.is_ascii_hexdigit());
    let is_hash = !value.contains(' ') && runs.any(|run| run.len() >= HASH_DIGITS_MIN);
    is_hash
        || value.starts_with(['{', '['])
        || value.ends_with("stored encrypted outside the ledger")
        || TECHNICAL.iter().any(|word| label.contains(word))
}
