//! A workload whose clients remember which requests were acknowledged.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_client::{Client, Error, Fields, FingerprintFields, GetOptions, Lookup, SetOptions};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::ids::RequestId;
use candor_local::load::{self, RoundContext, Workload};

/// A TTL that outlasts every test.
pub const TTL: Duration = Duration::from_hours(1);

/// Returns the fingerprint fields for a test's named result. In a load, its output is the name.
pub fn fields(name: &str) -> FingerprintFields {
    FingerprintFields {
        model_name: "model".to_owned(),
        model_version: "1".to_owned(),
        prompt_hash: TaggedDigest::sha3(sha3_256(name.as_bytes())).to_string(),
        temperature: "0".to_owned(),
        top_p: "1".to_owned(),
        system_prompt_hash: String::new(),
        hardware_class: "cpu".to_owned(),
    }
}

/// The name of the models that have one result each, so that their changes concern a single key.
pub const OWN_MODEL: &str = "own";

/// The subject of the model that replaces each of those. It is never retired.
pub const NEXT_MODEL: &str = "model:own/next";

/// Like [`fields`], for a result whose name is the version of its own model.
pub fn fields_with_own_model(name: &str) -> FingerprintFields {
    FingerprintFields {
        model_name: OWN_MODEL.to_owned(),
        model_version: name.to_owned(),
        ..fields(name)
    }
}

/// Looks up results by name, in one call if they fit, and returns them in order.
///
/// # Errors
/// Returns the first failed lookup's error.
pub async fn get_all(client: &Client, names: &[String]) -> Result<Vec<Lookup>, Error> {
    let all: Vec<_> = names.iter().map(|name| fields(name)).collect();
    get_each(client, &all).await?.into_iter().collect()
}

/// Looks up results in one call, and returns each one's outcome in order.
///
/// # Errors
/// Fails if the call as a whole fails.
pub async fn get_each(
    client: &Client,
    all: &[FingerprintFields],
) -> Result<Vec<Result<Lookup, Error>>, Error> {
    let mut requests: Vec<&(dyn Fields + Sync)> = Vec::new();
    for item in all {
        requests.push(item);
    }
    client.get_batch(&requests, GetOptions::default()).await
}

/// Returns the seed for a test, from `$CANDOR_SEED` or random. Prints it so that a failure can be
/// reproduced.
pub fn seed() -> u64 {
    let given = std::env::var("CANDOR_SEED").ok();
    let seed = given.and_then(|text| text.parse().ok());
    let seed = seed.unwrap_or_else(rand::random);
    println!("CANDOR_SEED={seed}");
    seed
}

/// An acknowledged request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledged {
    /// Its ID, from the verified response.
    pub id: RequestId,
    /// Its kind.
    pub kind: RequestKind,
    /// The result's name, for [`fields`].
    pub name: String,
}

/// Kinds of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RequestKind {
    /// A lookup.
    Get,
    /// A set of a new result, acknowledged once sealed.
    Set,
    /// A lookup of a result that was never set.
    Miss,
}

/// The work of one round.
#[derive(Clone, Debug, Default)]
pub enum Task {
    /// Set a new result, whose output is its name, and get it.
    #[default]
    Named,
    /// The same with one shared output, which grows the Raft log but not the value store.
    Output(Arc<[u8]>),
    /// Look up this many results that are never set, in one batch.
    Misses(u64),
}

/// Running workers, each with its own results.
pub type Load = load::Load<NamedResults>;

/// The workload that uses new results in every round.
#[derive(Debug)]
pub struct NamedResults {
    /// A prefix that distinguishes this load's results from all others.
    name: String,
    task: Task,
}

/// Starts `workers_each` workers per client that set results and get them. `name` must be unique
/// among loads.
pub fn start(name: &str, clients: &[Client], workers_each: usize) -> Load {
    start_with(name, clients, workers_each, Task::Named)
}

/// Like [`start`], with another task.
pub fn start_with(name: &str, clients: &[Client], workers_each: usize, task: Task) -> Load {
    let name = name.to_owned();
    let workers = clients.len() * workers_each;
    Load::start(clients, workers, NamedResults { name, task })
}

impl Workload for NamedResults {
    type Answer = Acknowledged;

    async fn round(&self, context: RoundContext<'_, Acknowledged>) -> anyhow::Result<()> {
        let client = context.client;
        let name = format!("{}/{}/{}", self.name, context.worker, context.round);
        let mut acknowledge = |id: Option<RequestId>, kind| {
            let id = id.context("a response has no request ID")?;
            let name = name.clone();
            context.answers.push(Acknowledged { id, kind, name });
            anyhow::Ok(())
        };

        let output = match &self.task {
            Task::Named => name.as_bytes(),
            Task::Output(output) => output,
            Task::Misses(count) => {
                let names: Vec<String> = (0..*count).map(|at| format!("{name}/{at}")).collect();
                for response in get_all(client, &names).await? {
                    let Lookup::Miss(missed) = response else {
                        bail!("unexpected hit for a result that was never set")
                    };
                    acknowledge(missed.entry.request_id, RequestKind::Miss)?;
                }
                return Ok(());
            }
        };

        let fields = fields(&name);
        let options = SetOptions::default();
        let attested = client.set(&fields, output, TTL, options).await?;
        acknowledge(attested.recorded.entry.request_id, RequestKind::Set)?;

        match client.get(&fields, GetOptions::default()).await? {
            Lookup::Hit(verified) => {
                ensure!(verified.value()[..] == *output, "wrong value");
                acknowledge(Some(verified.provenance().request_id), RequestKind::Get)
            }
            Lookup::Miss(missed) => bail!("an acknowledged set is missing: {missed:?}"),
        }
    }
}
