//! Violations that many cases share, such as the use of a model version that nobody approved.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::digest::sha256_parts;
use candor_ledger::entry::{Entry, Model, Subject};
use candor_ledger::ids::Seq;

use super::{Kind, Step, violations};
use crate::case::Case;
use crate::judge::mandate::{Judgement, Question};
use crate::record::schema::{ModelEvent, field};
use crate::record::view::Record;

/// The version under which the steps are stored if the cases name none.
pub const UNVERSIONED: &str = "unversioned";

/// The start of a shared finding's basis. An entry's number follows.
const BASIS_PREFIX: &str = "upto";

/// The finding that a case shares with the others that have the same violations.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cause {
    /// The finding's id.
    pub id: String,
    /// The model version under which its steps are stored.
    pub model: Model,
    /// The entry that completed this case's violations.
    pub since: Seq,
}

impl Cause {
    /// Returns the cause of a case's violations, if they all concern the approval of its models,
    /// the authority to use them, or fields and contents that the program does not record. Any other
    /// violation needs a look at the case itself, and a case with steps of its own keeps its finding.
    pub fn of<'e>(
        case: &Case<'_>,
        judgement: &Judgement,
        model_event: impl Fn(Seq) -> Option<&'e Entry>,
    ) -> Option<Self> {
        let mut steps = case.entries().filter_map(Step::of);
        if steps.any(|step| step.kind == Kind::Violation) {
            return None;
        }

        let records: BTreeMap<_, _> = case
            .records()
            .map(|record| (record.entry.seq, record))
            .collect();
        let mut parts = BTreeSet::new();
        let mut since = Seq(0);
        for finding in violations(judgement) {
            let record = *records.get(&finding.entry)?;
            let cites_the_case = finding.cites.iter().any(|seq| records.contains_key(seq));
            if !record.is_model_use() || cites_the_case {
                return None;
            }

            // An approval that follows changes what is cited, and must not change the finding.
            let detail = match finding.question {
                Question::Approved => String::new(),
                Question::Authorised => {
                    let approval = finding.cites.first().copied().unwrap_or_default();
                    format!("{approval} {}", record.entry.actor)
                }
                // A missed deadline is no such cause: it adds no entry, so a step that was recorded
                // before it would seem to cover it.
                Question::Reconstructable if !finding.lacks_required_record() => {
                    finding.cites.first()?.to_string()
                }
                _ => return None,
            };
            let model = record.model()?;
            let version = model.version.unwrap_or(UNVERSIONED);
            parts
                .insert([model.name, version, finding.question.name(), &detail].map(str::to_owned));

            // A backdated event condemns cases that nobody can have seen in the finding before.
            let cited = finding.cites.iter().filter_map(|seq| model_event(*seq));
            let adverse = cited
                .filter(|entry| is_adverse(entry))
                .map(|entry| entry.seq);
            since = adverse.fold(since.max(finding.entry), Seq::max);
        }

        let [name, version, ..] = parts.first()?.clone();
        let model = Model { name, version };
        // A record can name a model that is not valid as a subject.
        Subject::parse(&Subject::Model(model.clone()).to_string()).ok()?;

        Some(Self {
            id: id_of(&parts)?,
            model,
            since,
        })
    }

    /// Returns the basis of a finding whose newest violation was completed by this entry.
    pub fn basis(since: Seq) -> String {
        format!("{BASIS_PREFIX}{since}")
    }

    /// Returns whether one basis covers fewer entries than another.
    pub fn is_earlier(basis: &str, other: &str) -> bool {
        parse_basis(basis).is_some_and(|seq| Some(seq) < parse_basis(other))
    }
}

/// Reads a [basis](Cause::basis).
pub(super) fn parse_basis(basis: &str) -> Option<Seq> {
    basis.strip_prefix(BASIS_PREFIX)?.parse().ok().map(Seq)
}

/// Returns whether a model's event is a withdrawal or a failed evaluation.
fn is_adverse(entry: &Entry) -> bool {
    Record::of(entry).is_some_and(|record| {
        let event = record.get(field::MODEL_EVENT);
        event.is_some_and(ModelEvent::is_withdrawal)
            || record.evaluations().any(|(_, passed)| !passed)
    })
}

fn id_of(parts: &BTreeSet<[String; 4]>) -> Option<String> {
    // 0xff separates the texts unambiguously, because it never occurs in UTF-8.
    let texts = parts.iter().flatten();
    let bytes: Vec<_> = texts.flat_map(|text| [text.as_bytes(), &[0xff]]).collect();
    let prefix = u128::from_be_bytes(*sha256_parts(&bytes).first_chunk()?);
    // Like every finding's id, it has 20 hex digits.
    Some(format!("f{:020x}", prefix >> 48))
}
