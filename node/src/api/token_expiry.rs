//! Finds the actors whose access is about to end, for the metrics and for `candor doctor`.

use std::collections::BTreeMap;

use candor_ledger::rules::roles::SIGN_IN_PREFIX;
use candor_ledger::time::Micros;
use candor_proto::access_v1::{Token, TokenStatus};

/// The time before an expiry from which it calls for action, and after which it no longer does.
pub const NOTICE_MS: u64 = 7 * 24 * 3_600_000;

/// Returns the time at which each actor's last token expires, by tenant and actor.
///
/// It leaves out the actors that have a token without an expiry, those whose access ended more than
/// [`NOTICE_MS`] ago, and examiners and users of single sign-on, whose access is meant to end.
pub fn by_actor(tokens: &[Token], now: Micros) -> BTreeMap<(String, String), Micros> {
    let mut by_actor = BTreeMap::new();
    for token in tokens {
        let Some(grant) = &token.grant else { continue };
        let has_period = grant.records_from.is_some() || grant.records_to.is_some();
        let is_examiner = has_period || grant.rights == ["entries"];
        let is_sign_in = grant.actor.starts_with(SIGN_IN_PREFIX);
        if token.status() == TokenStatus::Revoked || is_examiner || is_sign_in {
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

#[cfg(test)]
mod tests {
    use candor_proto::access_v1::Grant;

    use super::*;

    #[test]
    fn the_token_of_a_sign_in_expires_without_a_warning() {
        let expires = Micros(3_600_000_000);
        let tokens = ["billing", "sso:anna"].map(|actor| Token {
            grant: Some(Grant {
                tenant: "acme".to_owned(),
                actor: actor.to_owned(),
                expires: Some(candor_proto::timestamp(expires.0)),
                ..Grant::default()
            }),
            ..Token::default()
        });

        let billing = ("acme".to_owned(), "billing".to_owned());
        assert_eq!(
            by_actor(&tokens, Micros(0)),
            BTreeMap::from([(billing, expires)])
        );
    }
}
