//! A small hand-built ledger with real keys. It can hold valid entries as well as entries that
//! `decide` would never append.
//!
//! Deterministic, so that failures are reproducible.

use std::collections::BTreeMap;
use std::sync::Mutex;

use candor_ledger::canonical;
use candor_ledger::checkpoint::{Checkpoint, CosignerPublic, assemble_note};
use candor_ledger::digest::{ChainHash, TaggedDigest, sha3_256, sha3_256_parts};
use candor_ledger::entry::{
    Attestation, Body, ClusterId, Entry, Erase, Genesis, LOG_ACTOR, LogKeys, Member, Metadata,
    Nonce, Params, ReadHit, RecordAdd, Revocation, RulesChange, Seal, Subject, Verdict, Write,
};
use candor_ledger::evidence::{Evidence, EvidenceBuilder};
use candor_ledger::fingerprint::{ExactFields, Fingerprint, FingerprintFields};
use candor_ledger::ids::{NodeId, RequestId, Seq, TreeSize};
use candor_ledger::internal::expiry::leaf_of;
use candor_ledger::note::NoteSignature;
use candor_ledger::policy::Policy;
use candor_ledger::rules::{AddRecord, EraseValue, Operation, RULES_V2, Request, Revoke, Set};
use candor_ledger::signature::{AttestKey, CosignerKey, SigningKeys};
use candor_ledger::time::Micros;
use candor_ledger::tree::{MemoryNodes, inclusion_path, leaf_hash, root_at};

pub const ORIGIN: &str = "log.example/audit";
pub const TENANT: &str = "acme";

/// The actor of every request.
const ACTOR: &str = "alice";

/// The minimum that a genesis allows, so that a test reaches a second file with few entries.
pub const ENTRIES_PER_FILE: u64 = 256;

/// The start time of every sample: 2025-05-14T10:01:01Z.
const START_S: u64 = 1_747_216_861;

/// A ledger and the keys of its log and three nodes.
pub struct Sample {
    pub keys: SigningKeys,
    pub cosigners: Vec<CosignerKey>,
    pub entries: Vec<Entry>,
    pub lines: Vec<Vec<u8>>,
    /// The stored notes by size.
    pub notes: BTreeMap<u64, String>,
    pub nodes: MemoryNodes,
    time: Micros,
    head: ChainHash,
    /// The count and the last entry of each lifecycle, by tenant and subject.
    ends: BTreeMap<(String, String), (u64, Seq)>,
    prev_seal: Option<Seq>,
    requests: u16,
}

impl Sample {
    /// Creates a ledger with a genesis and its seal. Ledgers with the same seed have the same keys.
    pub fn new(seed: &str) -> Self {
        let mut sample = Self::empty(seed);
        let genesis = sample.genesis();
        sample.push("", Subject::Ledger, Body::Genesis(Box::new(genesis)));
        sample.seal();
        sample
    }

    /// Creates a ledger of this size under three checkpoints: one write, and hits on it.
    pub fn of_hits(seed: &str, entries: usize) -> Self {
        let mut sample = Self::new(seed);
        let write = sample.write("what?", b"the output");
        sample.hit(write);
        sample.seal();
        while sample.lines.len() < entries - 1 {
            sample.hit(write);
        }
        sample.seal();
        sample
    }

    /// Creates decisions up to entry 299, of which every twentieth lacks its model. Then appends a
    /// record of an unknown kind, four model lifecycle steps of which the last is out of order, and
    /// an erasure.
    pub fn of_records(seed: &str) -> Self {
        let mut sample = Self::new(seed);
        let rules = Body::Rules(RulesChange { rules: RULES_V2 });
        sample.push_by("operator", Subject::Ledger, rules);

        for seq in 3..300 {
            let member = if seq % 20 == 0 { "purpose" } else { "model" };
            // The quotation mark takes an entry off an audit's fast path.
            let subject = if seq % 3 == 0 {
                "decision:\""
            } else {
                "decision:d"
            };
            sample.record(subject, "decision", (member, "m"));
        }

        sample.record("decision:d", "meeting", ("room", "7"));
        for step in [
            "training_started",
            "training_completed",
            "training_started",
            "deprecated",
        ] {
            sample.record("model:m/1", "model", ("event", step));
        }

        sample.erase(Subject::Decision("d".to_owned()));
        sample.seal();
        sample
    }

