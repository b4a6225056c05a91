//! `candor record show`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::bail;
use candor_client::internal::find::Reader;
use candor_client::internal::{
    CaseSetExt as _, ClientExt as _, StoryExt as _, Verb, cases_to_export, cases_to_follow,
    cases_to_show, is_remark,
};
use candor_client::{Client, ErrorCode, Gap, Recorded, RevokedAnswer, Search, Story};
use candor_ledger::entry::{Body, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::rules::ID_FIELDS;
use candor_records::judge::mandate::Judgement;
use candor_records::record::privacy::encode_name;
use candor_records::record::schema::field::CANDOR_STRAY;
use candor_records::record::view::Record;
use candor_records::transcript::Transcript;
use clap::Args;
use serde_json::{Value, json};

use super::find::field;
use crate::common::anchors::{AnchorArgs, check_as_recipient};
use crate::common::error::Usage;
use crate::common::output::{Lines, Output, write_file};
use crate::common::session::{self, Connection};

/// Show a decision's timeline: model, inputs, result, reviews and outcomes.
///
/// The ID may also be that of a session, or of a call: the caller's `x-request-id`, the gateway's, the provider's,
/// the completion's `id`, or a trace ID. Every decision with such a call is shown.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor record show loan-17 --contents --html loan-17.html
  candor record show chatcmpl-9f2c --contents")]
pub(crate) struct Arguments {
    /// Decision ID, the ID of a call, or a subject: `decision:<id>` or `model:<name>/<version>`.
    #[arg(value_name = "ID")]
    subject: String,
    /// Also write an evidence file, which anyone can verify offline with `candor verify`.
    #[arg(long, value_name = "FILE")]
    evidence: Option<PathBuf>,
    /// Also write the timeline as a self-contained, printable HTML page, which `candor verify` checks.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Include the records' contents, with model calls as a conversation. The access is recorded in the ledger.
    #[arg(long)]
    contents: bool,
    /// Also show each request and response as it was stored, with complete system prompts.
    #[arg(long, requires = "contents")]
    raw: bool,
    /// Maximum number of decisions to show for the ID of a call.
    #[arg(long, default_value_t = 50, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    limit: u16,
    #[command(flatten)]
    anchors: AnchorArgs,
    #[command(flatten)]
    judge: crate::mandate::JudgeArgs,
    #[command(flatten)]
    connection: Connection,
}

/// A subject, with the conversation in its contents.
struct Timeline {
    story: Story,
    transcript: Transcript,
    readers: Vec<Reader>,
    judgement: Option<Judgement>,
}

/// The records that have an ID, newest first.
#[derive(Default)]
struct Matches {
    records: Vec<Recorded>,
    /// Their subjects, each once.
    subjects: Vec<Subject>,
    /// True if further subjects match.
    more: bool,
}

pub(super) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let (timelines, matches) = session::block_on(args.read_timelines(output))?;
    let Some(first) = timelines.first() else {
        bail!(
            "the ledger has no records about `{}`, and no call with that ID",
            escaped(&args.subject)
        );
    };

    args.write_files(first, &timelines)?;

    let mut text = Lines::default();
    let mut timelines_json = Vec::new();
    let mut matches_json = Vec::new();
    for record in &matches.records {
        let name = args.matching_field(record);
        // A session is stored only as a digest.
        let is_session =
            name == "trace_id" && field(record, name) != Some(encode_name(args.subject.trim()));
        let label = if is_session { "session" } else { name };
        let subject = record.entry.subject.to_string();
        let id = escaped(&args.subject);
        let seq = record.seq();
        text.push(format_args!(
            "{id} is the {label} of entry {seq} in {}",
            escaped(&subject)
        ));
        matches_json.push(json!({ "entry": seq.0, "field": name, "subject": subject }));
    }
    if matches.more {
        text.push("more decisions match, raise --limit to see them");
    }

    for (index, timeline) in timelines.iter().enumerate() {
        if index > 0 || !matches_json.is_empty() {
            text.push("");
        }
        let Timeline {
            story,
            transcript,
            readers,
            judgement,
        } = timeline;
        let mut fields = to_json(story)?;
        let mut timeline = story.text_with(transcript, args.raw);
        if let Some((judgement, fields)) = judgement.as_ref().zip(fields.as_object_mut()) {
            fields.insert("judgement".to_owned(), judgement.to_json());
            timeline = format!("{timeline}\n{judgement}");
        }
        text.push(timeline.trim_end_matches('\n'));
        add_readers(readers, &mut fields, &mut text);
        timelines_json.push(fields);
    }

    for stray in uncounted_strays(&timelines) {
        eprintln!(
            "warning: the {} in entry {} is outside its chat, so it can only worsen that verdict; if \
             it matters, the console offers to file or dismiss it",
            stray.body.kind, stray.entry.seq
        );
    }

    let mut fields = timelines_json.remove(0);
    if let Some(fields) = fields.as_object_mut() {
        fields.insert("matches".to_owned(), matches_json.into());
        fields.insert("other_timelines".to_owned(), timelines_json.into());
        fields.insert("more".to_owned(), matches.more.into());
    }
    output.print(fields, || text.into_text())
}

