//! `candor doctor`: checks a running installation, and says what to do about each finding.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
use clap::Args;
use futures::future::{FutureExt as _, LocalBoxFuture, join_all};
use reqwest::Url;

use crate::cluster::{Cluster, ClusterFlags};
use crate::common::duration;
use crate::common::output::Output;
use crate::common::session::{Connection, block_on, read_text};

mod backup;
mod certificates;
mod clients;
mod nodes;
mod outside;
mod report;
mod services;

use nodes::Nodes;
use report::{Check, Finding, Report};

/// Check a running installation, and say what to do about each finding.
///
/// It checks the nodes, certificates, clocks, disks, rules version, trust policy, key ring, backup,
/// anchor and witnesses, and changes nothing. The operator token needs the rights `operate` and
/// `audit-all`. What cannot be checked is reported as `unknown`, never as `ok`.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor doctor
  candor doctor --trust auditor.policy --backup s3://backups/candor --url https://console.example.net:7490/readyz

Exit status:
  0  every check is ok or skipped
  1  a check failed, or the command could not start
  3  none failed, but something could not be checked
  4  there are only warnings")]
pub(crate) struct Arguments {
    /// The auditors' trust policy, which names the witnesses and time-stamp authorities. Default: the
    /// policy in the client configuration.
    #[arg(long, value_name = "FILE")]
    trust: Option<PathBuf>,
    /// Check the trust policy and key ring of this client configuration, instead of --config.
    /// Repeatable.
    #[arg(long = "client", value_name = "FILE")]
    clients: Vec<PathBuf>,
    /// Read the backup in this directory or bucket. Default: what its last run reported to the nodes.
    #[arg(long, value_name = "LOCATION")]
    backup: Option<String>,
    /// The directory or bucket with the daily anchors.
    #[arg(long, value_name = "LOCATION")]
    anchors: Option<String>,
    /// The `/readyz` or `/livez` address of a gateway, console, anchor or watcher. Its certificate is
    /// checked too. Repeatable.
    #[arg(long = "url", value_name = "URL")]
    urls: Vec<Url>,
    /// The greatest acceptable age of the backup.
    #[arg(long, value_name = "DURATION", default_value = "26h", value_parser = duration::parse_positive)]
    backup_within: Duration,
    /// The time that witnesses may take to cosign an entry.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration::parse_positive)]
    witness_within: Duration,
    /// Leave out these checks, separated by commas. They are listed as skipped.
    #[arg(long, value_name = "CHECK", value_enum, value_delimiter = ',')]
    skip: Vec<Check>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// The inputs that the checks share.
struct Installation<'a> {
    args: &'a Arguments,
    cluster: Cluster,
    connection: Connection,
    /// The auditors' policy, or the reason why there is none.
    policy: anyhow::Result<Policy>,
    nodes: Nodes,
}

/// Runs `candor doctor`.
pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let cluster = args.cluster.clone().resolve()?;
    let connection = args.cluster.connection();
    let policy = match &args.trust {
        Some(path) => Ok(Policy::parse(&read_text(path)?)?),
        None => configured_policy(&connection),
    };
    let report = block_on(async {
        let nodes = Nodes::query(&cluster).await;
        let installation = Installation {
            args,
            cluster,
            connection,
            policy,
            nodes,
        };
        Ok(Report::new(installation.examine().await, &args.skip))
    })?;
    output.print(report.to_json(), || report.to_text())?;
    Ok(ExitCode::from(report.exit_code()))
}

fn configured_policy(connection: &Connection) -> anyhow::Result<Policy> {
    Ok(Policy::parse(&connection.settings()?.policy)?)
}

impl Installation<'_> {
    async fn examine(&self) -> Vec<Finding> {
        let mut findings = self.nodes.findings();
        findings.extend(certificates::of_files(self.cluster.tls.as_ref()));
        let clients = self.clients();
        let mut checks = vec![
            self.attempt(Check::Backup, backup::check(self).boxed_local()),
            self.attempt(Check::Anchor, outside::anchor(self).boxed_local()),
            self.attempt(Check::Witnesses, outside::witnesses(self).boxed_local()),
        ];
        if let Some(location) = &self.args.anchors {
            checks.push(self.attempt(Check::Anchor, outside::daily(self, location).boxed_local()));
        }

        for client in &clients {
            let policy = clients::policy(client, &self.nodes);
            checks.push(self.attempt(Check::Policy, policy.boxed_local()));
            checks.push(self.attempt(Check::KeyRing, clients::key_ring(client).boxed_local()));
        }

        for url in &self.args.urls {
            checks.push(self.attempt(Check::Services, services::check(self, url).boxed_local()));
        }
        findings.extend(join_all(checks).await.into_iter().flatten());
        findings
    }

    fn clients(&self) -> Vec<Connection> {
        let of_file = |file: &PathBuf| Connection {
            config: Some(file.clone()),
            ..self.connection.clone()
        };
        match self.args.clients.as_slice() {
            [] => vec![self.connection.clone()],
            files => files.iter().map(of_file).collect(),
        }
    }

    /// Runs a check unless it is skipped. An error or a timeout makes its result unknown.
    async fn attempt(
        &self,
        check: Check,
        work: LocalBoxFuture<'_, anyhow::Result<Vec<Finding>>>,
    ) -> Vec<Finding> {
        if self.args.skip.contains(&check) {
            return Vec::new();
        }

        // A request that fails takes its whole timeout, and its error says more than ours.
        let problem = match tokio::time::timeout(self.cluster.timeout * 2, work).await {
            Ok(Ok(findings)) => return findings,
            Ok(Err(error)) => format!("{error:#}"),
            Err(_) => "the check did not finish in time".to_owned(),
        };
        let action = "remove that cause, or raise --timeout, and run the command again";
        vec![check.unknown(problem, action)]
    }
}

/// Returns this machine's time.
fn now() -> Micros {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Micros(u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX))
}

/// Returns the time since then, or zero if that is in the future.
fn age(time: Micros) -> Duration {
    Duration::from_micros(now().0.saturating_sub(time.0))
}

/// Formats a duration in its largest unit that gives at least two.
fn roughly(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let units = [(86_400, "days"), (3_600, "hours"), (60, "minutes")];
    match units.into_iter().find(|(unit, _)| seconds >= 2 * unit) {
        Some((unit, name)) => format!("{} {name}", seconds / unit),
        None => format!("{seconds} s"),
    }
}
