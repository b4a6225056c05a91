//! The response cache, backed by the cluster's verified result cache.

mod scope;
mod single_flight;
mod versions;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::http::HeaderValue;
use bytes::Bytes;
use candor_client::{
    ChangeOptions, Client, Error, FieldsWithParameters, GetOptions, Lookup, Provenance, SetOptions,
};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Metadata, Model};
use candor_ledger::fingerprint::Fingerprint;
use candor_records::privacy::encode_name;
use tokio::sync::Semaphore;

pub(crate) use scope::scope;
use single_flight::{Leader, SingleFlight};
use versions::Versions;

use crate::config::RouteSettings;

/// The model version in a cache key until the provider has reported one.
pub(crate) const UNPINNED: &str = "unpinned";

/// The longest time that a cache lookup may delay a call.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// The timeout for storing a response. Identical calls wait for the store to finish.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// The memory, in KiB, for responses that are being stored. Further responses are not cached.
const STORE_BUDGET_KIB: usize = 32 << 10;

/// The memory, in KiB, that a store is assumed to need beside its response.
const STORE_OVERHEAD_KIB: usize = 32;

/// The number of superseded generations of a version that one store steps over.
const MAX_GENERATION_STEPS: usize = 4;

/// A cached response, byte for byte as it was stored.
pub(crate) struct CachedResponse {
    pub(crate) media_type: HeaderValue,
    pub(crate) value: Bytes,
    pub(crate) provenance: Provenance,
}

/// The result of a lookup.
pub(crate) enum CacheLookup {
    Hit(Box<CachedResponse>),
    Miss(Box<CacheSlot>),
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
pub(crate) struct NewResponse {
    pub(crate) value: Bytes,
    pub(crate) media_type: String,
    /// The model name that the provider reported.
    pub(crate) observed: Option<String>,
    pub(crate) metadata: Metadata,
}

/// The cache client, with request coalescing and model version tracking.
pub(crate) struct Cache {
    client: Client,
    in_flight: SingleFlight,
    versions: Versions,
    store_budget: Semaphore,
}

impl Cache {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            client,
            in_flight: SingleFlight::default(),
            versions: Versions::default(),
            store_budget: Semaphore::new(STORE_BUDGET_KIB),
        }
    }

    /// Returns the cached response if one is verified and no older than `max_age`, or else the slot
    /// in which to store a new one.
    ///
    /// Of several identical calls that miss, the first gets its slot at once. The others wait for
    /// its response to be stored, and then look again.
    pub(crate) async fn look_up(
        &self,
        route: &RouteSettings,
        fields: FieldsWithParameters,
        max_age: Option<u64>,
    ) -> Result<CacheLookup, Error> {
        let mut slot = CacheSlot {
            fields,
            leader: None,
            is_refresh: max_age == Some(0),
        };
        if slot.is_refresh {
            return Ok(CacheLookup::Miss(Box::new(slot)));
        }
        // Computed before the version is filled in, which the first call may be about to learn.
        let flight = self.client.fingerprint(&slot.fields)?;
        let mut has_waited = self.in_flight.wait(flight).await;
        loop {
            let key = &mut slot.fields.fields;
            if route.model_version.is_none()
                && let Some(version) = self.versions.current(&route.name, &key.model_name)
            {
                key.model_version = version;
            }
            match self.get(&slot.fields).await? {
                Some(cached) if max_age.is_none_or(|limit| age(&cached.provenance) <= limit) => {
                    return Ok(CacheLookup::Hit(Box::new(cached)));
                }
                stale => slot.is_refresh = stale.is_some(),
            }
            slot.leader = self.in_flight.lead(flight);
            // Wait only once: calls whose responses cannot be cached would run one after another.
            if slot.leader.is_some() || has_waited {
                return Ok(CacheLookup::Miss(Box::new(slot)));
            }
            self.in_flight.wait(flight).await;
            has_waited = true;
        }
    }

    async fn get(&self, fields: &FieldsWithParameters) -> Result<Option<CachedResponse>, Error> {
        // The SDK batches only those lookups that have the default options.
        let lookup = Box::pin(self.client.get(fields, GetOptions::default()));
        let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await;
        let timed_out = |_| Error::Unavailable {
            last: "the lookup timed out".to_owned(),
        };
        let Lookup::Hit(hit) = lookup.map_err(timed_out)?? else {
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
        route: &RouteSettings,
        mut slot: CacheSlot,
        response: NewResponse,
    ) -> Result<(), Error> {
        let kib = u32::try_from(response.value.len() / 1024 + STORE_OVERHEAD_KIB);
        let Ok(_budget) = self.store_budget.try_acquire_many(kib.unwrap_or(u32::MAX)) else {
            return Ok(());
        };
        let observed = response.observed.as_deref();
        let Some(observed) = observed.filter(|_| route.model_version.is_none()) else {
            return self.write(route, &slot, &response).await;
        };
        let model = slot.fields.fields.model_name.clone();
        let mut result = Ok(());
        for _ in 0..MAX_GENERATION_STEPS {
            let name = self.versions.name(&model, observed);
            slot.fields.fields.model_version.clone_from(&name);
            result = self.write(route, &slot, &response).await;
            if !is_refused(&result, "model_superseded") {
                break;
            }
            self.versions.retire(&model, observed, &name);
        }
        result
    }

    async fn write(
        &self,
        route: &RouteSettings,
        slot: &CacheSlot,
        response: &NewResponse,
    ) -> Result<(), Error> {
        let options = SetOptions {
            media_type: Some(response.media_type.clone()),
            told: response.metadata.clone(),
            timeout: Some(STORE_TIMEOUT),
            ..SetOptions::default()
        };
        let set = || {
            self.client
                .set(&slot.fields, &response.value, route.ttl(), options.clone())
        };
        match set().await {
            Err(Error::Conflict { held, .. }) if slot.is_refresh => {
                self.revoke(self.client.fingerprint(&slot.fields)?, &held)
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

    /// Makes later lookups use the version that the provider reported for `model`. Returns the
    /// version that it replaces, if that has to be superseded.
    pub(crate) fn observe(
        &self,
        route: &RouteSettings,
        model: &str,
        observed: &str,
    ) -> Option<String> {
        if route.model_version.is_some() {
            return None;
        }
        self.versions.observe(&route.name, model, observed)
    }

    /// Invalidates the responses of a previous version, for all gateways.
    pub(crate) async fn supersede(
        &self,
        model: &str,
        previous: &str,
        observed: &str,
    ) -> Result<(), Error> {
        let model_at = |version: &str| Model {
            name: encode_name(model),
            version: encode_name(version),
        };
        let (from, to) = (
            model_at(previous),
            model_at(&self.versions.name(model, observed)),
        );
        let reason = "the provider answers with another version";
        let superseded = self
            .client
            .supersede_model(&from, &to, reason, ChangeOptions::default());
        let result = superseded.await.map(drop);
        if result.is_ok() || is_refused(&result, "superseded") {
            self.versions.retire(model, previous, previous);
            return Ok(());
        }
        result
    }
}

fn is_refused(result: &Result<(), Error>, code: &str) -> bool {
    matches!(result, Err(Error::Refused { reason, .. }) if reason == code)
}

/// Returns the age of a cached response in seconds.
pub(crate) fn age(provenance: &Provenance) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_or(0, |now| now.as_secs());
    now.saturating_sub(provenance.written.as_seconds())
}