    /// Creates the keys and an empty ledger.
    pub fn empty(seed: &str) -> Self {
        let fill = |purpose: &str| bytes_from(&format!("{seed} {purpose}"));
        let cosigner = |node: u64| {
            CosignerKey::generate(ORIGIN, NodeId(node), &mut fill(&format!("node {node}"))).unwrap()
        };
        Self {
            keys: SigningKeys::generate(ORIGIN, &mut fill("log")).unwrap(),
            cosigners: [1, 2, 3].map(cosigner).into(),
            entries: Vec::new(),
            lines: Vec::new(),
            notes: BTreeMap::new(),
            nodes: MemoryNodes::new(),
            time: Micros(START_S * 1_000_000),
            head: ChainHash::EMPTY,
            ends: BTreeMap::new(),
            prev_seal: None,
            requests: 0,
        }
    }

    pub fn move_clock(&mut self, seconds: i64) {
        self.time = Micros(self.time.0.strict_add_signed(seconds * 1_000_000));
    }

    /// Appends an entry with this body and correct values for all other fields.
    pub fn push(&mut self, tenant: &str, subject: Subject, body: Body) -> Seq {
        let entry = self.next(tenant, subject, body);
        self.push_entry(entry)
    }

    /// Like [`Sample::push`], with the given actor.
    pub fn push_by(&mut self, actor: &str, subject: Subject, body: Body) -> Seq {
        let entry = Entry {
            actor: actor.to_owned(),
            ..self.next("", subject, body)
        };
        self.push_entry(entry)
    }

    /// Returns the entry that [`Sample::push`] would append.
    pub fn next(&mut self, tenant: &str, subject: Subject, body: Body) -> Entry {
        let key = (tenant.to_owned(), subject.to_string());
        let last = self.ends.get(&key).copied();
        let is_by_log = tenant.is_empty() || matches!(body, Body::Expire(_));

        self.time = Micros(self.time.0 + 1_000);
        self.requests += 1;

        let seq = Seq(u64::try_from(self.lines.len()).unwrap());
        Entry {
            seq,
            prev: self.head,
            time: self.time,
            tenant: tenant.to_owned(),
            subject,
            n: last.map_or(1, |(n, _)| n + 1),
            subject_prev: last.map(|(_, seq)| seq),
            actor: if is_by_log { LOG_ACTOR } else { ACTOR }.to_owned(),
            request_id: (!is_by_log).then(|| request_id(self.time.as_millis(), self.requests)),
            nonce: Nonce(first_16(sha3_256(&seq.0.to_be_bytes()))),
            body,
        }
    }

    /// Appends any entry.
    pub fn push_entry(&mut self, entry: Entry) -> Seq {
        let line = entry.encode();
        let key = (entry.tenant.clone(), entry.subject.to_string());
        self.ends.insert(key, (entry.n, entry.seq));
        self.head = ChainHash::of(&line);
        self.nodes.push(leaf_hash(&line));
        self.lines.push(line);
        let seq = entry.seq;
        self.entries.push(entry);
        seq
    }

    /// Appends a seal and stores its checkpoint, signed by the log and all nodes.
    pub fn seal(&mut self) -> TreeSize {
        self.seal_by(&[1, 2, 3])
    }

    /// Like [`Sample::seal`], cosigned by these nodes only.
    pub fn seal_by(&mut self, nodes: &[u64]) -> TreeSize {
        let seal = Seal {
            keyset: self.keys.key_set().id(),
            prev_seal: self.prev_seal,
        };
        let seq = self.push("", Subject::Ledger, Body::Seal(seal));
        self.prev_seal = Some(seq);

        let size = seq.size_including().unwrap();
        self.keep_checkpoint(size, nodes);
        size
    }

    /// Signs and stores the checkpoint for the seal before `size`.
    pub fn keep_checkpoint(&mut self, size: TreeSize, nodes: &[u64]) {
        let note = self.sign(&self.checkpoint(size), nodes);
        self.notes.insert(size.0, note);
    }

