//! The response cache, backed by the cluster's verified result cache.

mod erasures;
mod scope;
mod versions;

use std::time::Duration;

use axum::http::HeaderValue;
use bytes::Bytes;
use candor_client::internal::{ClientExt as _, Flight, Flights, GATEWAY_REASON, SetItemExt as _};
use candor_client::{
    Attested, ChangeOptions, Client, Error, Fields, FieldsWithParameters, FingerprintFields,
    GetOptions, Lookup, Provenance, SemanticFields, SetItem, SetOptions, WaitFor, WaitingRecord,
};
use candor_ledger::entry::{Metadata, MissReason, Model, SemanticMatch};
use candor_ledger::fingerprint::{self, FieldError, Fingerprint};
use candor_ledger::time::Micros;
use tokio::sync::Semaphore;

use erasures::Erasures;
pub(crate) use scope::{Target, scope};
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

/// A cached response, byte for byte as it was stored.
pub(crate) struct CachedResponse {
    pub(crate) media_type: HeaderValue,
    pub(crate) value: Bytes,
    pub(crate) provenance: Provenance,
}

impl CachedResponse {
    pub(crate) fn from_lookup(lookup: Lookup) -> Option<Self> {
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
#[derive(Clone)]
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

/// What a call asks of the cache.
pub(crate) struct CacheRequest {
    pub(crate) key: CacheKey,
    /// The other keys that earlier releases gave the call. Their revocations hold.
    pub(crate) former_keys: Vec<CacheKey>,
    /// The age in seconds above which a cached response is replaced.
    pub(crate) max_age: Option<u64>,
    pub(crate) is_stream: bool,
}

/// The cache key of a call, with the state needed to store its response.
pub(crate) struct CacheSlot {
    request: CacheRequest,
    /// The key by which identical calls are coalesced.
    flight_key: Fingerprint,
    /// If this call leads, identical ones wait until it is dropped.
    flight: Option<Flight>,
    /// True if the new response replaces the cached one.
    is_refresh: bool,
    /// True if the lookup found the key's last response revoked.
    pub(crate) is_revoked: bool,
}

impl CacheSlot {
    fn set_version(&mut self, version: &str) {
        let request = &mut self.request;
        for key in request.former_keys.iter_mut().chain([&mut request.key]) {
            version.clone_into(&mut key.fields_mut().model_version);
        }
    }

    fn model(&self) -> Model {
        let (CacheKey::Exact(key) | CacheKey::Canonical(key)) = &self.request.key;
        Model {
            name: key.fields.model_name.clone(),
            version: key.fields.model_version.clone(),
        }
    }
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
    /// The results of similar prompts with the same words, and those words' own ID, whose revocation keeps it out of the cache.
    pub(crate) same_words: Vec<Fingerprint>,
}

/// The cache client, with request coalescing and model version tracking.
pub(crate) struct Cache {
    client: Client,
    erasures: Erasures,
    flights: Flights,
    versions: Versions,
    store_budget: Semaphore,
}

impl Cache {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            erasures: Erasures::new(client.clone()),
            client,
            flights: Flights::default(),
            versions: Versions::default(),
            store_budget: Semaphore::new(STORE_BUDGET_KIB),
        }
    }

    /// Returns the cached response if one is verified and young enough, or else the slot in which to
    /// store a new one.
    ///
    /// Of several identical calls that miss, the first gets its slot at once. The others wait for
    /// its response to be stored, and then look again. A stream waits only for a store that has
    /// begun, because its caller expects the first words long before the last.
    pub(crate) async fn look_up(
        &self,
        route: &RouteSettings,
        request: CacheRequest,
    ) -> Result<CacheLookup, Error> {
        // Computed before the version is filled in, which the first call may be about to learn.
        let flight_key = self.client.fingerprint(&request.key)?;
        let max_age = request.max_age;
        let mut slot = Box::new(CacheSlot {
            request,
            flight_key,
            flight: None,
            is_refresh: max_age == Some(0),
            is_revoked: false,
        });
        if slot.is_refresh {
            return Ok(CacheLookup::Miss(slot));
        }

        let mut flight = self.flights.join(&self.client, flight_key, 1);
        loop {
            flight.wait().await;
            if let Some(version) = self.version(route, &slot.model().name) {
                slot.set_version(&version);
            }

            let lookup = self.read(route, &slot.request.key).await?;
            slot.is_revoked =
                matches!(&lookup, Lookup::Miss(miss) if miss.reason == MissReason::Revoked);
            match CachedResponse::from_lookup(lookup) {
                Some(cached) if max_age.is_none_or(|limit| age(&cached.provenance) <= limit) => {
                    return Ok(CacheLookup::Hit(Box::new(cached)));
                }
                stale => slot.is_refresh = stale.is_some(),
            }

            // The model may well repeat revoked words, and nobody should wait for those.
            if slot.request.is_stream || slot.is_revoked {
                return Ok(CacheLookup::Miss(slot));
            }
            if flight.take_turn() {
                slot.flight = Some(flight);
                return Ok(CacheLookup::Miss(slot));
            }
        }
    }

