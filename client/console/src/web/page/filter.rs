//! Restricts a page to one model and one environment.

use std::collections::BTreeSet;

use askama::Template;
use candor_ledger::escape::escaped;
use candor_records::record::names;
use candor_records::record::view::is_trial_environment;
use tokio::task::{block_in_place, consume_budget};

use super::frame::Frame;
use super::unit::display_name;
use crate::inventory::{self, Traits};
use crate::replica::Snapshot;
use crate::replica::outline::Span;
use crate::sql::{Scope, Tables, seq_condition};

/// The condition on a record. It has the parameters of [`PageFilter::params`].
pub(in crate::web) const CONDITION: &str = "($model = '' OR model IN ($model, as_stored($model))) AND ($environment = '' OR environment IN ($environment, as_stored($environment)))";

/// The number of models, and of environments, that are offered.
const CHOICES_MAX: usize = 1_000;

/// A model and an environment. An empty one stands for all.
#[derive(Clone, Default)]
pub(in crate::web) struct PageFilter {
    pub(in crate::web) model: String,
    pub(in crate::web) environment: String,
}

/// The controls that choose a filter, for use inside a form.
#[derive(Template)]
#[template(path = "filter.html")]
pub(in crate::web) struct Choices {
    filter: PageFilter,
    models: BTreeSet<String>,
    environments: BTreeSet<String>,
}

impl PageFilter {
    pub(in crate::web) fn from_frame(frame: &Frame) -> Self {
        Self {
            model: frame.param("model").trim().to_owned(),
            environment: frame.param("environment").trim().to_owned(),
        }
    }

    pub(in crate::web) fn is_empty(&self) -> bool {
        self.model.is_empty() && self.environment.is_empty()
    }

    /// Like [`Self::matches`], for a figure. A trial counts only if its environment is chosen.
    pub(in crate::web) fn counts(&self, model: Option<&str>, environment: Option<&str>) -> bool {
        let is_left_out =
            self.environment.is_empty() && environment.is_some_and(is_trial_environment);
        !is_left_out && self.matches(model, environment)
    }

    /// Returns whether a record with these stored names meets [`CONDITION`].
    pub(in crate::web) fn matches(&self, model: Option<&str>, environment: Option<&str>) -> bool {
        let matches = |chosen: &str, stored: Option<&str>| {
            chosen.is_empty()
                || stored.is_some_and(|name| name == chosen || name == names::name(chosen))
        };
        matches(&self.model, model) && matches(&self.environment, environment)
    }

    /// Returns the parameters of a URL.
    pub(in crate::web) fn pairs(&self) -> [(&str, &str); 2] {
        [("model", &self.model), ("environment", &self.environment)]
    }

    /// Returns the parameters of a query.
    pub(in crate::web) fn params(&self) -> Vec<(String, String)> {
        let owned = |(name, value): (&str, &str)| (name.to_owned(), value.to_owned());
        self.pairs().map(owned).into()
    }

    /// Selects the matching records, from the segments that have any. A review names no model, so
    /// it goes with its decision. With a period, other times and reviews may be left out.
    pub(in crate::web) fn scope(
        &self,
        snapshot: &Snapshot,
        period: Option<Span>,
    ) -> anyhow::Result<Option<Scope>> {
        if self.is_empty() {
            return Ok(None);
        }

        let may_match = |traits: &Traits| {
            self.matches(traits.model.as_deref(), traits.environment.as_deref())
                || (period.is_none() && traits.kind.as_deref() == Some("review"))
        };
        let times = period.unwrap_or(Span {
            first: 0,
            last: u64::MAX,
        });
        let within = seq_condition(inventory::locate_all(snapshot, times, &may_match)?);

        let condition = format!(
            "seq IN (SELECT seq FROM ledger WHERE {within} AND {CONDITION} UNION ALL
               SELECT seq FROM ledger WHERE {within} AND kind = 'review' AND decision IN
                 (SELECT decision FROM ledger WHERE {within} AND kind = 'decision' AND {CONDITION}))"
        );
        Ok(Some(Scope {
            condition,
            params: self.params(),
            within: Some(within),
        }))
    }

    pub(in crate::web) async fn choices(&self, tables: &Tables) -> anyhow::Result<Choices> {
        let mut choices = Choices::from(self.clone());
        let offer = |offered: &mut BTreeSet<String>, name: Option<String>| {
            if offered.len() < CHOICES_MAX {
                offered.extend(name.filter(|name| !name.is_empty()));
            }
        };
        for part in tables.snapshot.parts().rev() {
            for group in block_in_place(|| inventory::groups(part))? {
                if let Some("decision" | "inference") = group.traits.kind.as_deref() {
                    offer(&mut choices.models, group.traits.model);
                    offer(&mut choices.environments, group.traits.environment);
                }
            }
            consume_budget().await;
        }

        // A link can have a name as it was typed, which must not be offered twice.
        let stored = names::name(&self.model);
        if stored != self.model && choices.models.contains(&stored) {
            choices.models.remove(&self.model);
            choices.filter.model = stored;
        }
        Ok(choices)
    }
}

/// Offers what is chosen, because a link can name a model that no record has.
impl From<PageFilter> for Choices {
    fn from(filter: PageFilter) -> Self {
        let chosen = |name: &str| (!name.is_empty()).then(|| name.to_owned());
        Self {
            models: BTreeSet::from_iter(chosen(&filter.model)),
            environments: BTreeSet::from_iter(chosen(&filter.environment)),
            filter,
        }
    }
}

fn escape_text(text: &str) -> String {
    escaped(text).to_string()
}