    /// Returns the checkpoint for the seal before `size`.
    pub fn checkpoint(&self, size: TreeSize) -> Checkpoint {
        let at = usize::try_from(size.0 - 1).unwrap();
        Checkpoint {
            origin: ORIGIN.to_owned(),
            size,
            root: root_at(&self.nodes, size).unwrap(),
            chain: ChainHash::of(&self.lines[at]),
            keyset: self.keys.key_set().id(),
            sealed: self.entries[at].time,
        }
    }

    /// A note over any checkpoint.
    pub fn sign(&self, checkpoint: &Checkpoint, nodes: &[u64]) -> String {
        let text = checkpoint.text();
        let log_lines = sign_once(&self.keys, &text, "hedge");

        let time = checkpoint.sealed.as_seconds();
        let signing = self
            .cosigners
            .iter()
            .filter(|cosigner| nodes.contains(&cosigner.public().node.0));
        let node_lines = signing
            .map(|cosigner| {
                (
                    cosigner.public().node,
                    cosigner.sign(text.as_bytes(), time).unwrap(),
                )
            })
            .collect();

        assemble_note(&text, &log_lines, &node_lines).encode()
    }

    pub fn write(&mut self, prompt: &str, output: &[u8]) -> Seq {
        self.write_version(prompt, output, 1)
    }

    pub fn write_version(&mut self, prompt: &str, output: &[u8], version: u64) -> Seq {
        let set = Set {
            fields: fields(prompt),
            output_hash: sha3_256(output),
            output_len: u64::try_from(output.len()).unwrap(),
            media_type: "text/plain".to_owned(),
            ttl_ms: 3_600_000,
            told: Metadata::default(),
            semantic: None,
        };
        let request = digest(Operation::Set(Box::new(set.clone())));
        let body = Write {
            fields: set.fields,
            output_hash: set.output_hash,
            output_len: set.output_len,
            media_type: set.media_type,
            ttl_ms: set.ttl_ms,
            version,
            told: set.told,
            semantic: set.semantic,
            request,
        };

        let subject = Subject::Fingerprint(fingerprint(prompt));
        self.push(TENANT, subject, Body::Write(Box::new(body)))
    }

    /// A hit on the write at `write_seq`.
    pub fn hit(&mut self, write_seq: Seq) -> Seq {
        let write = &self.entries[usize::try_from(write_seq.0).unwrap()];
        let Body::Write(body) = &write.body else {
            panic!("entry {write_seq} is no write");
        };

        let hit = ReadHit {
            write_seq,
            version: body.version,
            output_hash: body.output_hash,
            semantic: None,
        };
        let tenant = write.tenant.clone();
        let subject = write.subject.clone();
        self.push(&tenant, subject, Body::ReadHit(hit))
    }

    pub fn revoke(&mut self, write_seq: Seq) -> Seq {
        let write = &self.entries[usize::try_from(write_seq.0).unwrap()];
        let Body::Write(body) = &write.body else {
            panic!("entry {write_seq} is no write");
        };
        let Subject::Fingerprint(fingerprint) = write.subject else {
            panic!("entry {write_seq} is about no fingerprint");
        };

        let revoke = Revoke {
            fingerprint,
            output_hash: body.output_hash,
            reason: "wrong".to_owned(),
        };
        let revocation = Revocation {
            version: body.version,
            output_hash: body.output_hash,
            reason: revoke.reason.clone(),
            request: digest(Operation::Revoke(revoke)),
        };

        let subject = Subject::Fingerprint(fingerprint);
        self.push(TENANT, subject, Body::Revoke(revocation))
    }

    /// A record with a single field.
    fn record(&mut self, subject: &str, kind: &str, (key, value): (&str, &str)) {
        let record = canonical::Object::from([(key, value.into())]);
        self.record_of(TENANT, subject, kind, record);
    }

    pub fn record_of(
        &mut self,
        tenant: &str,
        subject: &str,
        kind: &str,
        record: canonical::Object,
    ) {
        let add = AddRecord {
            subject: Subject::parse(subject).unwrap(),
            kind: kind.to_owned(),
            schema: format!("candor.{kind}/1"),
            record,
            content: BTreeMap::new(),
        };
        let body = RecordAdd {
            request: request_digest(tenant, Operation::AddRecord(Box::new(add.clone()))),
            kind: add.kind,
            schema: add.schema,
            record: add.record,
            content: add.content,
        };
        self.push(tenant, add.subject, Body::RecordAdd(Box::new(body)));
    }

