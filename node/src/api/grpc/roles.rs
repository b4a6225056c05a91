//! Refuses the records that need one of the tenant's roles, if the caller lacks it.
//!
//! Those are changes of roles and settings, and acts that release or destroy something. An
//! approval, an evaluation or a review is always admitted, because refusing it would hide the event.

use candor_ledger::canonical::{self, Value};
use candor_ledger::internal::revocation;
use candor_ledger::rules::roles::{self, NOW, Role, Roles};
use candor_ledger::rules::{self, HOLD_KIND, Operation, erasure_request, privileged, settings};
use candor_proto::record_v1::RecordItem;

use super::Api;
use super::call::Call;
use super::convert::parse_entry;
use crate::api::access::{BATCH_ADD, ERASE, REINSTATE, REVOKE, SUPERSEDE, SUPERSEDE_MODEL};
use crate::api::principal::Right;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// Returns whether a record may need a role. Records of most kinds are not even parsed.
pub(super) fn needs_role(item: &RecordItem) -> bool {
    if [erasure_request::KIND, HOLD_KIND, revocation::KIND].contains(&item.kind.as_str()) {
        return true;
    }
    if privileged::role(&item.kind, |_| None).is_none() {
        return false;
    }
    let Ok(Value::Object(record)) = canonical::parse(item.record.as_bytes()) else {
        return false;
    };
    let text = |name: &str| record.get(name).and_then(Value::as_str);
    privileged::role(&item.kind, text).is_some()
}

/// Returns the roles of which an invited person needs one, although nobody else does, and the task
/// in words.
fn invited_task(operation: &Operation) -> Option<(&'static [Role], &'static str)> {
    match operation {
        Operation::AddRecord(add) if add.kind == HOLD_KIND => {
            Some((Role::SETTING_HOLDS, "change legal holds"))
        }
        Operation::AddRecord(add) if erasure_request::is_request(&add.subject, &add.kind) => {
            Some((&[Role::Erase], "erase"))
        }
        Operation::AddRecord(add) if add.kind == revocation::KIND => {
            Some((&[Role::Retract], "change cached answers"))
        }
        Operation::Erase(_) => Some((&[Role::Erase], "erase")),
        Operation::Revoke(_)
        | Operation::Reinstate(_)
        | Operation::Supersede(_)
        | Operation::ModelSupersede(_) => Some((&[Role::Retract], "change cached answers")),
        _ => None,
    }
}

fn required_role(operation: &Operation) -> Option<Role> {
    let Operation::AddRecord(add) = operation else {
        return None;
    };
    let text = |name: &str| add.record.get(name).and_then(Value::as_str);
    privileged::role(&add.kind, text)
}

impl<E: Env> Api<E> {
    /// Reads the roles of the caller's tenant.
    pub(super) async fn read_roles(&self, call: &Call) -> Result<Roles, ApiError> {
        // A follower may not know a revocation yet.
        self.cluster.require_ready_leader().await?;
        let tenant = &call.principal.tenant;
        let lifecycle = rules::lifecycle(&*self.ledger.state.read(), tenant, &roles::subject())?;

        let mut roles = Roles::default();
        let mut next = lifecycle.map(|lifecycle| lifecycle.last);
        while let Some(seq) = next {
            let entry = parse_entry(&self.read_entry(call, seq).await?)?;
            roles.add(&entry);
            next = entry.subject_prev;
        }
        Ok(roles)
    }

    /// Requires the role that an operation needs.
    pub(super) fn authorize_role(
        &self,
        call: &Call,
        operation: &Operation,
        roles: &Roles,
    ) -> Result<(), ApiError> {
        let principal = &call.principal;
        let actor = &principal.actor;
        let is_setting =
            matches!(operation, Operation::AddRecord(add) if add.kind == settings::KIND);
        let remedy =
            |role: Role| format!("an administrator can run `candor role grant {role} {actor}`");
        let message = match required_role(operation) {
            // Readers would take them for settings that a restore has repeated.
            _ if is_setting && principal.is_named_like_recovery() => {
                format!("the name `{actor}` is reserved for restores: save settings under another")
            }
            // This role is never open to all, or an application could appoint its own approver.
            Some(role @ Role::Administer) => {
                if principal.may(Right::Admin) || roles.holds(actor, role, NOW) {
                    return Ok(());
                }
                format!(
                    "changing roles or settings requires the role `{role}` or the right `admin`: {}",
                    remedy(role)
                )
            }
            Some(role @ Role::Expire) => {
                if principal.may(Right::Admin) || roles.may_expire(actor) {
                    return Ok(());
                }
                format!("expiry requires the role `{role}`: {}", remedy(role))
            }
            Some(role) if !roles.permits(actor, role, NOW) => {
                format!(
                    "this requires the role `{role}`, which `{actor}` does not hold: {}",
                    remedy(role)
                )
            }
            _ => match invited_task(operation) {
                Some((needed, task)) if !roles.is_invited_for(actor, needed, NOW) => format!(
                    "`{actor}` was not invited to {task}: an administrator can allow that on the \
                     console's page People"
                ),
                _ => return Ok(()),
            },
        };

        let error = ApiError::new(ErrorCode::PermissionDenied, message);
        let method = match operation {
            Operation::Erase(_) => ERASE,
            Operation::Revoke(_) => REVOKE,
            Operation::Reinstate(_) => REINSTATE,
            Operation::Supersede(_) => SUPERSEDE,
            Operation::ModelSupersede(_) => SUPERSEDE_MODEL,
            _ => BATCH_ADD,
        };
        self.record_denial(method, Some(principal), &error);
        Err(error)
    }
}
