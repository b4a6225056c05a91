//! Derives the conversation and the other contents of one case.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::contents::Contents;
use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::internal::packing::Dependencies;
use candor_records::transcript::{
    self, Block, Builder, RAW_LEN_MAX, Speaker, Transcript, Turn, role,
};

use super::counts::ContentCounts;
use crate::bundle::{Content, Packed, StatedTexts, StatedTurn};
use crate::subject::session_of;

/// The contents of a case, as a page shows them.
#[derive(Default)]
pub(crate) struct CaseContents {
    pub(crate) transcript: Option<Transcript>,
    /// The contents outside the transcript, and as many of the others as a page links to.
    pub(crate) by_record: BTreeMap<Seq, Vec<Content>>,
    /// The contents that are neither erased nor shown.
    pub(super) left_out: BTreeMap<Seq, BTreeSet<String>>,
    /// The entry that erased each content, by its record and role.
    pub(super) erased: BTreeMap<(Seq, String), Seq>,
    /// The IDs of the sessions that its calls provably have.
    pub(crate) sessions: BTreeSet<String>,
    counts: ContentCounts,
}

impl CaseContents {
    pub(crate) fn new(entries: &[&Entry], proved: &Contents, stated: StatedTexts) -> Self {
        let sessions = entries.iter().filter_map(|entry| session_of(entry, proved));
        let mut case = Self {
            sessions: sessions.collect(),
            ..Self::default()
        };
        let dependencies = Dependencies::new(entries.iter().copied());
        let erasures = dependencies.erasures();
        let mut left_out = Vec::new();
        for (seq, role) in dependencies.contents() {
            if proved.get(seq, role).is_some() {
                case.counts.proved += 1;
            } else if let Some(erasure) = erasures.get(&(seq, role)) {
                case.erased.insert((seq, role.to_owned()), *erasure);
            } else {
                case.left_out
                    .entry(seq)
                    .or_default()
                    .insert(role.to_owned());
                left_out.push((seq, role));
            }
        }

        for content in stated.contents {
            case.add_stated_content(content);
        }
        if case.counts.proved == 0 && stated.turns.is_empty() {
            return case;
        }

        let mut builder = Builder::new(entries);
        for (seq, role) in left_out {
            builder.leave_out(seq, role);
        }
        case.add_proved(&mut builder, proved);
        if !stated.turns.is_empty() || !builder.transcript().sources.is_empty() {
            case.transcript = Some(case.merge(&builder, stated.turns));
        }
        case
    }

    /// Takes the finished transcript that a report of layout 3 has.
    pub(crate) fn set_stated_transcript(&mut self, transcript: &Transcript) {
        for turn in &transcript.turns {
            let has_raw = self.by_record.contains_key(&Seq(turn.entry));
            let others = self.left_out.remove(&Seq(turn.entry)).unwrap_or_default();
            self.counts.unproved += others.len().max(usize::from(!has_raw));
        }
        self.transcript = Some(transcript.clone());
    }

    pub(crate) fn counts(&self) -> ContentCounts {
        ContentCounts {
            left_out: self.left_out.values().map(BTreeSet::len).sum(),
            erased: self.erased.len(),
            ..self.counts
        }
    }

    /// Returns a record's contents, except those that the conversation shows.
    pub(crate) fn outside_transcript(&self, seq: Seq) -> Vec<&Content> {
        let mut contents: Vec<_> = self.by_record.get(&seq).into_iter().flatten().collect();
        if let Some(transcript) = &self.transcript {
            contents.retain(|content| !transcript.covers(seq, &content.role));
        }
        contents
    }

    fn add_stated_content(&mut self, content: Content) {
        let seq = Seq(content.seq);
        if let Some(roles) = self.left_out.get_mut(&seq) {
            roles.remove(&content.role);
        }
        self.counts.unproved += 1;
        self.by_record.entry(seq).or_default().push(content);
    }

    /// Rebuilds one record at a time, because the requests of a long conversation may not fit in
    /// memory together.
    fn add_proved(&mut self, builder: &mut Builder<'_>, proved: &Contents) {
        let mut raw_len = 0_usize;
        for record in builder.records() {
            let seq = record.entry.seq;
            let rebuild = |role: &String| {
                let content = proved.get(seq, role)?;
                Some(Content {
                    seq: seq.0,
                    role: role.clone(),
                    media_type: content.media_type().to_owned(),
                    value: Packed(content.to_bytes()),
                    is_proved: true,
                })
            };
            let mut contents: Vec<_> = record.body.content.keys().filter_map(rebuild).collect();
            let sources: Vec<_> = contents.iter().map(Content::as_source).collect();
            builder.add(record, &sources);

            // No stated text may pass for a content that is proved.
            let shown = self.by_record.entry(seq).or_default();
            shown.retain(|stated| proved.get(seq, &stated.role).is_none());

            let len = contents.iter().map(|content| content.value.0.len()).sum();
            raw_len = raw_len.saturating_add(len);
            if raw_len >= RAW_LEN_MAX {
                contents.retain(|content| !builder.transcript().covers(seq, &content.role));
            }
            shown.append(&mut contents);
        }
    }

    /// Puts stated blocks around the proved ones, which they can neither hide nor reorder.
    fn merge(&mut self, builder: &Builder<'_>, stated: Vec<StatedTurn>) -> Transcript {
        let mut transcript = builder.transcript().clone();
        let mut turns: BTreeMap<_, _> = transcript
            .turns
            .drain(..)
            .map(|turn| (turn.entry, turn))
            .collect();

        for StatedTurn {
            entry,
            mut before,
            mut after,
        } in stated
        {
            let withheld = self.left_out.remove(&Seq(entry)).unwrap_or_default();
            self.counts.unproved += withheld.len().max(1);
            for block in before.iter_mut().chain(&mut after) {
                block.is_unproved = true;
            }

            let turn = turns.entry(entry).or_insert_with(|| Turn::empty(entry));
            if !before.is_empty() {
                // The marks say so already.
                let mut remarks = vec![Block::left_out(role::REQUEST)];
                if before
                    .iter()
                    .any(|block| block.speaker == Speaker::Assistant && !block.is_from_history)
                {
                    remarks.push(Block::left_out(role::ANSWER));
                }
                turn.blocks.retain(|block| !remarks.contains(block));
            }
            turn.blocks.splice(..0, before);
            turn.blocks.append(&mut after);
        }

        for record in builder.records() {
            transcript.turns.extend(turns.remove(&record.entry.seq.0));
        }
        transcript
    }
}

impl Content {
    pub(super) fn as_source(&self) -> transcript::Content<'_> {
        transcript::Content::new(&self.role, &self.media_type, &self.value.0)
    }
}

impl StatedTexts {
    /// States a whole conversation, for a page that has no proof of it.
    pub fn of(transcript: &Transcript, mut contents: Vec<Content>) -> Self {
        contents.retain(|content| !transcript.covers(Seq(content.seq), &content.role));
        let turns = transcript.turns.iter().map(|turn| StatedTurn {
            entry: turn.entry,
            before: turn.blocks.clone(),
            after: Vec::new(),
        });
        Self {
            contents,
            turns: turns.collect(),
        }
    }
}
