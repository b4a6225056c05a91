//! Reads the words of a person's candidates: for the officer who reviews them, and for the report.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use candor_client::internal::ClientExt as _;
use candor_client::{AuditTrail, Candidate, Client, Story};
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_records::judge::timeline::describe_content;
use candor_records::record::names;
use candor_records::record::schema::RecordKind;
use candor_records::record::view::{Record, seconds, value_text};
use candor_records::transcript::{Speaker, SystemPrompts, Transcript, excerpt, is_step};
use candor_report::contents::FURTHER_CALLS;

const EXCERPT_CHARS_MAX: usize = 240;

/// The cells of a table's row, with its entry.
type Row = (Seq, Vec<String>);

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
        let note = || {
            notes(&story, &transcript)
                .into_iter()
                .next()
                .map(|(_, _, text)| text)
        };
        let text = last.map(|block| block.part.to_text()).or_else(note);
        Ok(excerpt(&text.unwrap_or_default(), EXCERPT_CHARS_MAX))
    }

    /// Returns the words of a candidate in another case. The report's proofs cannot cover that case,
    /// because no entry ties it to the person.
    pub(super) async fn table(
        &mut self,
        candidate: &Candidate,
    ) -> anyhow::Result<candor_report::Table> {
        let rows = self.words(&candidate.subject, &candidate.entries).await?;
        let remark = "Their entries do not name the person. The report's author has added them.";
        Ok(table_of(&candidate.subject, remark, rows))
    }

    /// Returns the records of another case that an ID ties to the person, with or without their words.
    pub(super) async fn linked_table(
        &mut self,
        case: &Subject,
        entries: &[candor_ledger::entry::Entry],
        reads_contents: bool,
    ) -> anyhow::Result<candor_report::Table> {
        let records = entries.iter().filter_map(Record::of);
        let describe = |record: Record<'_>| {
            let seq = record.entry.seq;
            (
                seq,
                vec![
                    seq.to_string(),
                    "Record".to_owned(),
                    describe_record(record),
                ],
            )
        };
        let mut rows: Vec<_> = records.map(describe).collect();
        if reads_contents {
            let seqs: Vec<_> = entries.iter().map(|entry| entry.seq).collect();
            rows.extend(self.words(case, &seqs).await?);
        }

        rows.sort_by_key(|(seq, _)| *seq);
        let remark = "They name nobody, but an ID ties them to the person's records.";
        Ok(table_of(case, remark, rows))
    }

    /// Returns a row for each text of some records.
    async fn words(&mut self, case: &Subject, seqs: &[Seq]) -> anyhow::Result<Vec<Row>> {
        let (transcript, story) = self.read(case, seqs).await?;
        let mut rows = Vec::new();
        for turn in &transcript.turns {
            for block in &turn.blocks {
                let cells = vec![
                    turn.entry.to_string(),
                    block.heading(),
                    block.part.to_text(),
                ];
                rows.push((Seq(turn.entry), cells));
            }
        }
        for (seq, label, text) in notes(&story, &transcript) {
            rows.push((seq, vec![seq.to_string(), label, text]));
        }
        Ok(rows)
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
            revoked: Vec::new(),
            contents: BTreeMap::new(),
        };
        let mut transcript = self.client.read_transcript(&mut story, None, 0).await?;
        SystemPrompts::take_from(&mut transcript);
        transcript.keep_messages(|_| true);
        Ok((transcript, story))
    }
}

fn table_of(case: &Subject, remark: &str, rows: Vec<Row>) -> candor_report::Table {
    let mut table = candor_report::Table::default();
    table.title = format!("{FURTHER_CALLS}, in {case}");
    remark.clone_into(&mut table.remark);
    table.columns = ["Entry", "From", "Text"].map(str::to_owned).into();
    table.rows = rows.into_iter().map(|(_, cells)| cells).collect();
    table
}

/// Says what kind of record it is, of which model or with which result, and when.
fn describe_record(record: Record<'_>) -> String {
    let fields = ["model", "tool", "action", "prediction"].into_iter();
    let values = fields.filter_map(|name| record.field(name)).map(value_text);
    let mut parts = vec![record.body.kind.replace('_', " ")];
    parts.extend(values.map(|value| names::display(&value).into_owned()));
    parts.push(seconds(record.occurred()));
    parts.join(", ")
}

/// Returns the entry, label and text of each content that is no part of a call, such as a review's
/// reason or an uploaded file. What a call has beside its messages is not disclosed.
fn notes(story: &Story, transcript: &Transcript) -> Vec<(Seq, String, String)> {
    let events = story.trail.entries.iter();
    let records = events.filter_map(|event| Record::of(&event.entry));
    let is_upload = |record: &Record<'_>| {
        record.is_a(RecordKind::ApiCall) && !transcript.sources.contains_key(&record.entry.seq.0)
    };
    let others = records.filter(|record| !is_step(*record) || is_upload(record));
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
