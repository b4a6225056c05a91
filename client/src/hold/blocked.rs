//! Lists the erasures that holds have blocked, in all cases.

use std::collections::BTreeSet;

use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_macros::compiled_once;

use super::{WaitingErasure, held_periods, standing};
use crate::client::Client;
use crate::error::Error;

/// The cases with the newest holds that are looked at.
const CASES_MAX: usize = 200;

/// The position at which a hold ends that still stands.
const NEVER: Seq = Seq(u64::MAX);

/// An erasure that has not been repeated since a hold blocked it.
#[derive(Clone, Debug)]
pub struct BlockedErasure {
    /// The held case.
    pub subject: Subject,
    /// Whether the hold still stands.
    pub is_held: bool,
    /// The request.
    pub erasure: WaitingErasure,
}

/// Returns each blocked erasure once, with one of its cases: a held one, as long as there is any.
///
/// # Errors
/// See [`Error`].
#[compiled_once]
pub async fn blocked_erasures(client: &Client) -> Result<Vec<BlockedErasure>, Error> {
    let mut seen = BTreeSet::new();
    let mut holds = standing::history(client).await?;
    holds.retain(|hold| seen.insert(hold.entry.subject.clone()));

    let mut blocked: Vec<BlockedErasure> = Vec::new();
    for hold in holds.into_iter().take(CASES_MAX) {
        let subject = &hold.entry.subject;
        let trail = client.trail_or_empty(subject).await?;
        let entries: Vec<_> = trail.entries.iter().map(|event| &event.entry).collect();
        let periods = held_periods(&entries, NEVER);
        let is_held = periods.last().is_some_and(|last| last.end == NEVER);

        for erasure in client
            .blocked_erasures(subject, &entries, &periods, NEVER)
            .await?
        {
            let seq = erasure.seq;
            let found = BlockedErasure {
                subject: subject.clone(),
                is_held,
                erasure,
            };
            match blocked.iter_mut().find(|known| known.erasure.seq == seq) {
                Some(known) if is_held && !known.is_held => *known = found,
                Some(_) => {}
                None => blocked.push(found),
            }
        }
    }
    Ok(blocked)
}
