//! The five demo steps. Each reports what it did and measured, and fails on an unexpected result.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_client::operator::messages::SettledNode;
use candor_client::{
    ChangeOptions, Client, ClientBuilder, Fields as _, GetOptions, Lookup, NewRecord, WaitFor,
};
use candor_gateway::Price;
use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::{RequestId, Seq};
use candor_records::schema::{RecordFields, RecordKind, field};
use candor_services::human::{Count, HumanDuration};
use tokio::time::Instant;

use super::auditor::{AuditRun, Auditor};
use super::directory::DevDirectory;
use super::load::{self, Ack, TraceWorkload};
use super::supervisor::with_log_tail;
use super::{Reporter, WORKERS, anchoring, rewrite, tamper};
use crate::load::Load;
use crate::replay::trace::{self, Request};
use crate::replay::{self, Latencies, ReplayOptions, ReplayStats};
use crate::{Cluster, DirectorySize, directories};

/// Results are cached for a day, so that they are hits when the directory is reopened.
const TTL: Duration = Duration::from_hours(24);
/// Numbers of acknowledged requests to wait for before and after the leader is killed.
const LOAD_BEFORE: u64 = 200;
const LOAD_AFTER: u64 = 200;
/// An election takes about a second; this leaves room for a busy machine.
const CALL_TIMEOUT: Duration = Duration::from_mins(1);
/// Maximum number of comparisons. The idle checkpoint of each minute rarely disturbs two in a row,
/// so more failures have another cause.
const COMPARISONS: usize = 5;

/// The cluster and tools that the demo runs on.
pub(crate) struct Demo<'a> {
    pub(crate) folder: &'a DevDirectory,
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) auditor: &'a Auditor,
    pub(crate) reporter: &'a dyn Reporter,
}

/// The cached result that steps 3 and 4 use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DemoSubject {
    pub(crate) fingerprint: Fingerprint,
    /// The entry to tamper with.
    pub(crate) seq: Seq,
}

