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
use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_client::internal::owner::{self, find_config};
use candor_records::judge::findings::Kind;
use candor_records::judge::mandate::Finding;
use clap::Parser as _;
use datafusion::arrow::array::RecordBatch;
use serde_json::json;

mod args;
mod bucket;
mod chat_strays;
mod counts;
mod findings;
mod governance;
#[cfg(test)]
mod honest_year;
mod internal_records;
mod inventory;
mod legacy;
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
mod retention_command;
mod settings;
mod sql;
mod task_log;
#[cfg(test)]
mod testing;
mod totals;
mod trino;
mod uploads;
mod web;

use args::{
    AnalysisCommand, Arguments, CasesArgs, Command, FindingsCommand, QueryArgs, RetentionCommand,
};
use bucket::Bucket;
use bucket::recent::Uploader;
use governance::{Judge, with_three_answers};
use monitoring::drift;
use publish::Publisher;
use replica::derived::Key;
use replica::store::ReplicaMismatch;
use replica::{CheckResult, Replica, Snapshot};
use sql::guard::STACK_BYTES;
use sql::isolated::{Query, Reader, worker};
use sql::names::with_typed_names;
use sql::output::{self, Format};
use sql::window::Part;
use sql::{Engine, Limits, Tables, saved};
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

const DEFAULT_FOLDER: &str = "candor-console";

/// The maximum number of rows in table output.
const TABLE_ROWS_MAX: usize = 1_000;

