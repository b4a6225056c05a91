//! Revokes answers that reached callers in every way, and compares the cache and its lists of
//! recipients with the test's own.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs;
use std::time::Duration;

use candor_client::internal::{AnswerIds, Answers, ClientExt as _, output_of};
use candor_client::{
    AnswerSource, ChangeOptions, Client, ComputeOptions, Error, FieldsWithParameters, NewRecord,
};
use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_local::Cluster;
use candor_records::record::schema::{RecordFields, RecordKind, field};
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::seq::IteratorRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::{HOUR, run};
use crate::common::single_node;

const STEPS: u32 = 70;
const WORDS: [&str; 4] = ["8711", "8712", "8713", "8714"];

/// A request, and what it was told.
type Answer = (u8, String);

struct Call {
    case: String,
    answer: Answer,
    fields: FieldsWithParameters,
    /// The tenant key at that time, counted from the first.
    key: u32,
    is_cached: bool,
}

struct Trial {
    cluster: Cluster,
    client: Client,
    rng: Rng,
    key: u32,
    calls: Vec<Call>,
    revoked: BTreeSet<Answer>,
    history: Vec<String>,
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_answer_is_served_to_nobody_and_all_its_recipients_are_listed() {
    let seeds = match std::env::var("CANDOR_SEED") {
        Ok(seed) => vec![seed.parse().unwrap()],
        Err(_) if cfg!(feature = "slow-tests") => vec![1, 2],
        Err(_) => vec![1],
    };

    for seed in seeds {
        let mut trial = Trial::start(seed).await;
        for step in 0..STEPS {
            match trial.rng.random_range(0..100) {
                _ if step == STEPS / 2 => trial.rotate(),
                0..66 => trial.ask().await,
                66..76 => trial.skip_lookup().await,
                76..86 => trial.erase_recipient().await,
                86..96 => trial.revoke().await,
                _ => trial.reinstate().await,
            }
        }
        trial.compare_recipients().await;
        trial.compare_cases().await;
    }
}

impl Trial {
    async fn start(seed: u64) -> Self {
        let cluster = single_node().bootstrap().await.unwrap();
        let root = cluster.root();
        run(
            root,
            "ops keys generate --purpose tenant --tenant acme --out ring.key",
        );
        let keyless = fs::read_to_string(root.join("client.toml")).unwrap();
        let settings = format!("tenant_key_file = \"ring.key\"\n{keyless}");
        fs::write(root.join("ring.toml"), settings).unwrap();

        Self {
            client: Client::from_config(&root.join("ring.toml")).unwrap(),
            cluster,
            rng: Rng::seed_from_u64(seed),
            key: 0,
            calls: Vec::new(),
            revoked: BTreeSet::new(),
            history: vec![format!("CANDOR_SEED={seed}")],
        }
    }

    /// Draws a call with any credential and model version, and the provider's response to it.
    fn draw(&mut self) -> (Call, String) {
        let request = self.rng.random_range(0..2);
        let version = self.rng.random_range(1..3).to_string();
        let credential: u8 = self.rng.random_range(0..2);
        let body = json!({"model": "tariff", "prompt": format!("goods {request}")});
        let mut fields =
            FieldsWithParameters::of_request(body.to_string(), version, "cpu").unwrap();
        fields.parameters = fields
            .parameters
            .with_digest_of("candor_scope", &[credential]);

        let case = format!("case-{}", self.calls.len());
        let words = *WORDS.iter().choose(&mut self.rng).unwrap();
        let response = json!({"id": case, "choices": [{"message": {"content": words}}]});
        let call = Call {
            case,
            answer: (request, words.to_owned()),
            fields,
            key: self.key,
            is_cached: false,
        };
        (call, response.to_string())
    }

    async fn ask(&mut self) {
        let (mut call, response) = self.draw();
        let mut options = ComputeOptions::default();
        options.refresh = self.rng.random_bool(0.3);
        options.decision = Some(call.case.clone());
        let expires_at_once = self.rng.random_bool(0.2);
        let ttl = if expires_at_once {
            Duration::from_millis(1)
        } else {
            HOUR
        };

        let compute = async || Ok::<_, Infallible>(response);
        let answer = self
            .client
            .get_or_compute_with(&call.fields, ttl, options, compute);
        let answer = answer.await.unwrap();
        let told: Value = serde_json::from_str(&answer.value).unwrap();
        let words = told["choices"][0]["message"]["content"].as_str().unwrap();
        words.clone_into(&mut call.answer.1);

        call.is_cached = !matches!(answer.source, AnswerSource::Barred(_));
        self.history.push(format!(
            "{} gets {:?}, cached: {}",
            call.case, call.answer, call.is_cached
        ));
        assert_ne!(
            call.is_cached,
            self.revoked.contains(&call.answer),
            "{:#?}",
            self.history
        );
        self.calls.push(call);
    }

