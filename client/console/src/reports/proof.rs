//! Requests the proof that a report lists every case.

use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use candor_client::{Client, Connection, Error, IndexOptions, IndexProofs, VerifiedCheckpoint};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::ids::Seq;
use candor_ledger::index::{By, Group, Leaf, Name, ProvedRegister, RunProof};
use candor_ledger::time::Micros;
use candor_report::{Completeness, Gap, Scope};

use super::{Disclosure, ReportArgs};
use crate::replica::Snapshot;

const INDEX_VARIABLE: &str = "CANDOR_INDEX";

/// The part of the ledger that a report accounts for.
pub(super) struct Basis {
    pub(super) checkpoint: Arc<VerifiedCheckpoint>,
    pub(super) last: Seq,
    pub(super) completeness: Completeness,
    /// For a person, the proof of the tenant's register.
    pub(super) register: Vec<RunProof>,
    /// The entries that the proof itself refers to.
    pub(super) entries: Vec<Seq>,
}

impl Basis {
    pub(super) fn without_proof(snapshot: &Snapshot, gap: Gap) -> Self {
        let last = snapshot.checkpoint.size().last().unwrap_or_default();
        Self {
            checkpoint: Arc::clone(&snapshot.checkpoint),
            last,
            completeness: Completeness::Missing(gap),
            register: Vec::new(),
            entries: vec![last],
        }
    }

    /// Asks the index, which may be ahead of the snapshot. A report is still worth having if there
    /// is no answer, and says what it lacks.
    pub(super) async fn request(
        client: &Client,
        (snapshot, config): (&Snapshot, &Path),
        (scope, args): (&Scope, &ReportArgs),
    ) -> anyhow::Result<Self> {
        let without = |gap| Ok(Self::without_proof(snapshot, gap));
        if args.no_proof {
            return without(Gap::NotRequested);
        }
        let variable = std::env::var(INDEX_VARIABLE).ok();
        let variable = variable.filter(|address| !address.is_empty());
        let Some(address) = variable.or(Connection::read(config)?.index) else {
            return without(Gap::NoIndex);
        };
        let options = IndexOptions::new(address);
        let IndexProofs {
            to: last,
            runs,
            register,
            ..
        } = match request_proofs(client, scope, &options).await {
            Ok(proofs) => proofs,
            Err(error) => {
                eprintln!("warning: cannot get a proof from the index: {error}");
                return without(Gap::Unavailable);
            }
        };
        if !args.disclose.contains(&Disclosure::Neighbours)
            && shows_guessable_person(client.tenant(), scope, &runs)
        {
            return without(Gap::Neighbours);
        }
        let of_register = ProvedRegister::entries(client.tenant(), &register);
        let records = runs.iter().map(|run| run.record).chain(of_register);
        let newest = records.clone().max().context("the index has no run")?;
        let sealed = client.receipt(newest).await?.sealed;
        let checkpoint = sealed.context("the index is not sealed")?.checkpoint;
        let before = entry_before(client, &checkpoint, scope).await?;
        Ok(Self {
            checkpoint,
            last,
            completeness: Completeness::index(before, &runs),
            entries: records.chain(before).chain([last]).collect(),
            register,
        })
    }
}

async fn request_proofs(
    client: &Client,
    scope: &Scope,
    options: &IndexOptions,
) -> Result<IndexProofs, Error> {
    let groups: &[By] = if scope.is_period() {
        &Scope::GROUPS
    } else {
        &[]
    };
    let conceal = |name: &Name| match TaggedDigest::parse_tagged(name.text()) {
        Some(_) => name.clone(),
        None => Leaf::conceal(client.tenant(), name),
    };
    let (names, entries) = (scope.names(), Seq(0)..=Seq(u64::MAX));
    let concealed: Vec<_> = names.iter().map(conceal).collect();
    match client
        .request_proofs((&concealed, groups), &entries, options)
        .await
    {
        // A service of 0.1.0 takes a name only as it is.
        Err(Error::Rejected { code, .. }) if code == "INVALID_FIELD" && concealed != names => {
            client
                .request_proofs((&names, groups), &entries, options)
                .await
        }
        proofs => proofs,
    }
}

/// Returns the last entry that was recorded before a period began.
async fn entry_before(
    client: &Client,
    checkpoint: &Arc<VerifiedCheckpoint>,
    scope: &Scope,
) -> Result<Option<Seq>, Error> {
    let since = scope.since.as_deref().filter(|_| scope.is_period());
    let Some(since) = since.and_then(|since| Micros::parse_typed(since).ok()) else {
        return Ok(None);
    };
    let boundary = client.locate(checkpoint, move |time| time >= since);
    Ok(boundary.await?.before)
}

/// Returns whether a slice has another person's unkeyed pseudonym as a neighbour. It is hashed, but
/// whoever guesses the name can confirm it.
fn shows_guessable_person(tenant: &str, scope: &Scope, runs: &[RunProof]) -> bool {
    let (group, names) = (Group::of(tenant, By::Person), scope.names());
    let is_foreign = |leaf: &Leaf| {
        let is_own = |name| Leaf::new(tenant, name, leaf.seq()) == *leaf;
        leaf.group() == group
            && ![group.first_guard(), group.last_guard()].contains(leaf)
            && !names.iter().any(is_own)
    };
    let slices = runs.iter().flat_map(|run| &run.slices);
    slices.flat_map(|slice| &slice.leaves).any(is_foreign)
}
