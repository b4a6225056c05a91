//! Looks a call up in the cache: first exactly, then by the meaning of its prompt.

use std::sync::Arc;

use candor_client::internal::{AnswerIds, ParametersExt as _};
use candor_client::{Error, FieldsWithParameters, HARDWARE_UNDISCLOSED, Lookup};
use candor_ledger::entry::MissReason;
use candor_ledger::internal::revocation::LABEL_MEMBERS;

use crate::cache::{
    CacheKey, CacheLookup, CacheRequest, CachedResponse, Target, UNPINNED, age, scope,
};
use crate::config::{CacheSessions, RouteSettings};
use crate::gateway::Gateway;
use crate::providers::NO_STORE;
use crate::proxy::call::{CacheStatus, Call, Outcome, Status};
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

    let sent = Target::new(&call.path, &call.request);
    let plain = call.parsed.is_stream().then(|| sent.without_stream());
    let plain = plain.filter(|plain| *plain != sent);
    let mut fields = exact_key(gateway, call, plain.as_ref().unwrap_or(&sent))?;
    let mut former = Vec::new();
    if plain.is_some() {
        former.push(exact_key(gateway, call, &sent)?);
    }
    if call.parsed.has_metadata_labels()
        && gateway.config.cache_sessions(settings) == CacheSessions::Shared
    {
        former.push(fields.clone());
        fields = call.parsed.without_metadata_labels(fields);
    }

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
    let request = |key, former_keys| CacheRequest {
        key,
        former_keys,
        max_age,
        is_stream: call.parsed.is_stream(),
    };
    let Some((matcher, prompt)) = call.route.matcher.as_ref().zip(prompt) else {
        let request = request(
            CacheKey::Exact(fields),
            former.into_iter().map(CacheKey::Exact).collect(),
        );
        return Ok((gateway.cache.look_up(settings, request).await?, None));
    };

    // One entry serves both kinds of hit, so that one revocation or erasure ends both.
    let key = CacheKey::Canonical(prompt.fields.clone());
    let former = former
        .into_iter()
        .map(|former| CacheKey::Canonical(matcher.with_settings(former)));
    let exact = gateway
        .cache
        .look_up(settings, request(key, former.collect()))
        .await?;
    match &exact {
        // A similar prompt's response may have the very words that were revoked.
        CacheLookup::Miss(slot) if !slot.is_revoked => {}
        _ => return Ok((exact, None)),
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

    let lookup = gateway.cache.read(settings, &key).await?;
    if let Lookup::Miss(miss) = &lookup {
        matcher.discard(attempt, miss.reason == MissReason::Revoked);
    }

    let cached = CachedResponse::from_lookup(lookup);
    let cached =
        cached.filter(|cached| max_age.is_none_or(|limit| age(&cached.provenance) <= limit));
    attempt.is_served = cached.is_some();
    Ok(cached)
}

/// Returns the IDs by which a call that a model answered is found among an answer's recipients. A
/// call that skipped the lookup has them too.
pub(super) fn answer_ids(gateway: &Gateway, call: &Call, outcome: &Outcome) -> Option<AnswerIds> {
    let is_cacheable = matches!(call.parsed.bypass_reason, None | Some(NO_STORE));
    let is_fresh = outcome.status == Status::Ok && outcome.cached.is_none();
    if !is_cacheable || !is_fresh || call.semantic_role.is_some() || outcome.body.is_truncated() {
        return None;
    }

    let key = exact_key(gateway, call, &Target::new(&call.path, &call.request)).ok()?;
    AnswerIds::of(
        &gateway.client,
        &key,
        &outcome.media_type,
        outcome.body.bytes(),
    )
    .ok()?
}

/// Builds the call's exact cache key.
fn exact_key(
    gateway: &Gateway,
    call: &Call,
    target: &Target<'_>,
) -> Result<FieldsWithParameters, Error> {
    let settings = &call.route.settings;
    let version = settings.model_version.as_deref().unwrap_or(UNPINNED);
    let hardware = settings
        .hardware_class
        .as_deref()
        .unwrap_or(HARDWARE_UNDISCLOSED);
    let mut fields = call
        .parsed
        .cache_fields(&target.path, &call.body, version, hardware)?;

    let sessions = gateway.config.cache_sessions(settings);
    if sessions == CacheSessions::Shared {
        let parameters = &mut fields.parameters;
        parameters.retain(|name| !LABEL_MEMBERS.contains(&name));
    }

    let caller = &call.caller.credentials;
    let scope = scope(&call.route, caller, target, &call.request, sessions);
    fields.parameters = fields.parameters.with_digest_of("candor_scope", &scope);
    if let Some(checksum) = &settings.model_checksum {
        fields.parameters = fields.parameters.with("candor_checksum", checksum.as_str());
    }
    Ok(fields)
}
