//! Verifies the entry that a request created.

use std::sync::Arc;

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::{RequestId, Seq};
use candor_proto::audit_v1::{self as wire, Acknowledgement};

use super::entry::verify_entry;
use crate::error::VerificationError;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, check_equal};
use crate::response::recorded::Recorded;

/// The parts of a request that its entry must repeat.
#[derive(Clone, Debug)]
pub(crate) struct RequestContext<'a> {
    pub(crate) tenant: &'a str,
    pub(crate) subject: &'a Subject,
    pub(crate) request_id: RequestId,
}

/// Checks the entry in a response against the request.
pub(crate) fn verify_own_entry(
    context: &RequestContext<'_>,
    response: Option<&wire::Recorded>,
    checkpoint: Option<&Arc<VerifiedCheckpoint>>,
) -> Result<Recorded, VerificationError> {
    let response = response.ok_or(Unproven::Missing("the entry that the request created"))?;
    let own = verify_entry(response.proof.as_ref(), checkpoint)?;
    compare(context, response, &own.entry)?;

    let claimed = response.acknowledgement();
    if (claimed == Acknowledgement::Sealed) != own.sealed.is_some() {
        let claimed = claimed.as_str_name();
        return Err(Unproven::differs("the acknowledgement", "that of the proof", claimed).into());
    }

    let replayed = response.replayed;
    Ok(Recorded { replayed, ..own })
}

fn compare(
    context: &RequestContext<'_>,
    recorded: &wire::Recorded,
    entry: &Entry,
) -> Result<(), Unproven> {
    check_equal("the entry's seq", Seq(recorded.seq), entry.seq)?;
    check_equal("the entry's tenant", context.tenant, &entry.tenant)?;
    check_equal("the entry's subject", context.subject, &entry.subject)?;
    if entry.request_id == Some(context.request_id) {
        return Ok(());
    }

    let actual = entry
        .request_id
        .map(|id| id.to_string())
        .unwrap_or_default();
    Err(Unproven::differs(
        "the entry's request id",
        context.request_id,
        actual,
    ))
}
