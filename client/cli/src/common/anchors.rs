//! The flags with which a command attaches witnessed heads and time stamps to its file.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context as _;
use candor_audit::{StatedQuestion, VerifiedEvidence};
use candor_client::internal::{AnchorOptionsExt as _, ClientExt as _};
use candor_client::{AnchorOptions, AuditTrail, Client, EvidenceSet};
use candor_ledger::anchoring::AuditOptions;
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::evidence::{Evidence, EvidenceFile};
use candor_ledger::head::Head;
use candor_ledger::note::Note;
use candor_ledger::verify::{ExpectedEvidence, Outcome};
use candor_records::record::credentials;
pub(crate) use candor_services::files::read_certificate;
use clap::Args;

use super::duration;
use super::session::read_text;

#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Witnesses and time stamps")]
pub(crate) struct AnchorArgs {
    /// Wait until witnesses have cosigned the entries, and fail if that takes longer than
    /// DURATION (default 3m).
    #[arg(
        long,
        value_name = "DURATION",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "3m",
        value_parser = duration::parse_positive
    )]
    pub(crate) wait_for_witness: Option<Duration>,
    /// Prove consistency with this checkpoint, which the recipient saved earlier (repeatable).
    #[arg(long = "since", id = "since_checkpoint", value_name = "CHECKPOINT")]
    since: Vec<PathBuf>,
    /// Attach no heads or time stamps, for a verifier that cannot read them.
    #[arg(long, conflicts_with_all = ["wait_for_witness", "since_checkpoint"])]
    pub(crate) no_anchors: bool,
}

impl AnchorArgs {
    /// Returns the options for the SDK.
    pub(crate) fn options(&self) -> anyhow::Result<AnchorOptions> {
        let mut options = AnchorOptions::default();
        options.wait = self.wait_for_witness;
        options.set_on_warning(|warning| eprintln!("warning: {warning}"));
        for path in &self.since {
            let invalid = || format!("`{}` is not a checkpoint", path.display());
            let note = Note::parse(read_text(path)?.as_bytes()).with_context(invalid)?;
            let saved = Checkpoint::parse(&note.text).with_context(invalid)?;
            options = options.since(Head::of(&saved));
        }
        Ok(options)
    }

    /// Attaches what the flags ask for.
    pub(crate) async fn attach(
        &self,
        client: &Client,
        evidence: Evidence,
    ) -> anyhow::Result<EvidenceFile> {
        if self.no_anchors {
            return Ok(evidence.into());
        }

        Ok(client.anchor_evidence(evidence, &self.options()?).await?)
    }

    /// Returns the evidence of all cases that a subject's ID stands for, and of their revocations.
    pub(crate) async fn prove_all(
        &self,
        client: &Client,
        (first, further): (AuditTrail, Vec<AuditTrail>),
        with_contents: bool,
    ) -> anyhow::Result<EvidenceSet> {
        let options = self.options()?;
        let anchors = (!self.no_anchors).then_some(&options);
        let set = client.prove_cases(first, further, with_contents, anchors);
        let set = set.await?;

        for file in set.files() {
            let mut warnings = Vec::from_iter(credentials::warning_for_evidence(file));
            if with_contents {
                warnings.extend(candor_client::internal::outputs_in_cache(file));
            }
            for warning in warnings {
                eprintln!("warning: {warning}");
            }
        }
        Ok(set)
    }
}

/// Runs the recipient's check on the text of an evidence file, under the client's own policy.
/// Returns its verdict in one line if the file is proved, and otherwise warns with that.
pub(crate) fn check_as_recipient(client: &Client, text: &str) -> anyhow::Result<Option<String>> {
    let set = EvidenceSet::parse(text).map_err(anyhow::Error::msg);
    let set = set.context("no verifier could read this evidence")?;
    // Only an auditor's program reads the time stamps that make up for a retired algorithm.
    let policy = client.policy().without_retired_algorithms();
    let expected = ExpectedEvidence::default();
    let ((file, mut verified), further) =
        VerifiedEvidence::of_set(&set, &policy, &expected, &AuditOptions::default());

    let question = StatedQuestion::default();
    let mut summary = verified.summary("this evidence", &file.evidence, &question);
    for (file, other) in further {
        let before = summary.outcome;
        summary.add_case(
            &file.evidence.subject,
            other.summary("this evidence", &file.evidence, &question),
        );
        if summary.outcome != before {
            verified = other;
        }
    }
    let verdict = summary.for_author();
    if summary.outcome == Outcome::Proved {
        return Ok(Some(verdict));
    }

    let outside = &verified.outside;
    if policy.witnessed().is_some() && outside.witnessed < Some(outside.needed) {
        eprintln!(
            "warning: the newest entries are not witnessed yet, so an audit will refuse this file: \
             pass `--wait-for-witness`"
        );
    } else {
        eprintln!("warning: {verdict}");
    }
    Ok(None)
}
