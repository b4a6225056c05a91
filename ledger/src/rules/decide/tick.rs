//! Time-driven entries: supersession of a superseded model's results, then expiry of overdue
//! results.

use super::ruling::DecideError;
use super::transaction::{Author, Transaction};
use crate::rules::outcome::TickSummary;
use crate::rules::state::{
    Cascade, Key, Prefix, Record, StateView, get_model_superseded, get_result, wrong_kind,
};
use candor_verify::entry::{Body, Expire, Subject, Supersede, SupersedeBy};
use candor_verify::fingerprint::Fingerprint;
use candor_verify::ids::Seq;

/// Supersedes the results of superseded models, oldest supersession first and then by fingerprint.
/// Then expires overdue results, earliest deadline first. Appends at most `entries_max` entries in
/// total.
pub(super) fn decide_tick<V: StateView>(
    transaction: &mut Transaction<'_, V>,
    entries_max: u64,
) -> Result<TickSummary, DecideError> {
    let mut summary = TickSummary::default();
    let mut remaining = entries_max;
    while remaining > 0
        && let Some((Key::Cascade { cause }, _)) =
            transaction.view().next(&Prefix::cascades(), None)?
    {
        let count = advance_cascade(transaction, cause, remaining)?;
        summary.superseded = summary.superseded.saturating_add(count);
        remaining = remaining.saturating_sub(count);
    }

    while remaining > 0
        && let Some(overdue) = first_overdue(transaction)?
    {
        expire(transaction, overdue)?;
        summary.expired = summary.expired.saturating_add(1);
        remaining = remaining.saturating_sub(1);
    }

    let pending_cascade = transaction.view().next(&Prefix::cascades(), None)?;
    summary.more = pending_cascade.is_some() || first_overdue(transaction)?.is_some();
    Ok(summary)
}

/// Supersedes at most `remaining` results for one `model.supersede`, and returns how many.
pub(super) fn advance_cascade<V: StateView>(
    transaction: &mut Transaction<'_, V>,
    cause: Seq,
    remaining: u64,
) -> Result<u64, DecideError> {
    let Cascade { tenant, model } = match transaction.view().get(&Key::Cascade { cause })? {
        None => return Ok(0),
        Some(Record::Cascade(cascade)) => cascade,
        Some(other) => return Err(wrong_kind("a cascade", &other).into()),
    };
    let superseded = get_model_superseded(transaction.view(), &tenant, &model)?;
    let successor = superseded
        .ok_or_else(|| missing_record("the superseded model"))?
        .to;

    let within = Prefix::by_model(&tenant, &model);
    let mut count = 0_u64;
    while count < remaining
        && let Some((Key::ByModel { fingerprint, .. }, _)) =
            transaction.view().next(&within, None)?
    {
        let record = get_result(transaction.view(), &tenant, fingerprint)?;
        let stored = record.as_ref().and_then(|record| record.held());
        let body = Supersede {
            version: stored
                .ok_or_else(|| missing_record("a result of the model"))?
                .version,
            by: SupersedeBy::Model {
                cause,
                successor: successor.clone(),
            },
        };

        let author = Author::log_about(&tenant, Subject::Fingerprint(fingerprint));
        transaction.append(author, Body::Supersede(body))?;
        count = count.saturating_add(1);
    }
    Ok(count)
}

/// Returns the tenant and fingerprint of the longest overdue result at the next entry's time, if
/// any.
fn first_overdue<V: StateView>(
    transaction: &Transaction<'_, V>,
) -> Result<Option<(String, Fingerprint)>, DecideError> {
    let now = transaction.time();
    let first = transaction.view().next(&Prefix::deadlines(), None)?;
    Ok(match first {
        Some((
            Key::Deadline {
                deadline,
                tenant,
                fingerprint,
            },
            _,
        )) if deadline <= now => Some((tenant, fingerprint)),
        _ => None,
    })
}

fn expire<V: StateView>(
    transaction: &mut Transaction<'_, V>,
    (tenant, fingerprint): (String, Fingerprint),
) -> Result<(), DecideError> {
    let record = get_result(transaction.view(), &tenant, fingerprint)?;
    let stored = record.as_ref().and_then(|record| record.held());
    let body = Expire {
        write_seq: stored
            .ok_or_else(|| missing_record("an overdue result"))?
            .write_seq,
    };

    let author = Author::log_about(&tenant, Subject::Fingerprint(fingerprint));
    transaction.append(author, Body::Expire(body))?;
    Ok(())
}

fn missing_record(what: &str) -> DecideError {
    DecideError::Bug(format!("{what} is indexed but has no record"))
}
