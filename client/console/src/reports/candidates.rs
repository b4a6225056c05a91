//! Reads the words of a person's candidates: for the officer who reviews them, and for the report.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use candor_client::{AuditTrail, Candidate, Client, Story};
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_records::timeline::describe_content;
use candor_records::transcript::{Speaker, SystemPrompts, Transcript, excerpt, is_step};
use candor_records::view::Record;
use candor_report::contents::FURTHER_CALLS;

const EXCERPT_CHARS_MAX: usize = 240;

/// Fetches each case once, however many candidates it has.
pub(crate) struct CandidateReader<'c> {
    client: &'c Client,
    trails: BTreeMap<Subject, AuditTrail>,
}

impl<'c> CandidateReader<'c> {
    pub(crate) fn new(client: &'c Client) -> Self {
        Self {
            client,
            trails: BTreeMap::new(),
        }
    }

    /// Returns the start of the last message that a candidate's first call sent, or of its first note.
    pub(crate) async fn excerpt(&mut self, candidate: &Candidate) -> anyhow::Result<String> {
        let (transcript, story) = self.read(&candidate.subject, &[candidate.entry]).await?;
        let mut blocks = transcript.turns.iter().flat_map(|turn| &turn.blocks);
        let last = blocks.rfind(|block| matches!(block.speaker, Speaker::User | Speaker::Request));
        let note = || notes(&story).into_iter().next().map(|(_, _, text)| text);
        let text = last.map(|block| block.part.to_text()).or_else(note);
        Ok(excerpt(&text.unwrap_or_default(), EXCERPT_CHARS_MAX))
    }

    /// Returns the words of a candidate in another case. The report's proofs cannot cover that case,
    /// because no entry ties it to the person.
    pub(super) async fn table(
        &mut self,
        candidate: &Candidate,
    ) -> anyhow::Result<candor_report::Table> {
        let (transcript, story) = self.read(&candidate.subject, &candidate.entries).await?;
        let mut rows = Vec::new();
        for turn in &transcript.turns {
            for block in &turn.blocks {
                rows.push(vec![
                    turn.entry.to_string(),
                    block.heading(),
                    block.part.to_text(),
                ]);
            }
        }
        for (seq, label, text) in notes(&story) {
            rows.push(vec![seq.to_string(), label, text]);
        }

        let mut table = candor_report::Table::default();
        table.title = format!("{FURTHER_CALLS}, in {}", candidate.subject);
        "They name nobody. The report's author has added them.".clone_into(&mut table.remark);
        table.columns = ["Entry", "From", "Text"].map(str::to_owned).into();
        table.rows = rows;
        Ok(table)
    }

    /// Returns the transcript of some records of a case, without its system prompts, and their story.
    async fn read(&mut self, case: &Subject, seqs: &[Seq]) -> anyhow::Result<(Transcript, Story)> {
        let mut trail = match self.trails.entry(case.clone()) {
            Entry::Occupied(known) => known.get().clone(),
            Entry::Vacant(new) => new
                .insert(self.client.auditlog(&case.to_string()).await?)
                .clone(),
        };
        let seqs: BTreeSet<_> = seqs.iter().collect();
        trail
            .entries
            .retain(|event| seqs.contains(&event.entry.seq));

        let mut story = Story {
            trail,
            models: Vec::new(),
            results: Vec::new(),
            contents: BTreeMap::new(),
        };
        let mut transcript = self.client.read_transcript(&mut story, None, 0).await?;
        SystemPrompts::take_from(&mut transcript);
        transcript.keep_messages(|_| true);
        Ok((transcript, story))
    }
}

/// Returns the entry, label and text of each content that is no part of a call, such as a review's
/// reason. What a call has beside its messages is not disclosed.
fn notes(story: &Story) -> Vec<(Seq, String, String)> {
    let events = story.trail.entries.iter();
    let records = events.filter_map(|event| Record::of(&event.entry));
    let others = records.filter(|record| !is_step(*record));
    let seqs: BTreeSet<_> = others.map(|record| record.entry.seq).collect();

    let mut notes = Vec::new();
    for ((seq, role), content) in &story.contents {
        if seqs.contains(seq) {
            let texts = describe_content(role, &content.media_type, &content.value);
            notes.extend(texts.into_iter().map(|(label, text)| (*seq, label, text)));
        }
    }
    notes
}
