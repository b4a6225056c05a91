//! The final step of an audit: missing data and the three verdicts.

use super::Replay;
use candor_verify::anchoring::OutsideReport;
use candor_verify::digest::ChainHash;
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::internal::JudgementExt as _;
use candor_verify::internal::caveat::Caveat;
use candor_verify::internal::known_trees::for_outcome;
use candor_verify::time::Micros;
use candor_verify::tree::NodeHash;
use candor_verify::verify::{Fault, Finding, Judgement, NoteReport, Outcome, Tests, Verdict};

/// The result of a full audit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LedgerReport {
    /// The overall outcome.
    pub outcome: Outcome,
    /// The log's name, from its genesis.
    pub origin: Option<String>,
    /// The number of entries replayed.
    pub size: TreeSize,
    /// The root of the tree over the replayed entries.
    pub root: NodeHash,
    /// The hash of the last replayed entry.
    pub head: ChainHash,
    /// The time of the last replayed entry.
    pub time: Option<Micros>,
    /// The newest stored checkpoint.
    pub newest: Option<NoteReport>,
    /// The number of stored checkpoints that were checked.
    pub checkpoints: u64,
    /// The number of seals.
    pub seals: u64,
    /// The number of entries after the newest checkpoint. These are not proved.
    pub unsealed: u64,
    /// The entry at which the replay stopped, if it did.
    pub stopped: Option<Seq>,
    /// The three tests.
    pub tests: Tests,
    /// The findings, in the order of detection.
    pub findings: Vec<Finding>,
    /// Assumptions and limits of the verdicts.
    pub caveats: Vec<String>,
}

