//! The methods of documented types that only Candor's own crates need. Each is described where it is
//! defined.

use std::collections::BTreeSet;

use candor_macros::forward_to;
use candor_verify::anchoring::TimestampVerifier;
use candor_verify::entry::Entry;
use candor_verify::ids::{Seq, TreeSize};
use candor_verify::internal::stubs::{Positions, Stub};
use candor_verify::policy::Policy;

use crate::expiry::{Accounting, Declared, Expiring, Expiry};
use crate::replay::Replay;
use crate::replay::parse::ReadEntry;
use crate::rules::EvolveError;
use crate::rules::state::holds::Holds;
use crate::rules::state::keys::Prefix;
use crate::rules::state::{Changes, StoredResult};

#[forward_to(Changes)]
pub trait ChangesExt {
    fn expired(&self) -> &[Positions];
}

#[forward_to(Holds)]
pub trait HoldsExt {
    fn forget(&mut self, expired: &Positions);
    fn protected(&self, tenant: &str) -> BTreeSet<[u8; 32]>;
}

#[forward_to(Prefix)]
pub trait PrefixExt {
    fn by_model_name(tenant: &str, name: Option<&str>) -> Self;
}

#[forward_to(ReadEntry)]
pub trait ReadEntryExt {
    fn stub(&self) -> Option<&Stub>;
}

#[forward_to(Replay<'p>)]
pub trait ReplayExt<'p> {
    fn wanted_expiry(&self) -> Option<&Declared>;
    fn supply_expiry(&mut self, entries: Expiring) -> bool;
    fn open_declaration(&self, seq: Seq) -> Option<&Declared>;
    fn accounting(&self) -> &Accounting;
    fn push_earlier_stub(&mut self, entry: &Entry, stub: &Stub) -> Result<(), EvolveError>;
    fn is_expiry_on(&self) -> bool;
    fn expiries(&self) -> &[Expiry];
    fn unaccounted_stub(&self) -> Option<(Seq, Seq)>;
    fn accept_expiries_before(&mut self, size: TreeSize);
    fn without_tenant_rules(policy: &'p Policy) -> Self;
    fn read_timestamps(
        &mut self,
        verify: TimestampVerifier,
        read_content: impl FnMut(Seq, &str, &[u8; 32]) -> Option<Vec<u8>> + 'p,
    );
}

#[forward_to(StoredResult)]
pub trait StoredResultExt {
    fn written_by(entry: &Entry) -> Option<Self>;
}
