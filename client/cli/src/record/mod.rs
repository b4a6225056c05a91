//! `candor record`: what callers say about decisions, and `candor erase`.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use candor_client::{ChangeOptions, Client, NewRecord, Recorded, Search};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Body, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::shown::shown;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::common::entry_status::{recorded_json, recorded_text};
use crate::common::error::Usage;
use crate::common::output::{Lines, Output, write_file};
use crate::common::session::{self, Connection};

mod import;
mod table;

/// Record decisions and what belongs to them, find them again, and tell their stories.
#[derive(Subcommand)]
pub(crate) enum Command {
    Add(AddArgs),
    Find(FindArgs),
    Import(import::Arguments),
    Read(ReadArgs),
    Show(ShowArgs),
}

/// Add one record about a decision or a model.
///
/// What a record says stands in the ledger for ever: names, numbers and digests, never free text. Texts such as a
/// prompt, an answer or a reason are its contents: they are encrypted, lie beside the ledger, and can be erased.
#[derive(Args)]
pub(crate) struct AddArgs {
    /// The decision's id, or a subject: `decision:<id>` or `model:<name>/<version>`.
    subject: String,
    /// What kind of record it is: `inference`, `decision`, `tool`, `review`, `outcome`, `model`, `access`, `hold`, or your own.
    #[arg(long, default_value = "decision")]
    kind: String,
    /// The schema that it follows. Default: `candor.<kind>/1`.
    #[arg(long)]
    schema: Option<String>,
    /// What it says, as a JSON object in a file, or `-` for standard input.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// One more thing that it says, such as `--say outcome=approved`; repeatable. Whole numbers, `true` and `false`
    /// are taken as such.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    say: Vec<(String, String)>,
    /// A file that belongs to it, by its role, such as `--content prompt=prompt.txt`; repeatable.
    #[arg(long, value_name = "ROLE=FILE", value_parser = pair)]
    content: Vec<(String, String)>,
    #[command(flatten)]
    connection: Connection,
}

/// Find records by what they name, the newest first.
#[derive(Args)]
pub(crate) struct FindArgs {
    /// The decision's id.
    #[arg(long)]
    decision: Option<String>,
    /// The trace that they belong to.
    #[arg(long, value_name = "ID")]
    trace: Option<String>,
    /// The person concerned, by the name that was recorded.
    #[arg(long)]
    person: Option<String>,
    /// The model's name.
    #[arg(long)]
    model: Option<String>,
    /// The model's version.
    #[arg(long, requires = "model")]
    model_version: Option<String>,
    /// Who recorded them.
    #[arg(long)]
    actor: Option<String>,
    /// The kind of the record.
    #[arg(long)]
    kind: Option<String>,
    /// At most so many.
    #[arg(long, default_value_t = 50)]
    limit: usize,
    #[command(flatten)]
    connection: Connection,
}

