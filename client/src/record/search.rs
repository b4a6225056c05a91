//! Searches for records. A name may have several spellings and a person several pseudonyms, so one
//! search is many for the nodes. Their results are merged, newest first.

use std::cmp::Reverse;
use std::ops::RangeInclusive;
use std::sync::Arc;

use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_ledger::internal::{name_problem, search_names};
use candor_ledger::rules::{self, Index};
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::audit_v1::Proof;
use candor_proto::{ErrorCode, record_v1 as wire};
use candor_records::record::names;
use futures::future::try_join_all;

use crate::client::Client;
use crate::error::{Error, VerificationError};
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, check_equal};
use crate::record::person::Gap;
use crate::request::record::Search;
use crate::response::recorded::Recorded;
use crate::transport::endpoint::NodeChannel;
use crate::verify::entry::verify_entry;

/// The kinds that a search by time alone covers.
pub const SEARCHED_KINDS: &[&str] = &[
    "access",
    "agent",
    "agent_step",
    "api_call",
    "decision",
    "guardrail",
    "hold",
    "inference",
    "model",
    "outcome",
    "prompt_template",
    "retrieval",
    "review",
    "tool",
    "tool_permission",
    "user_prompt",
];

/// Entries requested per page.
pub(crate) const PAGE_SIZE: u32 = 500;

/// Maximum concurrent requests of one search.
const REQUESTS_MAX: usize = 16;

/// Maximum searches at a time.
pub(crate) const SEARCHES_MAX: usize = 256;

/// Stands for a kind where the records of all kinds are compared.
pub const ANY_KIND: &str = "";

/// Maximum searches in one `BatchFind`.
const BATCH_MAX: usize = 1_024;

/// The entries and the next token of several searches, and their checkpoint.
type FirstPages = (
    Vec<(Vec<Recorded>, String)>,
    Option<Arc<VerifiedCheckpoint>>,
);

/// A page of search results, newest first.
#[derive(Clone, Debug)]
pub struct SearchPage {
    /// The verified entries.
    pub entries: Vec<Recorded>,
    /// The checkpoint that they were verified against, or the oldest of several. The client cannot
    /// verify that the node omitted no entry.
    pub checkpoint: Option<Arc<VerifiedCheckpoint>>,
    /// The cursor for [`Client::find_more`], or `None` after the last page.
    pub next: Option<NextPage>,
}

/// The cursor for the next page of a search.
#[derive(Clone, Debug)]
pub struct NextPage {
    cursors: Vec<SearchCursor>,
    size: u32,
    /// Further names in the trace index, of which entries must have one. The client applies them.
    filter: Option<Vec<String>>,
    /// The times at which entries must have occurred.
    period: Option<RangeInclusive<Micros>>,
}

/// The position in the results of one search by the nodes.
#[derive(Clone, Debug)]
struct SearchCursor {
    search: Search,
    /// The token of the next page, or `None` after the last.
    token: Option<String>,
    /// The first page's checkpoint. All pages are verified against it, even if the client has since
    /// seen a newer one.
    checkpoint: Option<Arc<VerifiedCheckpoint>>,
    /// Entries that wait until no other cursor can have a newer one, newest first.
    fetched: Vec<Recorded>,
}

impl SearchCursor {
    fn set_page(
        &mut self,
        entries: Vec<Recorded>,
        token: String,
        checkpoint: Option<Arc<VerifiedCheckpoint>>,
    ) {
        self.fetched = entries;
        self.token = if token.is_empty() { None } else { Some(token) };
        self.checkpoint = checkpoint;
    }

    /// Returns the position from which all of this cursor's matches were returned.
    fn position(&self) -> Option<Seq> {
        if let Some(newest) = self.fetched.first() {
            return Some(Seq(newest.seq().0.saturating_add(1)));
        }

        let (_checkpoint_size, position) = self.token.as_ref()?.split_once('.')?;
        position.parse().ok().map(Seq)
    }
}

impl NextPage {
    /// Returns the cursor for the first page of searches whose names are as the ledger stores them.
    pub(crate) fn new(searches: impl IntoIterator<Item = Search>) -> Self {
        let cursor = |search| SearchCursor {
            search,
            token: Some(String::new()),
            checkpoint: None,
            fetched: Vec::new(),
        };
        Self {
            cursors: searches.into_iter().map(cursor).collect(),
            size: PAGE_SIZE,
            filter: None,
            period: None,
        }
    }

