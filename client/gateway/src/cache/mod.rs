//! The response cache, backed by the cluster's verified result cache.

mod single_flight;

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::http::HeaderValue;
use bytes::Bytes;
use candor_client::{
    ChangeOptions, Client, Error, FieldsWithParameters, GetOptions, Lookup, Provenance, SetOptions,
};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Metadata, Model};
use candor_ledger::fingerprint::Fingerprint;

use crate::cache::single_flight::{Leader, SingleFlight};
use crate::config::Route;

/// The longest time that a cache lookup may delay a call.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for storing a response. Identical calls wait for the store to finish.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// A cached response, byte for byte as it was stored.
pub(crate) struct CachedResponse {
    pub(crate) media_type: HeaderValue,
    pub(crate) value: Bytes,
    pub(crate) provenance: Provenance,
}

/// The cache key of a call, with the state needed to store its response.
pub(crate) struct CacheSlot {
    fields: FieldsWithParameters,
    /// Identical calls wait until this guard is dropped.
    leader: Option<Leader>,
    /// True if the new response replaces the cached one.
    is_refresh: bool,
}

/// A response to store in the cache.
pub(crate) struct NewResponse<'a> {
    pub(crate) value: &'a [u8],
    pub(crate) media_type: &'a str,
    /// The model name that the provider reported.
    pub(crate) observed: Option<String>,
    pub(crate) metadata: Metadata,
}

/// The cache client, with request coalescing and model version tracking.
pub(crate) struct Cache {
    client: Client,
    in_flight: SingleFlight,
    /// The last model version that each provider reported, by route and requested model.
    versions: Mutex<HashMap<(String, String), String>>,
}

impl Cache {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            client,
            in_flight: SingleFlight::default(),
            versions: Mutex::default(),
        }
    }

    /// Returns the slot in which to store a new response, and the cached response if one is
    /// verified and no older than `max_age`.
    ///
    /// Of several identical concurrent calls, the first looks up at once and the others wait for
    /// it.
    pub(crate) async fn look_up(
        &self,
        route: &Route,
        mut fields: FieldsWithParameters,
        max_age: Option<u64>,
    ) -> Result<(CacheSlot, Option<CachedResponse>), Error> {
        // A caller that requests a fresh response neither waits for others nor reads the cache.
        let wants_fresh = max_age == Some(0);
        let leader = if wants_fresh {
            None
        } else {
            self.in_flight.join(self.client.fingerprint(&fields)?).await
        };
        // Read the version after waiting, because the leader may have just learned it.
        if route.model_version.is_none()
            && let Some(version) = self.version(route, &fields.fields.model_name)
        {
            fields.fields.model_version = version;
        }
        let hit = if wants_fresh {
            None
        } else {
            self.get(&fields).await?
        };
        let was_hit = hit.is_some();
        let cached =
            hit.filter(|cached| max_age.is_none_or(|limit| age(&cached.provenance) <= limit));
        let is_refresh = wants_fresh || (was_hit && cached.is_none());
        let slot = CacheSlot {
            fields,
            leader,
            is_refresh,
        };
        Ok((slot, cached))
    }

    /// Returns the version that the provider last reported for `model`.
    fn version(&self, route: &Route, model: &str) -> Option<String> {
        let versions = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        versions
            .get(&(route.name.clone(), model.to_owned()))
            .cloned()
    }

    async fn get(&self, fields: &FieldsWithParameters) -> Result<Option<CachedResponse>, Error> {
        let options = GetOptions {
            timeout: Some(LOOKUP_TIMEOUT),
            ..GetOptions::default()
        };
        let Lookup::Hit(hit) = self.client.get(fields, options).await? else {
            return Ok(None);
        };
        let provenance = hit.provenance().clone();
        let media_type = provenance.media_type.split(';').next().unwrap_or_default();
        let Ok(media_type) = HeaderValue::try_from(media_type) else {
            return Ok(None);
        };
        Ok(Some(CachedResponse {
            media_type,
            value: hit.into_value(),
            provenance,
        }))
    }

    /// Stores a response. Unless the route pins a version, the key uses the reported one.
    pub(crate) async fn set(
        &self,
        route: &Route,
        slot: CacheSlot,
        response: NewResponse<'_>,
    ) -> Result<(), Error> {
        let CacheSlot {
            mut fields,
            leader: _leader,
            is_refresh,
        } = slot;
        if route.model_version.is_none()
            && let Some(observed) = response.observed
        {
            let is_newest = self.observe(route, &fields.fields.model_name, &observed);
            if !is_newest.await? {
                return Ok(());
            }
            fields.fields.model_version = observed;
        }
        let options = SetOptions {
            media_type: Some(response.media_type.to_owned()),
            told: response.metadata,
            timeout: Some(STORE_TIMEOUT),
            ..SetOptions::default()
        };
        let set = || {
            self.client
                .set(&fields, response.value, route.ttl(), options.clone())
        };
        match set().await {
            Err(Error::Conflict { held, .. }) if is_refresh => {
                self.revoke(self.client.fingerprint(&fields)?, &held)
                    .await?;
                set().await.map(drop)
            }
            // On a conflict the first response stays: the model is less deterministic than the
            // caller assumed.
            Ok(_) | Err(Error::Conflict { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Revokes the cached response so that a fresh one can be stored.
    async fn revoke(&self, fingerprint: Fingerprint, held: &str) -> Result<(), Error> {
        let Ok(held) = TaggedDigest::parse(held) else {
            return Ok(());
        };
        let options = ChangeOptions::default();
        let reason = "a caller asked for a fresh answer";
        let revoked = self.client.revoke(fingerprint, held.bytes, reason, options);
        revoked.await.map(drop)
    }

    /// Notes the reported version of `model`. If it changed, supersedes the previous version, which
    /// invalidates the responses cached for it.
    ///
    /// Returns `false` if `observed` is itself already superseded, which happens while a provider
    /// rolls out a new version.
    async fn observe(&self, route: &Route, model: &str, observed: &str) -> Result<bool, Error> {
        let key = (route.name.clone(), model.to_owned());
        let remember = |version: &str| {
            let mut versions = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
            versions.insert(key.clone(), version.to_owned())
        };
        let Some(previous) = remember(observed).filter(|previous| previous != observed) else {
            return Ok(true);
        };
        let model_at = |version: &str| Model {
            name: model.to_owned(),
            version: version.to_owned(),
        };
        let (from, to) = (model_at(&previous), model_at(observed));
        let reason = "the provider answers with another version";
        let options = ChangeOptions::default();
        match self
            .client
            .supersede_model(&from, &to, reason, options)
            .await
        {
            // Supersession is permanent, so lookups under this version miss and go upstream.
            Err(Error::Refused { reason, .. }) if reason == "successor_circular" => Ok(false),
            Ok(_) | Err(Error::Refused { .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }
}

/// Returns the age of a cached response in seconds.
pub(crate) fn age(provenance: &Provenance) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_or(0, |now| now.as_secs());
    now.saturating_sub(provenance.written.as_seconds())
}
