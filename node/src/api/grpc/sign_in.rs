//! The right `sign-in`, with which a console acts for the users of an identity provider.
//!
//! It reaches only its own tenant, and there only the actors whose name has a reserved prefix. So it
//! can neither take over an application's name, nor obtain a right over the cluster.

use candor_ledger::rules::Operation;
use candor_ledger::rules::roles::{self, RoleChange, SIGN_IN_PREFIX};
use candor_ledger::time::Micros;

use crate::api::principal::{Principal, Right};
use crate::error::{ApiError, ErrorCode};

/// A console's session lasts 12 hours. The rest lets it reuse a token, and covers clock skew.
const LIFETIME_HOURS_MAX: u64 = 14;

/// The active tokens from sign-ins that one tenant may have, so that it cannot use up the cluster's.
pub(super) const TOKENS_MAX: usize = 1_000;

const RIGHTS: [Right; 4] = [Right::Append, Right::Audit, Right::Entries, Right::Write];

/// Checks a token that is created without the right `admin`.
pub(super) fn authorize_token(
    issuer: &Principal,
    holder: &Principal,
    now: Micros,
) -> Result<(), ApiError> {
    let latest = now.plus_millis(LIFETIME_HOURS_MAX * 3_600_000);
    let limit = if holder.tenant != issuer.tenant {
        "of its own tenant".to_owned()
    } else if !holder.actor.starts_with(SIGN_IN_PREFIX) {
        format!("whose actor starts with `{SIGN_IN_PREFIX}`")
    } else if !holder.rights().all(|right| RIGHTS.contains(&right)) {
        "with the rights `append`, `audit`, `entries` and `write`".to_owned()
    } else if holder.until.is_none_or(|until| until > latest) {
        format!("that expire within {LIFETIME_HOURS_MAX} hours")
    } else {
        return Ok(());
    };

    let message = format!("the right `sign-in` creates only tokens {limit}");
    Err(ApiError::new(ErrorCode::PermissionDenied, message))
}

/// Returns whether an operation changes the role of a user whom the principal may sign in.
pub(super) fn changes_role_of_user(principal: &Principal, operation: &Operation) -> bool {
    let Operation::AddRecord(add) = operation else {
        return false;
    };
    principal.may(Right::SignIn)
        && add.kind == roles::KIND
        && RoleChange::read(&add.record)
            .is_some_and(|change| change.holder.starts_with(SIGN_IN_PREFIX))
}
