//! The response cache, backed by the cluster's verified result cache.

mod erasures;
mod scope;
mod single_flight;
mod versions;

use std::time::Duration;

use axum::http::HeaderValue;
use bytes::Bytes;
use candor_client::{
    Attested, ChangeOptions, Client, Error, ErrorCode, Fields, FieldsWithParameters,
    FingerprintFields, GetOptions, Lookup, Provenance, SemanticFields, SetOptions, WaitFor,
    WaitingRecord,
};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Body, Metadata, MissReason, Model, SemanticMatch, Subject};
use candor_ledger::fingerprint::{self, FieldError, Fingerprint};
use candor_ledger::time::Micros;
use candor_records::privacy::encode_name;
use tokio::sync::Semaphore;

use erasures::Erasures;
pub(crate) use scope::scope;
use single_flight::{Leader, SingleFlight};
use versions::Versions;

use crate::config::RouteSettings;

/// The model version in a cache key until the provider has reported one.
pub(crate) const UNPINNED: &str = "unpinned";

/// The timeout for storing a response. Identical calls wait for the store to finish.
const STORE_TIMEOUT: Duration = Duration::from_secs(5);

/// The memory, in KiB, for responses that are being stored. Further responses are not cached.
const STORE_BUDGET_KIB: usize = 32 << 10;

/// The memory, in KiB, that a store is assumed to need beside its response.
const STORE_OVERHEAD_KIB: usize = 32;

/// The number of superseded generations of a version that one store steps over.
const MAX_GENERATION_STEPS: usize = 4;

/// The reason of the gateway's own revocations, which only make room for a new response.
const REFRESH_REASON: &str = "a caller asked for a fresh answer";

/// A cached response, byte for byte as it was stored.
pub(crate) struct CachedResponse {
    pub(crate) media_type: HeaderValue,
    pub(crate) value: Bytes,
    pub(crate) provenance: Provenance,
}

impl CachedResponse {
    fn from_lookup(lookup: Lookup) -> Option<Self> {
        let Lookup::Hit(hit) = lookup else {
            return None;
        };

        let provenance = hit.provenance().clone();
        let media_type = provenance.media_type.split(';').next().unwrap_or_default();
        Some(Self {
            media_type: HeaderValue::try_from(media_type).ok()?,
            value: hit.into_value(),
            provenance,
        })
    }
}

/// The result of a lookup.
pub(crate) enum CacheLookup {
    Hit(Box<CachedResponse>),
    Miss(Box<CacheSlot>),
}

/// The key under which a call's own response is cached.
pub(crate) enum CacheKey {
    Exact(FieldsWithParameters),
    /// A key with the pattern `semantic`, so that similar prompts can read the response too.
    Canonical(FieldsWithParameters),
}

impl CacheKey {
    fn fields_mut(&mut self) -> &mut FingerprintFields {
        let (Self::Exact(key) | Self::Canonical(key)) = self;
        &mut key.fields
    }
}

impl Fields for CacheKey {
    fn to_fingerprint_fields(&self) -> Result<fingerprint::FingerprintFields, FieldError> {
        match self {
            Self::Exact(key) => key.to_fingerprint_fields(),
            Self::Canonical(key) => as_own_canonical(key).to_fingerprint_fields(),
        }
    }

    fn semantic_match(&self) -> Result<Option<SemanticMatch>, FieldError> {
        match self {
            Self::Exact(_) => Ok(None),
            Self::Canonical(key) => as_own_canonical(key).semantic_match(),
        }
    }
}

/// Describes a prompt as its own canonical prompt.
fn as_own_canonical(key: &FieldsWithParameters) -> SemanticFields {
    key.clone().semantic(&key.fields.prompt_hash, "1")
}

/// The cache key of a call, with the state needed to store its response.
pub(crate) struct CacheSlot {
    key: CacheKey,
    /// The key by which identical calls are coalesced.
    flight: Fingerprint,
    /// Identical calls wait until this guard is dropped.
    leader: Option<Leader>,
    /// True if the new response replaces the cached one.
    is_refresh: bool,
    /// The model version under which the lookup missed, and why.
    miss: Option<(String, MissReason)>,
}

