//! Reads what a report adds to a case beside its entries: contents, and a file of evidence.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;
use candor_client::{AnchorOptions, Client, Story};
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_records::transcript::{self, RAW_LEN_MAX, SystemPrompts, Transcript};
use candor_report::{Content, evidence_file_name, later_change_warning};

use super::{Disclosure, ReportArgs, explanations, person};

/// The additions to one case that the report's file gets.
#[derive(Clone, Copy)]
pub(super) struct Wanted {
    pub(super) attachment: bool,
    pub(super) contents: bool,
}

/// The additions to a case.
#[derive(Default)]
pub(super) struct CaseDetails {
    /// The case's ID with its evidence file.
    pub(super) attachment: Option<(String, String)>,
    pub(super) contents: Vec<Content>,
    /// The case's ID with its conversation.
    pub(super) transcript: Option<(String, Transcript)>,
    /// The size of the contents in bytes.
    pub(super) contents_len: usize,
    /// The records in whose contents an explanation was found.
    pub(super) explained: Vec<Seq>,
    /// Tells the sender of an override or a retraction among the withheld entries.
    pub(super) warning: Option<String>,
}

/// Fetches one case, and writes its evidence file if requested.
pub(super) async fn fetch(
    client: &Client,
    args: &ReportArgs,
    id: &str,
    wanted: Wanted,
) -> anyhow::Result<CaseDetails> {
    let mut story = read_story(client, id).await?;
    let mut details = CaseDetails::default();

    let entries: Vec<_> = story
        .trail
        .entries
        .iter()
        .map(|event| &event.entry)
        .collect();
    let withheld = args.filter.withheld(&entries);
    let shown = entries
        .iter()
        .map(|entry| entry.seq)
        .filter(|seq| !withheld.contains(seq))
        .collect();
    details.warning = later_change_warning(&entries, &shown);
    story
        .trail
        .entries
        .retain(|event| shown.contains(&event.entry.seq));

    if wanted.attachment || args.evidence.is_some() {
        let evidence = if withheld.is_empty() {
            story.trail.evidence(&[])?
        } else {
            person::evidence(&story)?
        };
        let file = client
            .anchor_evidence(evidence, &AnchorOptions::default())
            .await?
            .render();
        if let Some(folder) = &args.evidence {
            write(
                folder,
                &evidence_file_name(id, shown.first().copied()),
                &file,
            )?;
        }
        details.attachment = wanted.attachment.then(|| (id.to_owned(), file));
    }

    // The entries about other people are gone by now, so their contents are not even read.
    if wanted.contents {
        details.add_contents(client, args, id, &mut story).await?;
    }
    Ok(details)
}

impl CaseDetails {
    async fn add_contents(
        &mut self,
        client: &Client,
        args: &ReportArgs,
        id: &str,
        story: &mut Story,
    ) -> anyhow::Result<()> {
        // A raw request has the system prompt, and some responses repeat it.
        let withholds =
            args.filter.person.is_some() && !args.disclose.contains(&Disclosure::SystemPrompts);
        let raw_len_max = if withholds { 0 } else { RAW_LEN_MAX };
        let mut transcript = client.read_transcript(story, None, raw_len_max).await?;
        let prompts = withholds.then(|| SystemPrompts::take_from(&mut transcript));

        for ((seq, role), content) in &story.contents {
            let original = transcript::Content::new(role, &content.media_type, &content.value);
            let cleaned = prompts
                .as_ref()
                .and_then(|prompts| prompts.remove_from(original));
            let bytes = cleaned.as_ref().map_or(&*content.value, String::as_bytes);
            self.contents_len += bytes.len();
            self.contents
                .push(Content::new(*seq, role, &content.media_type, bytes));
        }

        if !transcript.turns.is_empty() {
            self.contents_len += serde_json::to_vec(&transcript)?.len();
            self.transcript = Some((id.to_owned(), transcript));
        }
        self.explained = explanations::read(story).collect();
        Ok(())
    }
}

async fn read_story(client: &Client, id: &str) -> anyhow::Result<Story> {
    let subject = Subject::Decision(id.to_owned());
    Ok(Story {
        trail: client.auditlog(&subject.to_string()).await?,
        models: Vec::new(),
        results: Vec::new(),
        contents: BTreeMap::new(),
    })
}

fn write(folder: &Path, name: &str, evidence: &str) -> anyhow::Result<()> {
    let path = folder.join(name);
    let write = || {
        std::fs::create_dir_all(folder)?;
        std::fs::write(&path, evidence)
    };
    write().with_context(|| format!("cannot write `{}`", path.display()))
}
