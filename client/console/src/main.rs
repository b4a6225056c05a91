//! `candor-console`: questions about the records of a ledger, answered from a verified copy.
//!
//! The way of an entry: `copy` reads it from the nodes, proved, `rows` makes it a row, `store` keeps it in a segment and
//! `bucket` sends that away, `query` answers questions about all of them, and `output`, `report` or `pages` show the
//! answers.
#![forbid(unsafe_code)]

use std::net::SocketAddr;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use candor_client::{Client, find_config};
use candor_ledger::time::Micros;
use clap::Parser as _;
use datafusion::arrow::array::RecordBatch;
use tokio::net::TcpListener;

mod args;
mod bucket;
mod replica;
mod reports;
mod retention;
mod sql;
mod web;

use args::{Arguments, Asked, Command, Retention};
use bucket::Bucket;
use replica::{Checked, Copy, LOOK_EVERY};
use retention::Rules;
use sql::output::{self, Format};
use sql::{Engine, Limits, saved};
use web::{Ground, Provider};

/// With the C library's, questions about millions of records take up to a third longer.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// What a report may take of the machine.
const REPORT_LIMITS: Limits = Limits {
    memory_bytes: 2 << 30,
    time: Duration::from_mins(10),
};

/// Rows that a terminal shows.
const SHOWN_MAX: usize = 1_000;

#[tokio::main]
async fn main() -> ExitCode {
    match run(Arguments::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        // Whoever reads the answer has enough of it.
        Err(problem) if is_broken_pipe(&problem) => ExitCode::SUCCESS,
        Err(problem) => {
            eprintln!("candor-console: {problem:#}");
            ExitCode::FAILURE
        }
    }
}

fn is_broken_pipe(problem: &anyhow::Error) -> bool {
    let problem = problem.downcast_ref::<std::io::Error>();
    problem.is_some_and(|problem| problem.kind() == std::io::ErrorKind::BrokenPipe)
}

async fn run(arguments: Arguments) -> anyhow::Result<()> {
    let printed = match &arguments.command {
        Command::Ask { name: None, .. } => Some(saved::list()),
        Command::Retention(Retention::Example) => Some(retention::EXAMPLE.trim_end().to_owned()),
        Command::Retention(Retention::Presets) => Some(retention::presets()),
        _ => None,
    };
    if let Some(text) = printed {
        println!("{text}");
        return Ok(());
    }
    let config = find_config(arguments.config.as_deref())?;
    let client = Client::from_config(&config)?;
    let folder = &arguments.folder;
    let bucket = arguments.bucket.as_deref().map(Bucket::open).transpose()?;
    if let Some(bucket) = &bucket {
        bucket.fill(folder, &client, arguments.entries).await?;
    }
    let copy = Copy::open(client, folder, arguments.entries)?;
    match arguments.command {
        Command::Follow { once: true } => follow_once(&copy, bucket.as_ref()).await,
        Command::Follow { once: false } => tokio::select! {
            () = follow(&copy, bucket.as_ref()) => Ok(()),
            // What is written is whole at any moment.
            asked = tokio::signal::ctrl_c() => Ok(asked?),
        },
        Command::Check => {
            copy.refresh().await?;
            println!("{}", check(&copy).await?);
            Ok(())
        }
        Command::Report { question, out } => {
            copy.refresh().await?;
            let engine = Engine::new(REPORT_LIMITS)?;
            let report = question
                .report(&copy.client, &engine, &copy.seen()?)
                .await?;
            std::fs::write(&out, report)
                .with_context(|| format!("cannot write `{}`", out.display()))?;
            eprintln!("wrote `{}`: open it in a browser", out.display());
            Ok(())
        }
        Command::Retention(command) => retain(&copy, folder, command).await,
        Command::Sql { question, asked } => answer(&copy, &question, asked).await,
        Command::Ask { name, asked } => {
            let search = saved::find(&name.unwrap_or_default())?;
            let with = search.fill(&copy.client, &asked.with)?;
            answer(&copy, search.sql, Asked { with, ..asked }).await
        }
        Command::Serve { listen, link, oidc } => {
            let provider = oidc.as_deref().map(Provider::read).transpose()?;
            let (folder, listener) = (folder.clone(), listener(listen).await?);
            let ground = Ground {
                copy,
                folder,
                config,
                bucket,
                provider,
            };
            web::serve(ground, listener, link).await
        }
    }
}

