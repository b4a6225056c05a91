//! Compares the cache with a plain map, through every way in which a result begins and ends.
//!
//! Each call is a case that keeps its answer. Some answers are a provider's, with a new ID each time.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::fs;

use candor_client::internal::ClientExt as _;
use candor_client::{
    AnswerSource, ChangeOptions, Client, ComputeOptions, Error, ErrorCode, Fields,
    FingerprintFields, GetOptions, Lookup, WaitFor,
};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Model, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_ledger::internal::expiry::RETENTION_REASON;
use candor_ledger::rules::RULES_V5;
use candor_local::Cluster;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::{HOUR, run};
use crate::common::single_node;

const STEPS: u32 = 120;
const REQUESTS: u8 = 2;
const VERSIONS: u8 = 2;
const REASON: &str = "a test";

/// The start of the words that come inside a provider's response.
const SAID: &str = "the model says";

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
    used: BTreeSet<u8>,
    /// The outputs that were served when the key was rotated.
    rotated: BTreeSet<(Key, String)>,
    /// Earlier outputs of a request that may be barred. Before the upgrade a refresh is a revocation,
    /// and a revocation may reach the request's result under an earlier key.
    replaced: BTreeSet<(Key, String)>,
    /// What was erased by retention or with a recipient before the upgrade, and so before outputs had salts.
    without_salt: BTreeSet<(Key, String)>,
    /// The stored outputs that are erased, by request or by retention.
    gone: BTreeSet<[u8; 32]>,
}

/// A case with one call.
struct Recipient {
    case: Subject,
    key: Key,
    words: String,
    /// The cached output that it got.
    output: Option<[u8; 32]>,
    is_held: bool,
    has_answer: bool,
}

struct Trial {
    cluster: Cluster,
    client: Client,
    rng: Rng,
    map: PlainMap,
    recipients: Vec<Recipient>,
    is_upgraded: bool,
    /// Everything that has had an effect, for the message of a failure.
    history: Vec<String>,
}

