//! Extends a legal hold to the other cases that may be part of the held conversation.
//!
//! Each gets a hold of its own, so that nodes, backups and auditors need no further rule.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_proto::ErrorCode;
use candor_records::action::Observer;
use candor_records::lineage::Follow;
use candor_records::names;
use candor_records::schema::{HoldAction, RecordFields, RecordKind, field};
use candor_records::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::record::erase::survey::{Start, Survey};
use crate::request::options::ChangeOptions;
use crate::request::record::{NewRecord, Search};

/// The start of such a hold's `reason_code`. The first entry of the held case follows it.
const REASON_PREFIX: &str = "candidate-of-entry-";

/// The cases that a warning names.
const NAMED_MAX: usize = 10;

/// Repeats a hold, or its lifting, for the candidates of its case. Returns what the caller should know.
pub(super) async fn repeat(client: &Client, hold: &Entry) -> Result<Vec<String>, Error> {
    let trail = client.trail_or_empty(&hold.subject).await?;
    let has_calls = trail
        .entries
        .iter()
        .filter_map(|event| Record::of(&event.entry))
        .any(|record| Observer::from_fields(&record.body.record).is_some());
    if !has_calls {
        return Ok(Vec::new());
    }

    let Some(first) = trail.entries.first() else {
        return Ok(Vec::new());
    };
    let Some(record) = Record::of(hold) else {
        return Ok(Vec::new());
    };
    let reason = format!("{REASON_PREFIX}{}", first.entry.seq);

    let mut warnings = Vec::new();
    let (action, effect, cases) = if trail.hold().is_some() {
        let case = BTreeSet::from([hold.subject.clone()]);
        let mut survey = Survey::new(client, case, Start::WholeCase, Follow::Line).await?;
        survey.add_quotations(client, &BTreeSet::new()).await?;
        warnings.extend(
            survey
                .gaps
                .iter()
                .map(|gap| format!("the hold does not cover {gap}")),
        );

        let cases = survey
            .candidates
            .into_iter()
            .map(|candidate| candidate.subject);
        (HoldAction::Set, "is set on", cases.collect())
    } else {
        (
            HoldAction::Lift,
            "is lifted from",
            released_cases(client, &reason).await?,
        )
    };
    if cases.is_empty() {
        return Ok(warnings);
    }

    let approver = names::display(record.get(field::APPROVER).unwrap_or(&hold.actor));
    let fields = RecordFields::new(RecordKind::Hold)
        .with(field::HOLD_ACTION, action)
        .with(field::APPROVER, &*approver)
        .with(field::REASON_CODE, reason);
    let mut records = Vec::new();
    for case in &cases {
        records.push(NewRecord::typed(case.clone(), fields.clone())?);
    }
    for outcome in client.add_records(records, ChangeOptions::default()).await {
        outcome?;
    }

    let mut named: Vec<_> = cases
        .iter()
        .take(NAMED_MAX)
        .map(ToString::to_string)
        .collect();
    if cases.len() > NAMED_MAX {
        named.push(format!("and {} more", cases.len() - NAMED_MAX));
    }
    warnings.push(format!(
        "the hold {effect} these cases too, because they may be part of the conversation: {}",
        escaped(&named.join(", "))
    ));
    Ok(warnings)
}

/// Returns the cases that were held for this reason, and have no other.
async fn released_cases(client: &Client, reason: &str) -> Result<BTreeSet<Subject>, Error> {
    let search = Search {
        kind: Some(RecordKind::Hold.to_string()),
        ..Search::default()
    };
    let holds = client.find_all(&search).await?;

    let mut reasons = BTreeMap::<_, BTreeSet<_>>::new();
    for hold in holds
        .iter()
        .rev()
        .filter_map(|item| Record::of(&item.entry))
    {
        let standing = reasons.entry(&hold.entry.subject).or_default();
        if hold.get(field::HOLD_ACTION) == Some(HoldAction::Lift) {
            standing.clear();
        } else {
            standing.insert(hold.get(field::REASON_CODE).unwrap_or_default());
        }
    }

    let mut cases = BTreeSet::new();
    for (case, mut standing) in reasons {
        let mut is_released = standing.remove(reason);
        for other in standing {
            is_released = is_released && has_ended(client, other).await?;
        }
        if is_released {
            cases.insert(case.clone());
        }
    }
    Ok(cases)
}

/// Whether a reason is that of another case's hold, which no longer stands.
async fn has_ended(client: &Client, reason: &str) -> Result<bool, Error> {
    let Some(Ok(first)) = reason.strip_prefix(REASON_PREFIX).map(str::parse) else {
        return Ok(false);
    };
    let subject = match client.entry(Seq(first)).await {
        Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => return Ok(true),
        found => found?.entry.subject,
    };
    Ok(client.trail_or_empty(&subject).await?.hold().is_none())
}
