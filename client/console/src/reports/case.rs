//! Reads what a report adds to a case beside its entries: contents, and a file of evidence.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;
use candor_client::{AnchorOptions, Client, Story};
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_report::{Content, evidence_file_name};

use super::{ReportArgs, explanations, person};

/// The additions to a case that is shown in detail.
pub(super) struct CaseDetails {
    pub(super) id: String,
    pub(super) evidence: String,
    pub(super) contents: Vec<Content>,
    /// The records in whose contents an explanation was found.
    pub(super) explained: Vec<Seq>,
}

/// Fetches one case and writes its evidence file if requested. Returns the details only if they are
/// shown.
pub(super) async fn fetch(
    client: &Client,
    args: &ReportArgs,
    id: &str,
    is_detailed: bool,
) -> anyhow::Result<Option<CaseDetails>> {
    let (story, evidence) = read_story_and_evidence(client, args, id, args.contents && is_detailed)
        .await
        .with_context(|| format!("case `{id}`"))?;
    if let Some(folder) = &args.evidence {
        let first = story.trail.entries.first().map(|event| event.entry.seq);
        write(folder, &evidence_file_name(id, first), &evidence)?;
    }

    if !is_detailed {
        return Ok(None);
    }

    let contents = story
        .contents
        .iter()
        .map(|((seq, role), content)| Content::new(*seq, role, &content.media_type, &content.value))
        .collect();
    Ok(Some(CaseDetails {
        id: id.to_owned(),
        evidence,
        contents,
        explained: explanations::read(&story).collect(),
    }))
}

/// Returns a case without its withheld entries, and the text of its evidence file.
async fn read_story_and_evidence(
    client: &Client,
    args: &ReportArgs,
    id: &str,
    with_contents: bool,
) -> anyhow::Result<(Story, String)> {
    let subject = Subject::Decision(id.to_owned());
    // Contents about other people must not even be read.
    let reads_all = with_contents && args.filter.person.is_none();
    let mut story = if reads_all {
        client.story(&subject, true).await?
    } else {
        Story {
            trail: client.auditlog(&subject.to_string()).await?,
            models: Vec::new(),
            results: Vec::new(),
            contents: BTreeMap::new(),
        }
    };

    let entries: Vec<_> = story
        .trail
        .entries
        .iter()
        .map(|event| &event.entry)
        .collect();
    let withheld = args.filter.withheld(&entries);
    let evidence = if withheld.is_empty() {
        story.trail.evidence(&[])?
    } else {
        let entries = &mut story.trail.entries;
        entries.retain(|event| !withheld.contains(&event.entry.seq));
        person::evidence(&story)?
    };
    if with_contents && !reads_all {
        person::read_contents(client, &mut story).await?;
    }

    let options = AnchorOptions::default();
    let file = client.anchor_evidence(evidence, &options).await?;
    Ok((story, file.render()))
}

fn write(folder: &Path, name: &str, evidence: &str) -> anyhow::Result<()> {
    let path = folder.join(name);
    let write = || {
        std::fs::create_dir_all(folder)?;
        std::fs::write(&path, evidence)
    };
    write().with_context(|| format!("cannot write `{}`", path.display()))
}
