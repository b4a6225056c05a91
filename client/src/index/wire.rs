//! The gRPC methods of the index service, which `candor ops anchor` serves. They are private to this
//! SDK and that program; what they return is specified as part of index evidence and of reports.

use std::ops::RangeInclusive;

use candor_ledger::ids::Seq;
use candor_ledger::index::{Excerpt, LEAF_LEN, Leaf, Name, RunProof, Selector, Slice};
use candor_ledger::time::Micros;
use candor_ledger::tree::NodeHash;

/// The path of the method for names and groups.
pub const PROVE: &str = "/candor.index.v1.IndexService/Prove";

/// The path of the method for a report on a period.
pub const PROVE_PERIOD: &str = "/candor.index.v1.IndexService/ProvePeriod";

/// The most leaves and hashes in the proof of a period. More would not fit into a report.
pub const EXCERPT_ITEMS_MAX: u64 = 2_500_000;

/// The size of the largest proof of a period: 48 bytes for each leaf, and room for their positions.
pub const PERIOD_RESPONSE_LEN_MAX: usize = 144 << 20;

/// The most leaves in a response with groups. They fill three quarters of the largest message.
pub const GROUP_LEAVES_MAX: u64 = 1_000_000;

/// Requests the proofs for some names of a tenant.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ProveRequest {
    /// The tenant, whose entries the caller's token must be allowed to read.
    #[prost(string, tag = "1")]
    pub tenant: String,
    /// The names.
    #[prost(message, repeated, tag = "2")]
    pub names: Vec<WireName>,
    /// The first entry of interest.
    #[prost(uint64, tag = "3")]
    pub from: u64,
    /// The last entry of interest; by default the last one indexed.
    #[prost(uint64, optional, tag = "4")]
    pub to: Option<u64>,
    /// The size of a checkpoint whose entries the answer must account for.
    #[prost(uint64, tag = "5")]
    pub min_size: u64,
    /// Kinds of names to list in full, instead of `names`.
    #[prost(string, repeated, tag = "6")]
    pub groups: Vec<String>,
    /// Whether to prove the tenant's register too.
    #[prost(bool, tag = "7")]
    pub register: bool,
    /// Events to list after `groups`.
    #[prost(message, optional, tag = "8")]
    pub events: Option<WireEvents>,
    /// Always set. A service of the last release gives no run that leaves out expired entries without it.
    #[prost(bool, tag = "9")]
    pub knows_expiry: bool,
}

/// The events of a period that a [`Selector`] matches.
#[derive(Clone, PartialEq, prost::Message)]
pub struct WireEvents {
    /// The model.
    #[prost(string, optional, tag = "1")]
    pub model: Option<String>,
    /// Its version.
    #[prost(string, optional, tag = "2")]
    pub version: Option<String>,
    /// The category.
    #[prost(string, optional, tag = "3")]
    pub category: Option<String>,
    /// The start of the period, in microseconds since 1970.
    #[prost(uint64, tag = "4")]
    pub since: u64,
    /// Its last microsecond.
    #[prost(uint64, tag = "5")]
    pub until: u64,
}

impl WireEvents {
    /// Returns the bounds of their leaves.
    pub fn bounds(&self, tenant: &str) -> RangeInclusive<Leaf> {
        let model = self.model.as_deref();
        let version = self.version.as_deref();
        let selector = Selector::new(model, version, self.category.as_deref());
        selector.bounds(tenant, &(Micros(self.since)..=Micros(self.until)))
    }
}

/// Requests the proof for a report on a period.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PeriodRequest {
    /// The tenant, whose entries the caller's token must be allowed to read.
    #[prost(string, tag = "1")]
    pub tenant: String,
    /// The size of a checkpoint whose entries the answer must account for.
    #[prost(uint64, tag = "2")]
    pub min_size: u64,
    /// The events to list. The tenant's other events of that period are only counted.
    #[prost(message, required, tag = "3")]
    pub events: WireEvents,
    /// The cases whose entries to list.
    #[prost(message, repeated, tag = "4")]
    pub cases: Vec<WireCase>,
    /// The models whose own entries to list.
    #[prost(message, repeated, tag = "5")]
    pub models: Vec<WireModel>,
    /// Whether the proof is for a case file. Its events are then only counted, and the service keeps
    /// its runs for the requests that follow.
    #[prost(bool, tag = "6")]
    pub for_case_file: bool,
    /// In those requests, the `to` of the first response.
    #[prost(uint64, optional, tag = "7")]
    pub to: Option<u64>,
}

/// The entries of a case from one position on.
#[derive(Clone, PartialEq, prost::Message)]
pub struct WireCase {
    /// The decision ID.
    #[prost(string, tag = "1")]
    pub id: String,
    /// The first entry of interest.
    #[prost(uint64, tag = "2")]
    pub from: u64,
}

/// One version of a model, or all of them.
#[derive(Clone, PartialEq, prost::Message)]
pub struct WireModel {
    /// The model's name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// Its version.
    #[prost(string, optional, tag = "2")]
    pub version: Option<String>,
}

/// The proof for a [`PeriodRequest`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct PeriodResponse {
    /// The last entry that the proof accounts for.
    #[prost(uint64, tag = "1")]
    pub to: u64,
    /// One excerpt for each run, in order.
    #[prost(message, repeated, tag = "2")]
    pub runs: Vec<WireExcerpt>,
    /// As in [`ProveResponse`].
    #[prost(message, repeated, tag = "3")]
    pub expiries: Vec<WireRun>,
}

/// An [`Excerpt`], with each list concatenated.
#[derive(Clone, PartialEq, prost::Message)]
pub struct WireExcerpt {
    #[prost(uint64, tag = "1")]
    record: u64,
    #[prost(uint64, repeated, tag = "2")]
    parts: Vec<u64>,
    #[prost(bytes = "vec", tag = "3")]
    leaves: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    hashes: Vec<u8>,
}