/// Returns the reviews and outcomes that are shown beside a chat, and that nobody has filed in it.
fn uncounted_strays(timelines: &[Timeline]) -> Vec<Record<'_>> {
    let cases = timelines.iter().map(|timeline| {
        let entries = timeline.story.trail.entries.iter();
        let records = entries.filter_map(|event| Record::of(&event.entry));
        records.collect::<Vec<_>>()
    });
    let (chats, strays): (Vec<_>, Vec<_>) =
        cases.partition(|records| records.iter().any(|record| record.is_model_use()));
    if chats.is_empty() {
        return Vec::new();
    }

    let copies = chats.iter().flatten();
    let filed: Vec<_> = copies.filter_map(|copy| copy.get(CANDOR_STRAY)).collect();
    let mut strays = strays.concat();
    strays.retain(|stray| is_remark(&stray.body.kind) && !filed.contains(&stray.entry.seq.0));
    strays
}

impl Arguments {
    /// Returns the timeline of the subject with this ID, if there is one, and then those of the
    /// decisions that have a call with it.
    async fn read_timelines(&self, output: Output) -> anyhow::Result<(Vec<Timeline>, Matches)> {
        let id = self.subject.trim();
        let is_subject = id.starts_with("decision:") || id.starts_with("model:");
        let named_subject = match candor_records::parse_subject(id) {
            Err(error) if is_subject || id.is_empty() => return Err(Usage(error).into()),
            parsed => parsed.ok(),
        };

        let client = self.connection.client()?;
        let wants_files = self.evidence.is_some() || self.html.is_some();
        let mut subjects = Vec::new();
        if let Some(subject) = &named_subject {
            subjects = self.subjects_of(&client, subject, wants_files).await?;
        }

        let mut matches = Matches::default();
        if !is_subject && (!wants_files || subjects.is_empty()) {
            matches = self.find_matches(&client, id, subjects.is_empty()).await?;
            let is_other = |subject: &Subject| Some(subject) != named_subject.as_ref();
            matches.subjects.retain(is_other);
            matches.records.retain(|item| is_other(&item.entry.subject));
        }
        if wants_files && (matches.subjects.len() > 1 || matches.more) {
            let subjects = matches.subjects.iter().map(ToString::to_string);
            bail!(
                "--evidence and --html need one decision, but `{}` matches several; pass one of: {}",
                escaped(id),
                escaped(&subjects.collect::<Vec<_>>().join(", "))
            );
        }

        // A subject without records may still have a hold, or cached results.
        if subjects.is_empty() {
            subjects.extend(named_subject);
        }
        for subject in &matches.subjects {
            if !subjects.contains(subject) {
                subjects.push(subject.clone());
            }
        }

        let mut timelines = Vec::new();
        for subject in &subjects {
            timelines.extend(self.read_timeline(&client, subject, output).await?);
        }

        let trails: Vec<_> = timelines
            .iter()
            .map(|timeline| &timeline.story.trail)
            .collect();
        let (further, named) = cases_to_show(&client, &trails).await?;
        for id in further {
            if self.html.is_some() {
                eprintln!(
                    "warning: a page has only one case, so this lacks the reviews and outcomes \
                     under `{}`; `candor evidence` includes them",
                    escaped(&id)
                );
            } else if !wants_files {
                timelines.extend(
                    self.read_timeline(&client, &Subject::Decision(id), output)
                        .await?,
                );
            }
        }
        for id in named {
            eprintln!("warning: this does not cover {}", Gap::RelatedCase(id));
        }
        Ok((timelines, matches))
    }

