//! The leaves that list decisions and calls by time, so that a proof about a period shows no other.
//!
//! ```text
//! key  = first 24 bytes of SHA-256("candor.index.event.v1" || tenant || model || version || category)
//! leaf = group || key || u64 time || u64 seq                    each text after its u32 length
//! ```
//!
//! An empty text stands for any. Only entries under rules 4 have these leaves.

use core::ops::RangeInclusive;

use super::leaf::{Group, Leaf, length};
use super::name::is_indexed;
use crate::entry::{Body, Entry, Subject};
use crate::format::digest::sha256_parts;
use crate::format::ids::Seq;
use crate::format::time::Micros;

/// The kinds of records that are events: the work of a model or an agent.
const KINDS: [&str; 5] = ["agent", "api_call", "decision", "inference", "tool"];

/// A record of a case that the index lists by time. This is part of the format.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Event<'e> {
    /// The earlier of the time that the record states and that of its entry.
    pub time: Micros,
    fields: Selector<'e>,
}

/// The conditions on an event's fields. An empty text is no condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Selector<'t> {
    model: &'t str,
    version: &'t str,
    category: &'t str,
}

impl<'e> Event<'e> {
    /// Returns the entry's event, if it has one.
    pub fn of(entry: &'e Entry) -> Option<Self> {
        let (Subject::Decision(_), Body::RecordAdd(body)) = (&entry.subject, &entry.body) else {
            return None;
        };
        if !is_indexed(&entry.tenant) || !KINDS.contains(&body.kind.as_str()) {
            return None;
        }

        let text = |key| body.record.get(key).and_then(|value| value.as_str());
        let stated = text("occurred").and_then(|time| Micros::parse_typed(time).ok());
        Some(Self {
            time: stated.map_or(entry.time, |time| time.min(entry.time)),
            fields: Selector::new(text("model"), text("model_version"), text("category")),
        })
    }

    /// Returns whether the event meets every condition.
    pub fn matches(&self, selector: Selector<'_>) -> bool {
        self.selectors().contains(&selector)
    }

    /// Returns one leaf for each selector that the event matches.
    pub fn leaves(&self, tenant: &str, seq: Seq) -> Vec<Leaf> {
        let group = Group::of_events(tenant);
        let selectors = self.selectors().into_iter();
        let leaf =
            |selector: Selector<'_>| Leaf::dated(group, &selector.key(tenant), self.time, seq);
        selectors.map(leaf).collect()
    }

    fn selectors(&self) -> Vec<Selector<'e>> {
        let own = self.fields;
        let mut all = Vec::with_capacity(6);
        for (model, version) in [("", ""), (own.model, ""), (own.model, own.version)] {
            for category in ["", own.category] {
                all.push(Selector {
                    model,
                    version,
                    category,
                });
            }
        }

        all.sort_unstable();
        all.dedup();
        all
    }
}

impl<'t> Selector<'t> {
    /// Creates a selector. A version counts only together with a model.
    pub fn new(
        model: Option<&'t str>,
        version: Option<&'t str>,
        category: Option<&'t str>,
    ) -> Self {
        let model = model.unwrap_or_default();
        let version = if model.is_empty() {
            ""
        } else {
            version.unwrap_or_default()
        };

        Self {
            model,
            version,
            category: category.unwrap_or_default(),
        }
    }

    /// Returns the least and the greatest leaf that a matching event of a period can have.
    pub fn bounds(self, tenant: &str, period: &RangeInclusive<Micros>) -> RangeInclusive<Leaf> {
        let group = Group::of_events(tenant);
        let key = self.key(tenant);
        let first = Leaf::dated(group, &key, *period.start(), Seq(0));
        first..=Leaf::dated(group, &key, *period.end(), Seq(u64::MAX))
    }

    fn key(self, tenant: &str) -> [u8; 32] {
        sha256_parts(&[
            b"candor.index.event.v1",
            &length(tenant),
            tenant.as_bytes(),
            &length(self.model),
            self.model.as_bytes(),
            &length(self.version),
            self.version.as_bytes(),
            &length(self.category),
            self.category.as_bytes(),
        ])
    }
}

/// Returns whether an entry starts rules 4 or later ones. The index lists all events after it.
pub fn starts_rules_4(entry: &Entry) -> bool {
    match &entry.body {
        Body::Genesis(genesis) => genesis.rules >= 4,
        Body::Rules(change) => change.rules >= 4,
        _ => false,
    }
}
