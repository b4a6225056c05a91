//! `candor record` and `candor erase`: records about decisions and models.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use candor_client::{ChangeOptions, Client, NewRecord, Recorded, Search};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Body, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use clap::{Args, Subcommand};
use serde_json::json;

use crate::common::entry_status::{recorded_json, recorded_text};
use crate::common::error::Usage;
use crate::common::output::{Lines, Output, write_file};
use crate::common::session::{self, Connection};

mod import;
mod table;

/// Add, import, find and show records of decisions and models.
#[derive(Subcommand)]
pub(crate) enum Command {
    Add(AddArgs),
    Find(FindArgs),
    Import(import::Arguments),
    Read(ReadArgs),
    Show(ShowArgs),
}

/// Add a record about a decision or a model.
///
/// Fields stay in the ledger permanently, so use them only for identifiers, numbers and digests,
/// never for free text. Attach prompts, responses and explanations as contents, which are
/// encrypted, stored outside the ledger, and erasable.
#[derive(Args)]
#[command(after_help = "\
Example:
  candor record add loan-17 --field model=credit-risk --field prediction=declined \\
    --content reason=reason.txt")]
pub(crate) struct AddArgs {
    /// Decision ID, or a subject: `decision:<id>` or `model:<name>/<version>`.
    subject: String,
    /// Record kind: `inference`, `decision`, `tool`, `review`, `outcome`, `model`, `access`,
    /// `hold`, or your own.
    #[arg(long, default_value = "decision")]
    kind: String,
    /// Schema of the record. Default: `candor.<kind>/1`.
    #[arg(long)]
    schema: Option<String>,
    /// Read the fields from a JSON object in this file, or `-` for standard input.
    #[arg(long, value_name = "FILE")]
    json: Option<PathBuf>,
    /// Set a field, such as `--field outcome=approved`. Repeatable. Integers, `true` and `false`
    /// keep their type.
    #[arg(long = "field", alias = "say", value_name = "NAME=VALUE", value_parser = parse_pair)]
    fields: Vec<(String, String)>,
    /// Attach a file as content with a role, such as `--content prompt=prompt.txt`. Repeatable.
    #[arg(long, value_name = "ROLE=FILE", value_parser = parse_pair)]
    content: Vec<(String, String)>,
    #[command(flatten)]
    connection: Connection,
}

/// Find records, newest first.
#[derive(Args)]
#[command(after_help = "\
Example:
  candor record find --model credit-risk --kind decision")]
pub(crate) struct FindArgs {
    /// Filter by decision ID.
    #[arg(long, value_name = "ID")]
    decision: Option<String>,
    /// Filter by trace ID.
    #[arg(long, value_name = "ID")]
    trace: Option<String>,
    /// Filter by the person concerned, using the identifier that was recorded.
    #[arg(long, value_name = "ID")]
    person: Option<String>,
    /// Filter by model name.
    #[arg(long, value_name = "NAME")]
    model: Option<String>,
    /// Filter by model version.
    #[arg(long, requires = "model", value_name = "VERSION")]
    model_version: Option<String>,
    /// Filter by the actor that added the record.
    #[arg(long)]
    actor: Option<String>,
    /// Filter by record kind.
    #[arg(long)]
    kind: Option<String>,
    /// Maximum number of records to print.
    #[arg(long, default_value_t = 50, value_name = "N")]
    limit: usize,
    #[command(flatten)]
    connection: Connection,
}

