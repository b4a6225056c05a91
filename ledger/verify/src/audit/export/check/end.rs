//! The final step of an export check: missing entries, the consistency proof and the three
//! verdicts.

use super::{Bound, ExpectedExport, ExportCheck, ExportReport, GENESIS_FILE, genesis_entry};
use crate::audit::anchoring::OutsideReport;
use crate::audit::export::{CHECKPOINT_FILE, Export};
use crate::audit::receipt::Receipt;
use crate::audit::verify::caveat::Caveat;
use crate::audit::verify::known_trees::for_outcome;
use crate::audit::verify::{
    Fault, Finding, Judgement, Outcome, Tests, Verdict, clock, mismatches, quoted,
};
use crate::entry::Body;
use crate::format::ids::{Seq, TreeSize};
use crate::format::time::Micros;
use crate::tree::{Frontier, leaf_hash, verify_consistency};

impl ExportCheck<'_> {
    /// Finishes the check and compares the export with what the auditor requested.
    pub fn finish(self, expected: &ExpectedExport) -> ExportReport {
        self.finish_with_outside(expected).0
    }

    /// Like [`ExportCheck::finish`], and also reports the outside evidence.
    pub fn finish_with_outside(
        mut self,
        expected: &ExpectedExport,
    ) -> (ExportReport, OutsideReport) {
        let committed = self.check_committed();
        if committed {
            self.findings.append(&mut self.broken_rules);
            let unaccounted = self.unaccounted_stub();
            if unaccounted.is_none() {
                self.caveats.extend(self.expiries.caveats());
            }
            self.findings.extend(unaccounted);
        }

        self.check_genesis();
        let outside = self.check_outside(committed);
        if committed && self.shown == 0 {
            let problem = "the export contains only hashes";
            let finding = Finding::new(
                Fault::NotUnderstood,
                "entries-not-shown",
                "the export",
                problem,
            );
            self.findings.push(finding);
        }

        self.check_names(expected);
        self.check_range(expected);

        let tests = self.tests();
        let caveats = self.caveats();
        let last = self.last();
        let export = self.export;
        let report = ExportReport {
            outcome: Outcome::of(&self.findings),
            origin: export.origin,
            tenant: export.tenant,
            from: export.from,
            to: export.to,
            size: export.size,
            shown: self.shown,
            hidden: self.hidden,
            first: self.first,
            last,
            checkpoint: self.checkpoint.map(|checked| checked.report),
            tests,
            findings: self.findings,
            caveats,
        };
        let outside = for_outcome(outside, report.outcome);
        (report, outside)
    }

    /// Checks the checkpoint against the auditor's roots and witnesses. The roots inside the range
    /// count only if the checkpoint commits to the lines.
    fn check_outside(&mut self, committed: bool) -> OutsideReport {
        let (Some(mut audit), Some(checkpoint)) = (self.audit.take(), &mut self.checkpoint) else {
            return OutsideReport::default();
        };

        if let Some(history) = &mut audit.history {
            let genesis = self.genesis.as_deref().map(Receipt::parse);
            if let Some(Ok(genesis)) = genesis {
                history.add_genesis(leaf_hash(&genesis.entry), &genesis.proof.path);
            }

            if committed {
                for (size, root) in &self.roots {
                    if let Some(root) = root
                        && size.0 > 0
                    {
                        history.add_root(*size, *root);
                    }
                }
            }
        }

        let needed = TreeSize(self.export.to.0.saturating_add(1));
        let mut outside = audit.judge(needed, checkpoint, &mut self.findings);
        self.caveats.extend(outside.caveats.iter().cloned());

        if committed {
            let (silences, caveat) = self.silences.finish();
            outside.silences = silences;
            self.caveats.extend(caveat);

            let mut clock = std::mem::take(&mut self.clock);
            if let Some(signed) = &checkpoint.checkpoint
                && let Some(seal) = signed.size.last()
            {
                clock.push_seal(self.policy, &outside.seen, (seal, signed.sealed));
            }
            clock::add_new(&mut self.findings, clock.finish(&mut outside));
        }
        outside
    }

    /// Returns whether the checkpoint commits to the lines, and records a finding if it does not.
    fn check_committed(&mut self) -> bool {
        let Some(checked) = &self.checkpoint else {
            let problem = "there is no checkpoint";
            let finding = Finding::new(
                Fault::NotUnderstood,
                "checkpoint-missing",
                CHECKPOINT_FILE,
                problem,
            );
            self.findings.push(finding);
            return false;
        };
        let (Some(signed), Some(frontier)) = (&checked.checkpoint, &self.frontier) else {
            return false;
        };
        if self.stopped {
            return false;
        }

        let Export { from, to, .. } = &self.export;
        let size = frontier.size();
        if !size.covers(*to) {
            let problem = format!("the entries from here to the range's end at {to} are missing");
            let finding = Finding::tampered("entries-missing", Seq(size.0), problem);
            self.findings.push(finding);
            return false;
        }

        let root = Frontier::root(frontier);
        let path = &self.export.path;
        let Err(error) = verify_consistency(size, &root, signed.size, &signed.root, path) else {
            return true;
        };

        let problem = format!(
            "the entries do not match the checkpoint of size {}: {error}",
            signed.size
        );
        let code = "range-not-committed";
        let place = format!("entries {from} to {to}");
        let finding = Finding::new(Fault::Tampered, code, place, problem);
        self.findings.push(finding);
        false
    }

    /// Checks the genesis entry, which names the ledger's initial cluster, keys and members.
    fn check_genesis(&mut self) {
        let (Some(receipt), Some(checkpoint)) = (&self.genesis, &self.checkpoint) else {
            let code = "genesis-not-shown";
            let problem = "the file is missing";
            let finding = Finding::new(Fault::NotUnderstood, code, GENESIS_FILE, problem);
            self.findings.push(finding);
            return;
        };

        let body = genesis_entry(receipt, &self.note, checkpoint).map(|entry| entry.body);
        let problem = match body {
            Err(problem) => quoted(&problem),
            Ok(Body::Genesis(genesis)) if genesis.origin == self.export.origin => {
                if let Ok(keys) = genesis.keys.key_set(&genesis.origin)
                    && self
                        .policy
                        .keysets()
                        .iter()
                        .all(|listed| listed.id() != keys.id())
                {
                    let id = hex::encode(keys.id());
                    self.caveats.push(format!(
                        "the ledger was initialized with key set sha3-256:{id}, which is not in your policy"
                    ));
                }
                return;
            }
            Ok(_) => "the entry is not the genesis entry of this log".to_owned(),
        };

        let code = "genesis-contradicted";
        let finding = Finding::new(Fault::Tampered, code, GENESIS_FILE, problem);
        self.findings.push(finding);
    }

    fn check_names(&mut self, expected: &ExpectedExport) {
        let export = &self.export;
        self.findings.extend(mismatches(
            "an export of",
            [
                ("origin", "other-origin", &expected.origin, &export.origin),
                ("tenant", "other-tenant", &expected.tenant, &export.tenant),
            ],
        ));
    }

    fn check_range(&mut self, expected: &ExpectedExport) {
        let Export { from, to, .. } = self.export;
        let first = self.first;
        let last = self.last();

        // The first entry must precede the requested time, or be the ledger's first.
        let covers_start = |bound| match bound {
            Bound::Seq(seq) => from <= seq,
            Bound::Time(time) => from == Seq(0) || first.is_some_and(|first| first < time),
        };
        let covers_end = |bound| match bound {
            Bound::Seq(seq) => to >= seq,
            Bound::Time(time) => last.is_some_and(|last| last > time),
        };
        let describe = |seq: Seq, time: Option<Micros>| match time {
            Some(time) => format!("entry {seq} at {time}"),
            None => format!("entry {seq}"),
        };

        let late = expected.from.filter(|bound| !covers_start(*bound));
        let early = expected.to.filter(|bound| !covers_end(*bound));
        let uncovered = [
            late.map(|bound| ("starts after", bound, describe(from, first))),
            early.map(|bound| ("ends before", bound, describe(to, last))),
        ];
        for (how, bound, found) in uncovered.into_iter().flatten() {
            let problem = format!("the export {how} the requested range does");
            let code = "range-not-covered";
            let place = format!("entries {from} to {to}");
            let finding = Finding::new(Fault::OtherQuestion, code, place, problem);
            self.findings.push(match bound {
                Bound::Seq(seq) => finding.diff(format_args!("entry {seq}"), found),
                Bound::Time(time) => finding.diff(time, found),
            });
        }
    }

    /// Returns the time of the last entry in the range, if it is disclosed.
    fn last(&self) -> Option<Micros> {
        let size = self.frontier.as_ref().map(Frontier::size);
        let is_complete = size.is_some_and(|size| size.covers(self.export.to));
        let is_last_disclosed = self.previous_hash.is_some();
        if is_complete && is_last_disclosed {
            self.time
        } else {
            None
        }
    }

    /// Computes the three verdicts. INV-10: each defaults to "not proved".
    fn tests(&self) -> Tests {
        let tamper_evident = self.tamper_evident();
        let independently_verifiable = match &self.checkpoint {
            Some(checked) => checked.report.judgement.clone(),
            None => Judgement::new(Verdict::NotProved, "there is no checkpoint"),
        };

        Tests {
            independently_verifiable,
            complete: self.complete(tamper_evident.verdict),
            tamper_evident,
        }
    }

    fn tamper_evident(&self) -> Judgement {
        if let Some(judgement) = Judgement::of_most_severe(&self.findings) {
            return judgement;
        }

        let accepted = self.checkpoint.as_ref().filter(|checked| checked.accepted);
        let Some(signed) = accepted.and_then(|checked| checked.checkpoint.as_ref()) else {
            let reason = "the policy does not accept the checkpoint";
            return Judgement::new(Verdict::NotProved, reason);
        };

        let Export { from, to, .. } = &self.export;
        let sealed = signed.sealed;
        Judgement::new(
            Verdict::Proved,
            format!("every position from {from} to {to} matches the checkpoint sealed at {sealed}"),
        )
    }

    fn complete(&self, tamper_evident: Verdict) -> Judgement {
        if tamper_evident != Verdict::Proved {
            let reason = "the entries could not be verified against the signed checkpoint";
            return Judgement::new(tamper_evident, reason);
        }

        let hidden = self.hidden;
        if hidden > 0 && self.export.tenant.is_empty() {
            let reason = format!(
                "{hidden} positions are given only as the hashes of expired entries, and only an \
                 audit of the whole ledger shows whether those were due"
            );
            return Judgement::new(Verdict::NotProved, reason);
        }
        if hidden > 0 {
            let tenant = quoted(&self.export.tenant);
            let reasons = vec![
                format!(
                    "{hidden} positions are given only as hashes, and a hash cannot prove \
                         that its entry does not belong to tenant {tenant}"
                ),
                "no position is missing, and neither is any event that a later event of the \
                     same subject refers to"
                    .to_owned(),
            ];
            let verdict = Verdict::NotProved;
            return Judgement { verdict, reasons };
        }

        let Export { from, to, .. } = &self.export;
        let mut reasons = vec![format!(
            "the export contains every ledger entry from {from} to {to}"
        )];
        if let (Some(first), Some(last)) = (self.first, self.time) {
            reasons.push(format!(
                "it therefore contains every event after {first} and before {last}, by the \
                     ledger's clock"
            ));
        }
        let verdict = Verdict::Proved;
        Judgement { verdict, reasons }
    }

    fn caveats(&self) -> Vec<String> {
        let mut caveats = vec![
            Caveat::HashesOfExport.into(),
            Caveat::RulesNotReplayed.into(),
            Caveat::NotAudited.into(),
            Caveat::TruthOfExport.into(),
        ];

        if self.pin_compared {
            caveats.push(Caveat::PinCompared.into());
        }
        caveats.extend(self.caveats.iter().cloned());
        caveats
    }
}