impl Demo<'_> {
    /// Step 1: demonstrates the cache.
    pub(crate) async fn replay(
        &mut self,
        prices: Option<(Price, Price)>,
    ) -> anyhow::Result<DemoSubject> {
        let requests = trace::embedded()?;
        let total = u64::try_from(requests.len())?;
        let most_frequent = most_frequent(&requests)?;
        self.report_line(format!(
            "step 1  replay {total} recorded requests to {}, {WORKERS} at a time",
            most_frequent.model_name
        ))?;

        let client = self.client()?;
        let options = ReplayOptions::new(WORKERS, TTL);
        let progress = self.reporter.progress("replay", total);
        let stats = replay::replay(&client, requests, options, progress).await?;

        ensure!(
            stats.requests == total,
            "only {} of {total} requests completed",
            stats.requests
        );
        ensure!(stats.hits > 0, "no request was a hit");
        ensure!(
            stats.conflicts == 0,
            "{} outputs conflicted with cached results",
            stats.conflicts
        );

        self.report_stats(&stats, prices)?;
        self.save_evidence(&client, &most_frequent).await
    }

    /// Step 2: demonstrates replication.
    pub(crate) async fn kill_leader(&mut self) -> anyhow::Result<()> {
        self.report_line("step 2  kill the leader with SIGKILL under load")?;
        self.settle_and_compare("before").await?;

        let client = self.client()?;
        let workload = TraceWorkload::new(trace::embedded()?);
        let mut load = Load::start(&[client], WORKERS.get(), workload);
        load.wait_for(LOAD_BEFORE).await?;

        let victim = self.cluster.leader().await?;
        let term = self.cluster.status(victim).await?.term;
        let killed_at = Instant::now();
        self.cluster.kill(victim)?;
        load.wait_for(LOAD_AFTER).await?;

        let mut acks = load.finish().await?;
        acks.sort_by_key(|ack| ack.at);
        let leader = self.cluster.leader().await?;
        let new_term = self.cluster.status(leader).await?.term;
        self.report_line(format!(
            "  load       {WORKERS} clients running sets and gets; killed node {victim}, the leader in term {term}"
        ))?;
        self.report_line(format!(
            "  failover   longest gap between acknowledgements {}; node {leader} is the leader in term {new_term}",
            HumanDuration(load::longest_pause(&acks, killed_at))
        ))?;

        let restart_time = self.cluster.start(victim).await.map_err(with_log_tail)?;
        let recorded = self.count_in_ledger(&acks).await?;
        let sets = acks.iter().filter(|ack| ack.is_set).count();
        self.report_line(format!(
            "  requests   acknowledged {} ({sets} sets, {} gets), found in the ledger {}",
            Count(u64::try_from(acks.len())?),
            acks.len() - sets,
            Count(u64::try_from(recorded)?)
        ))?;
        ensure!(
            recorded == acks.len(),
            "{} acknowledged requests are not in the ledger",
            acks.len() - recorded
        );

        self.report_line(format!(
            "  restart    node {victim} is back after {}",
            HumanDuration(restart_time)
        ))?;
        self.settle_and_compare("after").await
    }

    /// Step 3: demonstrates tamper evidence.
    pub(crate) async fn tamper(&mut self, subject: &DemoSubject) -> anyhow::Result<()> {
        let seq = subject.seq;
        self.report_line(format!(
            "step 3  tamper with a copy: change one byte of the output hash in entry {seq}"
        ))?;

        let copy = self.folder.path("tampered");
        if copy.exists() {
            std::fs::remove_dir_all(&copy).context("cannot delete the copy from an earlier run")?;
        }

        std::fs::create_dir(&copy)?;
        let ledger = copy.join("ledger");
        directories::copy(&self.cluster.folder(1).join("ledger"), &ledger)?;
        let flipped = tamper::flip_in_ledger(&ledger, seq)?;
        self.report_line(format!(
            "  ledger     changed `{}` to `{}` at byte {} of {}",
            flipped.from,
            flipped.to,
            flipped.offset,
            flipped.file.display()
        ))?;

        let policy = self.folder.path("policy").display().to_string();
        let ledger = ledger.display().to_string();
        self.expect_rejection(&["ledger", &ledger, "--trust", &policy], seq)
            .await?;

        let file = copy.join("evidence.json");
        std::fs::copy(self.folder.path("evidence.json"), &file)?;
        let flipped = tamper::flip_in_evidence(&file)?;
        self.report_line(format!(
            "  evidence   changed `{}` to `{}` at byte {} of {}",
            flipped.from,
            flipped.to,
            flipped.offset,
            flipped.file.display()
        ))?;

        let file = file.display().to_string();
        self.expect_rejection(&["verify", &file, "--trust", &policy], seq)
            .await
    }

    /// Step 4: demonstrates verification without trusting the cluster.
    pub(crate) async fn verify(&mut self, subject: &DemoSubject) -> anyhow::Result<()> {
        self.report_line(
            "step 4  verify the original evidence in an empty directory, using only public keys",
        )?;

        let empty = tempfile::tempdir()?;
        for name in ["evidence.json", "policy"] {
            std::fs::copy(self.folder.path(name), empty.path().join(name))?;
        }

        let subject = subject.fingerprint.to_string();
        let arguments = [
            "verify",
            "evidence.json",
            "--trust",
            "policy",
            "--subject",
            subject.as_str(),
        ];

        let started = Instant::now();
        let run = self.auditor.run(&arguments, empty.path()).await?;
        let elapsed = started.elapsed();
        self.report_run(&run)?;
        if run.exit_code != Some(0) {
            return Err(run.unexpected("the auditor rejected genuine evidence"));
        }

        for label in ["answer", "vouched by", "not covered"] {
            if let Some(line) = run.line_with(label) {
                self.report_line(format!("  report     {line}"))?;
            }
        }

        self.report_line(format!(
            "  took       {}, including process startup",
            HumanDuration(elapsed)
        ))
    }

    /// Step 5: demonstrates what only an outsider can detect.
    pub(crate) async fn rewrite(&mut self) -> anyhow::Result<()> {
        // An outcome, because a decision without an approval would be a violation in the console.
        let fields = RecordFields::new(RecordKind::Outcome).with(field::OUTCOME_ACTION, "declined");
        let record = NewRecord::typed(loan_subject(), fields)?;
        let recorded = self
            .client()?
            .add_record(record, ChangeOptions::default())
            .await?;
        let seq = recorded.entry.seq;

        self.report_line(format!(
            "step 5  rewrite history with the operator's keys: the loan in entry {seq} becomes approved"
        ))?;
        self.settle().await?;

        let copy = self.folder.path("rewritten");
        if copy.exists() {
            std::fs::remove_dir_all(&copy).context("cannot delete the copy from an earlier run")?;
        }
        rewrite::forge(
            self.cluster,
            seq,
            "action",
            "approved",
            &copy.join("ledger"),
        )?;

        let path = |name: &str| self.folder.path(name).display().to_string();
        let policy = path("policy");
        let forged = path("rewritten/ledger");

        // A watcher of its own, because one that has seen a fork never cosigns again.
        let state = path("rewritten/watcher");
        let watch = ["watch", "--once", "--state", &state, "--trust", &policy];
        let token = path(anchoring::WATCHER_TOKEN);
        let nodes = anchoring::node_urls(self.cluster);
        let mut watch_genuine = [watch.as_slice(), &["--token-file", &token]].concat();
        watch_genuine.extend(nodes.iter().map(String::as_str));
        let run = self
            .audit_expecting_status(&watch_genuine, 0, "the watcher rejected the genuine ledger")
            .await?;
        self.report_line(format!(
            "  watcher    {}",
            run.line_with("replayed").unwrap_or_default()
        ))?;

        let audit = ["ledger", &forged, "--trust", &policy];
        let run = self
            .audit_expecting_status(&audit, 0, "the forgery is not valid by itself")
            .await?;
        self.report_run(&run)?;
        self.report_line(
            "  forgery    valid by itself: the operator holds every key that signs the ledger",
        )?;

        let watch_forged = [watch.as_slice(), &[&forged]].concat();
        let run = self
            .audit_expecting_status(&watch_forged, 1, "the watcher missed it")
            .await?;
        self.report_run(&run)?;
        let finding = run.line_with("misbehaviour").unwrap_or_default();
        self.report_line(format!("  report     {finding}"))?;

        let proof = run
            .text
            .lines()
            .find_map(|line| line.strip_prefix("proof "));
        let check = [
            "misbehaviour",
            proof.unwrap_or_default().trim_start(),
            "--trust",
            &policy,
        ];
        let run = self
            .audit_expecting_status(&check, 1, "the watcher's file proves nothing")
            .await?;
        self.report_run(&run)
    }

    /// Runs the auditor, and fails with `problem` unless it exits with `status`.
    async fn audit_expecting_status(
        &self,
        arguments: &[&str],
        status: i32,
        problem: &str,
    ) -> anyhow::Result<AuditRun> {
        let run = self
            .auditor
            .run(arguments, &std::env::current_dir()?)
            .await?;
        if run.exit_code != Some(status) {
            return Err(run.unexpected(problem));
        }
        Ok(run)
    }

    /// Builds a verifying client for `service-a`.
    fn client(&self) -> anyhow::Result<Client> {
        Ok(ClientBuilder::from(self.folder.client_settings(CALL_TIMEOUT)?).build()?)
    }

    /// Saves the evidence for a request's result, for the later steps to verify.
    async fn save_evidence(
        &self,
        client: &Client,
        request: &Request,
    ) -> anyhow::Result<DemoSubject> {
        let fingerprint = client.fingerprint(&request.fields()?)?;

        // Evidence carries the value as the nodes store it, so this client must not decrypt it.
        let mut settings = self.folder.client_settings(CALL_TIMEOUT)?;
        settings.tenant_key = None;
        let keyless = ClientBuilder::from(settings).build()?;

        let options = GetOptions {
            wait_for: Some(WaitFor::Sealed),
            ..GetOptions::default()
        };
        let Lookup::Hit(hit) = keyless.look_up(fingerprint, None, options).await? else {
            bail!("the most frequent request is not in the cache");
        };

        let trail = keyless.auditlog(&fingerprint.to_string()).await?;
        let evidence = trail.evidence(&[&hit.value()[..]])?;
        let seq = tamper::first_with_output(&evidence)?;
        std::fs::write(self.folder.path("evidence.json"), evidence.render())?;
        Ok(DemoSubject { fingerprint, seq })
    }

    /// Settles the cluster and compares the nodes' ledger files.
    ///
    /// An idle cluster still seals a checkpoint every minute, which can happen between settling and
    /// comparing. A difference is therefore retried, but only if settling again shows that the
    /// ledger grew. Otherwise the difference is an error.
    async fn settle_and_compare(&self, label: &str) -> anyhow::Result<()> {
        let nodes = self.cluster.nodes().count();
        let mut position = self.settle().await?;
        for _ in 0..COMPARISONS {
            match self.cluster.compare_ledgers() {
                Ok(size) => return self.report_comparison(label, &position, nodes, size),
                Err(difference) => {
                    let now = self.settle().await?;
                    position = require_growth(&difference, &position, now)?;
                }
            }
        }
        bail!("cannot compare the nodes: the ledger grew during each of {COMPARISONS} attempts")
    }

    /// Settles the cluster and returns the position that all nodes reached.
    async fn settle(&self) -> anyhow::Result<LogPosition> {
        let nodes = self.cluster.settle().await?;
        LogPosition::from_settled(&nodes).context("the cluster has no nodes")
    }

    /// Counts the acknowledged requests that have an entry in the leader's ledger.
    async fn count_in_ledger(&self, acks: &[Ack]) -> anyhow::Result<usize> {
        let entries = self.cluster.entries(self.cluster.leader().await?)?;
        let recorded: BTreeSet<RequestId> = entries
            .iter()
            .filter_map(|entry| entry.request_id)
            .collect();
        Ok(acks.iter().filter(|ack| recorded.contains(&ack.id)).count())
    }

    /// Runs the auditor, which must reject the input and identify entry `seq`.
    async fn expect_rejection(&self, arguments: &[&str], seq: Seq) -> anyhow::Result<()> {
        let current_dir = std::env::current_dir()?;
        let run = self.auditor.run(arguments, &current_dir).await?;
        self.report_run(&run)?;
        if run.exit_code != Some(1) {
            return Err(run.unexpected("the auditor did not reject the tampered copy"));
        }

        let finding = run
            .line_with(&format!("entry {seq}:"))
            .ok_or_else(|| run.unexpected(&format!("the auditor did not identify entry {seq}")))?;
        self.report_line(format!("  report     {finding}"))
    }

    fn report_comparison(
        &self,
        label: &str,
        position: &LogPosition,
        node_count: usize,
        size: DirectorySize,
    ) -> anyhow::Result<()> {
        self.report_line(format!(
        "  {label:<10} settled at {} entries; the ledger/ directories of all {node_count} nodes are identical: {} files, {} bytes",
        Count(position.size),
        size.files,
        Count(size.bytes)
    ))
    }

    fn report_line(&self, line: impl AsRef<str>) -> anyhow::Result<()> {
        self.reporter.result(line.as_ref())
    }

    fn report_run(&self, run: &AuditRun) -> anyhow::Result<()> {
        self.report_line(format!("  $ {}", run.command))?;
        let code = run
            .exit_code
            .map_or("killed".to_owned(), |code| code.to_string());
        let outcome = run.line_with("outcome").unwrap_or_default();
        self.report_line(format!("  exit {code}     {outcome}"))
    }

    fn report_stats(
        &self,
        stats: &ReplayStats,
        prices: Option<(Price, Price)>,
    ) -> anyhow::Result<()> {
        self.report_line(format!(
            "  misses     {}: stored the recorded output of each ({} of model time)",
            Count(stats.misses),
            HumanDuration(stats.model_time_spent)
        ))?;
        self.report_line(format!(
            "  hits       {}: each verified by the client against its fingerprint and a checkpoint",
            Count(stats.hits)
        ))?;
        self.report_line(format!(
            "  saved      {} tokens ({} prompt, {} output) and {} of model time",
            Count(stats.tokens_saved()),
            Count(stats.input_tokens_saved),
            Count(stats.output_tokens_saved),
            HumanDuration(stats.model_time_saved)
        ))?;
        if let Some((price_in, price_out)) = prices {
            let tokens_in = stats.input_tokens_saved;
            let tokens_out = stats.output_tokens_saved;
            self.report_line(format!(
            "  cost saved {} = {tokens_in} x {price_in} / 1,000,000 + {tokens_out} x {price_out} / 1,000,000",
            price_in.of(tokens_in).plus(price_out.of(tokens_out))
        ))?;
        }

        self.report_line(format!("  get        {}", Latencies(&stats.gets)))?;
        if !stats.sets.is_empty() {
            self.report_line(format!(
                "  set        {}, until sealed with three signatures and cosigned by a majority",
                Latencies(&stats.sets)
            ))?;
        }

        self.report_line(format!(
            "  took       {} for {} acknowledged requests",
            HumanDuration(stats.took),
            Count(stats.acknowledged)
        ))
    }
}

