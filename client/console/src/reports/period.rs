//! Requests the proof for a period: its events, and then only their cases and models.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use anyhow::Context as _;
use candor_client::internal::ClientExt as _;
use candor_client::internal::index_wire::{
    PeriodRequest, WireCase, WireEvents, WireExcerpt, WireModel,
};
use candor_client::{Client, ErrorCode, IndexOptions};
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::index::{Excerpt, Leaf, Name, RunProof};
use candor_ledger::rules::roles;
use candor_ledger::time::Micros;
use candor_records::record::view::{Record, Revision};
use candor_report::{ENTRIES_MAX, Gap, Scope};

use super::concurrently;
use crate::sql::Tables;

/// A request is repeated if its answer has cases that it did not name. In a busy ledger, another
/// caller can move the index on each time.
const REQUESTS_MAX: usize = 8;

/// The cases of a period, as far as their entries have been read.
#[derive(Clone)]
pub(super) struct PeriodCases {
    scope: Scope,
    period: RangeInclusive<Micros>,
    /// For each case, one of its events in the scope.
    cases: BTreeMap<String, Seq>,
    models: BTreeSet<(String, Option<String>)>,
    read: BTreeSet<Seq>,
}

/// The index's answer about a period.
pub(super) enum PeriodProof {
    Excerpts {
        last: Seq,
        /// Each with the position of its run's record.
        runs: Vec<(Seq, Excerpt)>,
        /// The entries that the replica lacks.
        fetched: Vec<Seq>,
        expiries: Vec<RunProof>,
    },
    Missing(Gap),
}

impl PeriodCases {
    /// Reads the entries in a report's tables.
    pub(super) async fn read(tables: &Tables, scope: &Scope) -> anyhow::Result<Self> {
        let mut cases = Self {
            scope: scope.clone(),
            period: scope.period().context("the period is invalid")?,
            cases: BTreeMap::new(),
            models: BTreeSet::new(),
            read: BTreeSet::new(),
        };
        let add = |entry: Entry| cases.add(&entry);
        let sql = "SELECT line FROM entries";
        tables.each_entry(sql, Vec::new(), add).await?;
        Ok(cases)
    }

    /// Returns whether a case is in the scope. SQL also selects names that are stored as numbers.
    pub(super) fn contains(&self, id: &str) -> bool {
        self.cases.contains_key(id)
    }

    fn add(&mut self, entry: &Entry) {
        self.read.insert(entry.seq);
        if let Subject::Decision(id) = &entry.subject
            && self.scope.selects(entry, &self.period)
        {
            self.cases.entry(id.clone()).or_insert(entry.seq);
        }

        let spellings =
            Record::of(entry).map(|record| record.all_model_spellings(Revision::default()));
        for (name, version) in spellings.unwrap_or_default() {
            let version = version.map(str::to_owned);
            self.models.insert((name.to_owned(), version));
            // Any version can say what the outcomes mean.
            self.models.insert((name.to_owned(), None));
        }
    }

    /// Asks the index until its answer lists no case or model that the request lacked.
    pub(super) async fn prove(
        mut self,
        client: &Client,
        options: &IndexOptions,
    ) -> anyhow::Result<PeriodProof> {
        let min_size = client.checkpoint(None).await?.size().0;
        let mut fetched = Vec::new();
        for _ in 0..REQUESTS_MAX {
            if self.read.len() > ENTRIES_MAX {
                return Ok(PeriodProof::Missing(Gap::TooLarge));
            }

            let request = self.request(client.tenant(), min_size);
            let response = match client.request_period_proof(request.clone(), options).await {
                Ok(response) => response,
                Err(error) => {
                    tracing::warn!("cannot get a proof from the index: {error}");
                    // The request is valid, so it is refused only for the size of its answer.
                    let is_refused = error.error_code() == Some(ErrorCode::InvalidField);
                    let gap = if is_refused {
                        Gap::TooLarge
                    } else {
                        Gap::Unavailable
                    };
                    return Ok(PeriodProof::Missing(gap));
                }
            };

            let runs: Vec<_> = response.runs.iter().map(WireExcerpt::to_excerpt).collect();
            let listed = self.listed_entries(&request, &runs);
            if listed.len() > ENTRIES_MAX {
                return Ok(PeriodProof::Missing(Gap::TooLarge));
            }
            fetched.append(&mut self.fetch(client, listed).await?);

            if self.request(client.tenant(), min_size) == request {
                return Ok(PeriodProof::Excerpts {
                    last: Seq(response.to),
                    runs,
                    fetched,
                    expiries: response.expiries.iter().map(Into::into).collect(),
                });
            }
        }

        tracing::warn!("the index kept moving while the report's cases were read");
        Ok(PeriodProof::Missing(Gap::Unavailable))
    }

    fn request(&self, tenant: &str, min_size: u64) -> PeriodRequest {
        let cases = self.cases.iter().map(|(id, from)| WireCase {
            id: id.clone(),
            from: from.0,
        });
        let roles = WireCase {
            id: roles::DECISION.to_owned(),
            from: 0,
        };
        let models = self.models.iter().cloned();

        PeriodRequest {
            tenant: tenant.to_owned(),
            for_case_file: false,
            to: None,
            min_size,
            events: wire_events(&self.scope, &self.period),
            cases: cases.chain([roles]).collect(),
            models: models
                .map(|(name, version)| WireModel { name, version })
                .collect(),
        }
    }

    /// Returns the events and the entries of the cases in an answer. The finished report verifies it.
    fn listed_entries(&self, request: &PeriodRequest, runs: &[(Seq, Excerpt)]) -> BTreeSet<Seq> {
        let tenant = &request.tenant;
        let of_case = |(id, from): (&String, &Seq)| {
            Leaf::bounds(tenant, &Name::decision(id), &(*from..=Seq(u64::MAX)))
        };
        let all_bounds = self.cases.iter().map(of_case);

        let mut listed = BTreeSet::new();
        for bounds in all_bounds.chain([request.events.bounds(tenant)]) {
            for (_, excerpt) in runs {
                let first = excerpt.leaves.partition_point(|leaf| leaf < bounds.start());
                let leaves = excerpt.leaves.iter().skip(first);
                let within = leaves.take_while(|leaf| bounds.contains(leaf));
                listed.extend(within.map(|leaf| leaf.seq()));
            }
        }
        listed
    }

    /// Reads the entries that are not read yet, and the earlier ones of their cases. Returns them.
    async fn fetch(
        &mut self,
        client: &Client,
        mut wanted: BTreeSet<Seq>,
    ) -> anyhow::Result<Vec<Seq>> {
        let mut fetched = Vec::new();
        loop {
            wanted.retain(|seq| !self.read.contains(seq));
            if wanted.is_empty() || self.read.len() > ENTRIES_MAX {
                return Ok(fetched);
            }

            let reads = std::mem::take(&mut wanted).into_iter();
            let reads = reads.map(|seq| async move { anyhow::Ok(client.entry(seq).await?.entry) });
            for entry in concurrently(reads.collect()).await? {
                if matches!(entry.subject, Subject::Decision(_)) {
                    wanted.extend(entry.subject_prev);
                }
                self.add(&entry);
                fetched.push(entry.seq);
            }
        }
    }
}

/// Describes a scope's events for the index service.
pub(super) fn wire_events(scope: &Scope, period: &RangeInclusive<Micros>) -> WireEvents {
    WireEvents {
        model: scope.model.clone(),
        version: scope.version.clone(),
        category: scope.category.clone(),
        since: period.start().0,
        until: period.end().0,
    }
}
