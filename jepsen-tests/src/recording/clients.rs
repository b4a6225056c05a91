//! The recorded workload: clients that invoke every kind of operation on a changing set of keys.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use candor_client::internal::ClientExt as _;
use candor_client::{ChangeOptions, Client, Fields as _, GetOptions, SetOptions, WaitFor};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Model, Subject, Verdict};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_ledger::signature::AttestKey;
use candor_local::load::{StopSignal, Workers};
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};

use super::recorder::Recorder;
use crate::history::{Completion, EventKind, F, Invocation};
use crate::workload::{OWN_MODEL, fields_with_own_model as fields};

/// The timeout for one call, including retries.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// The timeout for one attempt.
pub const TRY_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of keys in use in each epoch.
const KEYS_PER_EPOCH: u64 = 8;
/// Operations per epoch, after which new keys are used.
const EPOCH: u64 = 400;
/// One in this many operations uses the keys of an earlier epoch.
const EARLIER: u64 = 10;
const EPOCHS_BACK: u64 = 3;
/// The possible outputs per key; the first is the usual one.
const OUTPUTS: u64 = 3;
const TTL: Duration = Duration::from_hours(1);
const TTL_SHORT_MS: u64 = 3_000;
/// The number of its own entries that a thread remembers, to request receipts for.
const REMEMBERED: usize = 64;
/// The pause after a failed call, so that a cluster that is down is not retried in a tight loop.
const PAUSE: Duration = Duration::from_millis(50);

/// The running client threads.
pub struct Clients(Workers<()>);

/// The state shared by all threads.
struct Shared {
    recorder: Arc<Recorder>,
    stop: StopSignal,
    op_count: AtomicU64,
    tenant: String,
    concurrency: u64,
    pause: Duration,
}

/// The clients and parameters of the workload.
pub struct ClientPlan {
    /// The tenant of all clients.
    pub tenant: String,
    /// A client for each thread, with the node that it prefers.
    pub clients: Vec<(u64, Client)>,
    /// A thread's pause between a response and its next invocation.
    pub pause: Duration,
    /// The seed for choosing operations.
    pub seed: u64,
}

/// A client thread. It runs one operation at a time, as a sequence of logical processes.
struct Thread {
    shared: Arc<Shared>,
    client: Client,
    process: u64,
    node: u64,
    rng: Rng,
    /// The key that signs its attestations.
    key: AttestKey,
    seqs: Vec<Seq>,
    /// The last key that it got a response for, which therefore exists.
    last_name: Option<String>,
    /// The key whose model it has tried to retire, and will reinstate.
    retired_name: Option<String>,
}

/// An operation with the data needed to send it.
struct PlannedOp {
    invocation: Invocation,
    name: String,
    output: String,
    other: String,
}

impl Clients {
    /// Starts one thread per client.
    ///
    /// # Errors
    /// Fails if an attestation key cannot be generated.
    pub fn start(recorder: &Arc<Recorder>, plan: ClientPlan) -> anyhow::Result<Self> {
        let concurrency = u64::try_from(plan.clients.len()).unwrap_or(u64::MAX);
        let mut threads = Workers::default();
        let shared = Arc::new(Shared {
            recorder: Arc::clone(recorder),
            stop: threads.stop(),
            op_count: AtomicU64::new(0),
            tenant: plan.tenant,
            concurrency,
            pause: plan.pause,
        });
        for (number, (node, client)) in (0..concurrency).zip(plan.clients) {
            let mut rng = Rng::seed_from_u64(plan.seed ^ (number + 1));
            let thread = Thread {
                shared: Arc::clone(&shared),
                client,
                process: number,
                node,
                key: AttestKey::generate(&mut |bytes| rng.fill_bytes(bytes))?,
                rng,
                seqs: Vec::new(),
                last_name: None,
                retired_name: None,
            };
            threads.spawn(thread.run());
        }
        Ok(Self(threads))
    }

    /// Stops all threads after their current operations.
    ///
    /// # Errors
    /// Fails if a thread could not build an operation, or panicked.
    pub async fn finish(self) -> anyhow::Result<()> {
        self.0.finish().await.map(drop)
    }
}

impl Thread {
    async fn run(mut self) -> anyhow::Result<()> {
        while !self.shared.stop.is_set() {
            let op = self.choose()?;
            let recorder = &self.shared.recorder;
            let invocation = op.invocation.clone();
            let index = recorder.invoke(self.process, self.node, invocation);

            let completion = self.send(&op).await?;
            let (is_unknown, response_seq) = match &completion.kind {
                EventKind::Ok { response, .. } => (false, Some(Seq(response.seq))),
                EventKind::Info(_) => (true, None),
                _ => (false, None),
            };
            let recorder = &self.shared.recorder;
            recorder.complete(index, self.process, self.node, completion);

            if let Some(seq) = response_seq {
                self.remember(seq);
                if op.invocation.key().is_some() {
                    self.last_name = Some(op.name);
                }
                tokio::time::sleep(self.shared.pause).await;
            } else {
                tokio::time::sleep(PAUSE.max(self.shared.pause)).await;
            }

            if is_unknown {
                // The operation may still take effect, so continue as a new process, as Jepsen
                // does.
                self.process += self.shared.concurrency;
            }
        }

        self.shared
            .recorder
            .blamed(self.client.endpoint_penalties());
        Ok(())
    }