/// Returns the subject of the record that step 5 rewrites.
pub(super) fn loan_subject() -> Subject {
    Subject::Decision("demo-loan".to_owned())
}

/// The position of all nodes after settling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LogPosition {
    index: u64,
    /// Number of entries, all sealed.
    size: u64,
}

impl LogPosition {
    fn from_settled(nodes: &[SettledNode]) -> Option<Self> {
        nodes.first().map(|node| Self {
            index: node.applied_index,
            size: node.ledger_size,
        })
    }
}

impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} entries at log index {}", self.size, self.index)
    }
}

/// Accepts a difference between the nodes' directories only if the ledger grew during the
/// comparison. Settling itself advances the log index but adds no entry.
fn require_growth(
    difference: &anyhow::Error,
    before: &LogPosition,
    now: LogPosition,
) -> anyhow::Result<LogPosition> {
    ensure!(
        now.size > before.size && now.index > before.index,
        "the ledger/ directories differ although the ledger did not grow: {difference:#}; \
             settled at {before} before the comparison and at {now} after it"
    );
    Ok(now)
}

/// Returns the most frequent request, which has the longest lifecycle to show.
fn most_frequent(requests: &[Request]) -> anyhow::Result<Request> {
    let mut counts: BTreeMap<[u8; 32], (usize, &Request)> = BTreeMap::new();
    for request in requests {
        let fingerprint = request.fields()?.to_fingerprint_fields()?.fingerprint();
        let (count, _) = counts.entry(fingerprint.0).or_insert((0, request));
        *count += 1;
    }

    let (_, request) = counts
        .into_values()
        .max_by_key(|(count, _)| *count)
        .context("the trace is empty")?;
    Ok(request.clone())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn a_difference_is_accepted_only_if_the_ledger_grew() {
        let difference = anyhow::anyhow!("`checkpoints/0000000000000042` is in one of two only");
        let position = |index, size| LogPosition { index, size };
        let before = position(90, 42);
        let grown = position(93, 43);
        assert_eq!(require_growth(&difference, &before, grown).unwrap(), grown);

        // Settling again advances the log index, and an election may advance it further.
        for unchanged in [position(91, 42), position(95, 42)] {
            let error = require_growth(&difference, &before, unchanged).unwrap_err();
            let text = error.to_string();
            for word in [
                "0000000000000042",
                &before.to_string(),
                &unchanged.to_string(),
            ] {
                assert!(text.contains(word), "{word}: {text}");
            }
        }
    }
}
