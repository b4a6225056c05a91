//! A workload that writes cases and cached results, and lets them expire.
//!
//! It has a tenant of its own, whose requests are in no history. It sends raw requests, and repeats
//! each under one ID until it has an answer, so it knows every entry that it made.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use candor_client::Fields as _;
use candor_ledger::canonical::{self, Object, Value};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::internal::ValueExt as _;
use candor_ledger::internal::expiry::{
    CACHED, Count, Declared, Expiring, ExpiryRecord, Positions, Totals, UNJUDGED, to_request,
};
use candor_ledger::rules::{AddRecord, settings};
use candor_ledger::time::Micros;
use candor_node::api::principal::Right;
use candor_proto::audit_v1::audit_service_client::AuditServiceClient;
use candor_proto::audit_v1::{Acknowledgement, ListLifecycleRequest, Recorded};
use candor_proto::cache_v1::cache_service_client::CacheServiceClient;
use candor_proto::cache_v1::{SetItem, SetRequest};
use candor_proto::cluster_v1::GetStatusRequest;
use candor_proto::cluster_v1::cluster_service_client::ClusterServiceClient;
use candor_proto::header;
use candor_proto::record_v1::record_service_client::RecordServiceClient;
use candor_proto::record_v1::{BatchAddRequest, Content, EraseRequest, FindRequest, RecordItem};
use tokio::time::{Instant, sleep, timeout};
use tonic::Request;
use tonic::transport::Channel;

use crate::wire::exact_fields;
use crate::workload::fields;

/// The workload's tenant.
pub const TENANT: &str = "expiring";
/// The actor that makes all requests but the confirmation, and the one that confirms.
pub const ACTORS: [&str; 2] = ["retention-author", "retention-officer"];
/// The rights of both.
pub const RIGHTS: [Right; 4] = [Right::Read, Right::Write, Right::Audit, Right::Admin];

/// The start of every case ID, field and value that expires.
pub const EXPIRING: &str = "soon-gone";
/// The ID of a case that expires in each round, and is then used again.
pub const REUSED: &str = "soon-gone-again";
/// An output of results that expire, and of one that remains.
pub const SHARED_OUTPUT: &str = "an output that a remaining result shares";

const RULE: &str = "all";
const SETTINGS: &str = r#"{"expire":true,"grace_days":0,"rule":[{"days":0,"name":"all"}]}"#;

const KEPT_TTL_MS: u64 = 3_600_000;
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(3);
const CALL_TIMEOUT: Duration = Duration::from_mins(2);
const PAUSE: Duration = Duration::from_millis(100);

/// The workload's access to a cluster.
pub struct Access {
    /// The nodes to try.
    pub nodes: Vec<u64>,
    /// Connects to a node.
    pub connect: Box<dyn Fn(u64) -> anyhow::Result<Channel>>,
    /// The tokens of [`ACTORS`].
    pub tokens: [String; 2],
    /// The wall clock.
    pub now: Box<dyn Fn() -> Micros>,
}

/// The workload.
pub struct Expirer {
    /// Its access to the cluster.
    pub access: Access,
    /// The index of the node that is tried next.
    turn: usize,
    requests: u64,
    totals: Totals,
    /// The entries that are to expire next.
    lines: BTreeMap<Seq, Vec<u8>>,
    /// The positions of the removals so far.
    pub removals: Vec<Seq>,
}

/// One attempt of a call.
struct Attempt {
    channel: Channel,
    token: String,
}

