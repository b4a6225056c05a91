//! `candor-console`: SQL queries, dashboards and reports over a verified replica of a ledger.
//!
//! - [`replica`] fetches and verifies entries, and stores them in Parquet segments.
//! - [`bucket`] uploads the segments to S3 and restores them.
//! - [`sql`] runs queries over the replica.
//! - [`publish`] writes tables for other engines to a bucket, and [`trino`] queries them.
//! - [`retention`] erases record contents that are due, and lets whole cases expire.
//! - [`governance`] judges cases against their approvals, and [`monitoring`] measures fairness and
//!   drift.
//! - [`findings`] tracks what needs attention, and sends it to webhooks.
//! - [`settings`] checks and saves the tenant's settings in the ledger.
//! - [`totals`] and [`numbering`] sum each segment for the overview and the dashboards.
//! - [`reports`] and [`web`] present query results as HTML.
#![forbid(unsafe_code)]

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use candor_client::{Client, find_config};
use candor_ledger::time::Micros;
use candor_records::findings::Kind;
use candor_records::mandate::Finding;
use clap::Parser as _;
use datafusion::arrow::array::RecordBatch;

mod args;
mod bucket;
mod counts;
mod findings;
mod governance;
#[cfg(test)]
mod honest_year;
mod inventory;
mod listener;
mod log;
mod long_cases;
mod monitoring;
mod numbering;
mod parquet_rows;
mod publish;
mod replica;
mod reports;
mod retention;
mod settings;
mod sql;
mod task_log;
#[cfg(test)]
mod testing;
mod totals;
mod trino;
mod uploads;
mod web;

use args::{AlertsCommand, AnalysisCommand, Arguments, Command, QueryArgs, RetentionCommand};
use bucket::Bucket;
use bucket::recent::Uploader;
use governance::{Judge, with_three_answers};
use monitoring::{drift, fairness};
use publish::Publisher;
use replica::derived::Key;
use replica::store::ReplicaMismatch;
use replica::{CheckResult, Replica};
use retention::Rules;
use sql::guard::STACK_BYTES;
use sql::names::with_typed_names;
use sql::output::{self, Format};
use sql::{Engine, Limits, saved};
use web::{Provider, ServerOptions};

/// With the system allocator, queries over millions of records take up to a third longer.
#[cfg(not(debug_assertions))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The resource limits for reports and retention queries.
const REPORT_LIMITS: Limits = Limits {
    memory_bytes: 2 << 30,
    time: Duration::from_mins(10),
};

