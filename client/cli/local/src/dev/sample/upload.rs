//! Adds the sample's records to the ledger, each with the token of its actor.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail};
use candor_client::{
    ChangeOptions, Client, ClientBuilder, Deduplicator, Fields, GetOptions, Lookup, Search,
    SetItem, WaitFor,
};
use candor_ledger::canonical::Value;
use candor_ledger::entry::Body;
use candor_ledger::rules::erasure_request;
use candor_services::secrets::read_secret;
use futures::{StreamExt as _, TryStreamExt as _};

use super::lender::ERASED_CUSTOMER;
use super::year::{Actor, SampleRecord, customer};
use crate::dev::directory::DevDirectory;

/// Generous, because a debug build on a busy machine is slow.
const CALL_TIMEOUT: Duration = Duration::from_mins(2);

const CACHE_TTL: Duration = Duration::from_hours(30 * 24);

/// While the nodes commit one batch, the client encrypts the next.
const BATCH_RECORDS: usize = 256;
const CONCURRENT_BATCHES: usize = 3;

const ERASURE_REASON: &str = "gdpr-17";

/// Adds the records and erases one person. If `is_resumed`, it skips what the ledger has already.
pub(super) async fn run(
    folder: &DevDirectory,
    mut records: Vec<SampleRecord>,
    is_resumed: bool,
) -> anyhow::Result<()> {
    for actor in Actor::ALL {
        let client = connect_as(folder, actor)?;
        let mut pending: Vec<_> = records
            .extract_if(.., |sample| sample.actor == actor)
            .collect();
        if is_resumed {
            pending = without_recorded(&client, pending).await?;
        }

        serve_from_cache(&client, &mut pending).await?;
        add_in_batches(&client, &pending)
            .await
            .with_context(|| format!("cannot add the records of `{}`", actor.name()))?;
        if actor == Actor::Officer {
            erase(&client).await?;
        }
    }
    Ok(())
}

fn connect_as(folder: &DevDirectory, actor: Actor) -> anyhow::Result<Client> {
    let mut settings = folder.client_settings(CALL_TIMEOUT)?;
    let token = read_secret(&folder.token_path(actor.name()))?;
    settings.token = Some(token.trim().to_owned());
    Ok(ClientBuilder::from(settings).build()?)
}

/// Returns the samples that the ledger does not have yet.
async fn without_recorded(
    client: &Client,
    samples: Vec<SampleRecord>,
) -> anyhow::Result<Vec<SampleRecord>> {
    let records: Vec<_> = samples.iter().map(|sample| sample.record.clone()).collect();
    let mut deduplicator = Deduplicator::new(client.clone());
    let exist = deduplicator.find_imported(&records, |_| Vec::new()).await?;
    let missing = samples.into_iter().zip(exist).filter(|(_, exists)| !exists);
    Ok(missing.map(|(sample, _)| sample).collect())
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

async fn add_in_batches(
    client: &Client,
    records: &[SampleRecord],
) -> Result<(), candor_client::Error> {
    let options = ChangeOptions {
        wait_for: Some(WaitFor::Committed),
        ..ChangeOptions::default()
    };
    let batches = futures::stream::iter(records.chunks(BATCH_RECORDS)).map(async |batch| {
        let batch = batch.iter().map(|sample| sample.record.clone()).collect();
        client
            .add_records(batch, options)
            .await
            .into_iter()
            .try_for_each(|outcome| outcome.map(drop))
    });
    batches.buffered(CONCURRENT_BATCHES).try_collect().await
}

/// Erases one person. After an interruption, it completes the erasure without a second request.
async fn erase(client: &Client) -> anyhow::Result<()> {
    let person = customer(ERASED_CUSTOMER);
    let approver = Actor::Officer.name();
    let requests = Search {
        kind: Some(erasure_request::KIND.to_owned()),
        ..Search::default()
    };
    if client.find_records(&requests).await?.entries.is_empty() {
        client
            .erase_person(&person, ERASURE_REASON, approver)
            .await?;
        return Ok(());
    }

    let by_person = Search {
        person: Some(person),
        ..Search::default()
    };
    for event in client.find_records(&by_person).await?.entries {
        let subject = &event.entry.subject;
        let Body::RecordAdd(record) = &event.entry.body else {
            continue;
        };

        let trail = client.auditlog(&subject.to_string()).await?;
        for digest in record.content.values().map(|content| content.digest) {
            let mut bodies = trail.entries.iter().map(|event| &event.entry.body);
            if !bodies.any(|body| matches!(body, Body::Erase(erase) if erase.digest == digest)) {
                let options = ChangeOptions::default();
                client
                    .erase(subject, digest, ERASURE_REASON, approver, options)
                    .await?;
            }
        }
    }
    Ok(())
}
