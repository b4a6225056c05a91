//! "Approved?": whether an approval of the model version was in force.

use super::Judge;
use crate::judge::mandate::approvals::{Approvals, describe_model};
use crate::judge::mandate::judgement::Answer::{No, NotEvidenced};
use crate::judge::mandate::judgement::Question::Approved;
use crate::judge::mandate::uses::ModelUse;
use crate::record::rules::Rule;
use crate::record::schema::field;
use crate::record::view::Record;

impl Judge<'_> {
    pub(super) fn check_approved(&mut self, model_use: &ModelUse<'_>, approvals: &Approvals) {
        let record = model_use.record;
        let objections = match approvals.latest(record, model_use.category, self.reading) {
            Ok(approval) => approvals.objections(record, approval, self.reading),
            Err(objection) => vec![objection],
        };
        for objection in objections {
            self.push(objection.into_finding(record));
        }
        if self.revision.has(Rule::FurtherModels) {
            self.check_further_models(model_use);
        }

        let Some(approval) = model_use.approval else {
            return;
        };
        let cites = &[approval.seq];
        if let Some(Err(error)) = &approval.mandate {
            let reason = format!("the mandate is invalid: {error}");
            self.add(Approved, NotEvidenced, record, cites, reason);
        }

        if let Some(artifact) = &approval.artifact {
            let checksums = model_use.values(field::MODEL_CHECKSUM.name());
            if checksums
                .iter()
                .any(|checksum| !is_same_digest(checksum, artifact))
            {
                let reason = "`model_checksum` differs from the approved artifact";
                self.add(Approved, No, record, cites, reason);
            } else if checksums.is_empty() && !model_use.is_step {
                let reason = "no `model_checksum` to compare with the approved artifact";
                self.add(Approved, NotEvidenced, record, cites, reason);
            }
        } else if self.revision.has(Rule::OtherWeights) && record.has(field::EXPECTED_CHECKSUM) {
            let reason = "the server reported other weights than the gateway's route expects, and \
                          the approval names no artifact";
            self.add(Approved, NotEvidenced, record, cites, reason);
        }

        let reason = format!("{} was approved", describe_model(record, self.revision));
        self.answer_yes_by_default(Approved, model_use, cites, &reason);
    }

    /// Checks the approval of each model that had a share in a call, besides the one that ended it.
    fn check_further_models(&mut self, model_use: &ModelUse<'_>) {
        let approvals = self.approvals;
        for entry in model_use.record.with_further_models() {
            let Some(call) = Record::of(&entry) else {
                continue;
            };
            let objections = match approvals.latest(call, model_use.category, self.reading) {
                Ok(approval) => approvals.objections(call, approval, self.reading),
                Err(objection) => vec![objection],
            };
            for objection in objections {
                self.push(objection.into_finding(call));
            }
        }
    }
}

/// Either digest may omit the name of its algorithm.
fn is_same_digest(left: &str, right: &str) -> bool {
    let (left, right) = match (left.split_once(':'), right.split_once(':')) {
        (Some((_, hex)), None) => (hex, right),
        (None, Some((_, hex))) => (left, hex),
        _ => (left, right),
    };
    left.eq_ignore_ascii_case(right)
}
