//! `candor record retract`.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal as _};
use std::ops::RangeInclusive;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use candor_client::internal::ClientExt as _;
use candor_client::{ChangeOptions, Client, Recorded, RetractionPreview, RetractionTarget, Search};
use candor_ledger::entry::Entry;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_records::record::names;
use candor_records::record::retraction::{is_imported, is_retractable};
use candor_records::record::view::Record;
use clap::{ArgGroup, Args};
use serde_json::json;

use super::find::format_match;
use crate::common::error::Usage;
use crate::common::output::{self, Count, Lines, Output};
use crate::common::session::{self, Connection};
use crate::common::time_zone;

/// Retract records that were added by mistake: cases, a run of a wrapped model, or an import.
///
/// They stay in the ledger, marked as retracted, and leave all figures. Reports count them, and no
/// verdict turns green by it. The right records can then be added. Contents are not erased. Model
/// events and legal holds cannot be retracted, and neither can a retraction.
///
/// It needs the right `write`, and the role `retract` once that has been granted. If it is
/// interrupted, run it again.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor record retract --id loan-17 --id loan-18 --dry-run
  candor record retract --run 2027-01-31-9f3ab2c4d5e6f708 --reason wrong-batch --approver anna
  candor record retract 120 4119 --reason wrong-time-zone --approver anna")]
#[command(group(ArgGroup::new("target").required(true)))]
pub(crate) struct Arguments {
    /// The first entry that an import printed.
    #[arg(group = "target", requires = "last")]
    first: Option<u64>,
    /// Its last entry.
    last: Option<u64>,
    /// The records of this case, with its reviews and outcomes. It can be repeated.
    #[arg(long, group = "target")]
    id: Vec<String>,
    /// The decisions that only this call of a wrapped model has made. `candor record show` names it as `run`.
    #[arg(long, group = "target")]
    run: Option<String>,
    /// The one record in this entry. It can be repeated.
    #[arg(long, group = "target")]
    entry: Vec<u64>,
    /// Reason, such as `wrong time zone`. It stays in the ledger permanently.
    #[arg(long, required_unless_present = "dry_run")]
    reason: Option<String>,
    /// Name of the approver. It stays in the ledger permanently.
    #[arg(long, required_unless_present = "dry_run")]
    approver: Option<String>,
    /// Show what would be retracted, and change nothing.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    connection: Connection,
}

/// The number of records that a preview lists.
const LISTED_MAX: usize = 10;

/// The imported records in the range.
#[derive(Default)]
struct Counts {
    /// By kind.
    retracted: BTreeMap<String, u64>,
    already_retracted: u64,
    /// Those that cannot be retracted, by kind.
    remaining: BTreeMap<String, u64>,
}

pub(super) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    if args.first > args.last {
        return Err(Usage("the first entry is after the last".to_owned()).into());
    }

    for (flag, name) in [("reason", &args.reason), ("approver", &args.approver)] {
        if let Some(Err(problem)) = name.as_deref().map(names::check) {
            return Err(Usage(format!("--{flag} {problem}")).into());
        }
    }

    let target = match (args.first.zip(args.last), &args.run) {
        (Some((first, last)), _) => return retract_import(args, &(Seq(first)..=Seq(last)), output),
        (_, Some(run)) => RetractionTarget::Run(run.clone()),
        _ if args.entry.is_empty() => RetractionTarget::Cases(args.id.clone()),
        _ => RetractionTarget::Entries(args.entry.iter().copied().map(Seq).collect()),
    };
    let preview = session::block_on(args.retract_target(&target))?;

    let mut kinds: BTreeMap<&str, u64> = BTreeMap::new();
    for record in preview.entries().into_iter().filter_map(Record::of) {
        *kinds.entry(&record.body.kind).or_default() += 1;
    }
    let repeated = |(recorded, run): &(Recorded, String)| json!({"entry": recorded.seq().0, "subject": recorded.entry.subject.to_string(), "run": run});
    let fields = json!({
        "dry_run": args.dry_run,
        "retracted": kinds,
        "already_retracted": preview.already_retracted,
        "entries": preview.records.iter().map(|record| record.seq().0).collect::<Vec<_>>(),
        "repeated": preview.repeated.iter().map(repeated).collect::<Vec<_>>(),
    });
    output.print(fields, || describe(&preview, args.dry_run))?;
    Ok(ExitCode::SUCCESS)
}

fn describe(preview: &RetractionPreview, is_dry_run: bool) -> String {
    let count = preview.records.len();
    let outcome = if is_dry_run {
        "would be retracted"
    } else {
        "retracted"
    };
    let mut text = Lines::default();
    text.push(format_args!(
        "{count} {outcome}, {} already retracted",
        preview.already_retracted
    ));

    let zone = time_zone::local().unwrap_or_default();
    for recorded in preview.records.iter().take(LISTED_MAX) {
        text.push(format_args!("{}", format_match(recorded, &zone)));
    }
    if count > LISTED_MAX {
        text.push(format_args!("and {} more", count - LISTED_MAX));
    }
    if let Some(repeated) = preview.describe_repeated() {
        text.push(repeated);
    }
    text.into_text()
}

