//! The state queries that the node needs in addition to those of the rules.

use candor_ledger::entry::Model;
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::rules::{Key, Prefix, Record, StateView, ViewError};
use candor_ledger::time::Micros;

/// Returns the entry of a state-changing request that is still in the deduplication window.
pub(crate) fn request_entry<V: StateView>(
    view: &V,
    tenant: &str,
    request_id: RequestId,
    actor: &str,
) -> Result<Option<Seq>, ViewError> {
    let key = Key::Request {
        tenant: tenant.to_owned(),
        request_id,
        actor: actor.to_owned(),
    };
    Ok(match view.get(&key)? {
        Some(Record::Request(request)) => Some(request.seq),
        _ => None,
    })
}

/// Returns whether a request is so old that the deduplication window may have dropped it.
pub(crate) fn may_have_forgotten<V: StateView>(
    view: &V,
    tenant: &str,
    request_id: RequestId,
) -> Result<bool, ViewError> {
    let tenant = tenant.to_owned();
    Ok(match view.get(&Key::DedupFloor { tenant })? {
        Some(Record::DedupFloor(window)) => Some(request_id) <= window.floor,
        _ => false,
    })
}

/// Returns the entry that superseded a model, if there is one.
pub(crate) fn model_superseded_by<V: StateView>(
    view: &V,
    tenant: &str,
    model: &Model,
) -> Result<Option<Seq>, ViewError> {
    let key = Key::ModelSuperseded {
        tenant: tenant.to_owned(),
        model: model.clone(),
    };
    Ok(match view.get(&key)? {
        Some(Record::ModelSuperseded(superseded)) => Some(superseded.seq),
        _ => None,
    })
}

/// Returns whether results of a superseded model still await their entries. Until they have them,
/// it cannot be reinstated.
pub(crate) fn is_cascading<V: StateView>(
    view: &V,
    tenant: &str,
    model: &Model,
) -> Result<bool, ViewError> {
    Ok(match model_superseded_by(view, tenant, model)? {
        Some(cause) => view.get(&Key::Cascade { cause })?.is_some(),
        None => false,
    })
}

/// Returns when a tick next has work: immediately after a model was superseded, otherwise at the
/// earliest deadline.
pub(crate) fn next_work<V: StateView>(view: &V) -> Result<Option<Micros>, ViewError> {
    if view.next(&Prefix::cascades(), None)?.is_some() {
        return Ok(Some(Micros(0)));
    }
    Ok(match view.next(&Prefix::deadlines(), None)? {
        Some((Key::Deadline { deadline, .. }, _)) => Some(deadline),
        _ => None,
    })
}