    /// Returns the cases that an ID stands for, up to `--limit`.
    async fn subjects_of(
        &self,
        client: &Client,
        subject: &Subject,
        wants_files: bool,
    ) -> anyhow::Result<Vec<Subject>> {
        let mut set = client.cases_of(subject).await?;
        if matches!(subject, Subject::Decision(_)) && (wants_files || set.members().is_empty()) {
            for gap in client.flush_gateways().await? {
                eprintln!("warning: this does not cover {gap}");
            }
            set = client.cases_of(subject).await?;
        }

        if !wants_files || set.members().is_empty() {
            let ids = cases_to_follow(&set, Verb::Show).into_iter();
            return Ok(ids.take(self.limit.into()).collect());
        }

        if self.html.is_some() {
            set.ensure_single()?;
        }
        let mut cases = cases_to_export(client, Verb::Evidence, subject).await?;
        for gap in cases.left_out {
            eprintln!("warning: the file does not cover {gap}");
        }
        if self.html.is_some() {
            cases.further.clear();
        }
        let trails = std::iter::once(cases.first).chain(cases.further);
        Ok(trails.map(|trail| trail.subject).collect())
    }

    /// Finds the records of the calls with this ID, for up to `--limit` subjects.
    async fn find_matches(
        &self,
        client: &Client,
        id: &str,
        falls_back_to_trace: bool,
    ) -> anyhow::Result<Matches> {
        let mut page = client.find_by_id(id).await?;
        if page.entries.is_empty() && falls_back_to_trace {
            let search = Search {
                trace_id: Some(id.to_owned()),
                ..Search::default()
            };
            page = client.find_records(&search).await?;
        }

        let mut matches = Matches::default();
        loop {
            let is_record = |item: &Recorded| matches!(item.entry.body, Body::RecordAdd(_));
            for item in page.entries.into_iter().filter(is_record) {
                if !matches.subjects.contains(&item.entry.subject) {
                    if matches.subjects.len() == usize::from(self.limit) {
                        matches.more = true;
                        return Ok(matches);
                    }
                    matches.subjects.push(item.entry.subject.clone());
                }
                matches.records.push(item);
            }

            match page.next {
                Some(next) => page = client.find_more(&next).await?,
                None => return Ok(matches),
            }
        }
    }

