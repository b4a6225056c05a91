//! `candor-audit watch`: an outsider's process that replays a ledger and witnesses logs.
//!
//! The follower runs on the main thread and blocks. The witness runs beside it in a Tokio runtime,
//! and sees only what the follower has published in [`ReplayedLedger`].

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::Duration;

use candor_client::{Poller, TlsFiles, tls_from_environment};
use candor_ledger::escape::escaped;
use candor_ledger::ids::TreeSize;
use candor_ledger::policy::Policy;
use candor_ledger::verify::Outcome;
use candor_runtime::{Backoff, stop_signal};
use serde_json::json;
use tokio::runtime::Runtime;

use crate::args::Output;
use crate::args::watch::WatchArgs;
use crate::read::{self, ReadError};
use crate::report::{TextReport, finding_json};
use crate::{COULD_NOT_CHECK, trust};

mod alarm;
mod clock;
pub(crate) mod disk_rules;
mod download;
mod error;
mod expiries;
mod follower;
mod keys;
mod logs;
mod metrics;
mod policy;
mod recovery;
mod replayed;
mod rules;
mod server;
mod source;
mod spool;
mod state_dir;
mod store;
mod store_dirs;
mod tree;
pub(crate) mod witness;

use alarm::Alarms;
use clock::ClockMonitor;
use error::WatchError;
use follower::Follower;
use keys::WatcherKeys;
use logs::LogKeys;
use metrics::Metrics;
use replayed::ReplayedLedger;
use source::Source;
use state_dir::StateDir;
use tree::TreeFile;
use witness::Witness;

const TOKEN_LEN_MAX: usize = 1_024;
const LOG_LIST_LEN_MAX: usize = 64 << 20;
/// The pause after a failure, which doubles each time.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_mins(1);

/// Runs the watcher, and returns its exit status.
pub(crate) fn run(args: &WatchArgs, output: Output) -> u8 {
    let result = match &args.init {
        Some(name) => init(&args.state, name, output),
        None => watch(args, output),
    };
    result.unwrap_or_else(|error| {
        eprintln!("candor-audit: cannot watch: {error}");
        match error {
            WatchError::Policy(_) => Outcome::PolicyNotMet.exit_code(),
            WatchError::Stubs(finding) => Outcome::of([&*finding]).exit_code(),
            WatchError::Source(_) | WatchError::Fatal(_) => COULD_NOT_CHECK,
        }
    })
}

/// Creates the watcher's keys unless they exist, and prints the public ones.
fn init(state: &Path, name: &str, output: Output) -> Result<u8, WatchError> {
    let keys = match WatcherKeys::read(state)? {
        Some(keys) => keys,
        None => WatcherKeys::create(&StateDir::open(state)?, name)?,
    };
    let checker = keys.checker.verifier_key();
    let witness = keys.witness.verifier_key();
    if witness.name() != name {
        let problem = format!("it already has keys named `{}`", witness.name());
        return Err(WatchError::file(state, problem));
    }

    read::print(&match output {
        Output::Json => {
            let keys = json!({ "checker": checker.to_string(), "witness": witness.to_string() });
            format!("{keys:#}\n")
        }
        Output::Text => format!("checker {checker}\nwitness {witness}\n"),
    });
    Ok(0)
}