impl PeriodRequest {
    /// Returns the bounds of the leaves to prove, each with the first entry of interest.
    pub fn bounds(&self) -> Vec<(Seq, RangeInclusive<Leaf>)> {
        let tenant = &self.tenant;
        let named = |name: &Name, from| (from, Leaf::bounds(tenant, name, &(from..=Seq(u64::MAX))));

        // The neighbours of both ends give the number of leaves between them.
        let period = Micros(self.events.since)..=Micros(self.events.until);
        let all = Selector::new(None, None, None).bounds(tenant, &period);
        let (first, last) = all.into_inner();
        let mut bounds = vec![(Seq(0), first..=first), (Seq(0), last..=last)];
        let selected = self.events.bounds(tenant);
        if self.for_case_file {
            bounds.extend([*selected.start(), *selected.end()].map(|end| (Seq(0), end..=end)));
        } else {
            bounds.push((Seq(0), selected));
        }

        for case in &self.cases {
            bounds.push(named(&Name::decision(&case.id), Seq(case.from)));
        }
        for model in &self.models {
            let name = Name::lifecycle(&model.name, model.version.as_deref());
            bounds.push(named(&name, Seq(0)));
        }
        bounds
    }
}

impl WireExcerpt {
    /// Encodes the excerpt of the run with this record.
    pub fn new(record: Seq, excerpt: &Excerpt) -> Self {
        let parts = excerpt.parts.iter().copied();
        let leaves = excerpt.leaves.iter();
        Self {
            record: record.0,
            parts: parts.flat_map(<[u64; 2]>::from).collect(),
            leaves: leaves.flat_map(|leaf| leaf.to_bytes()).collect(),
            hashes: excerpt.hashes.iter().flat_map(|hash| hash.0).collect(),
        }
    }

    /// Returns the run's record and the excerpt, which is still to be verified.
    pub fn to_excerpt(&self) -> (Seq, Excerpt) {
        let parts = self.parts.as_chunks::<2>().0;
        let leaves = self.leaves.as_chunks::<LEAF_LEN>().0;
        let hashes = self.hashes.as_chunks().0;

        let mut excerpt = Excerpt::default();
        excerpt.parts = parts.iter().copied().map(<(u64, u64)>::from).collect();
        excerpt.leaves = leaves.iter().map(Leaf::from_bytes).collect();
        excerpt.hashes = hashes.iter().copied().map(NodeHash).collect();
        (Seq(self.record), excerpt)
    }
}

/// A [`Name`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct WireName {
    /// The kind of name.
    #[prost(string, tag = "1")]
    pub by: String,
    /// The name's text.
    #[prost(string, tag = "2")]
    pub text: String,
}

/// The proofs.
#[derive(Clone, PartialEq, prost::Message)]
pub struct ProveResponse {
    /// The last entry that the proofs account for.
    #[prost(uint64, tag = "1")]
    pub to: u64,
    /// One proof for each run, in order.
    #[prost(message, repeated, tag = "2")]
    pub runs: Vec<WireRun>,
    /// The proof of the register, over all runs.
    #[prost(message, repeated, tag = "3")]
    pub register: Vec<WireRun>,
    /// The proof of the tenant's expiries, over all runs, if any of them leaves out entries.
    #[prost(message, repeated, tag = "4")]
    pub expiries: Vec<WireRun>,
}

/// A [`RunProof`].
#[derive(Clone, PartialEq, prost::Message)]
pub struct WireRun {
    #[prost(uint64, tag = "1")]
    record: u64,
    #[prost(message, repeated, tag = "2")]
    slices: Vec<WireSlice>,
}

/// A [`Slice`], with each list concatenated.
#[derive(Clone, PartialEq, prost::Message)]
struct WireSlice {
    #[prost(uint64, tag = "1")]
    start: u64,
    #[prost(bytes = "vec", tag = "2")]
    leaves: Vec<u8>,
    #[prost(bytes = "vec", tag = "3")]
    frontier: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    path: Vec<u8>,
}

impl From<&Name> for WireName {
    fn from(name: &Name) -> Self {
        Self {
            by: name.by().as_str().to_owned(),
            text: name.text().to_owned(),
        }
    }
}

impl From<&RunProof> for WireRun {
    fn from(proof: &RunProof) -> Self {
        let hashes = |hashes: &[NodeHash]| hashes.iter().flat_map(|hash| hash.0).collect();
        let slice = |slice: &Slice| WireSlice {
            start: slice.start,
            leaves: slice
                .leaves
                .iter()
                .flat_map(|leaf| leaf.to_bytes())
                .collect(),
            frontier: hashes(&slice.frontier),
            path: hashes(&slice.path),
        };
        Self {
            record: proof.record.0,
            slices: proof.slices.iter().map(slice).collect(),
        }
    }
}

impl From<&WireRun> for RunProof {
    /// Drops bytes that do not fill a leaf or a hash. The proof is verified afterwards.
    fn from(run: &WireRun) -> Self {
        let hashes = |bytes: &[u8]| bytes.as_chunks().0.iter().copied().map(NodeHash).collect();
        let slice = |wire: &WireSlice| {
            let mut slice = Slice::default();
            slice.start = wire.start;
            let leaves = wire.leaves.as_chunks::<LEAF_LEN>().0;
            slice.leaves = leaves.iter().map(Leaf::from_bytes).collect();
            slice.frontier = hashes(&wire.frontier);
            slice.path = hashes(&wire.path);
            slice
        };
        Self::new(Seq(run.record), run.slices.iter().map(slice).collect())
    }
}