/// Print one content of a record.
///
/// The access is recorded in the ledger before the content is returned.
#[derive(Args)]
pub(crate) struct ReadArgs {
    /// Sequence number of the record, as printed by `find` and `show`.
    #[arg(value_name = "SEQ")]
    entry: u64,
    /// Role of the content, such as `prompt`.
    role: String,
    /// Write the content to this file instead of standard output.
    #[arg(long, short = 'o', value_name = "FILE")]
    out: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

/// Show a decision's timeline: model, inputs, result, reviews and outcomes.
#[derive(Args)]
#[command(after_help = "\
Example:
  candor record show loan-17 --contents --html loan-17.html")]
pub(crate) struct ShowArgs {
    /// Decision ID, or a subject: `decision:<id>` or `model:<name>/<version>`.
    subject: String,
    /// Also write an evidence file, which anyone can verify offline with `candor audit verify`.
    #[arg(long, value_name = "FILE")]
    evidence: Option<PathBuf>,
    /// Also write the timeline as a self-contained, printable HTML page with the evidence embedded.
    #[arg(long, alias = "page", value_name = "FILE")]
    html: Option<PathBuf>,
    /// Include the records' contents. The access is recorded in the ledger.
    #[arg(long)]
    contents: bool,
    #[command(flatten)]
    connection: Connection,
}

/// Permanently erase a decision's contents or a cached output from all nodes.
///
/// The ledger entries and their proofs remain valid; only the stored bytes are removed. Older
/// backups still contain them.
#[derive(Args)]
#[command(after_help = "\
Example:
  candor erase loan-17 --reason gdpr-17 --approver dpo")]
pub(crate) struct EraseArgs {
    /// Decision ID, or a subject. For a fingerprint, the most recent output is erased.
    subject: String,
    /// Erase only the contents with this role. Repeatable. Default: all contents.
    #[arg(long)]
    role: Vec<String>,
    /// Reason as a single word, such as `gdpr-17`. It stays in the ledger permanently.
    #[arg(long)]
    reason: String,
    /// Approver as a single word. It stays in the ledger permanently.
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
        Some(path) => session::read_text(path)?,
    };
    let mut json: serde_json::Value =
        serde_json::from_str(&text).map_err(|error| Usage(format!("--json: {error}")))?;
    let Some(fields) = json.as_object_mut() else {
        return Err(Usage("--json: expected a JSON object".to_owned()).into());
    };
    for (name, value) in &args.fields {
        let value = match value.parse::<i64>() {
            Ok(number) if number.to_string() == *value => number.into(),
            _ if value == "true" || value == "false" => (value == "true").into(),
            _ => value.as_str().into(),
        };
        fields.insert(name.clone(), value);
    }
    let schema = match &args.schema {
        Some(schema) => schema.clone(),
        None => format!("candor.{}/1", args.kind),
    };
    let subject = subject(&args.subject)?;
    let mut record = NewRecord::new(subject, &args.kind, &schema, &json.to_string())?;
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
        let filters = "--decision, --trace, --person, --model, --actor or --kind";
        return Err(Usage(format!("pass at least one filter: {filters}")).into());
    }
    let (matches, more, size) = session::block_on(async {
        let client = args.connection.client()?;
        let mut page = client.find_records(&search).await?;
        let size = page.checkpoint.as_ref().map(|checkpoint| checkpoint.size());
        let mut matches = std::mem::take(&mut page.entries);
        while matches.len() <= args.limit
            && let Some(next) = page.next.take()
        {
            page = client.find_more(&next).await?;
            matches.append(&mut page.entries);
        }
        let more = matches.len() > args.limit || page.next.is_some();
        matches.truncate(args.limit);
        Ok((matches, more, size))
    })?;
    let entries: Result<Vec<serde_json::Value>, _> = matches
        .iter()
        .map(|recorded| serde_json::from_slice(&recorded.line))
        .collect();
    let size_text = size.map_or("no checkpoint yet".to_owned(), |size| {
        format!("as of the checkpoint of {size} entries")
    });
    let fields = json!({ "entries": entries?, "more": more, "size": size.map(|size| size.0) });
    output.print(fields, || {
        let mut text = Lines::default();
        for recorded in &matches {
            text.push(format_match(recorded));
        }
        let suffix = if more {
            "; more match, raise --limit to see them"
        } else {
            ""
        };
        text.push(format_args!("{} found, {size_text}{suffix}", matches.len()));
        text.into_text()
    })
}