#[tokio::test(flavor = "multi_thread")]
async fn no_barred_answer_is_served_and_no_unrelated_one_is_lost() {
    let seeds = match std::env::var("CANDOR_SEED") {
        Ok(seed) => vec![seed.parse().unwrap()],
        Err(_) if cfg!(feature = "slow-tests") => vec![1, 2],
        Err(_) => vec![1],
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
        trial.compare_answers().await;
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
            "ops keys generate --purpose tenant --tenant acme --out ring.key",
        );
        let keyless = fs::read_to_string(root.join("client.toml")).unwrap();
        let settings = format!("tenant_key_file = \"ring.key\"\n{keyless}");
        fs::write(root.join("ring.toml"), settings).unwrap();

        Self {
            client: connect(&cluster),
            cluster,
            rng: Rng::seed_from_u64(seed),
            map: PlainMap::default(),
            recipients: Vec::new(),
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
            0..40 => self.ask(key, false).await,
            40..50 => self.ask(key, true).await,
            50..60 => self.revoke(key).await,
            60..66 => self.reinstate().await,
            66..70 => self.erase(key).await,
            70..79 => self.end_retention(key).await,
            79..83 => self.erase_recipient().await,
            83..86 => self.hold().await,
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
                served.insert(key, words_of(hit.value()));
            }
        }
        assert_eq!(served, self.map.served, "{:#?}", self.history);
    }

    async fn compare_answers(&self) {
        self.client.await_committed().await.unwrap();
        for recipient in &self.recipients {
            let story = self.client.story(&recipient.case, true).await.unwrap();
            let mut contents = story.contents.iter();
            let answer = contents.find(|((_, role), _)| role == "answer");
            let words = answer.map(|(_, content)| words_of(&content.value));
            let expected = recipient.has_answer.then(|| recipient.words.clone());
            assert_eq!(words, expected, "{}: {:#?}", recipient.case, self.history);
        }
    }

    async fn ask(&mut self, key: Key, refresh: bool) {
        // Until the upgrade, equal outputs of different requests are one value.
        let output = match self
            .rng
            .random_range(0..if self.is_upgraded { 5 } else { 3 })
        {
            0 => format!("{SAID} for {key:?}"),
            number @ 1..3 => format!("{number} for {key:?}"),
            // A revocation reaches the same words from every version.
            3 => format!("approved by {}", key.1),
            _ => format!("declined by {}", key.1),
        };
        let mut options = ComputeOptions::default();
        options.refresh = refresh;
        let case = format!("case-{}", self.recipients.len());
        options.decision = Some(case.clone());
        options.wait_for = Some(WaitFor::Sealed);
        let fields = fields(key);
        let compute = async || Ok::<_, Infallible>(as_output(&output, &case));
        let answer = self
            .client
            .get_or_compute_with(&fields, HOUR, options, compute);
        let answer = answer.await.unwrap();

        let words = words_of(answer.value.as_bytes());
        let write = match &answer.source {
            AnswerSource::Cache(provenance) => Some(provenance.write_seq),
            AnswerSource::Computed(written) => Some(written.recorded.seq()),
            _ => None,
        };
        let mut stored = None;
        if let Some(seq) = write {
            stored = Some(self.output_of(seq).await);
        }
        self.recipients.push(Recipient {
            case: Subject::Decision(case.clone()),
            key,
            words: words.clone(),
            output: stored,
            is_held: false,
            has_answer: true,
        });

        let map = &mut self.map;
        let named = (key, output.clone());
        map.used.insert(key.1);
        let is_barred = map.retired.contains(&key.1)
            || map.revoked.contains_key(&named)
            || map.erased.contains(&named);
        let held = if refresh { None } else { map.served.get(&key) };
        let (outcome, is_right) = match answer.source {
            AnswerSource::Cache(_) => ("a hit", held == Some(&words)),
            AnswerSource::Barred(_) => {
                let lacks_salt = !self.is_upgraded && map.without_salt.contains(&named);
                (
                    "barred",
                    is_barred || lacks_salt || map.replaced.contains(&named),
                )
            }
            AnswerSource::Computed(_) => ("stored", held.is_none() && !is_barred),
            other => panic!("{other:?}"),
        };
        self.history.push(format!(
            "{case} asks {named:?}, refresh {refresh}: {outcome}"
        ));
        assert!(is_right, "{:#?}", self.history);

        if outcome == "stored"
            && let Some(old) = map.served.insert(key, output)
            && !self.is_upgraded
        {
            map.replaced.insert((key, old));
        }
    }

    async fn revoke(&mut self, key: Key) {
        let Some((output, fingerprint, hash)) = self.served(key).await else {
            return;
        };
        self.map.served.remove(&key);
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
        let is_free = !self.map.served.contains_key(&key)
            && !self.map.retired.contains(&key.1)
            && !self.map.gone.contains(&hash);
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

    /// Erases an output by its fingerprint, and so its recipients' copies too.
    async fn erase(&mut self, key: Key) {
        let Some((words, fingerprint, hash)) = self.served(key).await else {
            return;
        };
        self.history.push(format!("erase {key:?}"));
        for recipient in &mut self.recipients {
            recipient.has_answer &= recipient.is_held || recipient.output != Some(hash);
        }

        if self
            .run_erasure(&Subject::Fingerprint(fingerprint))
            .await
            .contains(&hash)
        {
            self.note_request(key, words, hash);
        }
    }

    async fn erase_recipient(&mut self) {
        let Some(recipient) = self
            .recipients
            .iter_mut()
            .rev()
            .take(8)
            .choose(&mut self.rng)
        else {
            return;
        };
        recipient.has_answer &= recipient.is_held;
        let case = recipient.case.clone();
        let words = recipient.words.clone();
        let key = recipient.key;
        let output = recipient.output;
        self.history.push(format!("erase {case}"));

        let served = self.served(key).await.map(|(.., hash)| hash);
        let erased = self.run_erasure(&case).await;
        if let Some(hash) = output.filter(|hash| erased.contains(hash)) {
            self.map.gone.insert(hash);
            if served == Some(hash) {
                self.map.served.remove(&key);
            }
            if !self.is_upgraded {
                self.map.without_salt.insert((key, words));
            }
        }
    }

    /// Returns the digests that an erasure has taken.
    async fn run_erasure(&self, subject: &Subject) -> Vec<[u8; 32]> {
        self.client.await_committed().await.unwrap();
        let erasure = self.client.erase_subject(subject, &[], REASON, "dpo");
        let erased = erasure.await.unwrap().erased;
        erased.iter().map(|value| value.digest).collect()
    }

    /// An erasure of the output itself bars the bytes, which a provider never repeats.
    fn note_request(&mut self, key: Key, words: String, hash: [u8; 32]) {
        self.map.served.remove(&key);
        self.map.gone.insert(hash);
        if !words.starts_with(SAID) {
            self.map.erased.insert((key, words));
        }
    }

    /// Erases an output as a run of retention does.
    async fn end_retention(&mut self, key: Key) {
        let Some((words, fingerprint, hash)) = self.served(key).await else {
            return;
        };
        let subject = Subject::Fingerprint(fingerprint);
        let reason = format!("{RETENTION_REASON}rule");
        match self
            .client
            .erase(&subject, hash, &reason, "dpo", committed())
            .await
        {
            Err(error) if error.error_code() == Some(ErrorCode::LegalHold) => return,
            erased => drop(erased.unwrap()),
        }

        self.history.push(format!("retention erases {key:?}"));
        self.map.served.remove(&key);
        self.map.gone.insert(hash);
        if !self.is_upgraded {
            self.map.without_salt.insert((key, words));
        }
    }

    async fn hold(&mut self) {
        if let Some(recipient) = self.recipients.last_mut() {
            self.history.push(format!("hold {}", recipient.case));
            self.client
                .set_hold(&recipient.case, "legal", None)
                .await
                .unwrap();
            recipient.is_held = true;
        }
    }

    async fn retire_model(&mut self, version: u8) {
        if !self.map.retired.insert(version) {
            return;
        }
        self.history.push(format!("retire version {version}"));
        let from = model(version);
        let to = model(VERSIONS);
        let retired = self.client.retire_model(&from, &to, REASON, committed());
        match retired.await {
            // Nothing has used that version yet.
            Err(Error::Field(_)) if !self.map.used.contains(&version) => {
                self.map.retired.remove(&version);
            }
            retired => drop(retired.unwrap()),
        }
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
        run(
            self.cluster.root(),
            "ops keys tenant rotate --config ring.toml",
        );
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

    /// Returns an output of the map, with its fingerprint and hash in the ledger.
    async fn served(&self, key: Key) -> Option<(String, Fingerprint, [u8; 32])> {
        let output = self.map.served.get(&key)?.clone();
        let fingerprint = self.client.fingerprint(&fields(key)).unwrap();
        let Lookup::Hit(hit) = self
            .client
            .get(&fields(key), GetOptions::default())
            .await
            .unwrap()
        else {
            panic!("{:#?}", self.history);
        };

        let hash = self.output_of(hit.provenance().write_seq).await;
        Some((output, fingerprint, hash))
    }

    async fn output_of(&self, write: Seq) -> [u8; 32] {
        let write = self.client.entry(write).await.unwrap();
        let Body::Write(write) = write.entry.body else {
            panic!("{write:?}");
        };
        write.output_hash
    }
}

fn as_output(words: &str, id: &str) -> String {
    if !words.starts_with(SAID) {
        return words.to_owned();
    }
    json!({"id": id, "choices": [{"message": {"content": words}}]}).to_string()
}

fn words_of(output: &[u8]) -> String {
    match serde_json::from_slice::<Value>(output) {
        Ok(response) => response["choices"][0]["message"]["content"]
            .as_str()
            .unwrap()
            .to_owned(),
        Err(_) => String::from_utf8(output.to_vec()).unwrap(),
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