impl Expirer {
    /// Turns expiry on, and stores the result that remains.
    pub async fn start(access: Access) -> anyhow::Result<Self> {
        let mut expirer = Self {
            access,
            turn: 0,
            requests: 0,
            totals: Totals::default(),
            lines: BTreeMap::new(),
            removals: Vec::new(),
        };

        let setting = AddRecord {
            subject: settings::subject(),
            kind: settings::KIND.to_owned(),
            schema: settings::SCHEMA.to_owned(),
            record: Object::from([
                ("revision", Value::number(1_u64)),
                ("section", "retention".into()),
                ("value", canonical::parse(SETTINGS.as_bytes())?),
            ]),
            content: BTreeMap::new(),
        };
        expirer.add(0, &setting, None).await?;
        let confirmation = to_request(&ExpiryRecord::Confirmation(1));
        expirer.add(1, &confirmation, None).await?;

        expirer.set("kept", SHARED_OUTPUT, KEPT_TTL_MS).await?;
        Ok(expirer)
    }

    /// Writes two cases and two results that may expire, and between them a case that remains.
    /// Returns the positions of the former.
    pub async fn write(&mut self) -> anyhow::Result<Vec<Seq>> {
        let round = self.removals.len();
        let case = format!("{EXPIRING}-{round}");
        let content = format!("{EXPIRING} content {round}");
        let added = self.add(0, &note(&case), Some(&content)).await?;
        self.lines.insert(added.seq, added.encode());

        self.add(0, &note(&format!("kept-{round}")), None).await?;
        let reused = self.add(0, &note(REUSED), None).await?;
        ensure!(reused.n == 1, "an expired case goes on: {reused:?}");
        self.lines.insert(reused.seq, reused.encode());

        let erased = self.erase(&added.subject, &content).await?;
        self.lines.insert(erased.seq, erased.encode());

        let own = format!("{EXPIRING} output {round}");
        let first = self.set(&format!("own {round}"), &own, 1).await?;
        let second = self
            .set(&format!("shared {round}"), SHARED_OUTPUT, 1)
            .await?;
        for subject in [first, second] {
            self.read_result(&subject).await?;
        }
        Ok(self.lines.keys().copied().collect())
    }

    /// Declares what [`Expirer::write`] has written, and removes it.
    pub async fn expire(&mut self) -> anyhow::Result<()> {
        let mut entries = Expiring::new(TENANT);
        for line in std::mem::take(&mut self.lines).values() {
            entries.push(line);
        }

        let mut lists = Positions::default();
        for list in entries.lists() {
            let list = to_request(&ExpiryRecord::List(list));
            lists.push(self.add(0, &list, None).await?.seq);
        }

        let count = |verdict: &str| Count {
            model: String::new(),
            month: "2026-05".to_owned(),
            verdict: verdict.to_owned(),
            subjects: 2,
        };
        let counts = vec![count(CACHED), count(UNJUDGED)];
        let declaration = entries.declaration(lists, 1, Some(RULE), counts);
        let declaration = to_request(&ExpiryRecord::Declaration(declaration));
        let declaration = self.add(0, &declaration, None).await?;

        let declared = Declared::of(&declaration).context("the entry is no declaration")?;
        let removal = declared.removal(self.totals);
        let record = to_request(&ExpiryRecord::Removal(removal));
        let seq = self.add(0, &record, None).await?.seq;
        self.removals.push(seq);
        self.totals = removal.totals;
        Ok(())
    }

    /// Waits until a node reports that it has finished all removals.
    pub async fn wait_until_finished(&self, node: u64) -> anyhow::Result<()> {
        let last = self.removals.last().context("nothing has expired")?;
        let deadline = Instant::now() + CALL_TIMEOUT;
        loop {
            let size = timeout(ATTEMPT_TIMEOUT, self.attempt(0, node)?.expired_size()).await;
            if matches!(size, Ok(Ok(size)) if size > last.0) {
                return Ok(());
            }
            ensure!(
                Instant::now() < deadline,
                "node {node} has not finished the removal {last}: {size:?}"
            );
            sleep(PAUSE).await;
        }
    }

    /// Returns the number of records that a search for a case finds.
    pub async fn find(&mut self, case: &str) -> anyhow::Result<usize> {
        let request = FindRequest {
            decision: case.to_owned(),
            ..FindRequest::default()
        };
        self.call(0, async |attempt| {
            let mut client = RecordServiceClient::new(attempt.channel.clone());
            let response = client.find(attempt.request(request.clone())?).await?;
            Ok(response.into_inner().entries.len())
        })
        .await
    }