fn watch(args: &WatchArgs, output: Output) -> Result<u8, WatchError> {
    let trusted = match &args.trust {
        Some(path) => {
            let policy = trust::read_policy(path)?;
            Some((select_origin(args, &policy)?, policy))
        }
        None => None,
    };
    let log_keys = collect_log_keys(args, trusted.as_ref())?;

    let runtime = build_runtime().map_err(|error| WatchError::Fatal(error.to_string()))?;
    let dir = Arc::new(StateDir::open(&args.state)?);
    let metrics = Arc::<Metrics>::default();
    let origins = log_keys.keys().map(String::as_str);
    let alarms = Arc::new(Alarms::load(dir.clone(), metrics.clone(), origins)?);

    let (wake, wake_requests) = sync_channel(1);
    let mut follower = None;
    if let Some((origin, policy)) = trusted {
        let policy = recovery::rewind(&dir, &origin, policy)?;
        let path = dir.path("replay/tree");
        let ledger = ReplayedLedger {
            origin,
            tree: TreeFile::open(&path).map_err(|error| WatchError::file(&path, error))?,
            position: tokio::sync::watch::Sender::default(),
            stall_reason: tokio::sync::watch::Sender::default(),
            wake,
        };
        let source = open_source(args, &runtime)?;
        let own_keys = WatcherKeys::read(&args.state)?;
        let clock = ClockMonitor::new(&policy, own_keys.as_ref(), metrics.clone());
        follower = Some(Follower::open(
            source,
            &policy,
            TreeSize(args.accept_expiries_before.unwrap_or(0)),
            ledger.into(),
            clock,
            dir.clone(),
            metrics.clone(),
        )?);
    }
    if args.once
        && let Some(follower) = &mut follower
    {
        return catch_up_and_report(follower, &alarms, output);
    }

    exit_on_signal(&runtime).map_err(|error| WatchError::Fatal(error.to_string()))?;
    if args.exit_with_stdin {
        std::thread::spawn(|| {
            drop(std::io::copy(&mut std::io::stdin(), &mut std::io::sink()));
            std::process::exit(0);
        });
    }

    alarms.print_all();
    if let Some(address) = args.listen {
        let ledger = follower.as_ref().map(|follower| follower.ledger.clone());
        let witness = read_witness_keys(args, &log_keys)?
            .map(|keys| {
                Witness::open(
                    keys,
                    log_keys,
                    ledger,
                    dir.clone(),
                    alarms.clone(),
                    metrics.clone(),
                )
            })
            .transpose()?;
        let router = server::router(witness, metrics);
        listen(address, args.allow_plaintext, router, &runtime)?;
    }

    if let Some(follower) = &mut follower {
        follow(follower, &alarms, &wake_requests, args.interval)?;
    }

    // The metrics keep the alarm visible, and other logs are still witnessed.
    runtime.block_on(std::future::pending())
}

fn build_runtime() -> std::io::Result<Runtime> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
}

/// Ends the process on Ctrl-C or SIGTERM. Nothing needs saving: the state survives a crash.
fn exit_on_signal(runtime: &Runtime) -> std::io::Result<()> {
    let _guard = runtime.enter();
    let stop = stop_signal()?;
    runtime.spawn(async move {
        stop.await;
        std::process::exit(0)
    });
    Ok(())
}

/// Returns the name of the ledger to follow.
fn select_origin(args: &WatchArgs, policy: &Policy) -> Result<String, WatchError> {
    let is_wanted = |origin: &String| args.origin.as_ref().is_none_or(|wanted| wanted == origin);
    let mut origins: BTreeSet<_> = policy
        .keysets()
        .iter()
        .map(|keys| keys.origin().to_owned())
        .filter(is_wanted)
        .collect();
    if origins.len() == 1
        && let Some(origin) = origins.pop_first()
    {
        return Ok(origin);
    }

    let problem = "--origin must name one of the ledgers in the trust policy";
    Err(WatchError::Fatal(problem.to_owned()))
}

