//! Searches in the index of names: the pages of `Find`, and `candor.record.v1.SearchService`.

use std::ops::RangeInclusive;

use candor_ledger::entry::Subject;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::{name_problem, search_names};
use candor_ledger::rules::{Index, model_name};
use candor_ledger::time::Micros;
use candor_proto::error_metadata;
use candor_proto::record_v1::search_service_server::SearchService;
use candor_proto::record_v1::{BatchFindRequest, BatchFindResponse, FindRequest, FindResult};

use super::call::Call;
use super::convert::parse_entry;
use super::index_scan::{IndexScan, Step};
use super::pages::{page_size, page_token};
use super::proofs::ProofBase;
use super::{Api, period};
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

const PAGE_MAX: u32 = 1_000;
const PAGE_DEFAULT: u32 = 100;
/// Maximum age at which the client's known checkpoint is reused. A new one costs the client three
/// signature checks.
const RECENT_US: u64 = 1_000_000;
/// Maximum number of searches in a batch.
const SEARCHES_MAX: usize = 1_024;
/// Maximum size of the entries in a response.
const PAGE_BYTES_MAX: usize = 2 << 20;
/// Maximum number of entries scanned for one response. With several filters, not all match.
const SCAN_MAX: usize = 10_000;
/// A valid search.
pub(super) struct SearchQuery {
    filters: Vec<(Index, String)>,
    page_size: usize,
    /// The times at which entries must have occurred.
    pub(super) period: Option<RangeInclusive<Micros>>,
}

/// The work that one response has cost so far.
#[derive(Default)]
pub(super) struct Budget {
    bytes: usize,
    scanned: usize,
    /// Whether the deadline is too close for another download from the archive.
    is_late: bool,
}

impl SearchQuery {
    pub(super) fn parse(request: &FindRequest) -> Result<Self, ApiError> {
        Ok(Self {
            filters: parse_filters(request)?,
            period: None,
            page_size: page_size(request.page_size, PAGE_DEFAULT, PAGE_MAX)?,
        })
    }

    /// The index has times only to the hour.
    fn is_in_period(&self, line: &[u8]) -> Result<bool, ApiError> {
        let Some(period) = &self.period else {
            return Ok(true);
        };
        Ok(search_names::occurred(&parse_entry(line)?).is_none_or(|time| period.contains(&time)))
    }

    /// Returns the subject that every match has, if there is one. Only records have a kind, and a
    /// record names no decision but its subject.
    fn subject(&self) -> Option<Subject> {
        let has_kind = self.filters.iter().any(|(by, _)| *by == Index::Kind);
        let (_, id) = self.filters.iter().find(|(by, _)| *by == Index::Decision)?;
        if !has_kind || name_problem(id).is_some() {
            return None;
        }
        Some(Subject::Decision(id.clone()))
    }
}

impl Budget {
    fn is_spent(&self) -> bool {
        self.bytes >= PAGE_BYTES_MAX || self.scanned >= SCAN_MAX || self.is_late
    }
}

impl<E: Env> Api<E> {
    async fn batch_find(
        &self,
        call: &Call,
        request: BatchFindRequest,
    ) -> Result<BatchFindResponse, ApiError> {
        let searches = parse_batch(&request.searches)?;
        let known = TreeSize(request.known_size);
        self.cluster.require_up_to_date().await?;
        let base = self.search_base(known, None)?;

        let mut results = Vec::new();
        let mut budget = Budget::default();
        for search in &searches {
            let page = self
                .search_page(call, search, None, base.as_ref(), &mut budget)
                .await?;
            if budget.is_late && page.entries.is_empty() && !results.is_empty() {
                // It may have ended before its first entry, and then has no token.
                break;
            }
            results.push(page);
            if budget.is_spent() {
                break;
            }
        }

        let checkpoint = base.map(|base| self.checkpoint_proof(&base, known));
        Ok(BatchFindResponse {
            results,
            checkpoint: checkpoint.transpose()?,
        })
    }

    /// Like [`Self::search_base`], after getting the newest match sealed. A batch of searches does
    /// not do that, because it serves writers that look for duplicates.
    pub(super) async fn fresh_search_base(
        &self,
        call: &Call,
        search: &SearchQuery,
        known: TreeSize,
    ) -> Result<Option<ProofBase>, ApiError> {
        self.cluster.require_up_to_date().await?;
        let mut newest = None;
        if self.is_checkpoint_stale() {
            let mut scan = self.index_scan(call, search, None);
            newest = match scan.step()? {
                Step::Match(seq) => Some(seq),
                Step::Skipped => scan.position.map(|position| Seq(position.0 - 1)),
                Step::End => None,
            };
            self.seal_for_reader(newest, call.deadline).await;
        }
        self.search_base(known, newest)
    }

    /// Chooses the checkpoint for the first page of a search, if possible one that covers `newest`.
    fn search_base(
        &self,
        known: TreeSize,
        newest: Option<Seq>,
    ) -> Result<Option<ProofBase>, ApiError> {
        // The results are only complete up to the checkpoint, so it must be recent.
        let now = self.cluster.env.wall();
        let recent = Micros(now.0.saturating_sub(RECENT_US));
        self.choose_base(known, newest.as_slice(), Some(recent))
    }