    /// Records a call as a gateway does after `Cache-Control: no-store`.
    async fn skip_lookup(&mut self) {
        let (call, response) = self.draw();
        // Only a write would find a bar under an earlier tenant key.
        if self.key > 0 && self.revoked.contains(&call.answer) {
            return;
        }

        let ids = AnswerIds::of(
            &self.client,
            &call.fields,
            "application/json",
            response.as_bytes(),
        );
        let ids = ids.unwrap().unwrap();
        let fields = RecordFields::new(RecordKind::Inference)
            .with(field::MODEL, "tariff")
            .with(field::CANDOR_REQUEST, ids.request)
            .with(field::CANDOR_ANSWER, ids.answer);
        let record = NewRecord::typed(Subject::Decision(call.case.clone()), fields).unwrap();
        self.client
            .add_record(record, ChangeOptions::default())
            .await
            .unwrap();

        self.history
            .push(format!("{} skips, and gets {:?}", call.case, call.answer));
        self.calls.push(call);
    }

    async fn erase_recipient(&mut self) {
        let Some(call) = self.calls.iter().choose(&mut self.rng) else {
            return;
        };
        self.history.push(format!("erase {}", call.case));
        self.client.await_committed().await.unwrap();
        let case = Subject::Decision(call.case.clone());
        self.client
            .erase_subject(&case, &[], "request", "dpo")
            .await
            .unwrap();
    }

    /// Returns the position of a call under the current key.
    fn choose(&mut self, is_revoked: bool) -> Option<usize> {
        let is_candidate = |(_, call): &(usize, &Call)| {
            call.key == self.key && self.revoked.contains(&call.answer) == is_revoked
        };
        let candidates = self.calls.iter().enumerate().filter(is_candidate);
        candidates
            .choose(&mut self.rng)
            .map(|(position, _)| position)
    }

    async fn entry_of(&self, call: &Call) -> Seq {
        self.client.await_committed().await.unwrap();
        let case = Subject::Decision(call.case.clone());
        self.client.answered_call(&case).await.unwrap()
    }

    async fn output_of(&self, call: &Call) -> (Fingerprint, [u8; 32]) {
        let call = self.client.entry(self.entry_of(call).await).await;
        let call = call.unwrap().entry;
        let (fingerprint, hash) = output_of(&self.client, &call).await.unwrap().unwrap();
        (fingerprint, hash.unwrap())
    }

    async fn revoke(&mut self) {
        let Some(position) = self.choose(false) else {
            return;
        };
        let call = &self.calls[position];
        self.history
            .push(format!("revoke {:?} of {}", call.answer, call.case));
        let entry = self.entry_of(call).await;

        // One reason for all, as the console gives it.
        let revoked = self
            .client
            .revoke_call(entry, "incorrect", ChangeOptions::default());
        revoked
            .await
            .unwrap_or_else(|error| panic!("{error}: {:#?}", self.history));
        self.revoked.insert(call.answer.clone());
    }

    async fn reinstate(&mut self) {
        let Some(position) = self.choose(true) else {
            return;
        };
        let call = &self.calls[position];
        let entry = self.entry_of(call).await;
        match self
            .client
            .reinstate_call(entry, "right", ChangeOptions::default())
            .await
        {
            Err(Error::Refused { .. }) => return,
            reinstated => drop(reinstated.unwrap()),
        }
        self.history
            .push(format!("reinstate {:?} of {}", call.answer, call.case));
        self.revoked.remove(&call.answer);
    }

    fn rotate(&mut self) {
        self.history.push("rotate".to_owned());
        let root = self.cluster.root();
        run(root, "ops keys tenant rotate --config ring.toml");
        self.client = Client::from_config(&root.join("ring.toml")).unwrap();
        self.key += 1;
    }

    /// A case under an earlier tenant key may not know of a revocation, or of its end.
    async fn compare_cases(&self) {
        for call in self.calls.iter().filter(|call| call.key == self.key) {
            let case = Subject::Decision(call.case.clone());
            let story = self.client.story(&case, false).await.unwrap();
            assert_eq!(
                story.to_string().contains("was revoked"),
                self.revoked.contains(&call.answer),
                "{}: {:#?}",
                call.case,
                self.history
            );
        }
    }

    /// Recipients under another tenant key may be missing, if nothing links the two. No stranger is
    /// ever listed.
    async fn compare_recipients(&self) {
        let mut compared = BTreeSet::new();
        for call in self.calls.iter().filter(|call| call.is_cached) {
            if !compared.insert((&call.answer, call.key)) {
                continue;
            }
            let (fingerprint, hash) = self.output_of(call).await;
            let answers = Answers::read(&self.client, fingerprint).await.unwrap();
            let listed = answers.recipients_of(hash);
            let listed: BTreeSet<_> = listed
                .iter()
                .filter_map(|call| call.case.as_ref())
                .collect();

            for other in &self.calls {
                let is_recipient = other.answer == call.answer;
                if other.key == call.key || !is_recipient {
                    let asked = &call.case;
                    let other = &other.case;
                    assert_eq!(
                        listed.contains(other),
                        is_recipient,
                        "{asked}, {other}: {:#?}",
                        self.history
                    );
                }
            }
        }
    }
}