/// The maximum number of rows in table output.
const TABLE_ROWS_MAX: usize = 1_000;

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    log::start(&arguments.command);
    if let Command::Serve {
        exit_with_stdin: true,
        ..
    } = arguments.command
    {
        std::thread::spawn(exit_at_end_of_stdin);
    }

    match run_on_large_stacks(run(arguments)) {
        Ok(()) => ExitCode::SUCCESS,
        // A reader that stops early, such as `head`, is not an error.
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("candor-console: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs `work` on threads whose stacks are large enough to plan any accepted query.
fn run_on_large_stacks(
    work: impl Future<Output = anyhow::Result<()>> + Send + 'static,
) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .thread_stack_size(STACK_BYTES)
        .build()?;

    let thread = std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(move || {
            let result = runtime.block_on(work);
            // The runtime ends with the process. A shutdown would stop the timers under any task that is
            // inside `block_in_place`, which then panics at its next sleep. All writes are atomic.
            std::mem::forget(runtime);
            result
        })?;
    thread
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn is_broken_pipe(error: &anyhow::Error) -> bool {
    error
        .downcast_ref::<std::io::Error>()
        .is_some_and(|error| error.kind() == std::io::ErrorKind::BrokenPipe)
}

/// Returns the output of a command that needs no cluster.
fn static_output(command: &Command) -> Option<String> {
    match command {
        Command::Query { name: None, .. } => Some(saved::list()),
        Command::Retention(RetentionCommand::Example) => {
            Some(retention::EXAMPLE.trim_end().to_owned())
        }
        Command::Retention(RetentionCommand::Presets) => Some(retention::presets()),
        Command::Alerts(AlertsCommand::Secret) => Some(findings::command::secret()),
        _ => None,
    }
}

async fn run(arguments: Arguments) -> anyhow::Result<()> {
    if let Some(text) = static_output(&arguments.command) {
        println!("{text}");
        return Ok(());
    }

    match &arguments.command {
        Command::ParquetToJson => parquet_rows::print(),
        Command::TrinoTables { location, trino } => trino::create_tables(trino, location).await,
        Command::Query { name, args, trino } if trino.is_given() => {
            let config = find_config(arguments.config.as_deref())?;
            let client = Client::from_config_served(&config).await?;
            let request = trino::Request {
                query: saved::find(name.as_deref().unwrap_or_default())?,
                params: args.params.clone(),
                all_tenants: args.all_tenants,
                format: args.format,
                max_rows: matches!(args.format, Format::Table).then_some(TABLE_ROWS_MAX),
                limits: Limits {
                    memory_bytes: args.memory << 20,
                    time: args.timeout,
                },
            };
            trino::query(trino, &client, request).await
        }
        _ => Box::pin(run_with_ledger(arguments)).await,
    }
}

async fn run_with_ledger(arguments: Arguments) -> anyhow::Result<()> {
    let config = find_config(arguments.config.as_deref())?;
    let client = Client::from_config_served(&config).await?;
    let directory = client.local_ledger().cloned();

    // What is due or overdue goes by the last seal, which in a closed directory may be months old.
    let judges_the_present = matches!(
        arguments.command,
        Command::Alerts(_) | Command::Report { .. } | Command::Retention(_) | Command::Serve { .. }
    );
    if directory.is_some()
        && judges_the_present
        && let Err(error) = client.checkpoint(Some(candor_runtime::now())).await
    {
        eprintln!("warning: the results are as of the ledger's last seal: {error}");
    }

    let result = Box::pin(run_with_replica(arguments, config, client)).await;
    if let Some(directory) = directory {
        directory.close().await;
    }
    result
}

async fn run_with_replica(
    arguments: Arguments,
    config: PathBuf,
    client: Client,
) -> anyhow::Result<()> {
    let folder = &arguments.folder;
    if let Command::Settings(command) = &arguments.command {
        return settings::command::run(command, &client, folder).await;
    }

    let secrets = arguments.secrets;
    let secrets = secrets.unwrap_or_else(|| folder.join(findings::settings::SECRETS));
    let key = Key::from_config(&config)?;

    let bucket = arguments.bucket.as_deref().map(Bucket::open).transpose()?;
    if let Some(bucket) = &bucket {
        bucket
            .restore(folder, &client, &key, arguments.entries)
            .await?;
    }

    let replica = Replica::open(client, &key, folder, arguments.entries)?;
    let publisher = arguments.publish.as_deref().map(Publisher::open);
    let mut bucket = Uploader::new(bucket, publisher.transpose()?);
    match arguments.command {
        Command::Follow { once: true } => follow_once(&replica, bucket.as_mut()).await,
        Command::Follow { once: false } => tokio::select! {
            () = follow(&replica, bucket.as_mut()) => Ok(()),
            // Files are written atomically, so stopping at any point is safe.
            () = candor_runtime::stop_signal()? => Ok(()),
        },
        Command::Check => run_check(&replica, folder).await,
        Command::Report { args, out } => {
            reports::command::run(&replica, folder, &config, args, &out).await
        }
        Command::ParquetToJson | Command::Settings(_) | Command::TrinoTables { .. } => {
            unreachable!("it has returned above")
        }
        Command::Alerts(AlertsCommand::Test) => {
            findings::command::test(&replica.client, folder, &secrets).await
        }
        Command::Analysis(command) => run_analysis(&replica, folder, command).await,
        Command::Alerts(command) => run_alerts(&replica, folder, command).await,
        Command::Retention(command) => run_retention(&replica, folder, command).await,
        Command::Sql { sql, args } => run_query(&replica, &sql, None, args).await,
        Command::Query { name, args, .. } => {
            let saved_query = saved::find(&name.unwrap_or_default())?;
            let params = saved_query.bind(&replica.client, &args.params).await?;
            let args = QueryArgs { params, ..args };
            run_query(&replica, saved_query.sql, Some(saved_query), args).await
        }
        Command::Serve {
            listen,
            link,
            link_token_file,
            oidc,
            base_path,
            outside,
            ..
        } => {
            let provider = oidc.as_deref().map(Provider::read).transpose()?;
            let folder = folder.clone();
            let listener = listen.bind().await?;
            let options = ServerOptions {
                replica,
                folder,
                config,
                secrets,
                bucket,
                provider,
                base_path: base_path.unwrap_or_default(),
                outside,
            };
            web::serve(options, listener, link, link_token_file).await
        }
    }
}

/// Files are written atomically, so exiting at any point is safe.
fn exit_at_end_of_stdin() {
    drop(std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
    std::process::exit(0);
}

async fn follow_once(replica: &Replica, bucket: Option<&mut Uploader>) -> anyhow::Result<()> {
    replica.refresh().await?;
    match bucket {
        Some(bucket) => bucket.upload(replica).await,
        None => Ok(()),
    }
}

/// Follows the ledger forever, retrying after errors. Only the first of consecutive errors is
/// printed.
async fn follow(replica: &Replica, mut bucket: Option<&mut Uploader>) {
    let mut poller = candor_client::Poller::default();
    loop {
        let round = follow_once(replica, bucket.as_deref_mut()).await;
        let report = |error| tracing::warn!("cannot update the replica, retrying: {error:#}");
        poller.wait(round, report).await;
    }
}

/// A failed check becomes a finding. An unreachable cluster is only an error.
async fn run_check(replica: &Replica, folder: &Path) -> anyhow::Result<()> {
    let result = match replica.refresh().await {
        Err(error) if error.is::<ReplicaMismatch>() => Err(error),
        Err(error) => return Err(error),
        Ok(()) => summarize_checks(replica, [replica.check().await?, replica.audit().await?]),
    };
    println!(
        "{}",
        findings::record_failure(folder, Kind::CheckFailed, result)?
    );
    Ok(())
}

/// Returns a summary of the checks, or an error that describes the failure.
fn summarize_checks(replica: &Replica, results: [CheckResult; 2]) -> anyhow::Result<String> {
    let mut summary = Vec::new();
    for result in results {
        match result {
            CheckResult::Valid(message) => summary.push(message),
            CheckResult::Invalid(error) => bail!(error),
        }
    }

    let summary = summary.join("; ");
    if let Some(penalty) = replica.client.endpoint_penalties().first() {
        let endpoint = penalty.endpoint.as_deref().unwrap_or("unknown endpoint");
        bail!(
            "{summary}; however, a node returned a response that failed verification \
                 ({endpoint}): {}",
            penalty.last
        );
    }
    Ok(summary)
}

async fn run_alerts(
    replica: &Replica,
    folder: &Path,
    command: AlertsCommand,
) -> anyhow::Result<()> {
    match command {
        AlertsCommand::List { all, format } => {
            replica.refresh().await?;
            let engine = Engine::new(REPORT_LIMITS)?;
            let rows = findings::command::list(replica, &engine, folder, all).await?;
            output::write(&[with_typed_names(&rows)?], format)?;
            eprintln!("{}", replica.snapshot()?.as_of());
            Ok(())
        }
        AlertsCommand::Resolve {
            findings,
            remedy,
            note,
            ..
        } => {
            replica.refresh().await?;
            let engine = Engine::new(REPORT_LIMITS)?;
            findings::command::resolve(replica, &engine, folder, &findings, remedy, &note).await
        }
        // `run` has handled these.
        AlertsCommand::Secret | AlertsCommand::Test => Ok(()),
    }
}

/// A failed erasure becomes a finding.
async fn run_retention(
    replica: &Replica,
    folder: &Path,
    command: RetentionCommand,
) -> anyhow::Result<()> {
    let erases = match &command {
        RetentionCommand::Expire(args) => !args.dry_run,
        other => matches!(other, RetentionCommand::Erase { .. }),
    };
    let result = match command {
        RetentionCommand::Expire(args) => {
            let expired = Box::pin(retention::expiry::command::run(replica, args)).await;
            expired.and(findings::forget_expired(replica, folder))
        }
        other => apply_rules(replica, folder, other).await,
    };
    if erases {
        return findings::record_failure(folder, Kind::RetentionFailed, result);
    }
    result
}

/// Lists or erases the contents that the retention rules make due.
async fn apply_rules(
    replica: &Replica,
    folder: &Path,
    command: RetentionCommand,
) -> anyhow::Result<()> {
    replica.refresh().await?;
    let rules = Rules::in_force(replica, folder).await?;
    if rules.is_empty() {
        let file = folder.join(retention::FILE);
        bail!(
            "no retention rules: add them to the settings, or create `{}` (`candor-console \
             retention example` prints a template)",
            file.display()
        );
    }

    let snapshot = replica.snapshot()?;
    let tenant = Some(replica.client.tenant());
    let tables = Engine::new(REPORT_LIMITS)?
        .tables(&snapshot, tenant, None)
        .await?;
    for warning in rules.check(&tables).await? {
        eprintln!("warning: {warning}");
    }

    match command {
        RetentionCommand::Due { until, format } => {
            let until = until.map(|day| Micros::parse_typed_end(&day)).transpose()?;
            let due = rules
                .due(&tables, until.unwrap_or_else(candor_runtime::now), None)
                .await?;
            output::write(&due, format)?;
            eprintln!("{}", snapshot.as_of());
        }
        RetentionCommand::Erase { approver } => {
            let progress = |done: usize, total| {
                if done < total {
                    eprintln!("processed {done} of {total} records");
                }
            };
            let client = &replica.client;
            let outcome = rules
                .erase((replica, &tables), client, &approver, progress)
                .await?;
            println!(
                "records erased: {}; skipped because of a legal hold: {}",
                outcome.records, outcome.held
            );
            if outcome.cached_answers > 0 {
                println!("cached answers erased: {}", outcome.cached_answers);
            }
            if outcome.needed > 0 {
                println!(
                    "partly kept until the later turns that repeat them are due: {}",
                    outcome.needed
                );
            }

            if let Some(until) = rules
                .prune_replica(replica, &tables, client, &approver)
                .await?
            {
                println!(
                    "removed the first {until} entries from this replica; they remain in the ledger"
                );
            }

            if outcome.failed > 0 {
                bail!(
                    "failed to erase the contents of {} records, which may be partly erased: run \
                     the command again",
                    outcome.failed
                );
            }
        }
        // `static_output` and `run_retention` have handled these.
        RetentionCommand::Example | RetentionCommand::Expire(_) | RetentionCommand::Presets => {}
    }
    Ok(())
}

async fn run_analysis(
    replica: &Replica,
    folder: &Path,
    command: AnalysisCommand,
) -> anyhow::Result<()> {
    replica.refresh().await?;
    let client = &replica.client;
    let snapshot = replica.snapshot()?;
    let engine = Engine::new(REPORT_LIMITS)?;
    let tables = engine
        .tables(&snapshot, Some(client.tenant()), None)
        .await?;

    let (mut rows, answer_column, format) = match command {
        AnalysisCommand::Findings {
            filter,
            all,
            format,
        } => {
            let judge = Judge::load(&snapshot, folder)?;
            let accept = |finding: &Finding| all || !finding.is_satisfied();
            filter.resolve(client).await?;
            let backdated = filter.backdated(&tables, &judge).await?;
            if let Some(warning) = reports::backdated::warning(&backdated) {
                eprintln!("warning: {warning}");
            }
            let rows = judge.findings(&tables, filter.query()?, accept);
            (rows.await?, "answer", format)
        }
        AnalysisCommand::Fairness { analysis, format } => {
            let rows = analysis.run(&tables, client).await?;
            (fairness::to_table(&rows)?, "four_fifths", format)
        }
        AnalysisCommand::Drift { selection, format } => {
            let rows = drift::measure(&snapshot, &selection)?;
            (rows, "drifted", format)
        }
    };

    if matches!(format, Format::Json) {
        rows = with_three_answers(&rows, answer_column)?;
    }

    output::write(&[with_typed_names(&rows)?], format)?;
    eprintln!("{}", snapshot.as_of());
    Ok(())
}

async fn run_query(
    replica: &Replica,
    sql: &str,
    saved_query: Option<saved::SavedQuery>,
    args: QueryArgs,
) -> anyhow::Result<()> {
    replica.refresh().await?;
    let limits = Limits {
        memory_bytes: args.memory << 20,
        time: args.timeout,
    };
    let snapshot = replica.snapshot()?;
    let tenant = (!args.all_tenants).then(|| replica.client.tenant());
    let tables = Engine::new(limits)?.tables(&snapshot, tenant, None).await?;

    let max_rows = matches!(args.format, Format::Table).then_some(TABLE_ROWS_MAX);
    let mut batches = tables.query(sql, args.params, max_rows).await?;
    if saved_query.is_some() {
        batches = batches
            .iter()
            .map(with_typed_names)
            .collect::<Result<_, _>>()?;
    }
    if let (Some(saved_query), Format::Csv) = (saved_query, args.format) {
        batches = saved_query.in_csv_order(&batches)?;
    }

    output::write(&batches, args.format)?;
    let rows: usize = batches.iter().map(RecordBatch::num_rows).sum();
    if max_rows == Some(rows) {
        eprintln!("showing the first {rows} rows; use `--format csv` to get all");
    }
    eprintln!("{}", snapshot.as_of());
    Ok(())
}
