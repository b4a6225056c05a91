//! Looks a call up in the cache: first exactly, then by the meaning of its prompt.

use std::sync::Arc;

use candor_client::{Error, FieldsWithParameters, HARDWARE_UNDISCLOSED};

use crate::cache::{CacheKey, CacheLookup, CachedResponse, UNPINNED, age, scope};
use crate::config::RouteSettings;
use crate::gateway::Gateway;
use crate::proxy::call::{CacheStatus, Call};
use crate::semantic::{MatchAttempt, Matcher};

/// Returns the cached response, or notes in `call` how to store a new one. A failed lookup only
/// bypasses the cache.
pub(super) async fn look_up(gateway: &Gateway, call: &mut Call) -> Option<Box<CachedResponse>> {
    match call.unless_disconnected(try_look_up(gateway, call)).await? {
        Ok((CacheLookup::Hit(cached), attempt)) => {
            call.cache = CacheStatus::Hit;
            call.attempt = attempt;
            return Some(cached);
        }
        Ok((CacheLookup::Miss(slot), attempt)) => {
            call.cache = CacheStatus::Miss;
            call.attempt = attempt;
            call.cache_slot = Some(slot);
        }
        Err(error) => tracing::warn!(problem = %error, "cache lookup failed; bypassing the cache"),
    }
    None
}

async fn try_look_up(
    gateway: &Gateway,
    call: &Call,
) -> Result<(CacheLookup, Option<MatchAttempt>), Error> {
    let settings = &call.route.settings;
    let max_age = call.parsed.max_age;
    let fields = exact_key(call)?;

    let prompt = match &call.route.matcher {
        Some(matcher) => matcher.prompt(
            &gateway.client,
            &call.parsed,
            &call.body,
            &fields,
            &call.persons,
        )?,
        None => None,
    };
    let Some((matcher, prompt)) = call.route.matcher.as_ref().zip(prompt) else {
        let key = CacheKey::Exact(fields);
        return Ok((gateway.cache.look_up(settings, key, max_age).await?, None));
    };

    // One entry serves both kinds of hit, so that one revocation or erasure ends both.
    let key = CacheKey::Canonical(prompt.fields.clone());
    let exact = gateway.cache.look_up(settings, key, max_age).await?;
    if matches!(exact, CacheLookup::Hit(_)) {
        return Ok((exact, None));
    }

    let version = gateway.cache.version(settings, &fields.fields.model_name);
    let mut attempt = matcher.search(&gateway.http, prompt, version).await;
    let similar = read_match(gateway, settings, matcher, &mut attempt, max_age).await?;
    let lookup = match similar {
        Some(cached) => CacheLookup::Hit(Box::new(cached)),
        None => exact,
    };
    Ok((lookup, Some(attempt)))
}

/// Reads the response of the attempt's match, if the route serves matches.
async fn read_match(
    gateway: &Gateway,
    settings: &RouteSettings,
    matcher: &Arc<Matcher>,
    attempt: &mut MatchAttempt,
    max_age: Option<u64>,
) -> Result<Option<CachedResponse>, Error> {
    if !matcher.is_serving() || max_age == Some(0) {
        return Ok(None);
    }
    let Some(key) = attempt.canonical_key() else {
        return Ok(None);
    };

    let cached = gateway.cache.get(settings, &key).await?;
    if cached.is_none() {
        matcher.discard(attempt);
    }

    let cached =
        cached.filter(|cached| max_age.is_none_or(|limit| age(&cached.provenance) <= limit));
    attempt.is_served = cached.is_some();
    Ok(cached)
}

/// Builds the call's exact cache key.
fn exact_key(call: &Call) -> Result<FieldsWithParameters, Error> {
    let settings = &call.route.settings;
    let version = settings.model_version.as_deref().unwrap_or(UNPINNED);
    let hardware = settings
        .hardware_class
        .as_deref()
        .unwrap_or(HARDWARE_UNDISCLOSED);
    let mut fields = call.parsed.cache_fields(&call.body, version, hardware)?;

    let scope = scope(
        &call.route,
        &call.caller.credentials,
        &call.path,
        &call.request,
    );
    fields.parameters = fields.parameters.with_digest_of("candor_scope", &scope);
    if let Some(checksum) = &settings.model_checksum {
        fields.parameters = fields.parameters.with("candor_checksum", checksum.as_str());
    }
    Ok(fields)
}