    fn erase(&mut self, subject: Subject) {
        let erase = EraseValue {
            subject,
            digest: [0; 32],
            reason: "gdpr-17".to_owned(),
            approver: "dpo".to_owned(),
        };
        let body = Erase {
            request: digest(Operation::Erase(Box::new(erase.clone()))),
            digest: erase.digest,
            reason: erase.reason,
            approver: erase.approver,
        };
        self.push(TENANT, erase.subject, Body::Erase(Box::new(body)));
    }

    /// An auditor's signed verdict on a subject, as of the newest checkpoint.
    pub fn attestation(&self, subject: &Subject, result: Verdict) -> Attestation {
        let key = AttestKey::generate(&mut bytes_from("auditor")).unwrap();
        let size = self.sealed();
        let mut attestation = Attestation {
            result,
            size,
            root: root_at(&self.nodes, size).unwrap().0,
            auditor: key.public_key().as_bytes().try_into().unwrap(),
            signature: [0; 64],
            request: [0; 32],
        };

        let statement = attestation.statement(ORIGIN, TENANT, subject);
        attestation.signature = key.sign(&statement).unwrap();
        attestation
    }

    /// The default policy: this key set, and two of the three nodes.
    pub fn policy(&self) -> Policy {
        Policy::for_cluster(self.keys.key_set(), &self.members()).unwrap()
    }

    pub fn members(&self) -> Vec<CosignerPublic> {
        self.cosigners
            .iter()
            .map(|cosigner| cosigner.public().clone())
            .collect()
    }

    /// The newest checkpoint's size.
    pub fn sealed(&self) -> TreeSize {
        TreeSize(*self.notes.last_key_value().unwrap().0)
    }

    /// Evidence about a subject with these entries under the newest checkpoint, without a claim.
    pub fn evidence(&self, tenant: &str, subject: &str, seqs: &[Seq]) -> EvidenceBuilder {
        let size = self.sealed();
        let note = &self.notes[&size.0];
        let builder = EvidenceBuilder::new(ORIGIN, tenant, subject).note(note, size);
        seqs.iter().fold(builder, |builder, seq| {
            let path = inclusion_path(&self.nodes, *seq, size).unwrap();
            let line = &self.lines[usize::try_from(seq.0).unwrap()];
            builder.entry(
                core::str::from_utf8(line).unwrap(),
                *seq,
                &path,
                (note, size),
            )
        })
    }

    /// Writes the files of a node's `ledger` directory.
    pub fn write_folder(&self, ledger: &std::path::Path) {
        use std::fs;

        for folder in ["entries", "tree", "checkpoints"] {
            fs::create_dir_all(ledger.join(folder)).unwrap();
        }

        let per_file = usize::try_from(ENTRIES_PER_FILE).unwrap();
        for (file, chunk) in self.lines.chunks(per_file).enumerate() {
            let mut entries = Vec::new();
            let mut offsets = Vec::new();
            for line in chunk {
                entries.extend_from_slice(line);
                entries.push(b'\n');
                offsets.extend(u64::try_from(entries.len()).unwrap().to_le_bytes());
            }

            let first = file * per_file;
            fs::write(ledger.join(format!("entries/{first:012}.jsonl")), entries).unwrap();
            fs::write(ledger.join(format!("entries/{first:012}.offsets")), offsets).unwrap();
        }

        let mut levels: Vec<Vec<u8>> = Vec::new();
        let mut frontier = candor_ledger::tree::Frontier::new();
        for line in &self.lines {
            frontier.push_with(leaf_of(line), &mut |level, _, hash| {
                let level = usize::from(level);
                levels.resize_with(levels.len().max(level + 1), Vec::new);
                levels[level].extend(hash.0);
            });
        }

        for (level, hashes) in levels.iter().enumerate() {
            for (file, hashes) in hashes.chunks(per_file * 32).enumerate() {
                let name = format!("tree/{level:02}-{:012}", file * per_file);
                fs::write(ledger.join(name), hashes).unwrap();
            }
        }

        for (size, note) in &self.notes {
            fs::write(ledger.join(format!("checkpoints/{size:016}")), note).unwrap();
        }
    }

