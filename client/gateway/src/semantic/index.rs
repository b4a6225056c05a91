//! The stored prompts of one route, and the search for the nearest ones.
//!
//! The search is a full scan. It is exact, which the margin requires, and takes a few milliseconds
//! at the size that a route may have.

use std::collections::HashMap;
use std::sync::Arc;

use candor_client::WaitingRecord;
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::time::Micros;

use super::judge::JudgedResponse;

/// The number of nearest groups that a new prompt is compared with.
const GROUPS_MAX: usize = 3;

/// The number of nearest prompts whose responses must agree.
const PROMPTS_MAX: usize = 2;

/// The number of independent sums in a dot product, which let the compiler use SIMD.
const LANES: usize = 16;

/// An embedding of length 1.
#[derive(Clone, Debug)]
pub(super) struct Vector(Box<[f32]>);

/// A prompt whose response is in the cache.
#[derive(Debug)]
pub(super) struct IndexRow {
    /// The fingerprint of everything in the request but the prompt.
    pub(super) scope: Fingerprint,
    /// The fingerprint of the cached response.
    pub(super) fingerprint: Fingerprint,
    /// The fingerprint of the first prompt whose response agrees with this one.
    pub(super) group: Fingerprint,
    /// The digest of the cached response, by which it is revoked.
    pub(super) output: [u8; 32],
    pub(super) prompt_hash: String,
    pub(super) model_version: String,
    pub(super) text: String,
    pub(super) vector: Vector,
    pub(super) answer: JudgedResponse,
    pub(super) occurred: Micros,
    pub(super) expires: Micros,
    /// The decision and the person whose erasure covers the row.
    pub(super) owner: WaitingRecord,
}

/// A stored prompt with its similarity to a new one.
#[derive(Clone, Debug)]
pub(super) struct Neighbour {
    pub(super) row: Arc<IndexRow>,
    pub(super) similarity: f32,
}

/// The result of a search, nearest first.
#[derive(Debug, Default)]
pub(super) struct Neighbours {
    /// The two nearest prompts.
    pub(super) prompts: Vec<Neighbour>,
    /// The nearest prompt of each of the nearest groups.
    pub(super) groups: Vec<Neighbour>,
}

#[derive(Default)]
pub(super) struct Index {
    scopes: HashMap<Fingerprint, HashMap<Fingerprint, Arc<IndexRow>>>,
    len: usize,
    /// For each removed response, the time up to which its rows stay out. A prompt can be loaded
    /// after the check that found it wrong.
    removed: HashMap<Fingerprint, Micros>,
}

impl Vector {
    /// Normalizes an embedding. Returns `None` if it has no direction.
    pub(super) fn new(mut values: Vec<f32>) -> Option<Self> {
        let length = values.iter().map(|value| value * value).sum::<f32>().sqrt();
        if !length.is_normal() {
            return None;
        }

        for value in &mut values {
            *value /= length;
        }
        Some(Self(values.into()))
    }

    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (values, _) = bytes.as_chunks();
        Self::new(values.iter().copied().map(f32::from_le_bytes).collect())
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        self.0
            .iter()
            .flat_map(|value| value.to_le_bytes())
            .collect()
    }

    /// Returns the cosine similarity, or `None` if the dimensions differ.
    fn similarity(&self, other: &Self) -> Option<f32> {
        if self.0.len() != other.0.len() {
            return None;
        }

        let (left, left_rest) = self.0.as_chunks::<LANES>();
        let (right, right_rest) = other.0.as_chunks::<LANES>();
        let mut sums = [0.0_f32; LANES];
        for (left, right) in left.iter().zip(right) {
            for ((sum, left), right) in sums.iter_mut().zip(left).zip(right) {
                *sum += left * right;
            }
        }

        let rest = left_rest
            .iter()
            .zip(right_rest)
            .map(|(left, right)| left * right);
        Some(rest.chain(sums).sum::<f32>().clamp(-1.0, 1.0))
    }
}

impl Index {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Adds a row, or replaces an older one for the same response.
    pub(super) fn insert(&mut self, row: Arc<IndexRow>) {
        if let Some(until) = self.removed.get(&row.fingerprint)
            && row.occurred <= *until
        {
            return;
        }

        let rows = self.scopes.entry(row.scope).or_default();
        if let Some(existing) = rows.get(&row.fingerprint)
            && existing.occurred > row.occurred
        {
            return;
        }
        if rows.insert(row.fingerprint, row).is_none() {
            self.len += 1;
        }
    }

    /// Removes the row of a response, unless it is newer than `until`.
    pub(super) fn remove(&mut self, scope: Fingerprint, fingerprint: Fingerprint, until: Micros) {
        let removed = self.removed.entry(fingerprint).or_insert(until);
        *removed = until.max(*removed);

        if let Some(rows) = self.scopes.get_mut(&scope)
            && rows
                .get(&fingerprint)
                .is_some_and(|row| row.occurred <= until)
        {
            rows.remove(&fingerprint);
            self.len -= 1;
        }
    }

    /// Removes the expired rows, and forgets the removals of rows from before `oldest`.
    pub(super) fn remove_expired(&mut self, now: Micros, oldest: Micros) {
        self.removed.retain(|_, until| *until >= oldest);
        self.scopes.retain(|_, rows| {
            rows.retain(|_, row| row.expires > now);
            !rows.is_empty()
        });
        self.len = self.scopes.values().map(HashMap::len).sum();
    }

    pub(super) fn rows(&self) -> Vec<Arc<IndexRow>> {
        self.scopes
            .values()
            .flat_map(HashMap::values)
            .cloned()
            .collect()
    }

    /// Returns the rows whose responses agree with this one's.
    pub(super) fn group_of(&self, row: &IndexRow) -> Vec<Arc<IndexRow>> {
        let rows = self.scopes.get(&row.scope).into_iter();
        let rows = rows.flat_map(HashMap::values);
        rows.filter(|other| other.group == row.group)
            .cloned()
            .collect()
    }

    /// Searches one scope. If the model's version is known, rows of other versions do not count.
    pub(super) fn search(
        &self,
        scope: Fingerprint,
        version: Option<&str>,
        vector: &Vector,
    ) -> Neighbours {
        let mut nearest = Neighbours::default();
        let Some(rows) = self.scopes.get(&scope) else {
            return nearest;
        };

        for row in rows.values() {
            let Some(similarity) = vector.similarity(&row.vector) else {
                continue;
            };

            let is_nearer = |list: &[Neighbour], len: usize| {
                list.get(len - 1)
                    .is_none_or(|last| similarity > last.similarity)
            };
            let is_relevant =
                is_nearer(&nearest.prompts, PROMPTS_MAX) || is_nearer(&nearest.groups, GROUPS_MAX);
            if is_relevant && version.is_none_or(|version| version == row.model_version) {
                nearest.add(Neighbour {
                    row: Arc::clone(row),
                    similarity,
                });
            }
        }
        nearest
    }
}

impl Neighbours {
    fn add(&mut self, new: Neighbour) {
        match self
            .groups
            .iter_mut()
            .find(|existing| existing.row.group == new.row.group)
        {
            Some(existing) if existing.similarity >= new.similarity => {}
            Some(existing) => *existing = new.clone(),
            None => self.groups.push(new.clone()),
        }

        self.prompts.push(new);
        for (list, len) in [
            (&mut self.prompts, PROMPTS_MAX),
            (&mut self.groups, GROUPS_MAX),
        ] {
            list.sort_by(|left, right| right.similarity.total_cmp(&left.similarity));
            list.truncate(len);
        }
    }
}
