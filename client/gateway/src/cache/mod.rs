//! Answers from the verified cache, and what goes into it.

mod single_flight;

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use axum::http::HeaderValue;
use bytes::Bytes;
use candor_client::{
    About, ChangeOptions, Client, Error, FieldsWithParameters, GetOptions, Lookup, SetOptions,
};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Model, Told};
use candor_ledger::fingerprint::Fingerprint;

use crate::cache::single_flight::{Flights, Lead};
use crate::config::Route;

/// How long a lookup may keep a call waiting.
const LOOK_UP: Duration = Duration::from_secs(2);

/// How long an answer may take into the cache; equal calls wait for it.
const STORE: Duration = Duration::from_secs(5);

/// An answer that was stored, byte for byte.
pub(crate) struct Stored {
    pub(crate) media_type: HeaderValue,
    pub(crate) value: Bytes,
    pub(crate) about: About,
}

/// What names an answer in the cache.
pub(crate) struct Name {
    fields: FieldsWithParameters,
    /// Equal calls wait while there is one.
    lead: Option<Lead>,
    /// The kept answer has to give way.
    is_refresh: bool,
}

/// An answer that may be stored.
pub(crate) struct Answer<'a> {
    pub(crate) value: &'a [u8],
    pub(crate) media_type: &'a str,
    /// What the model calls itself.
    pub(crate) observed: Option<String>,
    pub(crate) told: Told,
}

/// What the cache needs beside the SDK.
pub(crate) struct Cache {
    client: Client,
    flights: Flights,
    /// What hosted models called themselves last, by route and name.
    versions: Mutex<HashMap<(String, String), String>>,
}

impl Cache {
    pub(crate) fn new(client: Client) -> Self {
        Self {
            client,
            flights: Flights::default(),
            versions: Mutex::default(),
        }
    }

    /// The stored answer, if there is one that can be proved and is young enough; and under which name an answer can
    /// be stored. Of equal calls at once only the first gets no answer without waiting for the others.
    pub(crate) async fn look_up(
        &self,
        route: &Route,
        mut fields: FieldsWithParameters,
        max_age: Option<u64>,
    ) -> Result<(Name, Option<Stored>), Error> {
        // Who wants a fresh answer neither waits for that of another nor takes a stored one.
        let wants_fresh = max_age == Some(0);
        let lead = if wants_fresh {
            None
        } else {
            self.flights.join(self.client.fingerprint(&fields)?).await
        };
        // The one that was waited for may have told the version.
        if route.model_version.is_none()
            && let Some(version) = self.version(route, &fields.fields.model_name)
        {
            fields.fields.model_version = version;
        }
        let found = if wants_fresh {
            None
        } else {
            self.get(&fields).await?
        };
        let was_found = found.is_some();
        let stored = found.filter(|stored| max_age.is_none_or(|most| age(&stored.about) <= most));
        let is_refresh = wants_fresh || (was_found && stored.is_none());
        let name = Name {
            fields,
            lead,
            is_refresh,
        };
        Ok((name, stored))
    }

    /// What a model of a route called itself last.
    fn version(&self, route: &Route, model: &str) -> Option<String> {
        let versions = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        versions
            .get(&(route.name.clone(), model.to_owned()))
            .cloned()
    }

    async fn get(&self, fields: &FieldsWithParameters) -> Result<Option<Stored>, Error> {
        let options = GetOptions {
            timeout: Some(LOOK_UP),
            ..GetOptions::default()
        };
        let Lookup::Hit(found) = self.client.get(fields, options).await? else {
            return Ok(None);
        };
        let about = found.about().clone();
        let media_type = about.media_type.split(';').next().unwrap_or_default();
        let Ok(media_type) = HeaderValue::try_from(media_type) else {
            return Ok(None);
        };
        Ok(Some(Stored {
            media_type,
            value: found.into_value(),
            about,
        }))
    }

    /// Stores an answer under the version that the model calls itself.
    pub(crate) async fn set(
        &self,
        route: &Route,
        name: Name,
        answer: Answer<'_>,
    ) -> Result<(), Error> {
        let Name {
            mut fields,
            lead: _lead,
            is_refresh,
        } = name;
        if route.model_version.is_none()
            && let Some(observed) = answer.observed
        {
            let is_newest = self.observe(route, &fields.fields.model_name, &observed);
            if !is_newest.await? {
                return Ok(());
            }
            fields.fields.model_version = observed;
        }
        let options = SetOptions {
            media_type: Some(answer.media_type.to_owned()),
            told: answer.told,
            timeout: Some(STORE),
            ..SetOptions::default()
        };
        let set = || {
            self.client
                .set(&fields, answer.value, route.ttl(), options.clone())
        };
        match set().await {
            Err(Error::Conflict { held, .. }) if is_refresh => {
                self.withdraw(self.client.fingerprint(&fields)?, &held)
                    .await?;
                set().await.map(drop)
            }
            // Another answer is held: the model is not as determined as its caller hoped.
            Ok(_) | Err(Error::Conflict { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Makes room for a fresh answer.
    async fn withdraw(&self, fingerprint: Fingerprint, held: &str) -> Result<(), Error> {
        let Ok(held) = TaggedDigest::parse(held) else {
            return Ok(());
        };
        let options = ChangeOptions::default();
        let reason = "a caller asked for a fresh answer";
        let revoked = self.client.revoke(fingerprint, held.bytes, reason, options);
        revoked.await.map(drop)
    }

    /// A hosted model that changes under its name ends what was stored for it. While its provider changes over, some
    /// answers still come from the former version: `false` says that this is one.
    async fn observe(&self, route: &Route, model: &str, observed: &str) -> Result<bool, Error> {
        let key = (route.name.clone(), model.to_owned());
        let note = |version: &str| {
            let mut versions = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
            versions.insert(key.clone(), version.to_owned())
        };
        let Some(before) = note(observed).filter(|before| before != observed) else {
            return Ok(true);
        };
        let of = |version: &str| Model {
            name: model.to_owned(),
            version: version.to_owned(),
        };
        let (from, to) = (of(&before), of(observed));
        let reason = "the provider answers with another version";
        let options = ChangeOptions::default();
        match self
            .client
            .supersede_model(&from, &to, reason, options)
            .await
        {
            // What the other version said ended for good, so lookups find nothing and the model is asked.
            Err(Error::Refused { reason, .. }) if reason == "successor_circular" => Ok(false),
            Ok(_) | Err(Error::Refused { .. }) => Ok(true),
            Err(error) => Err(error),
        }
    }
}

/// How many seconds ago an answer was stored.
pub(crate) fn age(about: &About) -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let now = now.map_or(0, |now| now.as_secs());
    now.saturating_sub(about.written.as_seconds())
}