fn retract_import(
    args: &Arguments,
    range: &RangeInclusive<Seq>,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let (actor, counts) = session::block_on(async {
        let client = args.connection.client()?;
        let actor = Arguments::find_importer(&client, range).await?;
        if client.whoami().await?.actor == actor {
            warn_of_own_import(args)?;
        }
        let counts = args.retract(&client, &actor, range).await?;
        Ok((actor, counts))
    })?;

    let fields = json!({
        "dry_run": args.dry_run,
        "imported_by": actor,
        "retracted": counts.retracted,
        "already_retracted": counts.already_retracted,
        "remaining": counts.remaining,
    });
    output.print(fields, || counts.to_text(&actor, args.dry_run))?;

    Ok(if counts.remaining.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn warn_of_own_import(args: &Arguments) -> anyhow::Result<()> {
    eprintln!(
        "warning: you retract your own import, so its cases that are not governed now can at best \
         become so \"as stated afterwards\". A retraction by an independent colleague avoids that"
    );
    if !args.dry_run && io::stdin().is_terminal() && io::stderr().is_terminal() {
        output::confirm("Retract it yourself, for good?")?;
    }
    Ok(())
}

impl Arguments {
    async fn retract_target(&self, target: &RetractionTarget) -> anyhow::Result<RetractionPreview> {
        let client = self.connection.client()?;
        let preview = client.preview_retraction(target).await?;
        for gap in &preview.not_covered {
            eprintln!("warning: the retraction does not cover {gap}");
        }
        let has_effect = preview.records.len() + preview.repeated.len() > 0;
        if !self.dry_run
            && has_effect
            && let Some(reason) = &self.reason
            && let Some(approver) = &self.approver
        {
            if io::stdin().is_terminal() && io::stderr().is_terminal() {
                eprintln!("{}", describe(&preview, true).trim_end());
                output::confirm("Retract these for good?")?;
            }
            client.retract_previewed(&preview, reason, approver).await?;
        }
        Ok(preview)
    }

    /// Returns the actor who imported both ends of the range. That catches most mistyped numbers.
    async fn find_importer(client: &Client, range: &RangeInclusive<Seq>) -> anyhow::Result<String> {
        let read_actor = async |seq| {
            let entry = client
                .entry(seq)
                .await
                .with_context(|| format!("cannot read entry {seq}"))?
                .entry;
            if imported_kind(&entry).is_none() {
                bail!(
                    "entry {seq} is not an imported record: pass the entries that the import printed, or use `--id`, `--run` or `--entry`"
                );
            }
            Ok(entry.actor)
        };

        let first = read_actor(*range.start()).await?;
        let last = read_actor(*range.end()).await?;
        if first != last {
            bail!(
                "the entries are not those of one import: `{first}` added the first, and `{last}` the last"
            );
        }
        Ok(first)
    }

    /// Retracts the actor's imported records in the range, or in a dry run only counts them.
    ///
    /// Goes through the actor's records from the newest, which needs no right to audit.
    async fn retract(
        &self,
        client: &Client,
        actor: &str,
        range: &RangeInclusive<Seq>,
    ) -> anyhow::Result<Counts> {
        let search = Search {
            actor: Some(actor.to_owned()),
            ..Search::default()
        };
        let mut counts = Counts::default();

        let mut page = client.find_records(&search).await?;
        if page
            .checkpoint
            .as_ref()
            .is_none_or(|checkpoint| !checkpoint.size().covers(*range.end()))
        {
            bail!(
                "entry {} is not sealed yet: try again in a moment",
                range.end()
            );
        }

        loop {
            let mut entries: Vec<_> = page
                .entries
                .iter()
                .map(|item| &item.entry)
                .filter(|entry| range.contains(&entry.seq))
                .collect();
            let retracted = client.retracted_among(&entries).await?;
            entries.retain(|entry| counts.add(entry, retracted.contains(&entry.seq)));
            if !self.dry_run
                && let Some(reason) = &self.reason
                && let Some(approver) = &self.approver
            {
                client
                    .retract(&entries, reason, approver, ChangeOptions::default())
                    .await?;
            }

            let is_done = page
                .entries
                .last()
                .is_some_and(|oldest| oldest.seq() <= *range.start());
            match page.next {
                Some(next) if !is_done => page = client.find_more(&next).await?,
                _ => return Ok(counts),
            }
        }
    }
}

impl Counts {
    /// Counts an entry, and returns whether it is to be retracted.
    fn add(&mut self, entry: &Entry, is_retracted: bool) -> bool {
        let Some(kind) = imported_kind(entry) else {
            return false;
        };

        if is_retracted {
            self.already_retracted += 1;
            false
        } else if is_retractable(entry) {
            *self.retracted.entry(kind.to_owned()).or_default() += 1;
            true
        } else {
            *self.remaining.entry(kind.to_owned()).or_default() += 1;
            false
        }
    }

    fn to_text(&self, actor: &str, is_dry_run: bool) -> String {
        let describe = |kinds: &BTreeMap<String, u64>, outcome: &str| {
            let total = Count(kinds.values().sum());
            let by_kind: Vec<_> = kinds
                .iter()
                .map(|(kind, count)| format!("{} {}", Count(*count), escaped(kind)))
                .collect();
            if by_kind.is_empty() {
                return format!("{total} {outcome}");
            }
            format!("{total} {outcome} ({})", by_kind.join(", "))
        };

        let outcome = if is_dry_run {
            "would be retracted"
        } else {
            "retracted"
        };

        let mut text = Lines::default();
        text.push(format_args!(
            "{}, {} already retracted; imported by {}",
            describe(&self.retracted, outcome),
            Count(self.already_retracted),
            escaped(actor)
        ));
        if !self.remaining.is_empty() {
            text.push(format_args!(
                "{}: add a record that corrects each, such as a model's `rollback`",
                describe(&self.remaining, "cannot be retracted")
            ));
        }
        text.into_text()
    }
}

/// Returns the kind of a record that an import has added.
fn imported_kind(entry: &Entry) -> Option<&str> {
    let record = Record::of(entry).filter(|record| is_imported(*record))?;
    Some(&record.body.kind)
}
