//! Tracks which version a provider serves under a model's name.
//!
//! A new version supersedes the previous one in the ledger. If the provider then returns to it,
//! its responses are cached under a new *generation* of the version, such as `v1+2`.

use std::collections::HashMap;

use parking_lot::Mutex;

/// The number of models, and of generations, at which the tables start again. Forgetting costs one
/// miss for each model.
const CAPACITY: usize = 10_000;

#[derive(Default)]
pub(super) struct Versions(Mutex<VersionTables>);

#[derive(Default)]
struct VersionTables {
    /// The version that was last reported, by route and requested model.
    current: HashMap<(String, String), String>,
    /// The generations above the first, by requested model and version.
    generations: HashMap<(String, String), u32>,
}

impl Versions {
    /// Returns the name under which the route's current version of `model` is cached.
    pub(super) fn current(&self, route: &str, model: &str) -> Option<String> {
        let state = self.0.lock();
        let version = state.current.get(&key(route, model))?;
        Some(state.name(model, version))
    }

    /// Returns the name under which `version` of `model` is cached.
    pub(super) fn name(&self, model: &str, version: &str) -> String {
        self.0.lock().name(model, version)
    }

    /// Notes a reported version, and returns the version to supersede, if any. Only a first
    /// generation is superseded, so a provider that alternates during a rollout causes two
    /// supersessions and not one for each change.
    pub(super) fn observe(&self, route: &str, model: &str, version: &str) -> Option<String> {
        let mut state = self.0.lock();
        if state.current.len() >= CAPACITY || state.generations.len() >= CAPACITY {
            *state = VersionTables::default();
        }

        let previous = state
            .current
            .insert(key(route, model), version.to_owned())?;
        let is_first = !state.generations.contains_key(&key(model, &previous));
        (previous != version && is_first).then_some(previous)
    }

    /// Returns the names of the first generation of `version` and of the latest, without the current.
    pub(super) fn earlier_names(&self, model: &str, version: &str) -> Vec<String> {
        const LATEST_MAX: u32 = 3;
        let current = self.0.lock().generations.get(&key(model, version)).copied();
        let current = current.unwrap_or(1);
        (1..current)
            .filter(|number| *number == 1 || number + LATEST_MAX >= current)
            .map(|number| candor_client::internal::generation(version, number))
            .collect()
    }

    /// Moves on to the next generation of `version`, unless another call has done so since `name`
    /// was found superseded.
    pub(super) fn retire(&self, model: &str, version: &str, name: &str) {
        let mut state = self.0.lock();
        if state.name(model, version) == name {
            *state.generations.entry(key(model, version)).or_insert(1) += 1;
        }
    }
}

impl VersionTables {
    fn name(&self, model: &str, version: &str) -> String {
        let number = self.generations.get(&key(model, version));
        candor_client::internal::generation(version, number.copied().unwrap_or(1))
    }
}

fn key(first: &str, second: &str) -> (String, String) {
    (first.to_owned(), second.to_owned())
}
