//! Three forgeries: of an auditor's file, of a node's disk, and by the operator.

use anyhow::Context as _;
use candor_ledger::ids::Seq;
use candor_records::record::schema::field;

use super::cache::DemoSubject;
use super::context::Demo;
use super::loan::PREDICTION;
use super::proof::Proof;
use super::{rewrite, tamper};
use crate::dev::anchoring;
use crate::directories;

const FORGED_PREDICTION: &str = "approved";

impl Demo<'_> {
    pub(super) async fn forge_file(&self, proof: &Proof) -> anyhow::Result<()> {
        let genuine = std::fs::read_to_string(self.folder.path(proof.file))?;
        let run = self
            .verify_offline(proof, &genuine.replace(PREDICTION, FORGED_PREDICTION))
            .await?;
        if run.exit_code != Some(1) {
            return Err(run.unexpected("the auditor did not reject the forged file"));
        }

        self.line(
            "TAMPERED",
            format!(
                "a copy of {} that says \"{FORGED_PREDICTION}\" is rejected",
                proof.file
            ),
        )
    }

    /// Changes one byte in copies of the ledger and of a cached result's evidence.
    pub(super) async fn tamper(&self, subject: &DemoSubject) -> anyhow::Result<()> {
        let seq = subject.seq;
        self.cluster.settle().await?;

        let copy = self.folder.path("tampered");
        if copy.exists() {
            std::fs::remove_dir_all(&copy).context("cannot delete the copy from an earlier run")?;
        }

        std::fs::create_dir(&copy)?;
        let ledger = copy.join("ledger");
        directories::copy(&self.cluster.folder(1).join("ledger"), &ledger)?;
        let flipped = tamper::flip_in_ledger(&ledger, seq)?;
        self.detail(format!(
            "  ledger     changed `{}` to `{}` at byte {} of {}",
            flipped.from,
            flipped.to,
            flipped.offset,
            flipped.file.display()
        ))?;

        let policy = self.folder.path("policy").display().to_string();
        let ledger = ledger.display().to_string();
        self.expect_rejection(&["audit", "ledger", &ledger, "--trust", &policy], seq)
            .await?;

        let file = copy.join("evidence.json");
        std::fs::copy(self.folder.path("evidence.json"), &file)?;
        let flipped = tamper::flip_in_evidence(&file)?;
        self.detail(format!(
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

    /// Rewrites the decision in entry `seq` with the operator's keys, which only an outsider detects.
    pub(super) async fn rewrite(&self, seq: Seq) -> anyhow::Result<()> {
        let copy = self.folder.path("rewritten");
        if copy.exists() {
            std::fs::remove_dir_all(&copy).context("cannot delete the copy from an earlier run")?;
        }
        rewrite::forge(
            self.cluster,
            seq,
            field::PREDICTION.name(),
            FORGED_PREDICTION,
            &copy.join("ledger"),
        )?;

        let path = |name: &str| self.folder.path(name).display().to_string();
        let policy = path("policy");
        let forged = path("rewritten/ledger");

        // A watcher of its own, because one that has seen a fork never cosigns again.
        let state = path("rewritten/watcher");
        let watch = [
            "audit", "watch", "--once", "--state", &state, "--trust", &policy,
        ];
        let token = path(anchoring::WATCHER_TOKEN);
        let nodes = anchoring::node_urls(self.cluster);
        let mut watch_genuine = [watch.as_slice(), &["--token-file", &token]].concat();
        watch_genuine.extend(nodes.iter().map(String::as_str));
        let run = self
            .audit_expecting_status(&watch_genuine, 0, "the watcher rejected the genuine ledger")
            .await?;
        self.detail(format!(
            "  watcher    {}",
            run.line_with("replayed").unwrap_or_default()
        ))?;

        let audit = ["audit", "ledger", &forged, "--trust", &policy];
        let run = self
            .audit_expecting_status(&audit, 0, "the forgery is not valid by itself")
            .await?;
        self.report_run(&run)?;
        self.detail(
            "  forgery    valid by itself: the operator holds every key that signs the ledger",
        )?;

        let watch_forged = [watch.as_slice(), &[&forged]].concat();
        let run = self
            .audit_expecting_status(&watch_forged, 1, "the watcher missed it")
            .await?;
        self.report_run(&run)?;
        let finding = run.line_with("misbehaviour").unwrap_or_default();
        self.detail(format!("  report     {finding}"))?;

        let proof = run
            .text
            .lines()
            .find_map(|line| line.strip_prefix("proof "));
        let check = [
            "audit",
            "misbehaviour",
            proof.unwrap_or_default().trim_start(),
            "--trust",
            &policy,
        ];
        let run = self
            .audit_expecting_status(&check, 1, "the watcher's file proves nothing")
            .await?;
        self.report_run(&run)?;
        self.line(
            "TAMPERED",
            "a ledger rewritten with the operator's own keys is caught by a watcher",
        )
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
        self.detail(format!("  report     {finding}"))
    }
}
