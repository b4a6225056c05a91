//! Reads what a report adds to a case beside its entries: contents, and a file of evidence.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;
use candor_client::{AnchorOptions, Client, Story};
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_report::{Content, evidence_file_name, later_change_warning};

use super::{ReportArgs, explanations, person};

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
    // Contents about other people must not even be read.
    let reads_all = wanted.contents && args.filter.person.is_none();
    let mut story = read_story(client, id, reads_all).await?;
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

    if wanted.contents && !reads_all {
        person::read_contents(client, &mut story).await?;
    }
    for ((seq, role), content) in &story.contents {
        details.contents_len += content.value.len();
        details.contents.push(Content::new(
            *seq,
            role,
            &content.media_type,
            &content.value,
        ));
    }
    details.explained = explanations::read(&story).collect();
    Ok(details)
}

async fn read_story(client: &Client, id: &str, with_contents: bool) -> anyhow::Result<Story> {
    let subject = Subject::Decision(id.to_owned());
    if with_contents {
        return Ok(client.story(&subject, true).await?);
    }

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
