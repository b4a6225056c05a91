//! Compares the cache with a plain map, through every way in which a result begins and ends.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fs;

use candor_client::{
    AnswerSource, ChangeOptions, Client, ComputeOptions, Error, Fields, FingerprintFields,
    GetOptions, Lookup, WaitFor,
};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Model, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::rules::RULES_V5;
use candor_local::Cluster;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use super::{HOUR, run};
use crate::common::single_node;

const STEPS: u32 = 120;
const REQUESTS: u8 = 2;
const VERSIONS: u8 = 2;
const REASON: &str = "a test";

/// A request, and the version of its model.
type Key = (u8, u8);

/// What the cache must serve, and what it must refuse.
#[derive(Default)]
struct PlainMap {
    served: BTreeMap<Key, String>,
    /// Each revoked output, with its fingerprint and hash in the ledger.
    revoked: BTreeMap<(Key, String), (Fingerprint, [u8; 32])>,
    erased: BTreeSet<(Key, String)>,
    retired: BTreeSet<u8>,
    /// The outputs that were served when the key was rotated.
    rotated: BTreeSet<(Key, String)>,
    /// Earlier outputs of a request that may be barred. Before the upgrade a refresh is a revocation,
    /// and a revocation may reach the request's result under an earlier key.
    replaced: BTreeSet<(Key, String)>,
}

struct Trial {
    cluster: Cluster,
    client: Client,
    rng: Rng,
    map: PlainMap,
    is_upgraded: bool,
    /// Everything that has had an effect, for the message of a failure.
    history: Vec<String>,
}

