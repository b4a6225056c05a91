//! The failed tests of fairness that the ledger records, so that their findings outlast an analysis.
//!
//! No record clears one, because any writer could add that. Only a new run of the very same
//! analysis replaces it.

use std::collections::BTreeMap;

use candor_client::Client;
use candor_ledger::entry::{Entry, Subject};
use candor_records::judge::findings::{Action, KIND, Kind, Step};
use tokio::task::block_in_place;

use super::steps::{self, StepDraft};
use super::store::Facts;
use crate::replica::Snapshot;
use crate::replica::segment::Segment;

/// Each finding by its ID, with the digest of the analysis that first raised it.
pub(super) struct FailedTests(BTreeMap<String, (Facts, String)>);

impl FailedTests {
    pub(super) fn read(snapshot: &Snapshot) -> anyhow::Result<Self> {
        let mut failed = BTreeMap::new();
        for part in snapshot
            .parts()
            .filter(|part| part.outline.may_have_kind(&[KIND]))
        {
            for line in block_in_place(|| failures_in(part))? {
                let entry = Entry::parse(line.as_bytes())?;
                let Some(step) = Step::of(&entry) else {
                    continue;
                };

                let mut facts = Facts::new(Kind::Fairness, &[], step.summary.unwrap_or_default());
                facts.id.clone_from(&step.finding);
                facts.month = step.month;
                facts.details = vec![format!("entry {} records this result", step.seq)];
                if let Subject::Model(model) = entry.subject {
                    facts.model = Some(model.name);
                    facts.version = Some(model.version);
                }
                failed.entry(step.finding).or_insert((facts, step.basis));
            }
        }
        Ok(Self(failed))
    }

    pub(super) fn analysis_of(&self, finding: &str) -> Option<&str> {
        self.0.get(finding).map(|(_, analysis)| analysis.as_str())
    }

    pub(super) fn into_facts(self) -> impl Iterator<Item = Facts> {
        self.0.into_values().map(|(facts, _)| facts)
    }

    /// Records those of an analysis's failures that are new.
    pub(super) async fn record(
        &self,
        client: &Client,
        analysis: &str,
        failed: Vec<Facts>,
    ) -> anyhow::Result<()> {
        let draft = StepDraft {
            action: Action::Raise,
            owner: None,
            remedy: None,
            note: None,
        };
        let mut new = Vec::new();
        for mut facts in failed {
            if !self.0.contains_key(&facts.id) {
                analysis.clone_into(&mut facts.basis);
                new.push((facts, draft.clone()));
            }
        }

        for outcome in steps::record(client, &new).await? {
            outcome?;
        }
        Ok(())
    }
}

fn failures_in(part: &Segment) -> anyhow::Result<Vec<String>> {
    part.derive("failed-tests", &(), || {
        let mut lines = Vec::new();
        part.each_line(&[KIND], |line| {
            let step = Step::of(&Entry::parse(line.as_bytes())?);
            if step.is_some_and(|step| step.action == Action::Raise && step.kind == Kind::Fairness)
            {
                lines.push(line.to_owned());
            }
            Ok(())
        })?;
        Ok(lines)
    })
}
