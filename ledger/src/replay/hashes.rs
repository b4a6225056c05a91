//! Rebuilding the tree from leaf hashes alone, for an auditor who may not read entries.
//!
//! This proves that the log still has the signed tree, and that the tree is consistent with the
//! roots that the auditor knows. It proves nothing about the entries' contents.

use super::{LedgerReport, Replay};
use candor_verify::anchoring::OutsideReport;
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::internal::known_trees::for_outcome;
use candor_verify::internal::notes::check_note;
use candor_verify::tree::NodeHash;
use candor_verify::verify::{Fault, Finding, Judgement, Outcome, Tests, Verdict};

impl Replay<'_> {
    /// Sets the checkpoint whose tree will be rebuilt, and returns its size if it can be parsed.
    /// Call this before the first hash.
    pub fn begin_hashes(&mut self, place: &str, note: &[u8]) -> Option<TreeSize> {
        let checked = check_note(place.to_owned(), note, self.policy, &mut self.findings);
        let checkpoint = checked.checkpoint?;
        self.checkpoints += 1;
        self.retain_known_roots(&checkpoint.origin);
        let size = checkpoint.size;
        self.newest = Some((checkpoint, checked.report));
        Some(size)
    }

    /// Appends the next leaf hash, and reports every tree node that it completes.
    pub fn push_hash(&mut self, leaf: NodeHash, completed: &mut impl FnMut(u8, u64, NodeHash)) {
        self.tree.push_with(leaf, completed);
        self.check_known_roots();
    }

    /// Finishes the tree and compares its root with the signed root.
    ///
    /// The outcome is never "proved", for no entry was checked (INV-10).
    pub fn finish_hashes(self) -> LedgerReport {
        self.finish_hashes_with_outside().0
    }

    /// Like [`Replay::finish_hashes`], and also reports the outside evidence.
    pub fn finish_hashes_with_outside(mut self) -> (LedgerReport, OutsideReport) {
        self.report_deferred();
        self.outside.require_witnessing(self.size());
        self.outside.record_sealed();
        let outside = self.finish_outside();
        self.check_rollback();
        self.check_age();

        let size = self.size();
        let root = self.tree.root();
        let signed = self.newest.as_ref().map(|(checkpoint, _)| checkpoint);
        let root_matches = signed.is_some_and(|signed| signed.size == size && signed.root == root);
        if let Some(signed) = signed
            && !root_matches
        {
            let problem = "the leaf hashes do not produce the signed root";
            let code = "checkpoint-contradicts-ledger";
            let seq = Seq(signed.size.0.saturating_sub(1));
            let finding = Finding::tampered(code, seq, problem).diff(signed.root, root);
            self.findings.push(finding);
        }

        let problem = "entries were not read, so neither the hash chain nor the rules were checked";
        let fault = Fault::NotUnderstood;
        let code = "entries-not-shown";
        self.findings
            .push(Finding::new(fault, code, "the ledger", problem));

        let mut caveats = self.caveats.clone();
        if root_matches {
            caveats.push(format!(
                "the hashes of {size} leaves give the root that was signed"
            ));
        }
        if self.has_compared_known_root {
            caveats.push("the tree was compared with a root that you knew before".to_owned());
        }

        let report = LedgerReport {
            outcome: Outcome::of(&self.findings),
            origin: self
                .newest
                .as_ref()
                .map(|(checkpoint, _)| checkpoint.origin.clone()),
            size,
            root,
            head: self.head,
            time: self
                .newest
                .as_ref()
                .map(|(checkpoint, _)| checkpoint.sealed),
            checkpoints: self.checkpoints,
            seals: 0,
            unsealed: 0,
            stopped: None,
            tests: self.hash_tests(root_matches, problem),
            caveats,
            newest: self.newest.map(|(_, report)| report),
            findings: self.findings,
        };
        let outside = for_outcome(outside, report.outcome);
        (report, outside)
    }

    /// Judges the three tests from hashes alone. `problem` says why that cannot prove the entries.
    fn hash_tests(&self, root_matches: bool, problem: &str) -> Tests {
        let not_proved = || Judgement::new(Verdict::NotProved, problem);
        let missing = || Judgement::new(Verdict::NotProved, "no checkpoint could be read");
        let checkpoint_judgement = self
            .newest
            .as_ref()
            .map(|(_, report)| report.judgement.clone());

        Tests {
            tamper_evident: if root_matches {
                not_proved()
            } else {
                let contradicted = "the leaf hashes do not produce the signed root";
                let verdict = match &self.newest {
                    Some(_) => Verdict::Refuted,
                    None => Verdict::NotProved,
                };
                Judgement::new(verdict, contradicted)
            },
            independently_verifiable: checkpoint_judgement.unwrap_or_else(missing),
            complete: not_proved(),
        }
    }
}
