//! Indexes of ACTIVE results by deadline and by model.
//!
//! Both can be derived from the results, so an audit builds them lazily: the earliest deadlines at
//! the first expiry, and the model index at the first model supersession.

use std::collections::BTreeMap;

use super::CompactState;
use super::packed::{active_deadline, unpack};
use crate::fast::ExactWrite;
use crate::rules::state::{Key, Record, ResultStatus, ViewError};
use candor_verify::entry::{Body, Entry, Model, SupersedeBy};
use candor_verify::time::Micros;

/// The minimum number of deadlines to index, at about 100 bytes each.
const INDEXED_MIN: usize = if cfg!(test) { 4 } else { 1 << 17 };

/// A rebuild scans this many results for each deadline that it indexes.
const SCAN_RATIO: usize = 16;

#[derive(Clone, Debug)]
pub(super) struct ActiveIndexes {
    /// The deadlines before [`ActiveIndexes::horizon`], or all of them if it is `None`.
    pub(super) deadlines: BTreeMap<Vec<u8>, Record>,
    horizon: Option<Micros>,
    /// The number of deadlines after the index was last trimmed.
    len_after_trim: usize,
    /// All ACTIVE results by model; `None` until a model is superseded.
    pub(super) models: Option<BTreeMap<Vec<u8>, Record>>,
}

impl Default for ActiveIndexes {
    fn default() -> Self {
        Self {
            deadlines: BTreeMap::new(),
            horizon: Some(Micros(0)),
            len_after_trim: 0,
            models: None,
        }
    }
}

impl ActiveIndexes {
    /// Indexes a new result. Most results need no key in either index.
    pub(super) fn add(&mut self, write: &ExactWrite, deadline: Micros) {
        let caller = &write.envelope.caller;
        let fingerprint = write.envelope.subject;
        if self.is_before_horizon(deadline) {
            let key = Key::Deadline {
                deadline,
                tenant: caller.tenant.clone(),
                fingerprint,
            };
            self.change(&key, Some(Record::Present));
        }

        if self.models.is_some() {
            let fields = &write.settings.fields;
            let model = Model {
                name: fields.model_name.clone(),
                version: fields.model_version.clone(),
            };
            let key = Key::ByModel {
                tenant: caller.tenant.clone(),
                model,
                fingerprint,
            };
            self.change(&key, Some(Record::Present));
        }
    }

    /// Applies a change to either index.
    pub(super) fn change(&mut self, key: &Key, record: Option<Record>) {
        let index = match key {
            Key::Deadline { deadline, .. } if self.is_before_horizon(*deadline) => {
                &mut self.deadlines
            }
            Key::ByModel { .. } => match &mut self.models {
                Some(models) => models,
                None => return,
            },
            _ => return,
        };

        match record {
            Some(record) => index.insert(key.to_bytes(), record),
            None => index.remove(&key.to_bytes()),
        };
    }

    fn is_before_horizon(&self, deadline: Micros) -> bool {
        self.horizon.is_none_or(|horizon| deadline < horizon)
    }

    /// Trims the index to the earliest `len_max / 2` deadlines if it has more than `len_max`.
    fn trim(&mut self, len_max: usize) {
        // A pass over equal deadlines removes none, so it must not be repeated for every entry.
        if self.deadlines.len() <= len_max.max(self.len_after_trim + self.len_after_trim / 2) {
            return;
        }

        let middle = self
            .deadlines
            .keys()
            .nth(len_max / 2)
            .and_then(|key| Key::from_bytes(key).ok());
        if let Some(Key::Deadline { deadline, .. }) = middle {
            // Keep equal deadlines together.
            let is_later = |key: &Vec<u8>| match Key::from_bytes(key) {
                Ok(Key::Deadline {
                    deadline: other, ..
                }) => other > deadline,
                _ => false,
            };
            let first = self.deadlines.keys().find(|key| is_later(key)).cloned();
            if let Some(first) = first {
                self.deadlines.split_off(&first);
                self.horizon = Some(Micros(deadline.0 + 1));
            }
        }

        self.len_after_trim = self.deadlines.len();
    }
}

impl CompactState {
    /// Builds the index that the rules will scan for this entry.
    ///
    /// # Errors
    /// When the state cannot be read.
    pub(crate) fn prepare(&mut self, entry: &Entry) -> Result<(), ViewError> {
        match &entry.body {
            Body::Expire(_) => self.refill_deadlines(),
            Body::ModelSupersede(_) => self.build_model_index(),
            Body::Supersede(body) if matches!(body.by, SupersedeBy::Model { .. }) => {
                self.build_model_index()
            }
            _ => Ok(()),
        }
    }

    /// Limits the size of the deadline index.
    pub(super) fn trim_deadlines(&mut self) {
        let len_max = INDEXED_MIN.max(self.results.len() / SCAN_RATIO);
        self.active.trim(2 * len_max);
    }

