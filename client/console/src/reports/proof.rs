//! Requests the proof that a report lists every case.

use std::sync::Arc;

use anyhow::Context as _;
use candor_client::internal::{ClientExt as _, IndexProofs};
use candor_client::{Client, Connection, Error, IndexOptions, VerifiedCheckpoint};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::index::{
    By, Excerpt, Group, Leaf, Name, ProvedRegister, RunProof, starts_rules_4,
};
use candor_ledger::internal::TaggedDigestExt as _;
use candor_report::{Completeness, Expired, Gap, Scope};
use serde_json::json;

use super::period::{PeriodCases, PeriodProof, wire_events};
use super::{Disclosure, ReportArgs, Sources};
use crate::replica::Snapshot;
use crate::sql::saved::time_bound;
use crate::task_log::record_task;

const INDEX_VARIABLE: &str = "CANDOR_INDEX";

/// The part of the ledger that a report accounts for.
pub(super) struct ProofBasis {
    pub(super) checkpoint: Arc<VerifiedCheckpoint>,
    pub(super) last: Seq,
    pub(super) completeness: Completeness,
    /// For a period, the entry after which the index lists events by time.
    pub(super) events_after: Option<Seq>,
    /// For a person, the proof of the tenant's register.
    pub(super) register: Vec<RunProof>,
    /// The proof of the tenant's expiries.
    pub(super) expiries: Vec<RunProof>,
    /// The entries that the proof itself refers to.
    pub(super) entries: Vec<Seq>,
}

impl ProofBasis {
    pub(super) fn without_proof(snapshot: &Snapshot, gap: Gap) -> Self {
        let last = snapshot.checkpoint.size().last().unwrap_or_default();
        Self {
            checkpoint: Arc::clone(&snapshot.checkpoint),
            last,
            completeness: Completeness::Missing(gap),
            events_after: None,
            register: Vec::new(),
            expiries: Vec::new(),
            entries: vec![last],
        }
    }

    /// Asks the index, which may be ahead of the snapshot. A report is still worth having if there
    /// is no answer, and says what it lacks.
    pub(super) async fn request(
        sources: &Sources<'_>,
        scope: &Scope,
        args: &ReportArgs,
        cases: Option<PeriodCases>,
    ) -> anyhow::Result<Self> {
        let client = sources.client;
        let without_proof = |gap| Ok(Self::without_proof(sources.snapshot, gap));
        if args.no_proof {
            return without_proof(Gap::NotRequested);
        }

        let Some(options) = index_options(sources)? else {
            return without_proof(Gap::NoIndex);
        };

        mark_end_of_period(sources, scope).await;
        let PeriodMarkers {
            events_after,
            seal_before,
        } = period_markers(sources, scope).await?;
        if let (Some(cases), Some(Seq(0))) = (cases, events_after) {
            return match cases.prove(client, &options).await? {
                PeriodProof::Excerpts {
                    last,
                    runs,
                    fetched,
                    expiries,
                } => Self::from_excerpts(client, scope, last, &runs, expiries, fetched).await,
                PeriodProof::Missing(gap) => without_proof(gap),
            };
        }

        let IndexProofs {
            to: last,
            runs,
            register,
            expiries,
            ..
        } = match request_proofs(client, scope, events_after, &options).await {
            Ok(proofs) => proofs,
            Err(error) => {
                tracing::warn!("cannot get a proof from the index: {error}");
                return without_proof(Gap::Unavailable);
            }
        };

        if !args.disclose.contains(&Disclosure::Neighbours)
            && shows_guessable_person(client.tenant(), scope, &runs)
        {
            return without_proof(Gap::Neighbours);
        }

        let register_entries = ProvedRegister::entries(client.tenant(), &register);
        let since = Expired::declared_since(scope);
        let mut entries = client.expiry_entries(&expiries, since).await?;
        entries.extend(runs.iter().map(|run| run.record).chain(register_entries));
        let checkpoint = checkpoint_over(client, entries.iter().max().copied()).await?;

        let markers = [seal_before, events_after, Some(last)];
        entries.extend(markers.into_iter().flatten());
        Ok(Self {
            checkpoint,
            last,
            completeness: Completeness::index(seal_before, &runs),
            events_after,
            register,
            expiries,
            entries,
        })
    }

    pub(super) async fn from_excerpts(
        client: &Client,
        scope: &Scope,
        last: Seq,
        runs: &[(Seq, Excerpt)],
        expiries: Vec<RunProof>,
        mut entries: Vec<Seq>,
    ) -> anyhow::Result<Self> {
        let records: Vec<_> = runs.iter().map(|(record, _)| *record).collect();
        let checkpoint = checkpoint_over(client, records.iter().max().copied()).await?;
        entries.extend(records.into_iter().chain([Seq(0), last]));
        let since = Expired::declared_since(scope);
        entries.extend(client.expiry_entries(&expiries, since).await?);
        Ok(Self {
            checkpoint,
            last,
            completeness: Completeness::excerpts(runs),
            events_after: Some(Seq(0)),
            register: Vec::new(),
            expiries,
            entries,
        })
    }
}