/// Formats a search result: time, kind, subject, actor and sequence number.
fn format_match(recorded: &Recorded) -> String {
    let entry = &recorded.entry;
    let kind = match &entry.body {
        Body::RecordAdd(record) => record.kind.clone(),
        _ => "result".to_owned(),
    };
    let time = entry.time.to_string();
    let time = time.split('.').next().unwrap_or(&time);
    format!(
        "{time}Z {:<10} {}  by {}  entry {}",
        escaped(&kind).to_string(),
        escaped(&entry.subject.to_string()),
        escaped(&entry.actor),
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
    output.print_data(&content.value, args.out.as_deref(), fields, || {
        format!(
            "{} bytes, {}",
            content.value.len(),
            escaped(&content.media_type)
        )
    })
}

fn show(args: &ShowArgs, output: Output) -> anyhow::Result<ExitCode> {
    let subject = subject(&args.subject)?;
    let timeline = session::block_on(async {
        let client = args.connection.client()?;
        Ok(client.story(&subject, args.contents).await?)
    })?;
    if let Some(path) = &args.evidence {
        write_file(path, timeline.trail.evidence(&[])?.render().as_bytes())?;
        eprintln!(
            "wrote {}; verify it with `candor audit verify`",
            path.display()
        );
    }
    if let Some(path) = &args.html {
        write_file(path, timeline.page()?.as_bytes())?;
        eprintln!("wrote {}", path.display());
    }
    let json = |line: &Vec<u8>| serde_json::from_slice::<serde_json::Value>(line);
    let events = timeline.trail.entries.iter().map(|event| json(&event.line));
    let models = timeline.models.iter().map(|event| json(&event.line));
    let results = timeline.results.iter().map(|event| json(&event.line));
    let contents = timeline.contents.iter().map(|((seq, role), content)| {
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
    output.print(fields, || timeline.to_string())
}

/// Runs `candor erase`.
pub(crate) fn erase(args: &EraseArgs, output: Output) -> anyhow::Result<ExitCode> {
    let erased = session::block_on(async {
        let client = args.connection.client()?;
        let subject = match subject(&args.subject) {
            Ok(subject) => subject,
            Err(_) => client.subject(&args.subject).await?,
        };
        let mut erased = Vec::new();
        for (description, digest) in to_erase(&client, &subject, &args.role).await? {
            let options = ChangeOptions::default();
            let recorded = client.erase(&subject, digest, &args.reason, &args.approver, options);
            erased.push((description, digest, recorded.await?));
        }
        Ok(erased)
    })?;
    let fields = erased.iter().map(|(description, digest, recorded)| {
        json!({ "what": description, "digest": TaggedDigest::sha3(*digest).to_string(),
                "entry": recorded_json(recorded) })
    });
    let fields = json!({ "erased": fields.collect::<Vec<_>>() });
    output.print(fields, || {
        let mut text = Lines::default();
        for (description, _, recorded) in &erased {
            text.push(format_args!(
                "erased     {description}\n{}",
                recorded_text(recorded)
            ));
        }
        text.into_text()
    })
}

/// Returns a description and the SHA3-256 of each of the subject's values that is to be erased.
async fn to_erase(
    client: &Client,
    subject: &Subject,
    roles: &[String],
) -> anyhow::Result<Vec<(String, [u8; 32])>> {
    let trail = client.auditlog(&subject.to_string()).await?;
    if let Some(hold) = trail.hold() {
        bail!(
            "`{subject}` has been under a legal hold since {} (entry {}), so its contents \
                 cannot be erased; to lift the hold, run `candor record add {subject} --kind \
                 hold --field action=lift --field approver=NAME`",
            hold.entry.time,
            hold.entry.seq
        );
    }
    let mut targets = Vec::new();
    for event in &trail.entries {
        let Body::RecordAdd(record) = &event.entry.body else {
            continue;
        };
        for (role, content) in &record.content {
            // The encryption key is erased together with the last content that it protects.
            if roles.is_empty() || roles.contains(role) {
                let description = format!("{} of entry {}", escaped(role), event.entry.seq);
                targets.push((description, content.digest));
            }
        }
    }
    if let Some((event, write)) = trail.newest_write() {
        let description = format!("the output of entry {}", event.entry.seq);
        targets.push((description, write.output_hash));
    }
    let is_erased = |digest: &[u8; 32]| {
        let mut entries = trail.entries.iter();
        entries.any(|event| matches!(&event.entry.body, Body::Erase(e) if e.digest == *digest))
    };
    targets.retain(|(_, digest)| !is_erased(digest));
    if targets.is_empty() {
        bail!("`{subject}` has nothing left to erase");
    }
    Ok(targets)
}

/// Parses a bare decision ID or a subject.
fn subject(text: &str) -> anyhow::Result<Subject> {
    candor_records::parse_subject(text).map_err(|error| Usage(error).into())
}

fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err("expected `name=value`".to_owned()),
    }
}
