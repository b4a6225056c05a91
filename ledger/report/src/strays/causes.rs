//! Finds the strays of all reports that a tenant could ask for, so that each has a finding.
//!
//! A report needs one event of its scope. So it is enough to compare each record with the names that
//! the tenant's events state. Of several spellings, the usual one is taken to be right.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::labels::{Fit, Labels, Reason, Sort, model_key, name_key, version_key};
use crate::scope::Scope;

/// The records with the same [`Labels`].
#[derive(Clone, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LabelSum {
    /// Their number.
    pub count: usize,
    /// The oldest entry, and its subject.
    pub first: (u64, String),
    /// The newest entry.
    pub newest: u64,
}

/// The records of one finding.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StrayCause {
    /// Why a report may miss them.
    pub reason: Reason,
    /// What they have in common, in words. It is not escaped.
    pub names: String,
    /// Who recorded the oldest of them.
    pub actor: String,
    /// Their number and positions.
    pub sum: LabelSum,
}

/// The usual spelling of each name that events state, by its key.
#[derive(Default)]
struct UsualNames<'a> {
    models: Spellings<'a, String>,
    /// By the keys of the model and the version.
    versions: Spellings<'a, (String, String)>,
    categories: Spellings<'a, String>,
    categorised: BTreeSet<Sort>,
}

/// For each key and spelling: whether a model's own events have it, and the number of its records.
struct Spellings<'a, K>(BTreeMap<K, BTreeMap<&'a str, (bool, usize)>>);

impl LabelSum {
    /// Starts a sum with one record.
    pub fn new(seq: u64, subject: String) -> Self {
        Self {
            count: 1,
            first: (seq, subject),
            newest: seq,
        }
    }

    /// Adds further records.
    pub fn add(&mut self, other: &Self) {
        self.count += other.count;
        self.newest = self.newest.max(other.newest);
        if other.first < self.first {
            self.first.clone_from(&other.first);
        }
    }
}

/// Returns the causes by the id of their finding. `registered` has the name and version of each
/// model with events of its own.
pub fn stray_causes(
    sums: &BTreeMap<Labels, LabelSum>,
    registered: &BTreeSet<(&str, &str)>,
) -> BTreeMap<String, StrayCause> {
    let usual = UsualNames::new(sums, registered);

    let mut causes = BTreeMap::<_, StrayCause>::new();
    for (labels, sum) in sums {
        let is_late = labels.is_event && labels.is_late;
        let late = is_late.then_some(Reason::Late);
        for reason in usual.reason(labels).into_iter().chain(late) {
            causes
                .entry(labels.finding(reason))
                .and_modify(|cause| {
                    if sum.first < cause.sum.first {
                        cause.actor.clone_from(&labels.actor);
                    }
                    cause.sum.add(sum);
                })
                .or_insert_with(|| StrayCause {
                    reason,
                    names: labels.describe(reason),
                    actor: labels.actor.clone(),
                    sum: sum.clone(),
                });
        }
    }
    causes
}

impl<'a> UsualNames<'a> {
    fn new(sums: &'a BTreeMap<Labels, LabelSum>, registered: &BTreeSet<(&str, &str)>) -> Self {
        let registered_models: BTreeSet<_> = registered.iter().map(|(name, _)| *name).collect();
        let mut usual = Self::default();
        for (labels, sum) in sums
            .iter()
            .filter(|(labels, _)| labels.is_event && !labels.is_unanswered)
        {
            usual.categorised.extend(labels.categorised_sorts());
            if let Some(category) = &labels.category {
                let key = name_key(category);
                usual.categories.add(key, category, false, sum.count);
            }

            let Some(model) = labels.model.as_deref() else {
                continue;
            };
            let is_registered = registered_models.contains(model);
            let key = model_key(model);
            usual
                .models
                .add(key.clone(), model, is_registered, sum.count);
            if let Some(version) = labels.version.as_deref() {
                let is_registered = registered.contains(&(model, version));
                let key = (key, version_key(version));
                usual.versions.add(key, version, is_registered, sum.count);
            }
        }
        usual
    }

    /// Returns why such records are strays of a report on the usual names, if they are.
    fn reason(&self, labels: &Labels) -> Option<Reason> {
        let has_categories = self.categorised.contains(&labels.sort());
        let mut scopes = self.scopes_near(labels).into_iter();
        scopes.find_map(|scope| match labels.fit(&scope, has_categories) {
            Fit::Near(reason) => Some(reason),
            Fit::Exact | Fit::Other => None,
        })
    }

    /// Returns the widest scopes that the labels could nearly match.
    fn scopes_near(&self, labels: &Labels) -> Vec<Scope> {
        let of_model = |key: &String, version: Option<&str>| Scope {
            model: self.models.usual(key).map(str::to_owned),
            version: version.map(str::to_owned),
            ..Scope::default()
        };

        let mut scopes = vec![Scope::default()];
        let mut spellings = labels.spellings();
        spellings.extend(
            labels
                .model
                .as_deref()
                .map(|name| (name, labels.version.as_deref())),
        );
        if spellings.is_empty() {
            let any = self.models.0.keys().next();
            scopes.extend(any.map(|key| of_model(key, None)));
        }
        for (name, version) in spellings {
            let key = model_key(name);
            scopes.push(of_model(&key, None));
            scopes.extend(
                self.version_of(&key, version)
                    .map(|usual| of_model(&key, Some(usual))),
            );

            // The name may be a model's and its version's in one.
            for (at, _) in key.char_indices() {
                let (model, version) = key.split_at(at);
                let model = model.to_owned();
                let usual = self.version_of(&model, Some(version));
                scopes.extend(usual.map(|usual| of_model(&model, Some(usual))));
            }
        }

        let key = match &labels.category {
            Some(category) => Some(name_key(category)),
            None => self.categories.0.keys().next().cloned(),
        };
        let category = key.and_then(|key| self.categories.usual(&key));
        scopes.push(Scope {
            category: category.map(str::to_owned),
            ..Scope::default()
        });
        scopes
    }

    /// Returns the usual spelling of a model's version, or of any if none is given.
    fn version_of(&self, model: &str, version: Option<&str>) -> Option<&'a str> {
        let key = (
            model.to_owned(),
            version.map(version_key).unwrap_or_default(),
        );
        if version.is_some() {
            return self.versions.usual(&key);
        }

        let (first, _) = self.versions.0.range(key..).next()?;
        if first.0 != model {
            return None;
        }
        self.versions.usual(first)
    }
}

impl<K> Default for Spellings<'_, K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<'a, K: Ord> Spellings<'a, K> {
    fn add(&mut self, key: K, spelling: &'a str, is_registered: bool, count: usize) {
        let weight = self.0.entry(key).or_default().entry(spelling).or_default();
        weight.0 |= is_registered;
        weight.1 += count;
    }

    /// Of equally usual spellings, this is the last in order: the one in lower case.
    fn usual(&self, key: &K) -> Option<&'a str> {
        let spellings = self.0.get(key)?.iter();
        let (spelling, _) = spellings.max_by_key(|(_, weight)| **weight)?;
        Some(spelling)
    }
}