    /// Sets the size of this page only.
    pub(crate) fn with_page_size(self, size: u32) -> Self {
        Self { size, ..self }
    }

    pub(crate) fn with_period(self, period: Option<RangeInclusive<Micros>>) -> Self {
        Self { period, ..self }
    }

    pub(super) fn with_trace_filter(self, names: Vec<String>) -> Self {
        let filter = Some(names);
        Self { filter, ..self }
    }

    /// Returns the position from which [`Client::find_before`] continues this search: the earlier
    /// pages had all matches from it on.
    pub fn position(&self) -> Option<Seq> {
        self.cursors.iter().filter_map(SearchCursor::position).max()
    }

    /// Returns whether a further page can have an entry.
    pub(crate) fn has_more(&self) -> bool {
        let has_more = |cursor: &SearchCursor| cursor.token.is_some() || !cursor.fetched.is_empty();
        self.cursors.iter().any(has_more)
    }

    /// Takes the entries that are newer than all that are still to be fetched.
    fn take_ready(&mut self) -> Vec<Recorded> {
        let unfinished = self.cursors.iter().filter(|cursor| cursor.token.is_some());
        let oldest =
            |cursor: &SearchCursor| cursor.fetched.last().map_or(Seq(u64::MAX), Recorded::seq);
        let bound = unfinished.map(oldest).max().unwrap_or(Seq(0));

        let mut ready = Vec::new();
        for cursor in &mut self.cursors {
            let count = cursor.fetched.partition_point(|item| item.seq() >= bound);
            ready.extend(cursor.fetched.drain(..count));
        }

        ready.sort_by_key(|item| Reverse(item.seq()));
        ready.dedup_by_key(|item| item.seq());
        ready
    }
}

