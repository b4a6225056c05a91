//! Events that a node records about its cluster. They are ordinary records of a reserved tenant, so
//! every release that supports records can store, prove and audit them.

use std::collections::BTreeMap;

use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::Subject;
use candor_ledger::ids::{NodeId, RequestId};
use candor_ledger::internal::{ObjectExt as _, ValueExt as _};
use candor_ledger::rules::{AddRecord, Operation};

use crate::env::Env;

/// The tenant of all events. Its tokens may only read.
pub const TENANT: &str = "_cluster";
/// The kind of their records.
pub const KIND: &str = "cluster_event";
/// Their schema, in `ledger/schemas`.
pub const SCHEMA: &str = "candor.cluster_event/1";
/// The event that revokes a token on all nodes.
pub(crate) const TOKEN_REVOKED: &str = "token_revoked";
/// The event that a restored node records.
pub(crate) const RESTORE: &str = "restore";

/// One event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The record's subject.
    pub subject: Subject,
    /// The record's fields.
    pub record: Object,
}

impl Event {
    /// Creates an event whose subject is its name.
    pub fn new(name: &str, node: NodeId) -> Self {
        Self {
            subject: Subject::Decision(name.to_owned()),
            record: Object::from([("event", name.into()), ("node", Value::number(node.0))]),
        }
    }

    /// Adds a field, if it has a value.
    #[must_use]
    pub fn with(mut self, field: &'static str, value: Option<impl Into<Value>>) -> Self {
        self.record = self.record.with(field, value.map(Into::into));
        self
    }

    /// Converts the event into the operation that records it.
    pub(crate) fn into_operation(self) -> Operation {
        Operation::AddRecord(Box::new(AddRecord {
            subject: self.subject,
            kind: KIND.to_owned(),
            schema: SCHEMA.to_owned(),
            record: self.record,
            content: BTreeMap::new(),
        }))
    }
}

/// Returns the subject whose existence in the reserved tenant marks a token as revoked.
pub fn revocation_of(token_id: &str) -> Subject {
    Subject::Decision(format!("revoked-{token_id}"))
}

/// Returns the subject whose lifecycle has the changes to tenants and tokens that were made by
/// command.
pub(crate) fn directory() -> Subject {
    Subject::Decision("access".to_owned())
}

/// Returns the subject whose lifecycle has the restores.
pub(crate) fn restores() -> Subject {
    Subject::Decision(RESTORE.to_owned())
}

/// Generates an ID for a request that the node itself makes.
pub fn request_id(env: &impl Env) -> RequestId {
    let mut random = [0; 10];
    env.fill_random(&mut random);
    let id = uuid::Builder::from_unix_timestamp_millis(env.wall().as_millis(), &random);
    RequestId::from_bytes(id.into_uuid().into_bytes()).expect("invariant: it is a UUIDv7")
}