/// Collects the keys of all logs, including the head keys of the followed ledger.
fn collect_log_keys(
    args: &WatchArgs,
    followed: Option<&(String, Policy)>,
) -> Result<LogKeys, WatchError> {
    let mut origin_keys: Vec<_> = args
        .log
        .iter()
        .map(|key| (key.name().to_owned(), key.clone()))
        .collect();
    for path in &args.logs {
        let list = logs::parse_list(&read::text(path, LOG_LIST_LEN_MAX)?);
        origin_keys.extend(list.map_err(|error| ReadError::new(path, error))?);
    }

    let mut logs = LogKeys::new();
    if let Some((origin, policy)) = followed {
        logs.insert(origin.clone(), Vec::new());
        let head_keys = policy.head_keys().iter().filter(|key| key.name() == origin);
        origin_keys.extend(head_keys.map(|key| (origin.clone(), key.clone())));
    }

    for (origin, key) in origin_keys {
        let keys = logs.entry(origin).or_default();
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    Ok(logs)
}

/// Reads the watcher's keys, and explains if a log cannot be cosigned.
fn read_witness_keys(args: &WatchArgs, logs: &LogKeys) -> Result<Option<WatcherKeys>, WatchError> {
    let keys = WatcherKeys::read(&args.state)?;
    if keys.is_none() && logs.values().any(|keys| !keys.is_empty()) {
        let problem = "there are no keys to cosign with: create them with --init NAME";
        return Err(WatchError::file(&args.state, problem));
    }

    for (origin, _) in logs.iter().filter(|(_, keys)| keys.is_empty()) {
        let origin = escaped(origin);
        eprintln!(
            "candor-audit: {origin} is not cosigned: the trust policy has no `head` line for it"
        );
    }
    Ok(keys)
}

fn open_source(args: &WatchArgs, runtime: &Runtime) -> Result<Source, WatchError> {
    let is_node = |url: &String| url.starts_with("grpc://") || url.starts_with("grpcs://");
    match args.sources.as_slice() {
        [path] if !path.contains("://") => return Source::directory(Path::new(path)),
        urls if urls.iter().all(is_node) => (),
        _ => {
            let problem = "expected `grpcs://host:port` for each node, or one ledger directory";
            return Err(WatchError::Fatal(problem.to_owned()));
        }
    }

    let tls = match args.ca.clone() {
        Some(ca) => Some(TlsFiles { ca, own: None }),
        None => {
            tls_from_environment().map_err(|error| ReadError::new(&error.path, error.problem))?
        }
    };
    let token = args
        .token_file
        .as_ref()
        .map(|path| read::text(path, TOKEN_LEN_MAX))
        .transpose()?;
    let token = token.as_deref().map(str::trim);
    Source::nodes(&args.sources, token, tls, runtime.handle())
}

/// Starts the server, and returns its address.
fn listen(
    address: SocketAddr,
    allow_plaintext: bool,
    router: axum::Router,
    runtime: &Runtime,
) -> Result<SocketAddr, WatchError> {
    if !address.ip().is_loopback() && !allow_plaintext {
        return Err(WatchError::Fatal(format!(
            "{address} is not a loopback address, and the watcher serves plain HTTP: put a TLS \
             proxy in front of it, and pass --allow-plaintext if that is on another host"
        )));
    }

    let failed = |error| WatchError::Fatal(format!("cannot listen on {address}: {error}"));
    let listener = runtime
        .block_on(tokio::net::TcpListener::bind(address))
        .map_err(failed)?;
    let address = listener.local_addr().map_err(failed)?;
    runtime.spawn(candor_runtime::server::serve(
        listener,
        None,
        router,
        std::future::pending(),
    ));
    eprintln!("candor-audit: listening on http://{address}");
    Ok(address)
}

/// Follows the ledger until it misbehaves.
fn follow(
    follower: &mut Follower,
    alarms: &Alarms,
    wake_requests: &Receiver<()>,
    interval: Duration,
) -> Result<(), WatchError> {
    let origin = follower.ledger.origin.clone();
    let mut poller = Poller::new(interval, Backoff::new(RETRY_MIN, RETRY_MAX));
    let mut has_announced_following = false;
    while alarms.explanation(&origin).is_none() {
        match follower.catch_up(alarms) {
            Ok(()) => {
                if !has_announced_following && let Some(position) = follower.ledger.position() {
                    let origin = escaped(&origin);
                    let size = position.signed.checkpoint.size;
                    eprintln!("candor-audit: following {origin}: {size} entries are verified");
                }
                has_announced_following = true;
                // Both a timeout and a request for a newer head lead to the next round.
                let _ = wake_requests.recv_timeout(poller.pause(false));
            }
            Err(error @ WatchError::Fatal(_)) => return Err(error),
            Err(error) => {
                let retry = poller.pause(true);
                eprintln!("candor-audit: {error}; retrying in {retry:?}");
                // A request for a head gets a new attempt, so that its refusal is not out of date.
                std::thread::sleep(RETRY_MIN);
                let _ = wake_requests.recv_timeout(retry.saturating_sub(RETRY_MIN));
                has_announced_following = false;
            }
        }
    }
    Ok(())
}

/// Runs `--once`: replays up to the newest checkpoint, prints the verdict, and returns its status.
fn catch_up_and_report(
    follower: &mut Follower,
    alarms: &Alarms,
    output: Output,
) -> Result<u8, WatchError> {
    let origin = follower.ledger.origin.clone();
    let mut findings = Vec::new();
    if alarms.explanation(&origin).is_none() {
        match follower.catch_up(alarms) {
            Err(WatchError::Stubs(finding)) => findings.push(*finding),
            other => other?,
        }
    }
    findings.extend(follower.clock.findings.iter().cloned());

    let explanation = alarms.explanation(&origin);
    let has_misbehaved = explanation.is_some();
    let file = has_misbehaved.then(|| alarms.proof_path(&origin).display().to_string());
    let checked = follower.expiries.tally.checked;
    let unchecked = follower.expiries.tally.unchecked;
    let outcome = if has_misbehaved {
        Outcome::Tampered
    } else {
        Outcome::of(&findings)
    };
    let position = follower.ledger.position();
    let checkpoint = position
        .as_ref()
        .map(|position| &position.signed.checkpoint);

    if output == Output::Json {
        let report = json!({
            "report": "candor.audit.watch.v1",
            "outcome": outcome.as_str(),
            "exit_code": outcome.exit_code(),
            "origin": origin,
            "size": checkpoint.map(|checkpoint| checkpoint.size.0),
            "sealed": checkpoint.map(|checkpoint| checkpoint.sealed.to_string()),
            "expired": { "checked": checked, "unchecked": unchecked },
            "misbehaviour": explanation,
            "file": file,
            "findings": findings.iter().map(finding_json).collect::<Vec<_>>(),
        });
        read::print(&format!("{report:#}\n"));
        return Ok(outcome.exit_code());
    }

    let mut page = TextReport::default();
    page.line("log", escaped(&origin));
    if let Some(checkpoint) = checkpoint {
        let size = checkpoint.size;
        let sealed = checkpoint.sealed;
        page.line("replayed", format_args!("{size} entries, sealed {sealed}"));
    }
    if checked + unchecked > 0 {
        let expired =
            format_args!("entries that this replay checked: {checked}; others: {unchecked}");
        page.line("expired", expired);
    }
    if let Some((explanation, file)) = explanation.zip(file) {
        page.line("misbehaviour", escaped(&explanation));
        page.line("proof", escaped(&file));
    }

    page.findings(&findings);
    page.outcome(outcome);
    read::print(&page.text);
    Ok(outcome.exit_code())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use std::io::{Read as _, Write as _};

    use super::*;

    #[test]
    fn half_a_request_is_closed_after_two_minutes() {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let runtime = runtime.enable_all().start_paused(true).build().unwrap();
        let router = server::router(None, Arc::default());
        let address = listen(([127, 0, 0, 1], 0).into(), false, router, &runtime).unwrap();
        let mut client = std::net::TcpStream::connect(address).unwrap();
        client.write_all(b"GET /livez HTTP/1.1\r\n").unwrap();

        // In small steps, so that the paused clock cannot overtake the socket.
        for _ in 0..130 {
            runtime.block_on(async { tokio::time::sleep(Duration::from_secs(1)).await });
        }
        client
            .set_read_timeout(Some(Duration::from_mins(1)))
            .unwrap();
        assert!(client.read_to_end(&mut Vec::new()).is_ok(), "still open");
    }
}
