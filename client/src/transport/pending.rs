//! Lookups, sets and records as they are sent. They own their data, so that another task can send
//! them.

use std::sync::Arc;

use candor_ledger::entry::{Entry, SemanticMatch, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::RequestId;
use candor_proto::cache_v1 as wire;

use crate::request::item::SetItem;
use crate::request::record::NewRecord;
use crate::response::recorded::Attested;
use crate::transport::register::WriteRequirements;

/// One lookup, with pseudonyms already applied.
#[derive(Clone)]
pub(crate) struct PendingGet {
    pub(crate) fingerprint: Fingerprint,
    pub(crate) semantic: Option<SemanticMatch>,
    pub(crate) subject: Subject,
    /// The result's write entry, if it was verified before.
    pub(crate) cached_write: Option<Arc<Entry>>,
}

/// One output, encrypted.
#[derive(Clone)]
pub(crate) struct PendingSet {
    pub(crate) item: SetItem,
    pub(crate) subject: Subject,
    /// Whether it has conditions, and the nodes take them.
    pub(crate) is_conditional: bool,
    pub(crate) aliases: Vec<wire::Alias>,
}

/// What the node made of one output.
pub(crate) enum Stored {
    /// With the positions of the aliases that have results.
    Written(Box<Attested>, Vec<u32>),
    Alias(wire::AliasMatch),
}

/// A record that is validated and encrypted.
#[derive(Clone)]
pub(crate) struct PreparedRecord {
    pub(crate) record: NewRecord,
    pub(crate) text: String,
    pub(crate) len: usize,
    pub(crate) needs: WriteRequirements,
    /// The ID to send it under, if other attempts have that too.
    pub(crate) request: Option<RequestId>,
}
