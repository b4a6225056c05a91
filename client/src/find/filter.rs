//! Lists the records that match a filter, newest first. The nodes apply what they have an index
//! for, and the client applies the rest.

use std::collections::BTreeSet;

use candor_ledger::entry::Entry;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::rules::observed_model_name;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;

use super::id::IdQuery;
use crate::client::Client;
use crate::error::Error;
use crate::range::RangeItem;
use crate::record::search::{
    NextPage, PAGE_SIZE, SEARCHED_KINDS, SearchPage, expand_searches, spellings,
};
use crate::request::record::Search;
use crate::response::recorded::Recorded;

/// The number of the ledger's last entries in which [`Client::recent_kinds`] looks.
const RECENT_ENTRIES: u64 = 1_000;

/// The conditions that a record must meet. All are optional.
#[derive(Clone, Default)]
#[non_exhaustive]
pub struct RecordFilter {
    /// The names. A model or version also matches the model that the provider's response named.
    pub search: Search,
    /// The model that the provider's response named.
    pub observed_model: Option<String>,
    /// An ID or an API key.
    pub id: Option<IdQuery>,
    /// The earliest time of occurrence.
    pub from: Option<Micros>,
    /// The latest time of occurrence.
    pub to: Option<Micros>,
    /// The position before which the record lies.
    pub before: Option<Seq>,
    /// Kinds that the ledger has. A filter without a name covers the custom ones among them, and
    /// [`SEARCHED_KINDS`], because the nodes cannot list all records.
    pub known_kinds: BTreeSet<String>,
}

/// The newest matches of a filter.
#[derive(Default)]
#[non_exhaustive]
pub struct RecordList {
    /// The matches, newest first.
    pub entries: Vec<Recorded>,
    /// Whether more match.
    pub has_more: bool,
    /// The position before which nothing was examined, if a scan reached its limit.
    pub unsearched_before: Option<Seq>,
    /// The size of the checkpoint that the matches were verified against.
    pub size: Option<TreeSize>,
}

/// A filter, with its names as the ledger stores them.
pub(super) struct ResolvedFilter {
    filter: RecordFilter,
    /// The searches of which an entry must match one.
    alternatives: Vec<Alternative>,
}

struct Alternative {
    search: Search,
    observed_model: Option<String>,
}

impl RecordFilter {
    /// Returns whether it has a name that the nodes index, and so covers every kind of record.
    pub fn has_name(&self) -> bool {
        self.search != Search::default() || self.observed_model.is_some()
    }

    pub(super) async fn resolve(&self, client: &Client) -> Result<ResolvedFilter, Error> {
        let mut alternatives = Vec::new();
        let mut rest = self.search.clone();

        let mut observed_model = self.observed_model.clone();
        if observed_model.is_none() {
            for search in client.searches(&rest).await? {
                alternatives.push(Alternative {
                    search,
                    observed_model: None,
                });
            }
            // Providers state the version as part of the model's name in the response.
            observed_model = rest.model_version.take().or_else(|| rest.model.take());
        }

        if let Some(typed) = observed_model {
            for search in client.searches(&rest).await? {
                alternatives.extend(spellings(&typed).into_iter().map(|name| Alternative {
                    search: search.clone(),
                    observed_model: Some(name),
                }));
            }
        }
        Ok(ResolvedFilter {
            filter: self.clone(),
            alternatives,
        })
    }
}

impl ResolvedFilter {
    /// Returns the first page of the entries that may match, and whether an index has the ID.
    pub(super) async fn first_page(
        &self,
        client: &Client,
        before: Option<Seq>,
        size: u32,
    ) -> Result<(SearchPage, bool), Error> {
        let period = match (self.filter.from, self.filter.to) {
            (None, None) => None,
            (from, to) => Some(from.unwrap_or_default()..=to.unwrap_or(Micros::MAX)),
        };
        let find = |searches: Vec<Search>| {
            client.find_from(
                NextPage::new(searches)
                    .with_page_size(size)
                    .with_period(period.clone()),
                before,
            )
        };

        if let Some(id) = &self.filter.id {
            let mut searches = id.indexed_searches();
            searches.extend(id.reference_searches());
            match find(searches).await {
                Ok(page) if id.needs_scan() && page.entries.is_empty() && page.next.is_none() => {}
                page => return Ok((page?, true)),
            }
        }

        let mut searches: Vec<_> = self.alternatives.iter().map(Alternative::indexed).collect();
        if !self.filter.has_name() {
            let is_custom =
                |kind: &&String| RecordKind::parse(kind).is_none() && !kind.starts_with("candor.");
            let mut kinds: Vec<_> = SEARCHED_KINDS
                .iter()
                .map(|kind| (*kind).to_owned())
                .collect();
            kinds.extend(self.filter.known_kinds.iter().filter(is_custom).cloned());
            expand_searches(&mut searches, &kinds, |search| &mut search.kind);
        }
        Ok((find(searches).await?, false))
    }