    /// Returns the page of a search that follows the entry `after`.
    pub(super) async fn search_page(
        &self,
        call: &Call,
        search: &SearchQuery,
        after: Option<Seq>,
        base: Option<&ProofBase>,
        budget: &mut Budget,
    ) -> Result<FindResult, ApiError> {
        let tenant = &call.principal.tenant;
        let filters = &search.filters;

        // A new case is ruled out without the index, whose newest keys may not be derived yet.
        if let Some(subject) = search.subject()
            && !self.ledger.state.read().has_subject(tenant, &subject)?
        {
            return Ok(FindResult::default());
        }

        let is_governing = period::is_for_governing_entries(filters);
        let mut entries = Vec::new();
        let mut scan = self.index_scan(call, search, after);
        let resume_after = loop {
            let seq = match scan.step()? {
                Step::Match(seq) => seq,
                Step::Skipped if budget.is_spent() => break scan.position,
                Step::Skipped => {
                    budget.scanned += 1;
                    tokio::task::coop::consume_budget().await;
                    continue;
                }
                Step::End => break None,
            };

            budget.is_late = budget.scanned > 0 && self.is_too_late_for(call, seq);
            if entries.len() >= search.page_size || budget.is_spent() {
                // A token names an existing entry. That after `seq` exists if any was passed over.
                break Some(Seq(seq.0 + 1)).filter(|next| self.ledger.reader.size().covers(*next));
            }
            budget.scanned += 1;

            // The indexes name expired entries until the store is rewritten.
            if self.expiry_of(seq).is_some() {
                continue;
            }

            let line = self.read_entry(call, seq).await?;
            let relative_to_period =
                period::compare_to_period(&call.principal, &line, is_governing)?;
            if relative_to_period.is_lt() {
                // Times never decrease, so all further entries are too old as well.
                break None;
            }
            if relative_to_period.is_eq() && search.is_in_period(&line)? {
                budget.bytes += line.len();
                entries.push(self.proof(seq, Some(line), base)?);
            }
        };

        Ok(FindResult {
            entries,
            next_page_token: page_token(base, resume_after),
        })
    }

    fn index_scan<'s>(
        &'s self,
        call: &'s Call,
        search: &SearchQuery,
        after: Option<Seq>,
    ) -> IndexScan<'s> {
        let mut scan = IndexScan::new(&self.ledger.state, &call.principal.tenant, after);
        for (by, name) in &search.filters {
            scan.require_any(*by, vec![name.clone()]);
        }
        if let Some(period) = &search.period {
            // Nothing occurs after it is recorded.
            let latest = self
                .ledger
                .applying
                .borrow()
                .time
                .max(self.cluster.env.wall());
            scan.require_any(
                Index::Trace,
                search_names::in_period(&(*period.start()..=latest.min(*period.end()))),
            );
        }
        scan
    }
}

fn parse_batch(requests: &[FindRequest]) -> Result<Vec<SearchQuery>, ApiError> {
    let expected = || format!("expected 1 to {SEARCHES_MAX}, found {}", requests.len());
    if requests.is_empty() {
        return Err(ApiError::field("searches", expected()));
    }
    if requests.len() > SEARCHES_MAX {
        let error = ApiError::at(ErrorCode::TooLarge, "searches", expected());
        return Err(error.with(error_metadata::LIMIT, SEARCHES_MAX));
    }

    let parse = |(number, request): (usize, &FindRequest)| {
        let search = match request.page_token.as_str() {
            "" => SearchQuery::parse(request),
            _ => Err(ApiError::field("page_token", "only `Find` takes a token")),
        };
        search
            .map_err(|error| ApiError::at(error.code, format!("searches[{number}]"), error.message))
    };
    requests.iter().enumerate().map(parse).collect()
}

/// Returns the request's filters, with the one that is probably most selective first.
fn parse_filters(request: &FindRequest) -> Result<Vec<(Index, String)>, ApiError> {
    let model = match (request.model.as_str(), request.model_version.as_str()) {
        ("", "") => String::new(),
        ("", _) => {
            return Err(ApiError::field(
                "model",
                "required when `model_version` is set",
            ));
        }
        (name, "") => model_name(name),
        (name, version) => format!("{}/{}", model_name(name), model_name(version)),
    };

    let names = [
        (Index::Decision, request.decision.clone()),
        (Index::Trace, request.trace_id.clone()),
        (Index::Person, request.person.clone()),
        (Index::Model, model),
        (Index::Actor, request.actor.clone()),
        (Index::Kind, request.kind.clone()),
    ];
    let filters: Vec<_> = names
        .into_iter()
        .filter(|(_, name)| !name.is_empty())
        .collect();
    if filters.is_empty() {
        let message = "expected a decision, trace, person, model, actor or kind";
        return Err(ApiError::field("decision", message));
    }

    match filters.iter().find(|(_, name)| name.contains('\0')) {
        None => Ok(filters),
        Some((by, _)) => Err(ApiError::field(by.as_str(), "contains a NUL byte")),
    }
}

methods! {
    impl SearchService in "candor.record.v1", forwarded by forwarded_search;
    batch_find(BatchFindRequest) -> BatchFindResponse;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_refused_if_it_is_empty_too_large_or_has_an_invalid_search() {
        let valid = FindRequest {
            decision: "1".to_owned(),
            ..FindRequest::default()
        };
        let resumed = FindRequest {
            page_token: "1.0".to_owned(),
            ..valid.clone()
        };
        let refusal = |requests: &[FindRequest]| {
            let error = parse_batch(requests).err()?;
            Some(format!("{} {}", error.code.as_str(), error.field?))
        };
        assert_eq!(refusal(&vec![valid.clone(); 1_024]), None);
        for (requests, expected) in [
            (vec![], "INVALID_FIELD searches"),
            (vec![valid.clone(); 1_025], "TOO_LARGE searches"),
            (vec![valid, resumed], "INVALID_FIELD searches[1]"),
            (vec![FindRequest::default()], "INVALID_FIELD searches[0]"),
        ] {
            assert_eq!(refusal(&requests).as_deref(), Some(expected));
        }
    }
}
