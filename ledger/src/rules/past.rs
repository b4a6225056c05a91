//! What stood at an earlier moment, told from entries alone.
//!
//! A node keeps the state of the newest size only. What a lookup would have met as of `size`, which
//! is directly after entry `size - 1` and at that entry's time, follows from
//!
//! ```text
//! the events of the fingerprint before `size`, from the first on
//! the `model.supersede` from its model, if one stands before `size`
//! the time of entry `size - 1`
//! ```
//!
//! and from nothing else. Each of the three can be shown with a receipt, so nobody has to believe
//! the answer. That no event before `size` was left out shows in the next event after it, which
//! names the one before.

use std::collections::BTreeSet;

use super::allowed::{Effective, effective_given};
use super::effect::effect;
use super::state::{Lifecycle, ResultRecord};
use candor_verify::entry::{Body, Entry, Model, Subject};
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::time::Micros;

/// What stood as of a size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Past {
    /// What was remembered of the fingerprint; `None` before its first event.
    pub record: Option<ResultRecord>,
    /// What a lookup met.
    pub state: Effective,
}

/// Entries from which the past cannot be told.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PastError {
    /// An event is missing, or stands twice, or in another order.
    #[error("event {n} is missing or out of order: found entry {found} instead")]
    Hole {
        /// Which event is wanted, from 1.
        n: u64,
        /// The entry that stands there.
        found: Seq,
    },
    /// It is about something else.
    #[error("entry {0} is not about the requested computation or its model")]
    Foreign(Seq),
    /// It stands after the moment that was asked about.
    #[error("entry {seq} is after the requested point in time (ledger size {size})")]
    Late {
        /// The entry.
        seq: Seq,
        /// The size that was asked about.
        size: TreeSize,
    },
    /// The rules do not allow it there: a full replay names the rule.
    #[error("entry {0} is not allowed by the rules at its position")]
    Impossible(Seq),
}

/// What a lookup of a fingerprint would have met when the ledger had `size` entries.
///
/// `events` are all of that fingerprint's before `size`, oldest first; none means that there was
/// none. `gave_way` is the `model.supersede` from its model, where one stood before `size`. `time`
/// is that of entry `size - 1`. The caller has verified each of them.
///
/// Cost: linear in the events.
///
/// # Errors
/// [`PastError`] where these entries cannot be what was asked for.
pub fn past(
    size: TreeSize,
    time: Micros,
    events: &[Entry],
    gave_way: Option<&Entry>,
) -> Result<Past, PastError> {
    let mut teller = PastTeller::new(size, time);
    for event in events {
        teller.event(event)?;
    }
    teller.end(gave_way)
}

/// As [`past`], for a caller who holds one event at a time.
#[derive(Clone, Debug)]
pub struct PastTeller {
    size: TreeSize,
    time: Micros,
    so_far: Option<SoFar>,
}

/// What the events so far make.
#[derive(Clone, Debug)]
struct SoFar {
    /// Outputs that these events erased. One that an event of another subject erased is not among
    /// them: its bytes are gone all the same.
    erased: BTreeSet<[u8; 32]>,
    tenant: String,
    subject: Subject,
    record: ResultRecord,
}

impl PastTeller {
    /// Before the first event.
    pub fn new(size: TreeSize, time: Micros) -> Self {
        Self {
            size,
            time,
            so_far: None,
        }
    }

    /// Takes the next event in.
    ///
    /// # Errors
    /// [`PastError`] when it cannot be the next.
    pub fn event(&mut self, entry: &Entry) -> Result<(), PastError> {
        let seq = entry.seq;
        let so_far = self.so_far.get_or_insert_with(|| SoFar {
            erased: BTreeSet::new(),
            tenant: entry.tenant.clone(),
            subject: entry.subject.clone(),
            record: ResultRecord::absent(Lifecycle { n: 0, last: Seq(0) }),
        });
        if (&entry.tenant, &entry.subject) != (&so_far.tenant, &so_far.subject) {
            return Err(PastError::Foreign(seq));
        }
        let Lifecycle { n, last } = so_far.record.lifecycle;
        let (before, n) = ((n > 0).then_some(last), n.saturating_add(1));
        if (entry.n, entry.subject_prev) != (n, before) {
            return Err(PastError::Hole { n, found: seq });
        }
        in_time(entry, self.size, self.time)?;
        let after = effect(&so_far.record, entry);
        so_far.record = after.ok_or(PastError::Impossible(seq))?;
        if let Body::Erase(erase) = &entry.body {
            so_far.erased.insert(erase.digest);
        }
        Ok(())
    }

    /// The model whose results the events are about: whether it gave way matters at the end.
    pub fn model(&self) -> Option<&Model> {
        self.so_far.as_ref()?.record.model()
    }

    /// After the last event; `gave_way` as for [`past`].
    ///
    /// # Errors
    /// [`PastError`] when `gave_way` is no such entry.
    pub fn end(self, gave_way: Option<&Entry>) -> Result<Past, PastError> {
        let Some(so_far) = self.so_far else {
            let state = Effective::Absent;
            return Ok(Past {
                record: None,
                state,
            });
        };
        let SoFar {
            erased,
            tenant,
            record,
            ..
        } = so_far;
        let successor = gave_way.map(|entry| {
            in_time(entry, self.size, self.time)?;
            match &entry.body {
                Body::ModelSupersede(body)
                    if record.model() == Some(&body.from) && entry.tenant == tenant =>
                {
                    Ok(Subject::Model(body.to.clone()))
                }
                _ => Err(PastError::Foreign(entry.seq)),
            }
        });
        let state = match effective_given(&record, successor.transpose()?, self.time) {
            Effective::Active(held) | Effective::Expired(held)
                if erased.contains(&held.output_hash) =>
            {
                Effective::Erased(held)
            }
            other => other,
        };
        Ok(Past {
            record: Some(record),
            state,
        })
    }
}

fn in_time(entry: &Entry, size: TreeSize, time: Micros) -> Result<(), PastError> {
    if size.covers(entry.seq) && entry.time <= time {
        return Ok(());
    }
    let seq = entry.seq;
    Err(PastError::Late { seq, size })
}