#[tokio::test(flavor = "multi_thread")]
async fn no_barred_answer_is_served_and_no_unrelated_one_is_lost() {
    let seeds = match std::env::var("CANDOR_SEED") {
        Ok(seed) => vec![seed.parse().unwrap()],
        Err(_) => vec![1, 2],
    };

    for seed in seeds {
        let mut trial = Trial::start(seed).await;
        let upgrade_at = trial.rng.random_range(STEPS / 8..STEPS / 2);
        for step in 0..STEPS {
            if step == upgrade_at {
                trial.upgrade().await;
            }
            trial.step().await;
            trial.compare().await;
        }
        println!("{}", trial.history.join("\n"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fingerprint_from_before_a_rotation_leads_to_the_same_request_after_it() {
    let mut trial = Trial::start(0).await;
    for request in 0..2 {
        let fields = fields((request, 0));
        let ask = async |client: &Client| {
            let answer =
                client.get_or_compute(&fields, HOUR, async || Ok::<_, Infallible>(vec![1]));
            answer.await.unwrap();
        };
        ask(&trial.client).await;
        let old = trial.client.fingerprint(&fields).unwrap();
        trial.rotate();
        ask(&trial.client).await;
        ask(&trial.client).await;

        assert_eq!(trial.client.recipients(old).await.unwrap().len(), 3);
        run(
            trial.cluster.root(),
            &format!("cache revoke {old} --reason wrong --config ring.toml"),
        );
        trial.compare().await;
        trial.upgrade().await;
    }
}

impl Trial {
    async fn start(seed: u64) -> Self {
        let cluster = single_node().rules(RULES_V5).bootstrap().await.unwrap();
        let root = cluster.root();
        run(
            root,
            "keys generate --purpose tenant --tenant acme --out ring.key",
        );
        let keyless = fs::read_to_string(root.join("client.toml")).unwrap();
        let settings = format!("tenant_key_file = \"ring.key\"\noutput_keys = true\n{keyless}");
        fs::write(root.join("ring.toml"), settings).unwrap();

        Self {
            client: connect(&cluster),
            cluster,
            rng: Rng::seed_from_u64(seed),
            map: PlainMap::default(),
            is_upgraded: false,
            history: vec![format!("CANDOR_SEED={seed}")],
        }
    }

    async fn step(&mut self) {
        let key = (
            self.rng.random_range(0..REQUESTS),
            self.rng.random_range(0..VERSIONS),
        );
        match self.rng.random_range(0..100) {
            0..45 => self.ask(key, false).await,
            45..60 => self.ask(key, true).await,
            60..72 => self.revoke(key).await,
            72..80 => self.reinstate().await,
            80..86 => self.erase(key).await,
            86..89 => self.retire_model(key.1).await,
            89..96 => self.reinstate_model().await,
            _ => self.rotate(),
        }
    }

    async fn compare(&self) {
        let keys: Vec<Key> = (0..REQUESTS)
            .flat_map(|request| (0..VERSIONS).map(move |version| (request, version)))
            .collect();
        let all: Vec<_> = keys.iter().copied().map(fields).collect();
        let requests: Vec<_> = all
            .iter()
            .map(|fields| -> &(dyn Fields + Sync) { fields })
            .collect();
        let lookups = self.client.get_batch(&requests, GetOptions::default());

        let mut served = BTreeMap::new();
        for (key, lookup) in keys.into_iter().zip(lookups.await.unwrap()) {
            if let Lookup::Hit(hit) = lookup.unwrap() {
                served.insert(key, String::from_utf8(hit.value().to_vec()).unwrap());
            }
        }
        assert_eq!(served, self.map.served, "{:#?}", self.history);
    }

    async fn ask(&mut self, key: Key, refresh: bool) {
        // Until the upgrade, equal outputs of different requests are one value.
        let output = match self
            .rng
            .random_range(0..if self.is_upgraded { 5 } else { 3 })
        {
            number @ 0..3 => format!("{number} for {key:?}"),
            3 => "approved".to_owned(),
            _ => "declined".to_owned(),
        };
        let mut options = ComputeOptions::default();
        options.refresh = refresh;
        let fields = fields(key);
        let compute = async || Ok::<_, Infallible>(output.clone());
        let answer = self
            .client
            .get_or_compute_with(&fields, HOUR, options, compute);
        let answer = answer.await.unwrap();

        let map = &mut self.map;
        let named = (key, output.clone());
        let is_barred = map.retired.contains(&key.1)
            || map.revoked.contains_key(&named)
            || map.erased.contains(&named);
        let held = if refresh { None } else { map.served.get(&key) };
        let (outcome, is_right) = match answer.source {
            AnswerSource::Cache(_) => ("a hit", held == Some(&answer.value)),
            AnswerSource::Barred(_) => ("barred", is_barred || map.replaced.contains(&named)),
            AnswerSource::Computed(_) => ("stored", held.is_none() && !is_barred),
            other => panic!("{other:?}"),
        };
        self.history
            .push(format!("ask {named:?}, refresh {refresh}: {outcome}"));
        assert!(is_right, "{:#?}", self.history);

        if outcome == "stored"
            && let Some(old) = map.served.insert(key, output)
            && !self.is_upgraded
        {
            map.replaced.insert((key, old));
        }
    }

    async fn revoke(&mut self, key: Key) {
        let Some((output, fingerprint, hash)) = self.take_served(key).await else {
            return;
        };
        self.history.push(format!("revoke {key:?}"));
        // A reinstatement takes along what was revoked for the same reason.
        let reason = format!("step {}", self.history.len());
        let revoked = self.client.revoke(fingerprint, hash, &reason, committed());
        revoked.await.unwrap();

        let earlier = self.map.rotated.iter().filter(|(other, _)| *other == key);
        self.map.replaced.extend(earlier.cloned());
        self.map.revoked.insert((key, output), (fingerprint, hash));
    }

    async fn reinstate(&mut self) {
        let Some((named, &(fingerprint, hash))) = self.map.revoked.iter().choose(&mut self.rng)
        else {
            return;
        };
        let (key, output) = named.clone();
        self.history.push(format!("reinstate {named:?}"));

        // The fingerprint under an earlier key is never looked up, and may have another result.
        let is_current = self.client.fingerprint(&fields(key)).unwrap() == fingerprint;
        let is_free = !self.map.served.contains_key(&key) && !self.map.retired.contains(&key.1);
        let outcome = self
            .client
            .reinstate(fingerprint, hash, REASON, committed());
        let is_reinstated = match outcome.await {
            Err(Error::Refused { .. }) => false,
            outcome => outcome.map(|_| true).unwrap(),
        };
        assert!(
            !is_current || is_reinstated == is_free,
            "{:#?}",
            self.history
        );

        if is_reinstated {
            self.map.revoked.remove(&(key, output.clone()));
            self.map.served.extend(is_current.then_some((key, output)));
        }
    }

    async fn erase(&mut self, key: Key) {
        let Some((output, fingerprint, hash)) = self.take_served(key).await else {
            return;
        };
        self.history.push(format!("erase {key:?}"));
        let subject = Subject::Fingerprint(fingerprint);
        let erased = self
            .client
            .erase(&subject, hash, REASON, "dpo", committed());
        erased.await.unwrap();
        self.map.erased.insert((key, output));
    }

    async fn retire_model(&mut self, version: u8) {
        if !self.map.retired.insert(version) {
            return;
        }
        self.history.push(format!("retire version {version}"));
        let from = model(version);
        let to = model(VERSIONS);
        let retired = self.client.retire_model(&from, &to, REASON, committed());
        retired.await.unwrap();
        self.map.served.retain(|(_, other), _| *other != version);
    }

    async fn reinstate_model(&mut self) {
        if self.is_upgraded
            && let Some(version) = self.map.retired.pop_first()
        {
            self.history.push(format!("reinstate version {version}"));
            let model = model(version);
            let reinstated = self.client.reinstate_model(&model, REASON, committed());
            reinstated.await.unwrap();
        }
    }

    /// Every request has another fingerprint under the new key, so the cache starts empty.
    fn rotate(&mut self) {
        self.history.push("rotate".to_owned());
        run(self.cluster.root(), "keys tenant rotate --config ring.toml");
        self.client = connect(&self.cluster);
        self.map
            .rotated
            .extend(std::mem::take(&mut self.map.served));
    }

    async fn upgrade(&mut self) {
        self.history.push("upgrade".to_owned());
        let leader = self.cluster.leader().await.unwrap();
        self.cluster
            .operator(leader)
            .unwrap()
            .upgrade_rules()
            .await
            .unwrap();
        self.client = connect(&self.cluster);
        self.is_upgraded = true;
    }

    /// Removes an output from the map, and returns it with its fingerprint and hash in the ledger.
    async fn take_served(&mut self, key: Key) -> Option<(String, Fingerprint, [u8; 32])> {
        let output = self.map.served.remove(&key)?;
        let fingerprint = self.client.fingerprint(&fields(key)).unwrap();
        let Lookup::Hit(hit) = self
            .client
            .get(&fields(key), GetOptions::default())
            .await
            .unwrap()
        else {
            panic!("{:#?}", self.history);
        };

        let write = self.client.entry(hit.provenance().write_seq).await.unwrap();
        let Body::Write(write) = write.entry.body else {
            panic!("{write:?}");
        };
        Some((output, fingerprint, write.output_hash))
    }
}

fn connect(cluster: &Cluster) -> Client {
    Client::from_config(&cluster.root().join("ring.toml")).unwrap()
}

fn committed() -> ChangeOptions {
    ChangeOptions {
        wait_for: Some(WaitFor::Committed),
        timeout: None,
    }
}

fn model(version: u8) -> Model {
    Model {
        name: "credit".to_owned(),
        version: version.to_string(),
    }
}

fn fields((request, version): Key) -> FingerprintFields {
    let Model { name, version } = model(version);
    FingerprintFields {
        model_name: name,
        model_version: version,
        prompt_hash: hex::encode(sha3_256(&[request])),
        hardware_class: "cpu".to_owned(),
        ..FingerprintFields::default()
    }
}
