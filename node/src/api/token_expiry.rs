//! Finds the actors whose access is about to end, for the metrics and for `candor doctor`.

use std::collections::BTreeMap;

use candor_ledger::time::Micros;
use candor_proto::access_v1::{Token, TokenStatus};

/// The time before an expiry from which it calls for action, and after which it no longer does.
pub const NOTICE_MS: u64 = 7 * 24 * 3_600_000;

/// Returns the time at which each actor's last token expires, by tenant and actor.
///
/// It leaves out the actors that have a token without an expiry, those whose access ended more than
/// [`NOTICE_MS`] ago, and examiners, whose access is meant to end.
pub fn by_actor(tokens: &[Token], now: Micros) -> BTreeMap<(String, String), Micros> {
    let mut by_actor = BTreeMap::new();
    for token in tokens {
        let Some(grant) = &token.grant else { continue };
        let has_period = grant.records_from.is_some() || grant.records_to.is_some();
        if token.status() == TokenStatus::Revoked || has_period || grant.rights == ["entries"] {
            continue;
        }

        let expires = grant.expires.as_ref().and_then(candor_proto::unix_us);
        let expires = expires.map_or(Micros::MAX, Micros);
        let actor = (grant.tenant.clone(), grant.actor.clone());
        let latest = by_actor.entry(actor).or_insert(expires);
        *latest = expires.max(*latest);
    }

    by_actor.retain(|_, expires| *expires != Micros::MAX && expires.plus_millis(NOTICE_MS) > now);
    by_actor
}
