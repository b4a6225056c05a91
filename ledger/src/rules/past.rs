//! Point-in-time lookups: a result's earlier state, reconstructed from entries alone.
//!
//! A node stores only the current state. The result of a lookup as of `size`, meaning directly
//! after entry `size - 1` and at that entry's time, depends only on:
//!
//! ```text
//! the events of the fingerprint before `size`, from the first on
//! the latest `model.supersede` from its model, if there is one before `size`
//! the time of entry `size - 1`
//! ```
//!
//! A receipt can prove each of the three, so the response need not be trusted. The first event
//! after `size` links to the previous one, which proves that no earlier event was omitted.

use std::collections::BTreeSet;

use super::allowed::{Effective, effective_given};
use super::effect::effect;
use super::state::{Lifecycle, ResultRecord, ResultStatus};
use candor_verify::entry::{Body, Entry, Model, Subject};
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::time::Micros;

/// A fingerprint's state as of a ledger size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Past {
    /// The fingerprint's record; `None` before its first event.
    pub record: Option<ResultRecord>,
    /// The state that a lookup would have found.
    pub state: Effective,
}

/// The reason that an earlier state cannot be reconstructed from the given entries.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PastError {
    /// An event is missing, duplicated or out of order.
    #[error("event {n} is missing or out of order: found entry {found} instead")]
    Hole {
        /// The expected event's ordinal, from 1.
        n: u64,
        /// The entry that was found instead.
        found: Seq,
    },
    /// The entry is about a different subject.
    #[error("entry {0} is not about the requested computation or its model")]
    Foreign(Seq),
    /// The entry comes after the requested point in time.
    #[error("entry {seq} is after the requested point in time (ledger size {size})")]
    Late {
        /// The entry.
        seq: Seq,
        /// The requested size.
        size: TreeSize,
    },
    /// The rules do not allow the entry at its position. A full replay names the rule.
    #[error("entry {0} is not allowed by the rules at its position")]
    Impossible(Seq),
}

/// Returns the state that a lookup of a fingerprint would have found when the ledger had `size`
/// entries.
///
/// `events` are all of the fingerprint's events before `size`, oldest first, and may be empty.
/// `supersession` is the latest `model.supersede` of its model, if there is one before `size`. `time` is the
/// time of entry `size - 1`. The caller must have verified all of them.
///
/// Cost: linear in the events.
///
/// # Errors
/// [`PastError`] if the entries do not meet these conditions.
pub fn past(
    size: TreeSize,
    time: Micros,
    events: &[Entry],
    supersession: Option<&Entry>,
) -> Result<Past, PastError> {
    let mut builder = PastBuilder::new(size, time);
    for event in events {
        builder.event(event)?;
    }
    builder.end(supersession)
}

/// An incremental form of [`past`], for callers that hold one event at a time.
#[derive(Clone, Debug)]
pub struct PastBuilder {
    size: TreeSize,
    time: Micros,
    progress: Option<Progress>,
}

/// The state after the events so far.
#[derive(Clone, Debug)]
struct Progress {
    /// Outputs erased by these events. An output erased under another subject is not included,
    /// although its bytes are also gone.
    erased: BTreeSet<[u8; 32]>,
    tenant: String,
    subject: Subject,
    record: ResultRecord,
}

impl PastBuilder {
    /// Creates a builder with no events.
    pub fn new(size: TreeSize, time: Micros) -> Self {
        Self {
            size,
            time,
            progress: None,
        }
    }

    /// Applies the next event.
    ///
    /// # Errors
    /// [`PastError`] if the entry cannot be the next event.
    pub fn event(&mut self, entry: &Entry) -> Result<(), PastError> {
        let seq = entry.seq;
        let progress = self.progress.get_or_insert_with(|| Progress {
            erased: BTreeSet::new(),
            tenant: entry.tenant.clone(),
            subject: entry.subject.clone(),
            record: ResultRecord::absent(Lifecycle { n: 0, last: Seq(0) }),
        });
        if (&entry.tenant, &entry.subject) != (&progress.tenant, &progress.subject) {
            return Err(PastError::Foreign(seq));
        }

        let Lifecycle { n, last } = progress.record.lifecycle;
        let before = (n > 0).then_some(last);
        let n = n.saturating_add(1);
        if (entry.n, entry.subject_prev) != (n, before) {
            return Err(PastError::Hole { n, found: seq });
        }

        check_not_later(entry, self.size, self.time)?;
        let after = effect(&progress.record, entry);
        progress.record = after.ok_or(PastError::Impossible(seq))?;
        if let Body::Erase(erase) = &entry.body {
            progress.erased.insert(erase.digest);
        }
        Ok(())
    }

    /// Returns the results' model, whose supersession the caller must pass to [`Self::end`].
    pub fn model(&self) -> Option<&Model> {
        self.progress.as_ref()?.record.model()
    }

    /// Returns the state after the last event. See [`past`] for `supersession`.
    ///
    /// # Errors
    /// [`PastError`] if `supersession` is not an earlier supersession of the results' model.
    pub fn end(self, supersession: Option<&Entry>) -> Result<Past, PastError> {
        let Some(progress) = self.progress else {
            return Ok(Past {
                record: None,
                state: Effective::Absent,
            });
        };

        let Progress {
            erased,
            tenant,
            record,
            ..
        } = progress;
        let successor = match supersession {
            Some(entry) => {
                check_not_later(entry, self.size, self.time)?;
                successor_after(entry, &tenant, record.model())?
            }
            // The result's own entry names the successor too.
            None => match &record.standing {
                ResultStatus::Superseded { successor, .. } => Some(successor.clone()),
                _ => None,
            },
        };

        let state = match effective_given(&record, successor, self.time) {
            Effective::Active(stored) | Effective::Expired(stored)
                if erased.contains(&stored.output_hash) =>
            {
                Effective::Erased(stored)
            }
            other => other,
        };
        Ok(Past {
            record: Some(record),
            state,
        })
    }
}

/// Returns a model's successor after a `model.supersede` from it, unless that reinstated it.
fn successor_after(
    entry: &Entry,
    tenant: &str,
    model: Option<&Model>,
) -> Result<Option<Subject>, PastError> {
    match &entry.body {
        Body::ModelSupersede(body) if model == Some(&body.from) && entry.tenant == tenant => {
            Ok((!entry.reinstates_model()).then(|| Subject::Model(body.to.clone())))
        }
        _ => Err(PastError::Foreign(entry.seq)),
    }
}

fn check_not_later(entry: &Entry, size: TreeSize, time: Micros) -> Result<(), PastError> {
    if size.covers(entry.seq) && entry.time <= time {
        return Ok(());
    }
    let seq = entry.seq;
    Err(PastError::Late { seq, size })
}