async fn follow_once(copy: &Copy, bucket: Option<&Bucket>) -> anyhow::Result<()> {
    copy.refresh().await?;
    match bucket {
        Some(bucket) => bucket.send(copy).await,
        None => Ok(()),
    }
}

/// Goes on for ever with what is sealed, also after the ledger could not be reached.
async fn follow(copy: &Copy, bucket: Option<&Bucket>) {
    let mut is_told = false;
    loop {
        match follow_once(copy, bucket).await {
            Ok(()) => is_told = false,
            Err(problem) if !is_told => {
                eprintln!("the copy does not grow; it is tried again: {problem:#}");
                is_told = true;
            }
            Err(_) => {}
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// What was found, if all is as it should be.
async fn check(copy: &Copy) -> anyhow::Result<String> {
    let mut found = Vec::new();
    for checked in [copy.check().await?, copy.audit().await?] {
        match checked {
            Checked::Same(same) => found.push(same),
            Checked::Differs(problem) => bail!(problem),
        }
    }
    let found = found.join("; ");
    if let Some(blamed) = copy.client.blamed().first() {
        let endpoint = blamed.endpoint.as_deref().unwrap_or("one of them");
        bail!(
            "{found}; but a node does not prove what it says, {endpoint}: {}",
            blamed.last
        );
    }
    Ok(found)
}

async fn retain(copy: &Copy, folder: &Path, command: Retention) -> anyhow::Result<()> {
    let rules = Rules::read(folder)?;
    if rules.is_empty() {
        let file = folder.join(retention::FILE);
        bail!(
            "there are no rules: write them to `{}`; `retention example` prints some",
            file.display()
        );
    }
    copy.refresh().await?;
    let seen = copy.seen()?;
    let tenant = Some(copy.client.tenant());
    let tables = Engine::new(REPORT_LIMITS)?
        .tables(&seen, tenant, None)
        .await?;
    match command {
        Retention::Due { until, format } => {
            let until = until.map(|day| Micros::parse_typed_end(&day)).transpose()?;
            let due = rules
                .due(&tables, until.unwrap_or_else(replica::now), None)
                .await?;
            output::write(&due, format)?;
            eprintln!("{}", seen.as_of());
        }
        Retention::Erase { approver } => {
            let done = rules.erase(&tables, &copy.client, &approver).await?;
            println!(
                "erased the texts of {} records; {} are on hold",
                done.records, done.held
            );
            if let Some(until) = rules.cut(copy, &tables, &approver).await? {
                println!("removed the first {until} entries from this copy; the ledger keeps them");
            }
            if done.failed > 0 {
                bail!(
                    "the texts of {} records are not erased: run it again",
                    done.failed
                );
            }
        }
        Retention::Example | Retention::Presets => {}
    }
    Ok(())
}

async fn answer(copy: &Copy, sql: &str, asked: Asked) -> anyhow::Result<()> {
    copy.refresh().await?;
    let limits = Limits {
        memory_bytes: asked.memory << 20,
        time: Duration::from_secs(asked.timeout),
    };
    let seen = copy.seen()?;
    let tenant = (!asked.all_tenants).then(|| copy.client.tenant());
    let tables = Engine::new(limits)?.tables(&seen, tenant, None).await?;
    let most = matches!(asked.format, Format::Table).then_some(SHOWN_MAX);
    let batches = tables.ask(sql, asked.with, most).await?;
    output::write(&batches, asked.format)?;
    let rows: usize = batches.iter().map(RecordBatch::num_rows).sum();
    if most == Some(rows) {
        eprintln!("these are the first {rows}; `--format csv` gives all");
    }
    eprintln!("{}", seen.as_of());
    Ok(())
}

async fn listener(listen: SocketAddr) -> anyhow::Result<TcpListener> {
    anyhow::ensure!(
        listen.ip().is_loopback(),
        "it listens on this machine alone: put a web server with TLS before it, and choose an address such as \
         127.0.0.1:7490"
    );
    let listener = TcpListener::bind(listen).await;
    listener.with_context(|| format!("cannot listen on {listen}"))
}