impl Replay<'_> {
    /// Checks a checkpoint that covers more entries than were replayed, which proves that entries
    /// are missing. Call this after the last entry.
    pub fn push_beyond(&mut self, place: &str, note: &[u8]) {
        let checked = self.check_signatures(place, note);
        self.checkpoints += 1;

        if self.stopped.is_some() {
            return;
        }
        let Some(checkpoint) = checked.checkpoint else {
            return;
        };

        let size = self.size();
        let seq = Seq(self.size().0);
        let problem = format!(
            "{place} covers {} entries, but the ledger has {size}: the entries from {seq} \
                 on are missing",
            checkpoint.size
        );
        let finding = Finding::tampered("entries-missing", seq, problem);
        self.findings.push(finding.diff(checkpoint.size, size));
    }

    /// Finishes the audit. A known root that was never reached is reported as a rollback.
    pub fn finish(self) -> LedgerReport {
        self.finish_with_outside().0
    }

    /// Like [`Replay::finish`], and also reports the outside evidence.
    pub fn finish_with_outside(mut self) -> (LedgerReport, OutsideReport) {
        self.require_majority();
        self.report_deferred();
        let unexcused = self.trust.take_unexcused();
        self.findings.extend(unexcused);
        self.finish_expiries();
        if self.stopped.is_none() {
            self.check_rollback();
            self.check_age();
            self.check_missing_checkpoints();
        }

        if self.size() == TreeSize(0) && self.stopped.is_none() {
            let code = "ledger-empty";
            let problem = "the ledger has no entries";
            self.findings.push(Finding::new(
                Fault::NotUnderstood,
                code,
                "the ledger",
                problem,
            ));
        } else if self.newest.is_none() && self.stopped.is_none() {
            let problem = "there is no checkpoint, so none of the entries is signed";
            self.findings.push(Finding::new(
                Fault::NotUnderstood,
                "checkpoint-missing",
                "the ledger",
                problem,
            ));
        }

        let outside = self.finish_outside();
        let tests = self.tests();
        let log = self.log();
        let sealed = self.sealed();

        let report = LedgerReport {
            outcome: Outcome::of(&self.findings),
            origin: log.as_ref().map(|log| log.origin.clone()),
            size: self.size(),
            root: self.tree.root(),
            head: self.head,
            time: log.map(|log| log.time),
            checkpoints: self.checkpoints,
            seals: self.seals,
            unsealed: self.size().0.saturating_sub(sealed.0),
            stopped: self.stopped,
            tests,
            caveats: self.caveats(),
            newest: self.newest.map(|(_, report)| report),
            findings: self.findings,
        };
        let outside = for_outcome(outside, report.outcome);
        (report, outside)
    }

    /// Reports a rollback if the auditor knows a root for a size that no checkpoint covers.
    pub(super) fn check_rollback(&mut self) {
        let size = self.size();
        let sealed = self.sealed();
        let Some(known) = self
            .known_newest
            .take()
            .filter(|known| known.tree.size > sealed)
        else {
            return;
        };

        let problem = format!(
            "the ledger was rolled back: {} has size {}, but the ledger has {size} entries \
                 and its newest checkpoint covers {sealed}",
            known.source, known.tree.size
        );
        let finding = Finding::tampered("rolled-back", Seq(sealed.0), problem);
        let expected = format!("a checkpoint of size {} or more", known.tree.size);
        self.findings.push(finding.diff(expected, sealed));
    }

    /// Checks that the newest checkpoint is as recent as the auditor requires.
    pub(super) fn check_age(&mut self) {
        let newest = self.newest.as_ref().map(|(newest, _)| newest.sealed);
        if let (Some(until), Some(sealed)) = (self.sealed_until, newest)
            && sealed > until
        {
            let problem = "ledger time is ahead of your clock, so the age of the newest checkpoint \
                           is unknown";
            let fault = Fault::PolicyNotMet;
            let place = "the newest checkpoint";
            let finding = Finding::new(fault, "time-ahead", place, problem);
            let expected = format!("sealed at {until} or earlier");
            self.findings.push(finding.diff(expected, sealed));
        }

        let (Some(since), Some(sealed)) = (self.sealed_since, newest) else {
            return;
        };
        if sealed < since {
            let problem = "the newest checkpoint is older than you allow: the log has stalled, or this is \
                 an outdated copy";
            let fault = Fault::PolicyNotMet;
            let place = "the newest checkpoint";
            let finding = Finding::new(fault, "too-old", place, problem);
            let expected = format!("sealed at {since} or later");
            self.findings.push(finding.diff(expected, sealed));
        }
    }

    /// Checks that every seal has a stored checkpoint, because the log stores each checkpoint
    /// before it seals again. Only the last seal's, which may be in progress, and old, pruned ones
    /// may be missing.
    fn check_missing_checkpoints(&mut self) {
        let last = self
            .log()
            .and_then(|log| log.last_seal)
            .and_then(Seq::size_including);
        self.missing_checkpoints
            .retain(|(size, _)| Some(*size) != last);
        let Some((size, _)) = self.missing_checkpoints.front() else {
            return;
        };

        let more = match self.missing_checkpoints.len() - 1 {
            0 => String::new(),
            more => format!(", and neither are {more} later ones"),
        };
        if self.allow_missing_checkpoints {
            let caveat = Caveat::CheckpointsUnkept.with(&[size, &more]);
            self.caveats.push(caveat);
            return;
        }

        let problem = format!(
            "the log continued after this seal, but the checkpoint of size {size} is not \
                 stored{more}"
        );
        let seq = Seq(size.0 - 1);
        self.findings
            .push(Finding::tampered("checkpoint-missing", seq, problem));
    }

    fn tests(&self) -> Tests {
        Tests {
            tamper_evident: self.judge_tamper_evident(),
            independently_verifiable: self.judge_independently_verifiable(),
            complete: self.judge_complete(),
        }
    }

    /// INV-10: defaults to "not proved". "Proved" requires a replay to the end of an accepted
    /// checkpoint, with no finding of tampering and none that prevented a check.
    fn judge_tamper_evident(&self) -> Judgement {
        if let Some(judgement) = Judgement::of_most_severe(&self.findings) {
            return judgement;
        }

        match self.accepted_checkpoint() {
            None => Judgement::new(Verdict::NotProved, "the policy accepts no checkpoint"),
            Some((size, sealed)) => Judgement::new(
                Verdict::Proved,
                format!(
                    "every entry below {size} matches the checkpoint sealed at {sealed}, is \
                         correctly chained and ordered, and follows the rules"
                ),
            ),
        }
    }

    fn judge_independently_verifiable(&self) -> Judgement {
        let Some((_, report)) = &self.newest else {
            return Judgement::new(Verdict::NotProved, "there is no readable checkpoint");
        };

        let is_about_trust = |finding: &&Finding| {
            matches!(
                finding.code,
                "keyset-not-named"
                    | "quorum-not-met"
                    | "signature-missing"
                    | "signature-bad"
                    | "signature-repeated"
                    | "majority-not-met"
                    | "all-families-distrusted"
                    | "algorithm-retired"
                    | "pin-contradicted"
                    | "keyset-retired"
                    | "not-witnessed"
            )
        };
        if report.judgement.verdict != Verdict::Proved {
            return report.judgement.clone();
        }

        match self
            .findings
            .iter()
            .filter(is_about_trust)
            .max_by_key(|finding| finding.fault)
        {
            Some(finding) if finding.fault == Fault::Tampered => {
                Judgement::new(Verdict::Refuted, finding.to_string())
            }
            Some(finding) => Judgement::new(Verdict::NotProved, finding.to_string()),
            None => report.judgement.clone(),
        }
    }

    fn judge_complete(&self) -> Judgement {
        let tamper_evident = self.judge_tamper_evident();
        if tamper_evident.verdict != Verdict::Proved {
            return Judgement {
                verdict: tamper_evident.verdict,
                reasons: vec![
                    "the entries could not all be verified against the signed checkpoint"
                        .to_owned(),
                ],
            };
        }

        let sealed = self.sealed();
        let mut reasons = vec![
            format!("every entry from 0 on was replayed, as of size {sealed}"),
            "this audit cannot tell whether the log has grown since".to_owned(),
        ];
        if !self.has_compared_known_root {
            reasons.push(
                "you supplied no earlier checkpoint or pin to compare with: an older copy \
                     of the entire ledger would look the same"
                    .to_owned(),
            );
        }

        Judgement {
            verdict: Verdict::Proved,
            reasons,
        }
    }

    /// Returns the newest checkpoint's size and time of sealing, if the policy accepts it.
    fn accepted_checkpoint(&self) -> Option<(TreeSize, Micros)> {
        let (checkpoint, report) = self.newest.as_ref()?;
        let proved = report.judgement.verdict == Verdict::Proved;
        proved.then_some((checkpoint.size, checkpoint.sealed))
    }

    fn caveats(&self) -> Vec<String> {
        let mut caveats = vec![
            Caveat::HashesOfLedger.into(),
            Caveat::NotAudited.into(),
            Caveat::TruthOfLedger.into(),
        ];

        let unsealed = self.size().0.saturating_sub(self.sealed().0);
        if unsealed > 0 {
            caveats.push(match unsealed {
                1 => Caveat::UnsealedEntry.into(),
                entries => format!(
                    "the newest {entries} entries are not sealed yet: they were replayed, but are not \
                     proved"
                ),
            });
        }

        let recoveries = self.recoveries.found().iter();
        caveats.extend(recoveries.map(ToString::to_string));
        caveats.extend(self.trust.caveats());
        caveats.extend(self.caveats.iter().cloned());
        if let Some(seq) = self.stopped {
            caveats.push(format!(
                "the replay stopped at entry {seq}: nothing after it was checked"
            ));
        }
        caveats
    }
}