    fn choose(&mut self) -> anyhow::Result<PlannedOp> {
        let number = self.shared.op_count.fetch_add(1, Ordering::Relaxed);
        let mut epoch = number / EPOCH;
        if self.rng.random_range(0..EARLIER) == 0 {
            epoch = epoch.saturating_sub(self.rng.random_range(1..=EPOCHS_BACK));
        }

        let mut name = format!("{epoch}-{}", self.rng.random_range(0..KEYS_PER_EPOCH));
        let mut other = format!("{epoch}-{}", self.rng.random_range(0..KEYS_PER_EPOCH));
        let usual = self.rng.random_range(0..10) < 7;
        let variant = if usual {
            0
        } else {
            self.rng.random_range(0..OUTPUTS)
        };
        let output = format!("{name} is {variant}");
        let key = self.key(&name)?;
        let successor = self.key(&other)?;
        let digest = hex::encode(sha3_256(output.as_bytes()));

        let invocation = match self.rng.random_range(0..100) {
            0..45 => Invocation::Get { key },
            45..48 => {
                other.clone_from(&name);
                let successor = key.clone();
                Invocation::Supersede { key, successor }
            }
            48..50 if self.retired_name.is_none() => {
                self.retired_name = Some(name.clone());
                Invocation::RetireModel { key }
            }
            48..55 => match self.retired_name.take() {
                Some(retired) => {
                    name = retired;
                    let key = self.key(&name)?;
                    Invocation::ReinstateModel { key }
                }
                None => Invocation::Get { key },
            },
            55..83 => Invocation::Set {
                key,
                output: digest,
                ttl_ms: self.ttl_ms()?,
            },
            83..88 => Invocation::Revoke {
                key,
                output: digest,
            },
            88..92 => Invocation::Reinstate {
                key,
                output: digest,
            },
            92..95 => Invocation::Supersede { key, successor },
            95 if self.last_name.is_some() => {
                name = self.last_name.clone().unwrap_or(name);
                let key = self.key(&name)?;
                Invocation::Attest { key }
            }
            _ if self.seqs.is_empty() => Invocation::Get { key },
            _ => {
                let at = self.rng.random_range(0..self.seqs.len());
                let seq = self.seqs.get(at).map_or(0, |seq| seq.0);
                Invocation::Receipt { seq }
            }
        };
        Ok(PlannedOp {
            invocation,
            name,
            output,
            other,
        })
    }

    fn ttl_ms(&mut self) -> anyhow::Result<u64> {
        Ok(match self.rng.random_range(0..10) {
            0..7 => u64::try_from(TTL.as_millis())?,
            _ => self.rng.random_range(1_000..TTL_SHORT_MS),
        })
    }

    async fn send(&mut self, op: &PlannedOp) -> anyhow::Result<Completion> {
        let PlannedOp {
            invocation,
            name,
            output,
            other,
        } = op;
        let client = &self.client;
        let tenant = self.shared.tenant.as_str();
        let wait_for = match self.rng.random_range(0..2) {
            0 => Some(WaitFor::Committed),
            _ => Some(WaitFor::Sealed),
        };
        let changes = ChangeOptions {
            wait_for,
            ..ChangeOptions::default()
        };
        let digest = sha3_256(output.as_bytes());
        let reason = "a trial";

        Ok(match invocation {
            Invocation::Get { .. } => {
                let result = client.get(&fields(name), GetOptions::default()).await;
                Completion::of_get(tenant, result)
            }
            Invocation::Set { ttl_ms, .. } => {
                let options = SetOptions {
                    wait_for,
                    ..SetOptions::default()
                };
                let ttl = Duration::from_millis(*ttl_ms);
                let set = client.set(&fields(name), output, ttl, options).await;
                Completion::of_set(tenant, set)
            }
            Invocation::Revoke { .. } => {
                // The checkers model the nodes' rules, and not the records that bar an answer.
                let revoked = client.revoke_alone(fingerprint(name)?, digest, reason, changes);
                Completion::of_revoke(tenant, revoked.await)
            }
            Invocation::Reinstate { .. } => {
                let reinstated = client.reinstate(fingerprint(name)?, digest, reason, changes);
                Completion::of_reinstate(tenant, reinstated.await)
            }
            Invocation::Supersede { .. } => {
                let old = fingerprint(name)?;
                let successor = fingerprint(other)?;
                let superseded = client.supersede(old, successor, reason, changes).await;
                Completion::of_supersede(tenant, superseded)
            }
            Invocation::RetireModel { .. } => {
                let next = model("next");
                let retired = client
                    .supersede_model(&model(name), &next, reason, changes)
                    .await;
                Completion::of_model_change(F::RetireModel, tenant, retired)
            }
            Invocation::ReinstateModel { .. } => {
                let entries = client.reinstate_model(&model(name), reason, changes).await;
                let entry = entries.map(|mut entries| entries.swap_remove(0));
                Completion::of_model_change(F::ReinstateModel, tenant, entry)
            }
            Invocation::Receipt { seq } => {
                let receipt = client.receipt(Seq(*seq)).await;
                Completion::of_receipt(tenant, receipt)
            }
            Invocation::Attest { .. } => {
                let subject = Subject::Fingerprint(fingerprint(name)?);
                let attested = client.attest(&subject, Verdict::Proved, &self.key, changes);
                Completion::of_attest(tenant, attested.await)
            }
        })
    }

    fn remember(&mut self, seq: Seq) {
        if self.seqs.len() < REMEMBERED {
            self.seqs.push(seq);
        } else {
            let at = self.rng.random_range(0..REMEMBERED);
            if let Some(slot) = self.seqs.get_mut(at) {
                *slot = seq;
            }
        }
    }

    fn key(&self, name: &str) -> anyhow::Result<String> {
        let text = fingerprint(name)?.to_string();
        Ok(crate::history::key_of(&self.shared.tenant, &text))
    }
}

fn fingerprint(name: &str) -> anyhow::Result<Fingerprint> {
    Ok(fields(name).to_fingerprint_fields()?.fingerprint())
}

fn model(name: &str) -> Model {
    Model {
        name: OWN_MODEL.to_owned(),
        version: name.to_owned(),
    }
}