fn main() -> ExitCode {
    if std::env::args_os().skip(1).eq(worker::ARGUMENTS) {
        worker::give_way();
        return run_on_large_stacks(worker::serve())
            .map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }

    let arguments = Arguments::parse();
    log::start(&arguments.command);
    if let Command::Serve {
        exit_with_stdin: true,
        ..
    } = arguments.command
    {
        std::thread::spawn(exit_at_end_of_stdin);
    }

    let for_candor = arguments.for_candor;
    let format = arguments.output;
    match run_on_large_stacks(run(arguments)) {
        Ok(()) => ExitCode::SUCCESS,
        // A reader that stops early, such as `head`, is not an error.
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            let message = format!("{error:#}");
            if !for_candor {
                eprintln!("candor-console: {message}");
            } else if matches!(format, Format::Json) {
                let code = error
                    .downcast_ref()
                    .map_or("FAILED", candor_client::Error::code);
                let error = json!({ "code": code, "message": message });
                eprintln!("{}", json!({ "schema_version": 1, "error": error }));
            } else {
                eprintln!("candor: {message}");
            }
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

async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let format = arguments.output;
    if matches!(format, Format::Csv | Format::Parquet) && arguments.command.lacks_rows() {
        bail!("this command prints no rows, so `--output` must be `table` or `json`");
    }

    match &arguments.command {
        Command::Query { name: None, .. } => {
            saved::print_list(format);
            Ok(())
        }
        Command::Retention(RetentionCommand::Presets) => {
            retention::print_presets(format);
            Ok(())
        }
        Command::Findings(FindingsCommand::Secret) => {
            let secret = findings::command::secret();
            format.print(&json!({ "secret": secret }), &secret);
            Ok(())
        }
        Command::ParquetToJson => parquet_rows::print(),
        Command::Link => print_link(&arguments),
        Command::TrinoTables { location, trino } => trino::create_tables(trino, location).await,
        Command::Query { name, args, trino } if trino.is_given() => {
            let config = find_config(arguments.config.as_deref())?;
            let client = Client::from_config_served(&config).await?;
            let request = trino::Request {
                query: saved::find(name.as_deref().unwrap_or_default())?,
                params: args.params.clone(),
                all_tenants: args.all_tenants,
                format,
                max_rows: matches!(format, Format::Table).then_some(TABLE_ROWS_MAX),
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

fn print_link(arguments: &Arguments) -> anyhow::Result<()> {
    let folders = if let Some(folder) = &arguments.folder {
        vec![folder.clone()]
    } else {
        // Those of `candor serve`, of `candor dev` and of this program.
        let config = find_config(arguments.config.as_deref())?;
        let beside = [owner::CONSOLE_DATA, "console"].map(|name| config.with_file_name(name));
        [beside.as_slice(), &[DEFAULT_FOLDER.into()]].concat()
    };
    let Some(folder) = folders.iter().find(|folder| web::link::is_served(folder)) else {
        bail!(
            "no console that takes links is running for this ledger: start `candor serve`, or pass \
             the console's `--folder`"
        );
    };

    let links = web::link::create(folder)?;
    arguments
        .output
        .print(&json!({ "links": links }), &links.join("\n"));
    Ok(())
}

async fn run_with_ledger(arguments: Arguments) -> anyhow::Result<()> {
    let given = arguments.config.as_deref();
    let mut config = find_config(given)?;
    let mut client = Client::from_config_served(&config).await?;
    let roles = arguments.command.roles();
    if arguments.for_candor
        && !roles.is_empty()
        && let Some(administrator) = owner::administrator_config(given, &client, roles).await?
    {
        client = Client::from_config_served(&administrator).await?;
        config = administrator;
    }
    let directory = client.local_ledger().cloned();

    // What is due or overdue goes by the last seal, which in a closed directory may be months old.
    let judges_the_present = matches!(
        arguments.command,
        Command::Findings(FindingsCommand::List { .. } | FindingsCommand::Resolve { .. })
            | Command::Report { .. }
            | Command::Retention(_)
            | Command::Serve { .. }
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

/// A command shares the replica of `candor serve`, so that both have the same findings, and expiry
/// has one copy to reach.
fn default_folder(for_candor: bool, client: &Client) -> PathBuf {
    match client.local_ledger() {
        Some(ledger) if for_candor && client.tenant() == "default" => {
            ledger.config_file().with_file_name(owner::CONSOLE_DATA)
        }
        _ => PathBuf::from(DEFAULT_FOLDER),
    }
}

async fn run_with_replica(
    arguments: Arguments,
    config: PathBuf,
    client: Client,
) -> anyhow::Result<()> {
    let format = arguments.output;
    let folder = &arguments
        .folder
        .unwrap_or_else(|| default_folder(arguments.for_candor, &client));
    if let Command::Settings(command) = &arguments.command {
        return settings::command::run(command, &client, folder, format).await;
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
        Command::Check => run_check(&replica, folder, format).await,
        Command::Report { args, out } => {
            reports::command::run(&replica, folder, &config, args, &out, format).await
        }
        Command::ParquetToJson
        | Command::Settings(_)
        | Command::Link
        | Command::TrinoTables { .. } => {
            unreachable!("it has returned above")
        }
        Command::Findings(FindingsCommand::Test) => {
            findings::command::test(&replica.client, folder, &secrets, format).await
        }
        Command::Analysis(command) => run_analysis(&replica, command, format).await,
        Command::Findings(command) => run_findings(&replica, folder, command, format).await,
        Command::Retention(command) => {
            retention_command::run(&replica, folder, command, format).await
        }
        Command::Sql { sql, args } => run_query(&replica, &sql, None, args, format).await,
        Command::Query { name, args, .. } => {
            let saved_query = saved::find(&name.unwrap_or_default())?;
            let params = saved_query.bind(&replica.client, &args.params).await?;
            let args = QueryArgs { params, ..args };
            run_query(&replica, saved_query.sql, Some(saved_query), args, format).await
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
async fn run_check(replica: &Replica, folder: &Path, format: Format) -> anyhow::Result<()> {
    let result = match replica.refresh().await {
        Err(error) if error.is::<ReplicaMismatch>() => Err(error),
        Err(error) => return Err(error),
        Ok(()) => summarize_checks(replica, [replica.check().await?, replica.audit().await?]),
    };
    let summary = findings::record_failure(folder, Kind::CheckFailed, result)?;
    format.print(&json!({ "summary": summary }), &summary);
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

async fn run_findings(
    replica: &Replica,
    folder: &Path,
    command: FindingsCommand,
    format: Format,
) -> anyhow::Result<()> {
    match command {
        FindingsCommand::Cases(args) => run_cases(replica, folder, &args, format).await,
        FindingsCommand::List { all } => {
            replica.refresh().await?;
            let engine = Engine::new(REPORT_LIMITS)?;
            let rows = findings::command::list(replica, &engine, folder, all).await?;
            output::write(&[with_typed_names(&rows)?], format)?;
            eprintln!("{}", replica.snapshot()?.as_of());
            Ok(())
        }
        FindingsCommand::Resolve {
            findings,
            remedy,
            note,
            ..
        } => {
            replica.refresh().await?;
            let engine = Engine::new(REPORT_LIMITS)?;
            findings::command::resolve(replica, &engine, folder, &findings, remedy, &note, format)
                .await
        }
        // `run` has handled these.
        FindingsCommand::Secret | FindingsCommand::Test => Ok(()),
    }
}

async fn run_cases(
    replica: &Replica,
    folder: &Path,
    args: &CasesArgs,
    format: Format,
) -> anyhow::Result<()> {
    let (snapshot, tables) = current_tables(replica).await?;
    let mut judge = Judge::load(&snapshot, folder)?;
    args.filter.resolve(&replica.client).await?;
    let backdated = args.filter.backdated(&tables, &judge).await?;
    if let Some(warning) = reports::backdated::warning(&backdated) {
        eprintln!("warning: {warning}");
    }
    judge.count_strays(&snapshot, &replica.client).await?;

    let accept = |finding: &Finding| args.all || !finding.is_satisfied();
    let rows = judge
        .findings(&tables, args.filter.query()?, accept)
        .await?;
    print_answers(rows, "answer", &snapshot, format)
}

async fn run_analysis(
    replica: &Replica,
    command: AnalysisCommand,
    format: Format,
) -> anyhow::Result<()> {
    let (snapshot, tables) = current_tables(replica).await?;
    match command {
        AnalysisCommand::Fairness { analysis } => {
            let rates = analysis.run(&tables, &replica.client).await?;
            print_answers(rates.to_table()?, "four_fifths", &snapshot, format)
        }
        AnalysisCommand::Drift { selection } => print_answers(
            drift::measure(&snapshot, &selection)?,
            "drifted",
            &snapshot,
            format,
        ),
    }
}

/// Brings the replica up to date, and opens the tenant's tables.
async fn current_tables(replica: &Replica) -> anyhow::Result<(Snapshot, Tables)> {
    replica.refresh().await?;
    let snapshot = replica.snapshot()?;
    let tenant = Some(replica.client.tenant());
    let tables = Engine::new(REPORT_LIMITS)?
        .tables(&snapshot, tenant, None)
        .await?;
    Ok((snapshot, tables))
}

fn print_answers(
    mut rows: RecordBatch,
    answer_column: &str,
    snapshot: &Snapshot,
    format: Format,
) -> anyhow::Result<()> {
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
    format: Format,
) -> anyhow::Result<()> {
    replica.refresh().await?;
    let limits = Limits {
        memory_bytes: args.memory << 20,
        time: args.timeout,
    };
    let snapshot = replica.snapshot()?;
    let tenant = (!args.all_tenants).then(|| replica.client.tenant());
    let tables = Engine::new(limits)?.tables(&snapshot, tenant, None).await?;

    let max_rows = matches!(format, Format::Table).then_some(TABLE_ROWS_MAX);
    let batches = if saved_query.is_some() {
        let batches = tables.query(sql, args.params, max_rows).await?;
        let typed = batches.iter().map(with_typed_names);
        typed.collect::<Result<_, _>>()?
    } else {
        let query = Query {
            sql: sql.to_owned(),
            params: args.params,
            part: Part::first(max_rows),
            reader: Reader::Command,
        };
        tables.query_isolated(query).await?
    };

    output::write(&batches, format)?;
    let rows: usize = batches.iter().map(RecordBatch::num_rows).sum();
    if max_rows == Some(rows) {
        eprintln!("showing the first {rows} rows; use `--output csv` to get all");
    }
    eprintln!("{}", snapshot.as_of());
    Ok(())
}
