//! Says who has read the contents of a case.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Body, Entry};
use candor_ledger::internal::{batch_read, search_names};
use candor_ledger::time::Micros;
use candor_macros::compiled_once;

use super::search::NextPage;
use crate::client::Client;
use crate::error::Error;
use crate::request::record::Search;
use crate::response::trail::AuditTrail;

/// An actor's reads of one sort.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Reader {
    /// The actor of the token.
    pub actor: String,
    /// `viewed`, `exported` or `searched`.
    pub how: &'static str,
    /// The time of the latest.
    pub last: Micros,
}

impl Client {
    /// Lists the readers in a lifecycle, and those whose searches covered any of its records.
    ///
    /// # Errors
    /// See [`Client::find_records`].
    #[compiled_once]
    pub(crate) async fn readers(&self, trail: &AuditTrail) -> Result<Vec<Reader>, Error> {
        let mut readers = BTreeMap::new();
        let mut add = |entry: &Entry| {
            let Some(how) = batch_read::how(entry) else {
                return;
            };
            let last = readers
                .entry((entry.actor.clone(), how))
                .or_insert(entry.time);
            *last = entry.time.max(*last);
        };

        let mut records = BTreeSet::new();
        for event in &trail.entries {
            let entry = &event.entry;
            match &entry.body {
                Body::RecordRead(_) => add(entry),
                Body::RecordAdd(record) if !record.content.is_empty() => {
                    records.insert(entry.seq);
                }
                _ => {}
            }
        }

        let names: BTreeSet<_> = records
            .iter()
            .copied()
            .map(search_names::read_near)
            .collect();
        let first = NextPage::new(names.into_iter().map(|name| Search {
            trace_id: Some(name),
            ..Search::default()
        }));
        let searches = self.find_rest(first).await?;
        for search in searches {
            if batch_read::positions(&search.entry)
                .iter()
                .any(|seq| records.contains(seq))
            {
                add(&search.entry);
            }
        }

        Ok(readers
            .into_iter()
            .map(|((actor, how), last)| Reader { actor, how, last })
            .collect())
    }
}