/// A response to store in the cache.
pub(crate) struct NewResponse {
    pub(crate) value: Bytes,
    pub(crate) media_type: String,
    /// The model name that the provider reported.
    pub(crate) observed: Option<String>,
    pub(crate) metadata: Metadata,
    /// The decision and the persons whose erasure covers the response.
    pub(crate) owner: WaitingRecord,
    /// The time at which the call began.
    pub(crate) occurred: Micros,
}

/// The cache client, with request coalescing and model version tracking.
pub(crate) struct Cache {
    client: Client,
    erasures: Erasures,
    in_flight: SingleFlight,
    versions: Versions,
    store_budget: Semaphore,
}

impl Cache {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            erasures: Erasures::new(client.clone()),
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
        key: CacheKey,
        max_age: Option<u64>,
    ) -> Result<CacheLookup, Error> {
        // Computed before the version is filled in, which the first call may be about to learn.
        let flight = self.client.fingerprint(&key)?;
        let mut slot = CacheSlot {
            key,
            flight,
            leader: None,
            is_refresh: max_age == Some(0),
            miss: None,
        };
        if slot.is_refresh {
            return Ok(CacheLookup::Miss(Box::new(slot)));
        }

        let mut has_waited = self.in_flight.wait(flight).await;
        loop {
            let key = slot.key.fields_mut();
            if let Some(version) = self.version(route, &key.model_name) {
                key.model_version = version;
            }

            let version = key.model_version.clone();
            let lookup = self.read(route, &slot.key).await?;
            slot.miss = match &lookup {
                Lookup::Miss(miss) => Some((version, miss.reason.clone())),
                Lookup::Hit(_) => None,
            };

            match CachedResponse::from_lookup(lookup) {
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

    /// Returns the version under which the route's responses from `model` are cached, if it is known.
    pub(crate) fn version(&self, route: &RouteSettings, model: &str) -> Option<String> {
        let pinned = route.model_version.clone();
        pinned.or_else(|| self.versions.current(&route.name, model))
    }

    /// Reads the cached response of any age, without waiting for identical calls.
    pub(crate) async fn get(
        &self,
        route: &RouteSettings,
        fields: &(impl Fields + Sync),
    ) -> Result<Option<CachedResponse>, Error> {
        self.read(route, fields)
            .await
            .map(CachedResponse::from_lookup)
    }

    async fn read(
        &self,
        route: &RouteSettings,
        fields: &(impl Fields + Sync),
    ) -> Result<Lookup, Error> {
        // The SDK batches only those lookups that have the default options.
        let lookup = Box::pin(self.client.get(fields, GetOptions::default()));
        let lookup = tokio::time::timeout(route.cache_lookup_timeout(), lookup).await;
        let timed_out = |_| Error::Unavailable {
            last: "the lookup timed out".to_owned(),
        };
        lookup.map_err(timed_out)?
    }

    /// Stores a response. Unless the route pins a version, the key uses the reported one. Returns the
    /// write and that version, or `None` if the response was not stored.
    pub(crate) async fn set(
        &self,
        route: &RouteSettings,
        mut slot: CacheSlot,
        response: NewResponse,
    ) -> Result<Option<(Attested, String)>, Error> {
        let kib = u32::try_from(response.value.len() / 1024 + STORE_OVERHEAD_KIB);
        let Ok(_budget) = self.store_budget.try_acquire_many(kib.unwrap_or(u32::MAX)) else {
            return Ok(None);
        };

        // A refresh leaves the key empty for a moment, in which an identical call must not fill it.
        if slot.is_refresh && slot.leader.is_none() {
            slot.leader = self.in_flight.lead(slot.flight);
        }

        if self
            .erasures
            .cover(&response.owner, response.occurred)
            .await?
        {
            return Ok(None);
        }

        let observed = if route.model_version.is_none() {
            response.observed.as_deref()
        } else {
            None
        };

        // The ledger refuses a superseded version, so each refusal moves on to its next generation.
        let mut steps = 1;
        loop {
            let key = slot.key.fields_mut();
            if let Some(observed) = observed {
                key.model_version = self.versions.name(&key.model_name, observed);
            }

            let model = key.model_name.clone();
            let version = key.model_version.clone();
            if self.is_revoked(&slot, &version).await? {
                return Ok(None);
            }

            let result = self.write(route, &slot, &response).await;
            let observed = match observed {
                Some(observed) if is_refused(&result, "model_superseded") => observed,
                _ => return Ok(result?.map(|written| (written, version))),
            };

            self.versions.retire(&model, observed, &version);
            if steps == MAX_GENERATION_STEPS {
                return result.map(|_| None);
            }
            steps += 1;
        }
    }

    /// Returns whether the key's last response is revoked. The ledger refuses only the same bytes
    /// again, but a provider repeats its text under a new ID.
    async fn is_revoked(&self, slot: &CacheSlot, version: &str) -> Result<bool, Error> {
        // An erasure may have followed a revocation.
        if let Some((looked_up, reason)) = &slot.miss
            && looked_up == version
            && *reason != MissReason::Erased
        {
            return Ok(*reason == MissReason::Revoked);
        }

        let subject = Subject::Fingerprint(self.client.fingerprint(&slot.key)?).to_string();
        let trail = match self.client.auditlog(&subject).await {
            Err(error) if error.error_code() == Some(ErrorCode::UnknownFingerprint) => {
                return Ok(false);
            }
            trail => trail?,
        };
        for recorded in trail.entries.iter().rev() {
            match &recorded.entry.body {
                Body::Revoke(revocation) => return Ok(revocation.reason != REFRESH_REASON),
                Body::Reinstate(_) | Body::Write(_) => break,
                _ => {}
            }
        }
        Ok(false)
    }

    /// Writes a response under the slot's key. Returns `None` if an earlier response stays there.
    async fn write(
        &self,
        route: &RouteSettings,
        slot: &CacheSlot,
        response: &NewResponse,
    ) -> Result<Option<Attested>, Error> {
        let options = SetOptions {
            media_type: Some(response.media_type.clone()),
            told: response.metadata.clone(),
            // Nobody needs the proof before the first hit, which makes the leader seal.
            wait_for: Some(WaitFor::Committed),
            timeout: Some(STORE_TIMEOUT),
        };
        let set = || {
            self.client
                .set(&slot.key, &response.value, route.ttl(), options.clone())
        };

        match set().await {
            Err(Error::Conflict { held, .. }) if slot.is_refresh => {
                self.revoke(self.client.fingerprint(&slot.key)?, &held)
                    .await?;
                set().await.map(Some)
            }
            // On a conflict the first response stays: the model is less deterministic than the
            // caller assumed.
            Err(Error::Conflict { .. }) => Ok(None),
            result => result.map(Some),
        }
    }

    /// Revokes the cached response so that a fresh one can be stored.
    async fn revoke(&self, fingerprint: Fingerprint, value_digest: &str) -> Result<(), Error> {
        let Ok(value_digest) = TaggedDigest::parse(value_digest) else {
            return Ok(());
        };

        let options = ChangeOptions::default();
        self.client
            .revoke(fingerprint, value_digest.bytes, REFRESH_REASON, options)
            .await?;
        Ok(())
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
        let from = model_at(previous);
        let to = model_at(&self.versions.name(model, observed));

        let reason = "the provider answers with another version";
        let result = self
            .client
            .supersede_model(&from, &to, reason, ChangeOptions::default())
            .await
            .map(drop);

        if result.is_ok() || is_refused(&result, "superseded") {
            self.versions.retire(model, previous, previous);
            return Ok(());
        }
        result
    }
}

fn is_refused<T>(result: &Result<T, Error>, code: &str) -> bool {
    matches!(result, Err(Error::Refused { reason, .. }) if reason == code)
}

/// Returns the age of a cached response in seconds.
pub(crate) fn age(provenance: &Provenance) -> u64 {
    let now = candor_runtime::now().as_seconds();
    now.saturating_sub(provenance.written.as_seconds())
}