impl Client {
    /// Returns the newest entries that match all criteria of a search, under any spelling of its
    /// names. For a person, it covers all of [`Client::pseudonyms`], and for a decision ID all of
    /// [`Client::cases`].
    ///
    /// # Errors
    /// [`Error::Key`] if the search is for a person, and the client lacks a key that the tenant has
    /// registered. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn find_records(&self, search: &Search) -> Result<SearchPage, Error> {
        let searches = self.searches(search).await?;
        self.find_more(&NextPage::new(searches)).await
    }

    /// Like [`Client::find_records`], for the entries that [occurred](Recorded::occurred) in a
    /// period. A search without criteria covers [`SEARCHED_KINDS`].
    ///
    /// # Errors
    /// See [`Client::find_records`].
    #[compiled_once]
    pub async fn find_in_period(
        &self,
        search: &Search,
        period: RangeInclusive<Micros>,
    ) -> Result<SearchPage, Error> {
        let mut searches = self.searches(search).await?;
        if *search == Search::default() {
            let kinds: Vec<_> = SEARCHED_KINDS
                .iter()
                .map(|kind| (*kind).to_owned())
                .collect();
            expand_searches(&mut searches, &kinds, |search| &mut search.kind);
        }

        let mut first = NextPage::new(searches);
        first.period = Some(period);
        self.find_more(&first).await
    }

    /// Like [`Client::find_records`], for a program that keeps nothing between two pages. It returns
    /// only entries before `position`, and requests `size` of them for each spelling, at most 1,000.
    ///
    /// # Errors
    /// See [`Client::find_records`].
    pub async fn find_before(
        &self,
        search: &Search,
        position: Option<Seq>,
        size: u32,
    ) -> Result<SearchPage, Error> {
        self.find_in_period_before(search, None, position, size)
            .await
    }

    /// Like [`Client::find_before`], for the entries that occurred in a period, if one is given.
    #[compiled_once]
    pub(crate) async fn find_in_period_before(
        &self,
        search: &Search,
        period: Option<RangeInclusive<Micros>>,
        position: Option<Seq>,
        size: u32,
    ) -> Result<SearchPage, Error> {
        let mut first = NextPage::new(self.searches(search).await?).with_page_size(size);
        first.period = period;
        self.find_from(first, position).await
    }

    /// Returns the first page of a search, from a position backwards.
    pub(crate) async fn find_from(
        &self,
        mut first: NextPage,
        position: Option<Seq>,
    ) -> Result<SearchPage, Error> {
        let Some(position) = position else {
            return self.find_more(&first).await;
        };

        let checkpoint = self.checkpoint(None).await?;

        // A node's token names a checkpoint and an entry. Few entries are newer than the checkpoint.
        if checkpoint.size().covers(position) {
            for cursor in &mut first.cursors {
                let token = format!("{}.{position}", checkpoint.size());
                cursor.set_page(Vec::new(), token, Some(Arc::clone(&checkpoint)));
            }
        }

        let mut page = self.find_more(&first).await?;
        page.entries.retain(|item| item.seq() < position);
        Ok(page)
    }

    /// Returns the next page of a search. A page may be empty without being the last.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn find_more(&self, page: &NextPage) -> Result<SearchPage, Error> {
        let mut next = page.clone().with_page_size(PAGE_SIZE);
        for cursors in next.cursors.chunks_mut(REQUESTS_MAX) {
            let drained = cursors
                .iter_mut()
                .filter(|cursor| cursor.fetched.is_empty());
            let requests: Vec<_> = drained.map(|cursor| self.advance(cursor, page)).collect();
            try_join_all(requests).await?;
        }

        let mut entries = next.take_ready();
        if let Some(filter) = &page.filter {
            let is_wanted =
                |(by, name): &(Index, String)| *by == Index::Trace && filter.contains(name);
            entries.retain(|item| rules::names(&item.entry).iter().any(is_wanted));
        }

        let checkpoints = next
            .cursors
            .iter()
            .filter_map(|cursor| cursor.checkpoint.clone());
        let mut has_more = next.has_more();
        if let Some(period) = &page.period {
            // Nothing is recorded before it occurs.
            has_more &= entries
                .last()
                .is_none_or(|last| last.entry.time >= *period.start());
            entries.retain(|item| period.contains(&item.occurred()));
        }

        Ok(SearchPage {
            entries,
            checkpoint: checkpoints.min_by_key(|checkpoint| checkpoint.size()),
            next: has_more.then_some(next),
        })
    }

    #[compiled_once]
    pub(crate) async fn find_all(&self, search: &Search) -> Result<Vec<Recorded>, Error> {
        self.find_rest(NextPage::new(self.spelled_searches(search).await?))
            .await
    }

    /// Like [`Client::find_records`], but a decision ID stands only for its own case.
    #[compiled_once]
    pub(crate) async fn find_in_case(&self, search: &Search) -> Result<SearchPage, Error> {
        self.find_more(&NextPage::new(self.spelled_searches(search).await?))
            .await
    }

    /// Returns whether any entry matches a search, whose names are as the ledger stores them.
    pub(crate) async fn has_any(&self, search: Search) -> Result<bool, Error> {
        let first = NextPage::new([search]).with_page_size(1);
        let page = self.find_more(&first).await?;
        Ok(!page.entries.is_empty() || page.next.is_some())
    }

    /// Returns all entries about any of these pseudonyms.
    pub(crate) async fn find_pseudonyms(
        &self,
        pseudonyms: &[String],
    ) -> Result<Vec<Recorded>, Error> {
        let mut searches = vec![Search::default()];
        expand_searches(&mut searches, pseudonyms, |search| &mut search.person);
        self.find_rest(NextPage::new(searches)).await
    }

    pub(crate) async fn find_rest(&self, first: NextPage) -> Result<Vec<Recorded>, Error> {
        let mut next = Some(first);
        let mut entries = Vec::new();
        while let Some(request) = next {
            let mut page = self.find_more(&request).await?;
            entries.append(&mut page.entries);
            next = page.next;
        }
        Ok(entries)
    }

    /// Returns a search for each combination of the names that the ledger may have stored.
    pub(crate) async fn spelled_searches(&self, search: &Search) -> Result<Vec<Search>, Error> {
        let spellings_if_set =
            |name: &Option<String>| name.as_deref().map(spellings).unwrap_or_default();

        let mut searches = vec![search.clone()];
        let cases = search.decision.as_deref().map(|id| self.case_names(id));
        expand_searches(&mut searches, &cases.unwrap_or_default(), |search| {
            &mut search.decision
        });
        expand_searches(
            &mut searches,
            &spellings_if_set(&search.trace_id),
            |search| &mut search.trace_id,
        );
        expand_searches(&mut searches, &spellings_if_set(&search.model), |search| {
            &mut search.model
        });
        let versions = spellings_if_set(&search.model_version);
        expand_searches(&mut searches, &versions, |search| &mut search.model_version);

        if let Some(person) = &search.person {
            let coverage = self.coverage(person).await?;
            Gap::ensure_no_missing_key(&coverage.gaps)?;
            expand_searches(&mut searches, &coverage.names(), |search| {
                &mut search.person
            });
        }
        Ok(searches)
    }

    /// Fetches a cursor's next page, if it has one.
    async fn advance(&self, cursor: &mut SearchCursor, page: &NextPage) -> Result<(), Error> {
        let period = page.period.as_ref();
        let inner = &*self.inner;
        let search = &cursor.search;
        let known = cursor.checkpoint.as_ref();
        let Some(token) = &cursor.token else {
            return Ok(());
        };

        let send = |channel: NodeChannel, _| {
            let channel = channel.announcing(known);
            let find = wire::FindRequest {
                page_token: token.clone(),
                known_size: channel.known_size(),
                ..to_wire(search, page.size)
            };
            async move {
                // Only `Search` takes a period, or one of the ledger's own search names.
                if period.is_none() && !search_names::is_name(&find.trace_id) {
                    return channel.records().find(channel.request(find)).await;
                }
                let request = channel.request(wire::SearchRequest {
                    find: Some(find),
                    from: period.map(|period| period.start().0),
                    to: period.map(|period| period.end().0),
                });
                let response = Box::pin(channel.reads().search(request)).await?;
                Ok(response.map(|response| response.page.unwrap_or_default()))
            }
        };

        let verify = |channel: NodeChannel, _, response: wire::FindResponse| async move {
            let channel = channel.announcing(known);
            let checkpoint = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            let entries = self.verify_page(search, &response.entries, checkpoint.as_ref())?;
            Ok((entries, response.next_page_token, checkpoint))
        };

        let (entries, token, checkpoint) = inner.read(None, send, verify).await?;
        cursor.set_page(entries, token, checkpoint);
        Ok(())
    }

    /// Starts many searches with few calls. If the token may not send so much, [`Client::find_more`]
    /// fetches the first pages one by one.
    pub(crate) async fn start_searches(&self, searches: &[Search]) -> Result<Vec<NextPage>, Error> {
        let mut pages = Vec::with_capacity(searches.len());
        for search in searches {
            pages.push(NextPage::new(self.spelled_searches(search).await?));
        }

        self.start_pages(pages, PAGE_SIZE).await
    }

    /// Returns the newest `count` entries of each search, whose names are as the ledger stores them.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub(crate) async fn find_newest(
        &self,
        searches: Vec<Search>,
        count: u32,
    ) -> Result<Vec<Vec<Recorded>>, Error> {
        let pages = searches.into_iter().map(|search| NextPage::new([search]));
        let mut results = Vec::new();
        for page in self.start_pages(pages.collect(), count).await? {
            results.push(self.find_more(&page.with_page_size(count)).await?.entries);
        }
        Ok(results)
    }

    pub(crate) async fn start_pages(
        &self,
        mut pages: Vec<NextPage>,
        size: u32,
    ) -> Result<Vec<NextPage>, Error> {
        let mut cursors: Vec<_> = pages
            .iter_mut()
            .flat_map(|page| &mut page.cursors)
            .collect();
        while !cursors.is_empty() {
            let batch: Vec<_> = cursors
                .iter()
                .take(BATCH_MAX)
                .map(|cursor| &cursor.search)
                .collect();
            let (results, checkpoint) = match self.batch_find(&batch, size).await {
                // A token may have a limit on the size of a request.
                Err(error) if error.error_code() == Some(ErrorCode::TooLarge) => {
                    break;
                }
                found => found?,
            };
            for (cursor, (entries, token)) in cursors.drain(..results.len()).zip(results) {
                cursor.set_page(entries, token, checkpoint.clone());
            }
        }
        Ok(pages)
    }

    /// Returns the entries and the next token for at least the first of these searches.
    async fn batch_find(&self, searches: &[&Search], size: u32) -> Result<FirstPages, Error> {
        let inner = &*self.inner;
        let send = |channel: NodeChannel, _| {
            let request = channel.request(wire::BatchFindRequest {
                searches: searches
                    .iter()
                    .map(|search| to_wire(search, size))
                    .collect(),
                known_size: channel.known_size(),
            });
            async move { channel.search().batch_find(request).await }
        };

        let verify = |channel: NodeChannel, _, response: wire::BatchFindResponse| async move {
            let checkpoint = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            let count = response.results.len();
            if !(1..=searches.len()).contains(&count) {
                let expected = format!("1 to {}", searches.len());
                return Err(Unproven::differs("the number of results", expected, count).into());
            }

            let mut results = Vec::with_capacity(count);
            for (search, result) in searches.iter().zip(response.results) {
                let entries = self.verify_page(search, &result.entries, checkpoint.as_ref())?;
                results.push((entries, result.next_page_token));
            }
            Ok((results, checkpoint))
        };
        inner.read(None, send, verify).await
    }

    /// Checks that the entries are the tenant's, match the search, and are in order.
    fn verify_page(
        &self,
        search: &Search,
        proofs: &[Proof],
        checkpoint: Option<&Arc<VerifiedCheckpoint>>,
    ) -> Result<Vec<Recorded>, VerificationError> {
        let mut entries: Vec<Recorded> = Vec::new();
        for proof in proofs {
            let item = verify_entry(Some(proof), checkpoint)?;
            check_equal("the entry's tenant", &self.inner.tenant, &item.entry.tenant)?;
            if !search.matches(&item.entry) {
                let expected = "an entry that matches the search";
                let actual = item.seq();
                return Err(Unproven::differs("an entry", expected, actual).into());
            }
            if entries.last().is_some_and(|last| last.seq() <= item.seq()) {
                let expected = "an older entry";
                let actual = item.seq();
                return Err(Unproven::differs("the next entry", expected, actual).into());
            }
            entries.push(item);
        }
        Ok(entries)
    }
}