    /// Makes identical calls wait until the slot's response is stored, unless they wait for another.
    pub(crate) fn begin_store(&self, slot: &mut CacheSlot) {
        let flight = slot
            .flight
            .get_or_insert_with(|| self.flights.join(&self.client, slot.flight_key, 0));
        flight.take_turn();
    }

    /// Returns the fingerprint under which a response that reports `observed` is to be stored.
    pub(crate) fn fingerprint(
        &self,
        route: &RouteSettings,
        slot: &mut CacheSlot,
        observed: Option<&str>,
    ) -> Option<Fingerprint> {
        self.use_reported_version(route, slot, observed);
        self.client.fingerprint(&slot.request.key).ok()
    }

    /// Puts the reported version into the key and returns it, unless the route pins one.
    fn use_reported_version<'o>(
        &self,
        route: &RouteSettings,
        slot: &mut CacheSlot,
        observed: Option<&'o str>,
    ) -> Option<&'o str> {
        if route.model_version.is_some() {
            return None;
        }

        let observed = observed?;
        slot.set_version(&self.versions.name(&slot.model().name, observed));
        Some(observed)
    }

    /// Returns the version under which the route's responses from `model` are cached, if it is known.
    pub(crate) fn version(&self, route: &RouteSettings, model: &str) -> Option<String> {
        let pinned = route.model_version.clone();
        pinned.or_else(|| self.versions.current(&route.name, model))
    }

    /// Reads the cached response of any age, without waiting for identical calls.
    pub(crate) async fn read(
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

        if self
            .erasures
            .cover(&response.owner, response.occurred)
            .await?
        {
            return Ok(None);
        }

        // The ledger refuses a retired version, so each refusal moves on to its next generation.
        for _ in 0..MAX_GENERATION_STEPS {
            let observed = response.observed.as_deref();
            let observed = self.use_reported_version(route, &mut slot, observed);
            let model = slot.model();

            let reason = match self.write(route, &slot, &response).await {
                Ok(written) => return Ok(Some((written, model.version))),
                // The first response stays: the model is less deterministic than the caller assumed.
                Err(Error::Conflict { .. }) => break,
                Err(Error::Refused { reason, .. }) => reason,
                Err(error) => return Err(error),
            };

            match observed {
                Some(observed)
                    if reason == "model_superseded" && self.may_resume(&model).await? =>
                {
                    self.versions.retire(&model.name, observed, &model.version);
                }
                _ => break,
            }
        }
        Ok(None)
    }

    async fn write(
        &self,
        route: &RouteSettings,
        slot: &CacheSlot,
        response: &NewResponse,
    ) -> Result<Attested, Error> {
        let options = SetOptions {
            media_type: Some(response.media_type.clone()),
            told: response.metadata.clone(),
            // Nobody needs the proof before the first hit, which makes the leader seal.
            wait_for: Some(WaitFor::Committed),
            timeout: Some(STORE_TIMEOUT),
        };

        let request = &slot.request;
        let mut item = SetItem::new(&request.key, &response.value, route.ttl())?
            .with_options(options)
            .with_refresh(slot.is_refresh)
            .unless_any_revoked(response.same_words.clone());
        for key in request.former_keys.iter().chain([&request.key]) {
            item = item.unless_revoked(key)?;

            // A revocation outlasts a provider's change to another version and back.
            let mut key = key.clone();
            let observed = response.observed.as_deref().unwrap_or_default();
            for name in self.versions.earlier_names(&slot.model().name, observed) {
                key.fields_mut().model_version = name;
                item = item.unless_revoked(&key)?;
            }
        }
        self.client.store(item).await
    }

    /// Returns whether a gateway has retired the version. What a person has retired stays so.
    async fn may_resume(&self, model: &Model) -> Result<bool, Error> {
        let changes = self.client.model_changes(model).await?;
        Ok(changes
            .last()
            .is_some_and(|last| last.reason == GATEWAY_REASON))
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
            name: model.to_owned(),
            version: version.to_owned(),
        };
        let from = model_at(previous);
        let to = model_at(&self.versions.name(model, observed));

        let options = ChangeOptions::default();
        let retirement = self
            .client
            .supersede_model(&from, &to, GATEWAY_REASON, options);
        match retirement.await {
            Ok(_) => self.versions.retire(model, previous, previous),
            // It is retired already, or a person has retired the version that the provider is back
            // at. The next store of either finds out which.
            Err(Error::Refused { .. }) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

/// Returns the age of a cached response in seconds.
pub(crate) fn age(provenance: &Provenance) -> u64 {
    let now = candor_runtime::now().as_seconds();
    now.saturating_sub(provenance.written.as_seconds())
}
