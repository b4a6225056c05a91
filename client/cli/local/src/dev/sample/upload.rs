//! Adds the sample's records to the ledger, each with the token of its actor.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail};
use candor_client::internal::ClientExt as _;
use candor_client::{
    ChangeOptions, Client, ClientBuilder, Fields, GetOptions, Lookup, SetItem, WaitFor,
};
use candor_ledger::canonical::Value;
use candor_ledger::rules::roles::{Role, RoleChange};
use candor_records::value::json::to_canonical;
use candor_sample::{Actor, Day, SampleRecord};
use candor_services::secrets::read_secret;

use super::clock::Clock;
use crate::dev::console::ADMINISTRATOR;
use crate::dev::directory::DevDirectory;
use crate::provision::register_key;

/// Generous, because a debug build on a busy machine is slow.
const CALL_TIMEOUT: Duration = Duration::from_mins(2);

/// Ends halfway between two steps of the clock, so that no response lapses while a day is recorded.
const CACHE_TTL: Duration = Duration::from_hours(30 * 24 + 12);

pub(super) struct Uploader {
    administrator: Client,
    clients: BTreeMap<Actor, Client>,
}

impl Uploader {
    pub(super) fn connect(folder: &DevDirectory, clock: &Clock) -> anyhow::Result<Self> {
        let connect = |actor: &str| {
            let mut settings = folder.client_settings(CALL_TIMEOUT)?;
            settings.token = Some(read_secret(&folder.token_path(actor))?.trim().to_owned());
            anyhow::Ok(
                ClientBuilder::from(settings)
                    .environment(clock.environment())
                    .build()?,
            )
        };

        let mut clients = BTreeMap::new();
        for actor in Actor::ALL {
            clients.insert(actor, connect(actor.name())?);
        }
        Ok(Self {
            administrator: connect(ADMINISTRATOR)?,
            clients,
        })
    }

    pub(super) async fn set_up(&self) -> anyhow::Result<()> {
        register_key(&self.administrator).await?;
        for (section, value) in candor_sample::settings() {
            let value = value.as_object().map(to_canonical).unwrap_or_default();
            self.administrator.record_setting(section, 1, value).await?;
        }
        Ok(())
    }

    pub(super) async fn add(&self, mut day: Day) -> anyhow::Result<()> {
        for change in &day.roles {
            self.administrator.change_role(change).await?;
        }

        let options = ChangeOptions {
            wait_for: Some(WaitFor::Committed),
            ..ChangeOptions::default()
        };
        for (actor, client) in &self.clients {
            let mut samples: Vec<_> = day
                .records
                .extract_if(.., |sample| sample.actor == *actor)
                .collect();
            if samples.iter().any(|sample| sample.hit.is_some()) {
                serve_from_cache(client, &mut samples).await?;
            }

            let records = samples.into_iter().map(|sample| sample.record).collect();
            for outcome in client.add_records(records, options).await {
                outcome.with_context(|| format!("cannot add a record of `{}`", actor.name()))?;
            }

            if *actor == Actor::Officer
                && let Some(person) = &day.erased_person
            {
                Box::pin(client.erase_person(person, "gdpr-17", actor.name())).await?;
            }
        }
        Ok(())
    }

    /// Lets the user of the console's link take part.
    pub(super) async fn hand_over(&self) -> anyhow::Result<()> {
        for role in [Role::Administer, Role::Approve, Role::Review] {
            let grant = RoleChange::grant(role, ADMINISTRATOR);
            self.administrator.change_role(&grant).await?;
        }
        Ok(())
    }
}

/// Reads the response of each cache hit from the cache, so that its record cites a real entry.
async fn serve_from_cache(client: &Client, records: &mut [SampleRecord]) -> anyhow::Result<()> {
    let mut hits = Vec::new();
    let mut calls = Vec::new();
    let mut distinct = BTreeMap::new();
    for sample in records {
        if let Some((request, response)) = &sample.hit {
            hits.push(request);
            calls.push(&mut sample.record);
            distinct.insert((&request.model_version, response), (request, response));
        }
    }

    for (request, response) in distinct.into_values() {
        if let Lookup::Miss(_) = client.get(request, GetOptions::default()).await? {
            let item = SetItem::new(request, response, CACHE_TTL)?;
            for outcome in client.set_batch(vec![item], None, None).await? {
                outcome?;
            }
        }
    }

    let mut requests: Vec<&(dyn Fields + Sync)> = Vec::new();
    for request in hits {
        requests.push(request);
    }
    let lookups = client.get_batch(&requests, GetOptions::default()).await?;

    for (call, lookup) in calls.into_iter().zip(lookups) {
        let Lookup::Hit(hit) = lookup? else {
            bail!("a response that was just cached is missing");
        };

        let provenance = hit.provenance();
        let fingerprint = format!("sha3-256:{}", provenance.fingerprint.to_hex());
        let fields = &mut call.record;
        fields.insert("fingerprint".to_owned(), fingerprint.into());
        fields.insert(
            "read_seq".to_owned(),
            Value::Int(provenance.read_seq.0.try_into()?),
        );
    }
    Ok(())
}