    /// Sends a record as the first actor, and returns the reason for which the leader refuses it.
    pub async fn refusal_of(&mut self, record: &ExpiryRecord) -> anyhow::Result<String> {
        let request = self.add_request(&to_request(record), None)?;
        let answer = self.call(0, async |attempt| attempt.add(&request).await);
        match answer.await? {
            Ok(entry) => bail!("the record was accepted: {entry:?}"),
            Err(refusal) => Ok(refusal),
        }
    }

    /// Adds a record. A leader that was replaced and does not know it yet may refuse it wrongly.
    async fn add(
        &mut self,
        actor: usize,
        add: &AddRecord,
        content: Option<&str>,
    ) -> anyhow::Result<Entry> {
        let request = self.add_request(add, content)?;
        self.call(actor, async |attempt| {
            let answer = attempt.add(&request).await?;
            answer.map_err(|refusal| anyhow!(refusal))
        })
        .await
    }

    fn add_request(
        &mut self,
        add: &AddRecord,
        content: Option<&str>,
    ) -> anyhow::Result<BatchAddRequest> {
        let content = content.map(|text| Content {
            role: "text".to_owned(),
            media_type: "text/plain".to_owned(),
            value: text.as_bytes().to_vec().into(),
        });
        let item = RecordItem {
            request_id: self.request_id()?,
            subject: add.subject.to_string(),
            kind: add.kind.clone(),
            schema: add.schema.clone(),
            record: add.record.to_text(),
            contents: content.into_iter().collect(),
        };
        Ok(BatchAddRequest {
            items: vec![item],
            wait_for: Acknowledgement::Committed.into(),
            known_size: 0,
        })
    }

    async fn erase(&mut self, subject: &Subject, content: &str) -> anyhow::Result<Entry> {
        let request = EraseRequest {
            request_id: self.request_id()?,
            subject: subject.to_string(),
            digest: digest(content),
            reason: format!("retention:{RULE}"),
            approver: "dpo".to_owned(),
            wait_for: Acknowledgement::Committed.into(),
            known_size: 0,
        };
        self.call(0, async |attempt| {
            let mut client = RecordServiceClient::new(attempt.channel.clone());
            let response = client.erase(attempt.request(request.clone())?).await?;
            entry_of(response.into_inner().recorded)
        })
        .await
    }

    async fn set(&mut self, prompt: &str, output: &str, ttl_ms: u64) -> anyhow::Result<Subject> {
        let fields = fields(prompt).to_fingerprint_fields()?;
        let item = SetItem {
            request_id: self.request_id()?,
            fingerprint: fields.fingerprint().to_string(),
            fields: exact_fields(fields),
            output: output.as_bytes().to_vec().into(),
            output_hash: digest(output),
            media_type: "text/plain".to_owned(),
            ttl_ms,
            ..SetItem::default()
        };
        let request = SetRequest {
            item: Some(item),
            wait_for: Acknowledgement::Committed.into(),
            ..SetRequest::default()
        };
        self.call(0, async |attempt| {
            let mut client = CacheServiceClient::new(attempt.channel.clone());
            let response = client.set(attempt.request(request.clone())?).await?;
            let result = response.into_inner().result.context("no result")?;
            Ok(entry_of(result.recorded)?.subject)
        })
        .await
    }

    /// Takes a result's write, and the entry that the ledger adds when its time to live has passed.
    async fn read_result(&mut self, subject: &Subject) -> anyhow::Result<()> {
        let request = ListLifecycleRequest {
            subject: subject.to_string(),
            ..ListLifecycleRequest::default()
        };
        let read = self.call(0, async |attempt| {
            let mut client = AuditServiceClient::new(attempt.channel.clone());
            let response = client.list_lifecycle(attempt.request(request.clone())?);
            let proofs = response.await?.into_inner().entries;
            ensure!(proofs.len() == 2, "the result is still active");
            Ok(proofs)
        });

        let proofs = read.await?;
        for proof in proofs {
            self.lines.insert(Seq(proof.index), proof.entry.to_vec());
        }
        Ok(())
    }