    pub(super) fn matches(&self, item: &Recorded) -> bool {
        let filter = &self.filter;
        let occurred = item.occurred();
        filter.from.is_none_or(|from| from <= occurred)
            && filter.to.is_none_or(|to| occurred <= to)
            && filter.id.as_ref().is_none_or(|id| id.matches(&item.entry))
            && self
                .alternatives
                .iter()
                .any(|alternative| alternative.matches(&item.entry))
    }
}

impl Alternative {
    fn indexed(&self) -> Search {
        // Traces and observed models are in one index, of which a request can use only one name.
        let mut search = self.search.clone();
        if search.trace_id.is_none() {
            search.trace_id = self.observed_model.as_deref().map(observed_model_name);
        }
        search
    }

    fn matches(&self, entry: &Entry) -> bool {
        let observed = Record::of(entry).and_then(|record| record.get(field::OBSERVED_MODEL));
        (self.observed_model.is_none() || self.observed_model.as_deref() == observed)
            && self.search.matches(entry)
    }
}

impl Client {
    /// Returns up to `limit` matches. For an ID or a key that no index has, it examines up to
    /// `scanned_max` records.
    ///
    /// # Errors
    /// See [`Client::find_records`].
    #[compiled_once]
    pub(crate) async fn list_records(
        &self,
        filter: &RecordFilter,
        limit: usize,
        scanned_max: usize,
    ) -> Result<RecordList, Error> {
        let resolved = filter.resolve(self).await?;
        let size = u32::try_from(limit).unwrap_or(u32::MAX).min(PAGE_SIZE) + 1;
        let (mut page, is_indexed) = resolved.first_page(self, filter.before, size).await?;
        let is_scan = filter.id.is_some() && !is_indexed;
        let mut list = RecordList {
            size: page.checkpoint.as_ref().map(|checkpoint| checkpoint.size()),
            ..RecordList::default()
        };

        let mut scanned = 0;
        loop {
            for item in page.entries {
                if is_scan && scanned == scanned_max {
                    list.unsearched_before = Some(Seq(item.seq().0 + 1));
                    return Ok(list);
                }
                // Otherwise the limit would be used up before an old period is reached.
                if filter.to.is_none_or(|to| item.occurred() <= to) {
                    scanned += 1;
                }

                if !resolved.matches(&item) {
                    continue;
                }
                if list.entries.len() == limit {
                    list.has_more = true;
                    return Ok(list);
                }
                list.entries.push(item);
            }

            match page.next {
                Some(next) => page = self.find_more(&next).await?,
                None => return Ok(list),
            }
        }
    }

    /// Returns the kinds of the records among the ledger's last entries, if the token may read those.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub(crate) async fn recent_kinds(&self) -> Result<BTreeSet<String>, Error> {
        let mut kinds = BTreeSet::new();
        let caller = self.whoami().await?;
        if !["audit", "audit-all", "entries"]
            .iter()
            .any(|right| caller.may(right))
        {
            return Ok(kinds);
        }

        let checkpoint = self.checkpoint(None).await?;
        let end = checkpoint.size();
        let mut reader =
            self.range_until(Seq(end.0.saturating_sub(RECENT_ENTRIES)), end, checkpoint);
        while let Some(items) = reader.page().await? {
            for item in items {
                if let RangeItem::Entry(line) = item
                    && let Ok(entry) = Entry::parse(&line)
                    && let Some(record) = Record::of(&entry)
                {
                    kinds.insert(record.body.kind.clone());
                }
            }
        }
        Ok(kinds)
    }
}
