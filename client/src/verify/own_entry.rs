//! The entry that a request made.

use std::sync::Arc;

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::{RequestId, Seq};
use candor_proto::audit_v1::{self as wire, Acknowledgement};

use super::entry::recorded;
use crate::error::Doubt;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, same};
use crate::response::recorded::Recorded;

/// What a request asks, as far as every entry repeats it.
#[derive(Clone, Debug)]
pub(crate) struct Asked<'a> {
    pub(crate) tenant: &'a str,
    pub(crate) subject: &'a Subject,
    pub(crate) request_id: RequestId,
}

/// Checks the entry of a reply against the question.
pub(crate) fn own_entry(
    asked: &Asked<'_>,
    reply: Option<&wire::Recorded>,
    under: Option<&Arc<VerifiedCheckpoint>>,
) -> Result<Recorded, Doubt> {
    let reply = reply.ok_or(Unproven::Missing("the entry that the request made"))?;
    let own = recorded(reply.proof.as_ref(), under)?;
    compare(asked, reply, &own.entry)?;
    let said = reply.acknowledgement();
    if (said == Acknowledgement::Sealed) != own.sealed.is_some() {
        let said = said.as_str_name();
        return Err(Unproven::differs("the acknowledgement", "that of the proof", said).into());
    }
    let replayed = reply.replayed;
    Ok(Recorded { replayed, ..own })
}

fn compare(asked: &Asked<'_>, recorded: &wire::Recorded, entry: &Entry) -> Result<(), Unproven> {
    same("the entry's seq", Seq(recorded.seq), entry.seq)?;
    same("the entry's tenant", asked.tenant, &entry.tenant)?;
    same("the entry's subject", asked.subject, &entry.subject)?;
    if entry.request_id == Some(asked.request_id) {
        return Ok(());
    }
    let got = entry.request_id.map(|id| id.to_string());
    let (want, got) = (asked.request_id, got.unwrap_or_default());
    Err(Unproven::differs("the entry's request id", want, got))
}
