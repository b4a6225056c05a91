//! The files that an auditor gets, and their verification without the cluster.

use std::fs;

use anyhow::Context as _;
use candor_client::Client;
use candor_services::human::HumanDuration;
use tokio::time::Instant;

use super::cache::DemoSubject;
use super::context::Demo;
use super::loan::Loan;
use super::report;
use super::tenant::TENANT;
use crate::dev::anchoring::{self, Anchoring, WITNESSED_POLICY};
use crate::dev::auditor::AuditRun;

/// A file in the cluster's directory, with the trust policy and the question for its verification.
pub(super) struct Proof {
    pub(super) file: &'static str,
    pub(super) policy: &'static str,
    pub(super) tenant: String,
    pub(super) subject: String,
}

impl Demo<'_> {
    pub(super) async fn prove_loan(&self, client: &Client, loan: &Loan) -> anyhow::Result<Proof> {
        // Only the anchor's index can prove that a report is complete.
        let (proof, claim) = if self.options.anchor {
            (
                self.save_report(client, loan).await?,
                "is unchanged, and omits no record of the case",
            )
        } else {
            (
                self.save_loan_evidence(client, loan, "loan.json").await?,
                "is unchanged",
            )
        };

        self.expect_proved(&proof).await?;
        self.line(
            "PROVED",
            format!("{} {claim}", self.folder.path(proof.file).display()),
        )?;
        Ok(proof)
    }

    pub(super) async fn verify_cached(&self, result: &DemoSubject) -> anyhow::Result<()> {
        self.expect_proved(&Proof {
            file: "evidence.json",
            policy: "policy",
            tenant: self.client()?.tenant().to_owned(),
            subject: result.fingerprint.to_string(),
        })
        .await
    }

    pub(super) async fn verify_after_erasure(
        &self,
        client: &Client,
        loan: &Loan,
        earlier: &Proof,
    ) -> anyhow::Result<()> {
        self.expect_proved(earlier).await?;
        let new = self
            .save_loan_evidence(client, loan, "erased-loan.json")
            .await?;
        self.expect_proved(&new).await?;

        self.line(
            "PROVED",
            format!(
                "{} still verifies, and so does new evidence of the decision",
                earlier.file
            ),
        )
    }

    /// Runs the auditor in an empty directory, on `text` in place of the proof's file.
    pub(super) async fn verify_offline(
        &self,
        proof: &Proof,
        text: &str,
    ) -> anyhow::Result<AuditRun> {
        let empty = tempfile::tempdir()?;
        fs::write(empty.path().join(proof.file), text)?;
        fs::copy(
            self.folder.path(proof.policy),
            empty.path().join(proof.policy),
        )?;

        let arguments = [
            "verify",
            proof.file,
            "--trust",
            proof.policy,
            "--tenant",
            &proof.tenant,
            "--subject",
            &proof.subject,
        ];
        let run = self.auditor.run(&arguments, empty.path()).await?;
        self.report_run(&run)?;
        Ok(run)
    }

    pub(super) async fn expect_proved(&self, proof: &Proof) -> anyhow::Result<()> {
        let text = fs::read_to_string(self.folder.path(proof.file))?;
        let started = Instant::now();
        let run = self.verify_offline(proof, &text).await?;
        let elapsed = started.elapsed();
        if run.exit_code != Some(0) {
            return Err(run.unexpected("the auditor rejected genuine evidence"));
        }

        for label in ["answer", "vouched by", "not covered"] {
            if let Some(line) = run.line_with(label) {
                self.detail(format!("  report     {line}"))?;
            }
        }

        self.detail(format!(
            "  took       {}, including process startup",
            HumanDuration(elapsed)
        ))
    }

    async fn save_report(&self, client: &Client, loan: &Loan) -> anyhow::Result<Proof> {
        // The anchor runs only for this step: the others copy and compare ledgers at rest.
        let anchoring = Anchoring::prepare(self.folder, self.cluster, self.auditor).await?;
        let index = format!("http://{}", anchoring::index_address(self.folder));
        let page = tokio::select! {
            biased;
            error = anchoring.run(self.reporter) => match error? {},
            page = report::render(client, loan, index) => page.context("cannot write the report")?,
        };
        self.save_proof(loan, "report.html", WITNESSED_POLICY, &page)
    }

    async fn save_loan_evidence(
        &self,
        client: &Client,
        loan: &Loan,
        file: &'static str,
    ) -> anyhow::Result<Proof> {
        let subject = loan.subject().to_string();
        let (evidence, _) = Box::pin(client.evidence_of(&subject, false, None)).await?;
        self.save_proof(loan, file, "policy", &evidence.render())
    }

    fn save_proof(
        &self,
        loan: &Loan,
        file: &'static str,
        policy: &'static str,
        text: &str,
    ) -> anyhow::Result<Proof> {
        fs::write(self.folder.path(file), text)?;
        Ok(Proof {
            file,
            policy,
            tenant: TENANT.to_owned(),
            subject: loan.subject().to_string(),
        })
    }
}