/// Returns `None` if no index is configured.
pub(super) fn index_options(sources: &Sources<'_>) -> anyhow::Result<Option<IndexOptions>> {
    let variable = std::env::var(INDEX_VARIABLE)
        .ok()
        .filter(|address| !address.is_empty());
    let address = variable.or(Connection::read(sources.config)?.index);
    Ok(address.map(IndexOptions::new))
}

/// Returns a checkpoint that covers the newest record of a proof.
async fn checkpoint_over(
    client: &Client,
    newest: Option<Seq>,
) -> anyhow::Result<Arc<VerifiedCheckpoint>> {
    let newest = newest.context("the index has no run")?;
    let sealed = client.receipt(newest).await?.sealed;
    Ok(sealed.context("the index is not sealed")?.checkpoint)
}

/// Requests the proofs for a scope: by time if the index lists events, else by names and groups.
async fn request_proofs(
    client: &Client,
    scope: &Scope,
    events_after: Option<Seq>,
    options: &IndexOptions,
) -> Result<IndexProofs, Error> {
    if let (Some(_), Some(period)) = (events_after, scope.period()) {
        let events = wire_events(scope, &period);
        let request = (&Scope::groups(events_after)[..], events);
        return client.request_event_proofs(request, options).await;
    }

    let groups: &[By] = if scope.is_period() {
        &Scope::GROUPS
    } else {
        &[]
    };
    let conceal = |name: &Name| match TaggedDigest::parse_tagged(name.text()) {
        Some(_) => name.clone(),
        None => Leaf::conceal(client.tenant(), name),
    };
    let names = scope.names();
    let entries = Seq(0)..=Seq(u64::MAX);
    let concealed: Vec<_> = names.iter().map(conceal).collect();

    client
        .request_proofs((&concealed, groups), &entries, options)
        .await
}

/// The entries that the proof for a period refers to.
#[derive(Default)]
struct PeriodMarkers {
    /// The entry that started rules 4.
    events_after: Option<Seq>,
    /// The last seal before the period: unlike any other entry, it discloses nothing. It is not
    /// needed if the ledger has had rules 4 from its first entry.
    seal_before: Option<Seq>,
}

async fn period_markers(sources: &Sources<'_>, scope: &Scope) -> anyhow::Result<PeriodMarkers> {
    let mut markers = PeriodMarkers::default();
    if !scope.is_period() {
        return Ok(markers);
    }
    if starts_rules_4(&sources.client.receipt(Seq(0)).await?.entry) {
        markers.events_after = Some(Seq(0));
        return Ok(markers);
    }

    let tables = sources.engine.tables(sources.snapshot, None, None).await?;
    let sql = "SELECT line FROM ledger WHERE op = 'ledger.rules' ORDER BY seq";
    let add = |entry: Entry| {
        if starts_rules_4(&entry) {
            markers.events_after.get_or_insert(entry.seq);
        }
    };
    tables.each_entry(sql, Vec::new(), add).await?;

    let sql = "SELECT line FROM ledger
        WHERE op = 'ledger.seal' AND time < CAST($since AS TIMESTAMPTZ) ORDER BY seq DESC LIMIT 1";
    let since = time_bound("since", scope.since.as_deref().unwrap_or_default())?;
    let add = |entry: Entry| markers.seal_before = Some(entry.seq);
    let params = vec![("since".to_owned(), since)];
    tables.each_entry(sql, params, add).await?;
    Ok(markers)
}

/// Returns whether a slice has another person's unkeyed pseudonym as a neighbour. It is hashed, but
/// whoever guesses the name can confirm it.
fn shows_guessable_person(tenant: &str, scope: &Scope, runs: &[RunProof]) -> bool {
    let group = Group::of(tenant, By::Person);
    let names = scope.names();
    let is_foreign = |leaf: &Leaf| {
        let is_own = |name| Leaf::new(tenant, name, leaf.seq()) == *leaf;
        leaf.group() == group
            && ![group.first_guard(), group.last_guard()].contains(leaf)
            && !names.iter().any(is_own)
    };

    runs.iter()
        .flat_map(|run| &run.slices)
        .flat_map(|slice| &slice.leaves)
        .any(is_foreign)
}

/// Only a later entry proves that a period is over, and an idle ledger has none.
pub(super) async fn mark_end_of_period(sources: &Sources<'_>, scope: &Scope) {
    let since_last_seal = sources.snapshot.checkpoint.sealed()..candor_runtime::now();
    if scope
        .period()
        .is_some_and(|period| since_last_seal.contains(period.end()))
        && let Err(error) = record_task(sources.client, "period_ended", json!({})).await
    {
        tracing::warn!("the ledger has no entry after the period, and none can be added: {error}");
    }
}