    pub fn genesis(&self) -> Genesis {
        let keys = self.keys.key_set();
        let raw = keys
            .keys()
            .each_ref()
            .map(|key| key.public_key().as_bytes().to_vec());
        let member = |public: CosignerPublic| Member {
            node: public.node,
            cosigner: public.key,
        };

        Genesis {
            origin: ORIGIN.to_owned(),
            cluster_id: ClusterId(first_16(sha3_256(b"cluster"))),
            keys: LogKeys {
                suite: keys.suite(),
                raw,
            },
            members: self.members().into_iter().map(member).collect(),
            rules: 1,
            params: Params {
                entries_per_file: ENTRIES_PER_FILE,
                ..Params::DEFAULT
            },
            former: None,
        }
    }
}

/// A version 7 UUID with this timestamp, made unique by a counter.
pub fn request_id(unix_millis: u64, count: u16) -> RequestId {
    let mut bytes = [0; 16];
    bytes[..6].copy_from_slice(&unix_millis.to_be_bytes()[2..]);
    bytes[6] = 0x70; // Version 7.
    bytes[8] = 0x80; // The variant of RFC 9562.
    bytes[14..].copy_from_slice(&count.to_be_bytes());
    RequestId::from_bytes(bytes).unwrap()
}

/// The fingerprint fields for a prompt.
pub fn fields(prompt: &str) -> FingerprintFields {
    FingerprintFields::Exact(ExactFields {
        model_name: "tiny".to_owned(),
        model_version: "1".to_owned(),
        prompt_hash: TaggedDigest::sha3(sha3_256(prompt.as_bytes())).to_string(),
        temperature: "0".to_owned(),
        top_p: "1".to_owned(),
        system_prompt_hash: String::new(),
        hardware_class: "cpu".to_owned(),
        parameters: "{}".to_owned(),
    })
}

pub fn fingerprint(prompt: &str) -> Fingerprint {
    fields(prompt).fingerprint()
}

fn digest(operation: Operation) -> [u8; 32] {
    request_digest(TENANT, operation)
}

fn request_digest(tenant: &str, operation: Operation) -> [u8; 32] {
    let request = Request {
        tenant: tenant.to_owned(),
        actor: ACTOR.to_owned(),
        request_id: RequestId::parse("017f22e2-79b0-7cc3-98c4-dc0c0c07398f").unwrap(),
        operation,
    };
    request.digest().unwrap()
}

/// The same bytes for the same seed, on every machine.
pub fn bytes_from(seed: &str) -> impl FnMut(&mut [u8]) + use<> {
    let seed = seed.to_owned();
    let mut block = 0_u64;
    move |target: &mut [u8]| {
        for chunk in target.chunks_mut(32) {
            let bytes = sha3_256_parts(&[seed.as_bytes(), &block.to_be_bytes()]);
            chunk.copy_from_slice(&bytes[..chunk.len()]);
            block += 1;
        }
    }
}

fn first_16(bytes: [u8; 32]) -> [u8; 16] {
    *bytes.first_chunk().unwrap()
}

/// Finishes evidence that is expected to be well-formed.
pub fn finished(builder: EvidenceBuilder) -> Evidence {
    builder.finish().unwrap()
}

/// By key set, checkpoint and seed, which together decide every byte.
static SIGNED: Mutex<BTreeMap<[String; 3], [NoteSignature; 3]>> = Mutex::new(BTreeMap::new());

/// Signs a checkpoint with the log's keys, and with randomness from `seed`. It remembers the result,
/// because many tests build the same ledger, and SLH-DSA is slow.
pub(crate) fn sign_once(keys: &SigningKeys, text: &str, seed: &str) -> [NoteSignature; 3] {
    let input = [
        format!("{:?}", keys.key_set().id()),
        text.into(),
        seed.into(),
    ];
    if let Some(signatures) = SIGNED.lock().unwrap().get(&input) {
        return signatures.clone();
    }

    let signatures = keys.sign(text.as_bytes(), &mut bytes_from(seed)).unwrap();
    SIGNED.lock().unwrap().insert(input, signatures.clone());
    signatures
}
