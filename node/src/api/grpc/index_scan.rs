//! Intersects the lists of the index, newest first, without reading an entry. Each list skips to
//! where the others are, so the shortest one decides the cost.

use candor_ledger::ids::Seq;
use candor_ledger::rules::{Index, Key, Prefix};

use crate::data::shared_state::SharedState;
use crate::error::ApiError;

/// The keys that a list reads after a jump. Most names have few entries.
const BATCH_MIN: usize = 16;

/// The most keys that are read while the state is locked.
const BATCH_MAX: usize = 256;

pub(super) struct IndexScan<'s> {
    state: &'s SharedState,
    tenant: &'s str,
    /// A match is in one list of each.
    conditions: Vec<Vec<List>>,
    /// The position from which all matches were returned.
    pub(super) position: Option<Seq>,
}

pub(super) enum Step {
    Match(Seq),
    /// The position has moved on, without a match.
    Skipped,
    End,
}

struct List {
    by: Index,
    name: String,
    /// The next entries, the newest last.
    fetched: Vec<Seq>,
    batch: usize,
    has_more: bool,
}

impl<'s> IndexScan<'s> {
    pub(super) fn new(state: &'s SharedState, tenant: &'s str, position: Option<Seq>) -> Self {
        Self {
            state,
            tenant,
            conditions: Vec::new(),
            position,
        }
    }

    pub(super) fn require_any(&mut self, by: Index, names: Vec<String>) {
        let list = |name| List {
            by,
            name,
            fetched: Vec::new(),
            batch: BATCH_MIN,
            has_more: true,
        };
        self.conditions.push(names.into_iter().map(list).collect());
    }

    pub(super) fn step(&mut self) -> Result<Step, ApiError> {
        let mut candidate = None;
        let mut is_agreed = true;
        for lists in &mut self.conditions {
            let mut newest = None;
            for list in lists.iter_mut() {
                newest = newest.max(list.newest_before(self.position, self.state, self.tenant)?);
            }
            lists.retain(|list| !list.fetched.is_empty());

            let Some(seq) = newest else {
                return Ok(Step::End);
            };
            is_agreed &= candidate.is_none() || candidate == newest;
            candidate = newest;
            self.position = Some(Seq(seq.0 + 1));
        }

        match candidate {
            Some(seq) if is_agreed => {
                self.position = Some(seq);
                Ok(Step::Match(seq))
            }
            Some(_) => Ok(Step::Skipped),
            None => Ok(Step::End),
        }
    }
}

impl List {
    fn newest_before(
        &mut self,
        position: Option<Seq>,
        state: &SharedState,
        tenant: &str,
    ) -> Result<Option<Seq>, ApiError> {
        let kept = self
            .fetched
            .partition_point(|seq| position.is_none_or(|position| *seq < position));
        if self.fetched.len() - kept >= BATCH_MIN {
            self.batch = BATCH_MIN;
        }
        self.fetched.truncate(kept);

        if self.fetched.is_empty() && self.has_more {
            let after = position.map(|seq| Key::Indexed {
                tenant: tenant.to_owned(),
                by: self.by,
                name: self.name.clone(),
                seq,
            });
            let prefix = Prefix::indexed(tenant, self.by, &self.name);
            let keys = state.read().keys(&prefix, after.as_ref(), self.batch)?;
            self.has_more = keys.len() == self.batch;
            self.batch = BATCH_MAX;
            self.fetched
                .extend(keys.iter().rev().filter_map(|key| match key {
                    Key::Indexed { seq, .. } => Some(*seq),
                    _ => None,
                }));
        }
        Ok(self.fetched.last().copied())
    }
}