    /// Returns the name of the field in which a record has the requested ID.
    fn matching_field(&self, record: &Recorded) -> &'static str {
        let id = Some(encode_name(self.subject.trim()));
        ID_FIELDS
            .into_iter()
            .find(|name| field(record, name) == id)
            .unwrap_or("trace_id")
    }

    /// Returns `None` if the ledger has nothing about the subject.
    async fn read_timeline(
        &self,
        client: &Client,
        subject: &Subject,
        output: Output,
    ) -> anyhow::Result<Option<Timeline>> {
        // JSON has every content in full, but of a stream only the text.
        let reads_at_once = self.contents && output == Output::Json && !self.raw;
        let mut story = match client.story(subject, reads_at_once).await {
            Err(error) if error.error_code() == Some(ErrorCode::UnknownFingerprint) => {
                return Ok(None);
            }
            story => story?,
        };
        if story.trail.entries.is_empty() && story.results.is_empty() {
            return Ok(None);
        }

        let raw_len_max = if self.raw { usize::MAX } else { 0 };
        let transcript = if self.contents && !reads_at_once {
            client
                .read_transcript(&mut story, None, raw_len_max)
                .await?
        } else {
            story.transcript()
        };
        let readers = client.readers(&story.trail).await?;
        Ok(Some(Timeline {
            judgement: self.judge.judge(client, &story).await?,
            story,
            transcript,
            readers,
        }))
    }

    /// Writes the files of `--evidence` and `--html`.
    fn write_files(&self, first: &Timeline, all: &[Timeline]) -> anyhow::Result<()> {
        if self.evidence.is_none() && self.html.is_none() {
            return Ok(());
        }

        let Timeline {
            story, transcript, ..
        } = first;
        let further = all.iter().skip(1).map(|other| other.story.trail.clone());
        let trails = (story.trail.clone(), further.collect());
        let set = session::block_on(async {
            let client = self.connection.client()?;
            let set = self.anchors.prove_all(&client, trails, false).await?;
            check_as_recipient(&client, &set.render())?;
            Ok(set)
        })?;

        if let Some(path) = &self.evidence {
            write_file(path, set.render().as_bytes())?;
            eprintln!("wrote {}; verify it with `candor verify`", path.display());
        }

        if let Some(path) = &self.html {
            let mut file = set.first().clone();
            if self.contents {
                let export = async {
                    let client = self.connection.client()?;
                    let trails = (story.trail.clone(), Vec::new());
                    self.anchors.prove_all(&client, trails, true).await
                };
                match session::block_on(export) {
                    Ok(with_contents) => file = with_contents.first().clone(),
                    Err(error) => eprintln!("warning: the page will not be proved: {error:#}"),
                }
            }
            write_file(
                path,
                story.page_with_transcript(&file, transcript)?.as_bytes(),
            )?;
            eprintln!("wrote {}", path.display());
        }
        Ok(())
    }
}

fn add_readers(readers: &[Reader], fields: &mut Value, text: &mut Lines) {
    let mut list = Vec::new();
    for Reader {
        actor, how, last, ..
    } in readers
    {
        text.push(format_args!(
            "{} {how} the contents, last at {}",
            escaped(actor),
            candor_records::judge::timeline::seconds(*last)
        ));
        list.push(json!({ "actor": actor, "how": how, "last": last.to_string() }));
    }
    if let Some(fields) = fields.as_object_mut() {
        fields.insert("readers".to_owned(), list.into());
    }
}

fn to_json(timeline: &Story) -> anyhow::Result<Value> {
    let json = |line: &Vec<u8>| serde_json::from_slice::<Value>(line);
    let events = timeline.trail.entries.iter().map(|event| json(&event.line));
    let models = timeline.model_events().map(|event| json(&event.line));
    let results = timeline.results.iter().map(|event| json(&event.line));
    let contents = timeline.contents.iter().map(|((seq, role), content)| {
        json!({
            "entry": seq.0,
            "role": role,
            "media_type": content.media_type,
            "text": std::str::from_utf8(&content.value).ok(),
            "len": content.value.len(),
        })
    });

    let fields = json!({
        "subject": timeline.trail.subject.to_string(),
        "summary": timeline.case().to_json(&timeline.approvals()),
        "events": events.collect::<Result<Vec<_>, _>>()?,
        "models": models.collect::<Result<Vec<_>, _>>()?,
        "results": results.collect::<Result<Vec<_>, _>>()?,
        "revoked": timeline.revoked.iter().map(RevokedAnswer::to_json).collect::<Vec<_>>(),
        "contents": contents.collect::<Vec<_>>(),
    });
    Ok(fields)
}