    /// Refills the deadline index once it is empty.
    fn refill_deadlines(&mut self) -> Result<(), ViewError> {
        if !self.active.deadlines.is_empty() || self.active.horizon.is_none() {
            return Ok(());
        }

        let mut deadlines = Vec::new();
        for (_, _, bytes) in self.results.iter() {
            deadlines.extend(active_deadline(bytes)?);
        }

        let len_max = INDEXED_MIN.max(self.results.len() / SCAN_RATIO);
        self.active.horizon = if deadlines.len() > len_max {
            let (_, last, _) = deadlines.select_nth_unstable(len_max);
            Some(Micros(last.0 + 1))
        } else {
            None
        };
        drop(deadlines);

        let mut earliest = BTreeMap::new();
        for (tenant, fingerprint, bytes) in self.results.iter() {
            if let Some(deadline) = active_deadline(bytes)?
                && self.active.is_before_horizon(deadline)
            {
                let tenant = self.strings.text(tenant).unwrap_or_default().to_owned();
                let key = Key::Deadline {
                    deadline,
                    tenant,
                    fingerprint,
                };
                earliest.insert(key.to_bytes(), Record::Present);
            }
        }
        self.active.deadlines = earliest;
        Ok(())
    }

    fn build_model_index(&mut self) -> Result<(), ViewError> {
        if self.active.models.is_some() {
            return Ok(());
        }

        let mut models = BTreeMap::new();
        for (tenant, fingerprint, bytes) in self.results.iter() {
            let result = unpack(bytes, &self.strings)?;
            if let (ResultStatus::Active(_), Some(model)) = (&result.standing, result.model()) {
                let key = Key::ByModel {
                    tenant: self.strings.text(tenant).unwrap_or_default().to_owned(),
                    model: model.clone(),
                    fingerprint,
                };
                models.insert(key.to_bytes(), Record::Present);
            }
        }
        self.active.models = Some(models);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use proptest::prelude::*;

    use super::*;
    use crate::rules::state::{
        Edits, Lifecycle, Prefix, ResultRecord, StateView as _, StoredResult,
    };
    use candor_verify::fingerprint::Fingerprint;
    use candor_verify::ids::Seq;

    const TENANT: &str = "acme";

    fn deadline(name: u8, ttl_ms: u64) -> Key {
        Key::Deadline {
            deadline: Micros(0).plus_millis(ttl_ms),
            tenant: TENANT.to_owned(),
            fingerprint: Fingerprint([name; 32]),
        }
    }

    fn result(ttl_ms: u64, standing: fn(StoredResult) -> ResultStatus) -> Record {
        let mut result = ResultRecord::absent(Lifecycle { n: 1, last: Seq(1) });
        result.standing = standing(StoredResult {
            version: 1,
            write_seq: Seq(1),
            written: Micros(0),
            ttl_ms,
            deadline: Micros(0).plus_millis(ttl_ms),
            output_hash: [7; 32],
            output_len: 1,
            media_type: "text/plain".to_owned(),
        });
        Record::Result(Box::new(result))
    }

    #[test]
    fn equal_deadlines_are_not_walked_for_each_new_one() {
        let mut active = ActiveIndexes {
            horizon: None,
            ..ActiveIndexes::default()
        };
        let mut passes = 0;
        for name in 0..=u8::MAX {
            let len_after_trim = active.len_after_trim;
            active.change(&deadline(name, 1), Some(Record::Present));
            active.trim(8);
            if active.len_after_trim != len_after_trim {
                passes += 1;
            }
        }
        assert_eq!(active.deadlines.len(), 256);
        assert!((1..=10).contains(&passes), "{passes}");
    }

    proptest! {
        /// Sets, overwrites and expires more results than the deadline index holds.
        #[test]
        fn the_earliest_deadline_is_found_however_few_are_held(
            steps in prop::collection::vec((0..60_u8, prop::option::weighted(0.7, 1..40_u64)), 1..600)
        ) {
            let mut state = CompactState::default();
            let mut active = BTreeMap::new();
            let mut ever_left_out = false;
            for (name, ttl_ms) in steps {
                let mut edits = Edits::default();
                if let Some(before) = active.remove(&name) {
                    edits.delete(deadline(name, before));
                }
                let tenant = TENANT.to_owned();
                let fingerprint = Fingerprint([name; 32]);
                let key = Key::Result { tenant, fingerprint };
                if let Some(ttl_ms) = ttl_ms {
                    active.insert(name, ttl_ms);
                    edits.put(deadline(name, ttl_ms), Record::Present);
                    edits.put(key, result(ttl_ms, ResultStatus::Active));
                } else {
                    edits.put(key, result(1, ResultStatus::Expired));
                }
                state.apply(edits).unwrap();
                ever_left_out |= state.active.deadlines.len() < active.len();
                state.refill_deadlines().unwrap();
                let found = state.next(&Prefix::deadlines(), None).unwrap();
                let keys = active.iter().map(|(name, ttl_ms)| deadline(*name, *ttl_ms));
                let first = keys.min_by_key(Key::to_bytes);
                prop_assert_eq!(found.map(|(key, _)| key), first);
            }
            prop_assert!(ever_left_out || active.len() <= 2 * INDEXED_MIN);
        }
    }
}