    /// Tries one node after another until a call succeeds.
    async fn call<T>(
        &mut self,
        actor: usize,
        send: impl AsyncFn(Attempt) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let deadline = Instant::now() + CALL_TIMEOUT;
        loop {
            let node = self.access.nodes.get(self.turn).context("no node")?;
            let answer = timeout(ATTEMPT_TIMEOUT, send(self.attempt(actor, *node)?)).await;
            let error = match answer {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(error)) => error,
                Err(elapsed) => elapsed.into(),
            };
            if Instant::now() >= deadline {
                return Err(error.context("a call of the expiry workload did not succeed"));
            }

            self.turn = (self.turn + 1) % self.access.nodes.len();
            sleep(PAUSE).await;
        }
    }

    fn attempt(&self, actor: usize, node: u64) -> anyhow::Result<Attempt> {
        Ok(Attempt {
            channel: (self.access.connect)(node)?,
            token: self.access.tokens.get(actor).context("no actor")?.clone(),
        })
    }

    fn request_id(&mut self) -> anyhow::Result<String> {
        self.requests += 1;
        let millis = u128::from((self.access.now)().as_millis());
        // The time, version 7, the variant, and a counter.
        let id = (millis << 80) | (0x7 << 76) | (0x2 << 62) | u128::from(self.requests);
        Ok(RequestId::from_bytes(id.to_be_bytes())?.to_string())
    }
}

impl Attempt {
    fn request<M>(&self, message: M) -> anyhow::Result<Request<M>> {
        let mut request = Request::new(message);
        request.set_timeout(ATTEMPT_TIMEOUT);
        let token = format!("Bearer {}", self.token).parse()?;
        request.metadata_mut().insert("authorization", token);
        Ok(request)
    }

    /// Returns the entry, or the message of an `INVALID_FIELD`.
    async fn add(&self, request: &BatchAddRequest) -> anyhow::Result<Result<Entry, String>> {
        let mut client = RecordServiceClient::new(self.channel.clone());
        let response = client.batch_add(self.request(request.clone())?).await?;
        let result = response.into_inner().results.pop().context("no result")?;
        match result.error {
            None => entry_of(result.recorded).map(Ok),
            Some(error) if error.code == "INVALID_FIELD" => Ok(Err(error.message)),
            Some(error) => bail!("{}: {}", error.code, error.message),
        }
    }

    async fn expired_size(self) -> anyhow::Result<u64> {
        let mut client = ClusterServiceClient::new(self.channel.clone());
        let response = client
            .get_status(self.request(GetStatusRequest {})?)
            .await?;
        let headers = response.metadata();
        ensure!(
            !headers.contains_key(header::UNREACHED),
            "a copy was not reached"
        );

        let size = headers.get(header::EXPIRED_SIZE).context("no header")?;
        Ok(size.to_str()?.parse()?)
    }
}

fn note(case: &str) -> AddRecord {
    AddRecord {
        subject: Subject::Decision(case.to_owned()),
        kind: "note".to_owned(),
        schema: "jepsen.note/1".to_owned(),
        record: Object::from([("trace_id", Value::from(format!("{case}-trace")))]),
        content: BTreeMap::new(),
    }
}

fn digest(text: &str) -> String {
    TaggedDigest::sha3(sha3_256(text.as_bytes())).to_string()
}

fn entry_of(recorded: Option<Recorded>) -> anyhow::Result<Entry> {
    let proof = recorded.and_then(|recorded| recorded.proof);
    Ok(Entry::parse(&proof.context("no entry")?.entry)?)
}