/// Read one content of a record. That you read it is recorded first.
#[derive(Args)]
pub(crate) struct ReadArgs {
    /// The record's number in the ledger, as `find` and `show` print it.
    entry: u64,
    /// The role of the content, such as `prompt`.
    role: String,
    /// Where to write it. Default: standard output.
    #[arg(long, short = 'o', value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

/// Tell the whole story of a decision: what was decided, by which model, on what, who looked at it, what followed.
#[derive(Args)]
pub(crate) struct ShowArgs {
    /// The decision's id, or a subject.
    subject: String,
    /// Also write a file with which anyone can check the story offline: `candor-audit verify FILE`.
    #[arg(long, value_name = "FILE")]
    evidence: Option<PathBuf>,
    /// Also write it as a page for people: one file that any browser shows and prints, with the evidence in it.
    #[arg(long, value_name = "FILE")]
    page: Option<PathBuf>,
    /// Also read the texts that belong to it. That you read them is recorded.
    #[arg(long)]
    contents: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Erase the contents of a decision's records, or an output, from every node. It cannot be taken back.
///
/// What was recorded stays, and so do its proofs; only the bytes are gone. Older backups still have them.
#[derive(Args)]
pub(crate) struct EraseArgs {
    /// The decision's id, or a subject: of a computation, its newest output is erased.
    subject: String,
    /// Only the contents with this role; repeatable. Default: all of them.
    #[arg(long)]
    role: Vec<String>,
    /// Why, as one word such as `gdpr-17`. It stands in the ledger for ever.
    #[arg(long)]
    reason: String,
    /// Who approved it, as one word. It stands in the ledger for ever.
    #[arg(long)]
    approver: String,
    #[command(flatten)]
    connection: Connection,
}

pub(crate) fn run(command: &Command, output: Output) -> anyhow::Result<ExitCode> {
    match command {
        Command::Add(args) => add(args, output),
        Command::Find(args) => find(args, output),
        Command::Import(args) => import::run(args, output),
        Command::Read(args) => read(args, output),
        Command::Show(args) => show(args, output),
    }
}

fn add(args: &AddArgs, output: Output) -> anyhow::Result<ExitCode> {
    let text = match &args.json {
        None => "{}".to_owned(),
        Some(path) if path.as_os_str() == "-" => {
            std::io::read_to_string(std::io::stdin()).context("cannot read standard input")?
        }
        Some(path) => session::text_of(path)?,
    };
    let mut said: serde_json::Value =
        serde_json::from_str(&text).map_err(|problem| Usage(format!("--json: {problem}")))?;
    let Some(members) = said.as_object_mut() else {
        return Err(Usage("--json: want an object, `{…}`".to_owned()).into());
    };
    for (name, value) in &args.say {
        let value = match value.parse::<i64>() {
            Ok(number) if number.to_string() == *value => number.into(),
            _ if value == "true" || value == "false" => (value == "true").into(),
            _ => value.as_str().into(),
        };
        members.insert(name.clone(), value);
    }
    let schema = match &args.schema {
        Some(schema) => schema.clone(),
        None => format!("candor.{}/1", args.kind),
    };
    let subject = subject(&args.subject)?;
    let mut record = NewRecord::new(subject, &args.kind, &schema, &said.to_string())?;
    for (role, path) in &args.content {
        let value = std::fs::read(path).with_context(|| format!("cannot read `{path}`"))?;
        let media_type = match std::str::from_utf8(&value) {
            Ok(_) => "text/plain; charset=utf-8",
            Err(_) => "application/octet-stream",
        };
        record = record.with(role, media_type, value);
    }
    let recorded = session::block_on(async {
        let client = args.connection.client()?;
        Ok(client.add_record(record, ChangeOptions::default()).await?)
    })?;
    output.print(recorded_json(&recorded), || {
        format!(
            "recorded   {}\n{}",
            recorded.entry.subject,
            recorded_text(&recorded)
        )
    })
}

fn find(args: &FindArgs, output: Output) -> anyhow::Result<ExitCode> {
    let search = Search {
        decision: args.decision.clone(),
        trace_id: args.trace.clone(),
        person: args.person.clone(),
        model: args.model.clone(),
        model_version: args.model_version.clone(),
        actor: args.actor.clone(),
        kind: args.kind.clone(),
    };
    if search == Search::default() {
        let want = "--decision, --trace, --person, --model, --actor or --kind";
        return Err(Usage(format!("say what to look for: {want}")).into());
    }
    let (found, more, size) = session::block_on(async {
        let client = args.connection.client()?;
        let mut page = client.find_records(&search).await?;
        let size = page.checkpoint.as_ref().map(|under| under.size());
        let mut found = std::mem::take(&mut page.entries);
        while found.len() <= args.limit
            && let Some(next) = page.next.take()
        {
            page = client.find_more(&next).await?;
            found.append(&mut page.entries);
        }
        let more = found.len() > args.limit || page.next.is_some();
        found.truncate(args.limit);
        Ok((found, more, size))
    })?;
    let entries: Result<Vec<serde_json::Value>, _> = found
        .iter()
        .map(|one| serde_json::from_slice(&one.line))
        .collect();
    let size_text = size.map_or("no checkpoint yet".to_owned(), |size| {
        format!("as of the checkpoint of {size} entries")
    });
    let fields = json!({ "entries": entries?, "more": more, "size": size.map(|size| size.0) });
    output.print(fields, || {
        let mut text = Lines::default();
        for one in &found {
            text.push(line(one));
        }
        let end = if more { ", and there are more" } else { "" };
        text.push(format_args!("{} found, {size_text}{end}", found.len()));
        text.into_text()
    })
}

/// An entry that was found: when, what kind, about what, by whom.
fn line(found: &Recorded) -> String {
    let entry = &found.entry;
    let kind = match &entry.body {
        Body::RecordAdd(record) => record.kind.clone(),
        _ => "result".to_owned(),
    };
    let time = entry.time.to_string();
    let time = time.split('.').next().unwrap_or(&time);
    format!(
        "{time}Z {:<10} {}  by {}  entry {}",
        shown(&kind).to_string(),
        shown(&entry.subject.to_string()),
        shown(&entry.actor),
        entry.seq
    )
}

fn read(args: &ReadArgs, output: Output) -> anyhow::Result<ExitCode> {
    let content = session::block_on(async {
        let client = args.connection.client()?;
        Ok(client.read_content(Seq(args.entry), &args.role).await?)
    })?;
    let fields = json!({
        "entry": args.entry,
        "role": args.role,
        "media_type": content.media_type,
        "text": std::str::from_utf8(&content.value).ok(),
        "len": content.value.len(),
    });
    output.give(&content.value, args.out.as_deref(), fields, || {
        format!(
            "{} bytes, {}",
            content.value.len(),
            shown(&content.media_type)
        )
    })
}

fn show(args: &ShowArgs, output: Output) -> anyhow::Result<ExitCode> {
    let subject = subject(&args.subject)?;
    let story = session::block_on(async {
        let client = args.connection.client()?;
        Ok(client.story(&subject, args.contents).await?)
    })?;
    if let Some(path) = &args.evidence {
        write_file(path, story.trail.evidence(&[])?.render().as_bytes())?;
        eprintln!(
            "wrote {}: check it with `candor audit verify`",
            path.display()
        );
    }
    if let Some(path) = &args.page {
        write_file(path, story.page()?.as_bytes())?;
        eprintln!("wrote {}", path.display());
    }
    let json = |line: &Vec<u8>| serde_json::from_slice::<serde_json::Value>(line);
    let events = story.trail.entries.iter().map(|event| json(&event.line));
    let models = story.models.iter().map(|event| json(&event.line));
    let results = story.results.iter().map(|event| json(&event.line));
    let contents = story.contents.iter().map(|((seq, role), content)| {
        json!({ "entry": seq.0, "role": role, "media_type": content.media_type,
                "text": std::str::from_utf8(&content.value).ok(), "len": content.value.len() })
    });
    let fields = json!({
        "subject": subject.to_string(),
        "events": events.collect::<Result<Vec<_>, _>>()?,
        "models": models.collect::<Result<Vec<_>, _>>()?,
        "results": results.collect::<Result<Vec<_>, _>>()?,
        "contents": contents.collect::<Vec<_>>(),
    });
    output.print(fields, || story.to_string())
}

/// `candor erase`
pub(crate) fn erase(args: &EraseArgs, output: Output) -> anyhow::Result<ExitCode> {
    let erased = session::block_on(async {
        let client = args.connection.client()?;
        let subject = match subject(&args.subject) {
            Ok(subject) => subject,
            Err(_) => client.subject(&args.subject).await?,
        };
        let mut erased = Vec::new();
        for (what, digest) in to_erase(&client, &subject, &args.role).await? {
            let options = ChangeOptions::default();
            let made = client.erase(&subject, digest, &args.reason, &args.approver, options);
            erased.push((what, digest, made.await?));
        }
        Ok(erased)
    })?;
    let fields = erased.iter().map(|(what, digest, made)| {
        json!({ "what": what, "digest": TaggedDigest::sha3(*digest).to_string(),
                "entry": recorded_json(made) })
    });
    let fields = json!({ "erased": fields.collect::<Vec<_>>() });
    output.print(fields, || {
        let mut text = Lines::default();
        for (what, _, made) in &erased {
            text.push(format_args!("erased     {what}\n{}", recorded_text(made)));
        }
        text.into_text()
    })
}

/// What it is to the subject, and its SHA3-256.
async fn to_erase(
    client: &Client,
    subject: &Subject,
    roles: &[String],
) -> anyhow::Result<Vec<(String, [u8; 32])>> {
    let trail = client.auditlog(&subject.to_string()).await?;
    if let Some(hold) = trail.hold() {
        bail!(
            "`{subject}` is on hold since {} (entry {}), so its texts must be kept. To lift the hold, record it: \
             `candor record add {subject} --kind hold --say action=lift --say approver=NAME`",
            hold.entry.time,
            hold.entry.seq
        );
    }
    let mut found = Vec::new();
    for event in &trail.entries {
        let Body::RecordAdd(record) = &event.entry.body else {
            continue;
        };
        for (role, content) in &record.content {
            // The key goes with the last of what it opens.
            if roles.is_empty() || roles.contains(role) {
                let what = format!("{} of entry {}", shown(role), event.entry.seq);
                found.push((what, content.digest));
            }
        }
    }
    if let Some((event, write)) = trail.newest_write() {
        let what = format!("the output of entry {}", event.entry.seq);
        found.push((what, write.output_hash));
    }
    let is_gone = |digest: &[u8; 32]| {
        let mut entries = trail.entries.iter();
        entries.any(|event| matches!(&event.entry.body, Body::Erase(e) if e.digest == *digest))
    };
    found.retain(|(_, digest)| !is_gone(digest));
    if found.is_empty() {
        bail!("nothing is left to erase of `{subject}`");
    }
    Ok(found)
}

/// A decision by its id alone, or a subject.
fn subject(text: &str) -> anyhow::Result<Subject> {
    candor_records::subject(text).map_err(|problem| Usage(problem).into())
}

fn pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("want `name=value`".to_owned()),
    }
}
