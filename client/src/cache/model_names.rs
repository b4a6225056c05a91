//! Finds the names under which a model version's results are cached.
//!
//! An approval says `gpt-4o/2024-08-06`, while a gateway caches under what the provider reports, as in
//! `gpt-4o/gpt-4o-2024-08-06`. They are one version if an approval of the first covers the second.

use std::collections::BTreeSet;

use candor_ledger::entry::{Body, Model};
use candor_ledger::internal::{name_problem, search_names};
use candor_records::case::model_identity::{ModelIdentity, SEPARATORS};

use crate::client::Client;
use crate::error::Error;
use crate::record::search::{NextPage, by_trace};
use crate::request::record::Search;

impl Client {
    /// Returns the names of a version that have ever had a result. `active` are all that have one now.
    pub(super) async fn cached_names(
        &self,
        model: &Model,
        active: impl Iterator<Item = &Model>,
    ) -> Result<BTreeSet<Model>, Error> {
        let mut names: BTreeSet<_> = active
            .filter_map(|other| as_name_of(model, other))
            .collect();
        for name in usual_names(model) {
            if !names.contains(&name)
                && self
                    .has_any(by_trace(search_names::writes_of(&name)))
                    .await?
            {
                names.insert(name);
            }
        }
        Ok(names)
    }

    /// Returns the names of a version that were ever retired.
    pub(super) async fn retired_names(&self, model: &Model) -> Result<BTreeSet<Model>, Error> {
        let search = by_trace(search_names::retirements());
        let mut names = BTreeSet::new();
        for found in self.find_rest(NextPage::new([search])).await? {
            if let Body::ModelSupersede(change) = &found.entry.body {
                names.extend(as_name_of(model, &change.from));
            }
        }
        Ok(names)
    }

    /// Returns whether a record names a version: an approval, a decision or a call.
    pub(super) async fn is_recorded(&self, model: &Model) -> Result<bool, Error> {
        for name in usual_names(model) {
            let search = Search {
                model: Some(name.name),
                model_version: Some(name.version),
                ..Search::default()
            };
            if self.has_any(search).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns a version's own name, and those that providers make of it.
fn usual_names(model: &Model) -> Vec<Model> {
    let Model { name, version } = model;
    let joined = SEPARATORS.map(|separator| format!("{name}{separator}{version}"));
    let versions = [version.clone()].into_iter().chain(joined);
    versions
        .filter(|version| name_problem(version).is_none())
        .map(|version| Model {
            name: name.clone(),
            version,
        })
        .collect()
}

/// Returns a name of the cache without its generation, if it stands for `model`.
fn as_name_of(model: &Model, cached: &Model) -> Option<Model> {
    if cached == model {
        return Some(model.clone());
    }

    let version = match cached.version.rsplit_once('+') {
        Some((version, generation)) if generation.parse::<u32>().is_ok() => version,
        _ => &cached.version,
    };
    let spellings = ModelIdentity::of_call(&cached.name, None, Some(version)).spellings();
    let wanted = (model.name.as_str(), Some(model.version.as_str()));
    if wanted != (&cached.name, Some(version)) && !spellings.contains(&wanted) {
        return None;
    }
    Some(Model {
        name: cached.name.clone(),
        version: version.to_owned(),
    })
}