fn to_wire(search: &Search, page_size: u32) -> wire::FindRequest {
    let name = |name: &Option<String>| name.clone().unwrap_or_default();
    wire::FindRequest {
        decision: name(&search.decision),
        trace_id: name(&search.trace_id),
        person: name(&search.person),
        model: name(&search.model),
        model_version: name(&search.model_version),
        actor: name(&search.actor),
        kind: name(&search.kind),
        page_size,
        ..wire::FindRequest::default()
    }
}

/// Returns the search for the records of one kind about a decision or model.
pub fn search_for((subject, kind): &(Subject, String)) -> Search {
    let mut search = Search {
        kind: if kind == ANY_KIND {
            None
        } else {
            Some(kind.clone())
        },
        ..Search::default()
    };
    match subject {
        Subject::Decision(id) => search.decision = Some(id.clone()),
        Subject::Model(model) => {
            search.model = Some(model.name.clone());
            search.model_version = Some(model.version.clone());
        }
        _ => {}
    }
    search
}

pub(crate) fn by_decision(id: String) -> Search {
    Search {
        decision: Some(id),
        ..Search::default()
    }
}

pub(crate) fn by_trace(name: String) -> Search {
    Search {
        trace_id: Some(name),
        ..Search::default()
    }
}

/// Returns the spellings of a name that a ledger can hold. If there is none, the nodes say why.
pub(crate) fn spellings(typed: &str) -> Vec<String> {
    let (valid, mut invalid): (Vec<_>, Vec<_>) = names::spellings(typed)
        .into_iter()
        .partition(|name| name_problem(name).is_none());
    invalid.truncate(1);
    if valid.is_empty() { invalid } else { valid }
}

/// Replaces each search with one for each name, unless there is no name.
pub(crate) fn expand_searches(
    searches: &mut Vec<Search>,
    names: &[String],
    criterion: fn(&mut Search) -> &mut Option<String>,
) {
    if names.is_empty() {
        return;
    }

    for search in std::mem::take(searches) {
        searches.extend(names.iter().map(|name| {
            let mut search = search.clone();
            *criterion(&mut search) = Some(name.clone());
            search
        }));
    }
}
