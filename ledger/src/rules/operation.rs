//! Requests, and the items that a command carries.

use core::fmt;

use std::collections::BTreeMap;

use candor_verify::canonical::Object;
use candor_verify::digest::sha3_256;
use candor_verify::entry::{
    self, ATTEST_SIGNATURE_LEN, Attestation, Body, Content, Genesis, KeysChange, LOG_ACTOR,
    MemberChange, Metadata, Model, Params, ParamsChange, REASON_LEN_MAX, Revocation, RulesChange,
    SemanticMatch, Subject, SupersedeBy, Verdict, Write, tenant,
};
/// A request that is invalid in every state; the caller's error.
pub use candor_verify::fingerprint::FieldError as RequestError;
use candor_verify::fingerprint::{Fingerprint, FingerprintFields, Pattern};
use candor_verify::ids::{RequestId, Seq, TreeSize};
use candor_verify::internal::name_problem;
use candor_verify::internal::{
    AttestationExt as _, BodyExt as _, FieldErrorExt as _, MetadataExt as _, ObjectView,
    TEXT_LEN_USUAL, contents_problem, media_type_problem, number_problem, record_problem,
    text_problem,
};
use candor_verify::time::Micros;

/// The values that the leader assigns to a command, shared by all its items.
#[derive(Clone, Copy)]
pub struct Stamp {
    /// The leader's wall clock; entries take the later of this and the last entry's time.
    pub time: Micros,
    /// Fresh, secret random bytes from which nonces are derived.
    pub seed: [u8; 32],
    /// The rules version that the leader believes to be in force.
    pub rules: u32,
}

/// One item of a command; see [`super::decide`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// An operator's change to the log.
    Admin(Box<Admin>),
    /// A client's request.
    Client(Request),
    /// The first entry.
    Genesis(Box<Genesis>),
    /// Time-driven work: superseding the results of superseded models, then expiring overdue
    /// results.
    Tick,
}

/// An operator's change to the log. A change that is already in force appends no entry, so retries
/// need no request id; if one is given, the entry records it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admin {
    /// The authenticated principal.
    pub actor: String,
    /// The operator's request id.
    pub request_id: Option<RequestId>,
    /// The requested change.
    pub change: Change,
}

/// A change to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// New keys, effective from the seal after the next one.
    Keys(KeysChange),
    /// A member joins or has left.
    Member(MemberChange),
    /// New parameters.
    Params(ParamsChange),
    /// A new rules version.
    Rules(RulesChange),
}

/// A client's request, with the client's authenticated identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// The tenant, taken from the principal.
    pub tenant: String,
    /// The actor, taken from the principal and never from the request.
    pub actor: String,
    /// The client's request id.
    pub request_id: RequestId,
    /// The requested operation.
    pub operation: Operation,
}

/// An operation that a client can request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Add a record about a decision or a model.
    AddRecord(Box<AddRecord>),
    /// Record an auditor's signed verdict.
    Attest(Box<Attest>),
    /// Erase a value on all nodes.
    Erase(Box<EraseValue>),
    /// Look up a result. Lookups are not deduplicated.
    Get(Get),
    /// Supersede all results of a model version.
    ModelSupersede(Box<ModelSupersede>),
    /// Look up a result at an earlier point in time. Not deduplicated.
    ReadAsOf(ReadAsOf),
    /// Disclose a record's content. Not deduplicated.
    ReadContent(Box<ReadContent>),
    /// Allow a revoked output again.
    Reinstate(Revoke),
    /// Forbid an output.
    Revoke(Revoke),
    /// Store a result.
    Set(Box<Set>),
    /// Supersede a result with another.
    Supersede(Supersede),
}

/// Arguments of a record. The contents' bytes are sent separately, in role order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddRecord {
    /// A decision or a model.
    pub subject: Subject,
    /// See [`entry::RecordAdd::kind`].
    pub kind: String,
    /// See [`entry::RecordAdd::schema`].
    pub schema: String,
    /// See [`entry::RecordAdd::record`].
    pub record: Object,
    /// The contents by role, each at most [`Params::value_len_max`] bytes.
    pub content: BTreeMap<String, Content>,
}

/// Arguments of a content disclosure. The caller has already found the content in the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadContent {
    /// The record's subject.
    pub subject: Subject,
    /// The position of the `record.add`.
    pub seq: Seq,
    /// The content's role in the record.
    pub role: String,
    /// SHA3-256 of the bytes.
    pub digest: [u8; 32],
}

/// Arguments of an erasure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EraseValue {
    /// The subject whose lifecycle records the erasure; not `ledger`.
    pub subject: Subject,
    /// SHA3-256 of the bytes.
    pub digest: [u8; 32],
    /// The reason; must be a valid name.
    pub reason: String,
    /// The approver; must be a valid name.
    pub approver: String,
}

/// Arguments of a lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Get {
    /// The computation's fingerprint, recomputed from its fields if the client sent them.
    pub fingerprint: Fingerprint,
    /// The match between the caller's prompt and the canonical prompt. Present if and only if the
    /// pattern is `semantic`.
    pub semantic: Option<SemanticMatch>,
}

/// Arguments of a point-in-time lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadAsOf {
    /// The computation's fingerprint.
    pub fingerprint: Fingerprint,
    /// The point in time; see [`entry::ReadAsOf`].
    pub moment: entry::ReadAsOf,
}

/// Arguments of a set. The value's bytes are sent separately.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Set {
    /// The fields that identify the computation.
    pub fields: FingerprintFields,
    /// SHA3-256 of the value.
    pub output_hash: [u8; 32],
    /// Length of the value in bytes, at most [`Params::value_len_max`].
    pub output_len: u64,
    /// The value's media type, in printable ASCII.
    pub media_type: String,
    /// The time to live, from 1 to [`Params::ttl_ms_max`].
    pub ttl_ms: u64,
    /// Optional metadata from the client.
    pub told: Metadata,
    /// See [`Get::semantic`].
    pub semantic: Option<SemanticMatch>,
}

/// Arguments of a supersession.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Supersede {
    /// The result to supersede.
    pub fingerprint: Fingerprint,
    /// The replacement result. From rules 6 on it may be `fingerprint`, for a refresh.
    pub successor: Fingerprint,
    /// The reason; 1 to [`REASON_LEN_MAX`] bytes.
    pub reason: String,
}

/// Arguments of a revocation or reinstatement. The output is explicit, so that a concurrent set
/// cannot cause the wrong value to be revoked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revoke {
    /// The fingerprint under which the output was set.
    pub fingerprint: Fingerprint,
    /// SHA3-256 of the output.
    pub output_hash: [u8; 32],
    /// The reason; 1 to [`REASON_LEN_MAX`] bytes.
    pub reason: String,
}

/// Arguments of a model's supersession.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModelSupersede {
    /// The model to supersede.
    pub from: Model,
    /// The replacement model, which need not have results yet. From rules 6 on it may be `from`,
    /// which reinstates that model.
    pub to: Model,
    /// The reason; 1 to [`REASON_LEN_MAX`] bytes.
    pub reason: String,
}

/// Arguments of an attestation; see [`Attestation`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attest {
    /// The verified subject; not `ledger`.
    pub subject: Subject,
    /// The auditor's verdict.
    pub result: Verdict,
    /// The ledger size that the auditor examined.
    pub size: TreeSize,
    /// Root of the tree at that size.
    pub root: [u8; 32],
    /// The auditor's Ed25519 key.
    pub auditor: [u8; 32],
    /// The signature over [`Attestation::statement`].
    pub signature: [u8; ATTEST_SIGNATURE_LEN],
}

impl Request {
    /// Checks everything that does not depend on a result's state. Admission calls this to reject a
    /// request without a command. [`super::decide`] calls it again, because the proposing node may
    /// not have.
    ///
    /// Cost: linear in the request; 0.05 ms for the signature of an attestation.
    ///
    /// # Errors
    /// [`RequestError`] names the first invalid field.
    pub fn validate(&self, origin: &str, params: &Params) -> Result<(), RequestError> {
        check("tenant", name_problem(&self.tenant))?;
        check("actor", name_problem(&self.actor))?;
        if self.actor == LOG_ACTOR {
            return refuse("actor", "is reserved for the log itself");
        }

        match &self.operation {
            Operation::AddRecord(add) => add.validate(params),
            Operation::Attest(attest) => self.validate_attest(attest, origin),
            Operation::Erase(erase) => erase.validate(),
            Operation::Get(_) => Ok(()),
            Operation::ReadAsOf(read) => read.validate(),
            Operation::ReadContent(read) => read.validate(),
            Operation::ModelSupersede(supersede) => supersede.validate(),
            Operation::Reinstate(revoke) | Operation::Revoke(revoke) => {
                check("reason", text_problem(&revoke.reason, REASON_LEN_MAX))
            }
            Operation::Set(set) => set.validate(params),
            Operation::Supersede(supersede) => supersede.validate(),
        }
    }

    /// Returns the request's subject.
    pub fn subject(&self) -> Subject {
        match &self.operation {
            Operation::AddRecord(add) => add.subject.clone(),
            Operation::Attest(attest) => attest.subject.clone(),
            Operation::Erase(erase) => erase.subject.clone(),
            Operation::Get(get) => Subject::Fingerprint(get.fingerprint),
            Operation::ReadAsOf(read) => Subject::Fingerprint(read.fingerprint),
            Operation::ReadContent(read) => read.subject.clone(),
            Operation::ModelSupersede(supersede) => Subject::Model(supersede.from.clone()),
            Operation::Reinstate(revoke) | Operation::Revoke(revoke) => {
                Subject::Fingerprint(revoke.fingerprint)
            }
            Operation::Set(set) => Subject::Fingerprint(set.fields.fingerprint()),
            Operation::Supersede(supersede) => Subject::Fingerprint(supersede.fingerprint),
        }
    }

    /// Returns the digest of the canonical request, or `None` for a lookup. It is the SHA3-256 of
    /// the canonical JSON of `{"actor":..,"args":..,"op":..,"subject":..,"tenant":..}`, where `op`
    /// is the operation of the entry that accepts the request and `args` is its body without
    /// `request` and `version`.
    pub fn digest(&self) -> Option<[u8; 32]> {
        let subject = self.subject();
        let body = self.draft()?;
        Some(request_digest(&self.actor, &self.tenant, &subject, &body))
    }

    /// Returns the body of the entry that would accept the request, with `version` and `request`
    /// zeroed, or `None` for a lookup.
    pub(super) fn draft(&self) -> Option<Body> {
        Some(match &self.operation {
            Operation::AddRecord(add) => Body::RecordAdd(Box::new(add.to_body())),
            Operation::Attest(attest) => Body::Verify(Box::new(attest.to_body())),
            Operation::Erase(erase) => Body::Erase(Box::new(erase.to_body())),
            Operation::Get(_) | Operation::ReadAsOf(_) | Operation::ReadContent(_) => return None,
            Operation::ModelSupersede(supersede) => Body::ModelSupersede(supersede.to_body()),
            Operation::Reinstate(revoke) => Body::Reinstate(revoke.to_body()),
            Operation::Revoke(revoke) => Body::Revoke(revoke.to_body()),
            Operation::Set(set) => Body::Write(Box::new(set.to_body())),
            Operation::Supersede(supersede) => Body::Supersede(supersede.to_body()),
        })
    }

    fn validate_attest(&self, attest: &Attest, origin: &str) -> Result<(), RequestError> {
        check_tenant_subject(&attest.subject)?;
        check("size", number_problem(attest.size.0))?;

        if attest
            .to_body()
            .is_signed(origin, &self.tenant, &attest.subject)
        {
            Ok(())
        } else {
            refuse("signature", "does not verify under `auditor`")
        }
    }
}

impl Operation {
    /// Returns the rules version that introduced the operation.
    pub fn rules(&self) -> u32 {
        match self {
            Self::AddRecord(_) | Self::Erase(_) | Self::ReadContent(_) => 2,
            _ if self.is_refresh() || self.reinstates_model() => 6,
            _ => 1,
        }
    }

    /// Returns whether it ends a result without barring anything: the result is its own successor.
    pub fn is_refresh(&self) -> bool {
        matches!(self, Self::Supersede(supersede) if supersede.successor == supersede.fingerprint)
    }

    /// Returns whether it reinstates a model: the model is its own successor.
    pub fn reinstates_model(&self) -> bool {
        matches!(self, Self::ModelSupersede(supersede) if supersede.from == supersede.to)
    }
}

impl AddRecord {
    /// Returns the first field of the request that has a meaning only from rules version 4 on.
    /// Earlier rules allow it, so nodes refuse it on admission.
    pub fn field_of_version_4(&self) -> Option<&'static str> {
        let has = |name| self.record.get(name).is_some();
        if tenant::is_subject(&self.subject) {
            Some("subject")
        } else if self.kind == tenant::KIND {
            Some("kind")
        } else if has(tenant::KEY_FIELD) {
            Some("record.candor_key")
        } else if has(tenant::PERSONS_FIELD) {
            Some("record.candor_persons")
        } else {
            None
        }
    }

    fn validate(&self, params: &Params) -> Result<(), RequestError> {
        check_record_subject(&self.subject)?;
        check("kind", name_problem(&self.kind))?;
        check("schema", name_problem(&self.schema))?;
        check("record", record_problem(&self.record))?;
        check("content", contents_problem(self.content.len()))?;

        for (role, content) in &self.content {
            check("content", name_problem(role))?;
            check("media_type", media_type_problem(&content.media_type))?;
            let len = content.len;
            let len_max = params.value_len_max;
            if len > len_max {
                return refuse("content", format!("has `{len}` bytes, more than {len_max}"));
            }
        }
        Ok(())
    }

    fn to_body(&self) -> entry::RecordAdd {
        entry::RecordAdd {
            kind: self.kind.clone(),
            schema: self.schema.clone(),
            record: self.record.clone(),
            content: self.content.clone(),
            request: [0; 32],
        }
    }
}

impl ReadContent {
    fn validate(&self) -> Result<(), RequestError> {
        check_record_subject(&self.subject)?;
        check("seq", number_problem(self.seq.0))?;
        check("role", name_problem(&self.role))
    }
}

impl EraseValue {
    fn validate(&self) -> Result<(), RequestError> {
        check_tenant_subject(&self.subject)?;
        check("reason", name_problem(&self.reason))?;
        check("approver", name_problem(&self.approver))
    }

    fn to_body(&self) -> entry::Erase {
        entry::Erase {
            digest: self.digest,
            reason: self.reason.clone(),
            approver: self.approver.clone(),
            request: [0; 32],
        }
    }
}

impl ReadAsOf {
    fn validate(&self) -> Result<(), RequestError> {
        let entry::ReadAsOf { as_of, time } = self.moment;
        if as_of == TreeSize(0) {
            return refuse("as_of", "must be at least 1, not `0`");
        }
        check("as_of", number_problem(as_of.0))?;
        match time {
            Some(time) if time > Micros::MAX => refuse("as_of_time", "is after the year 9999"),
            _ => Ok(()),
        }
    }
}

impl Set {
    fn validate(&self, params: &Params) -> Result<(), RequestError> {
        self.fields.validate()?;
        check("media_type", media_type_problem(&self.media_type))?;

        let len = self.output_len;
        let len_max = params.value_len_max;
        if len > len_max {
            return refuse("output_len", format!("is `{len}`, more than {len_max}"));
        }

        let ttl_ms = self.ttl_ms;
        let ttl_ms_max = params.ttl_ms_max;
        if !(1..=ttl_ms_max).contains(&ttl_ms) {
            return refuse("ttl_ms", format!("is `{ttl_ms}`, not 1 to {ttl_ms_max}"));
        }
        if let Some((field, problem)) = self.told.problem() {
            return refuse(field, problem);
        }
        check_semantic(self.fields.pattern(), self.semantic.as_ref())
    }

    fn to_body(&self) -> Write {
        Write {
            fields: self.fields.clone(),
            output_hash: self.output_hash,
            output_len: self.output_len,
            media_type: self.media_type.clone(),
            ttl_ms: self.ttl_ms,
            version: 0,
            told: self.told.clone(),
            semantic: self.semantic.clone(),
            request: [0; 32],
        }
    }
}

impl Supersede {
    fn validate(&self) -> Result<(), RequestError> {
        check("reason", text_problem(&self.reason, REASON_LEN_MAX))
    }

    fn to_body(&self) -> entry::Supersede {
        entry::Supersede {
            version: 0,
            by: SupersedeBy::Client {
                successor: self.successor,
                reason: self.reason.clone(),
                request: [0; 32],
            },
        }
    }
}

impl Revoke {
    fn to_body(&self) -> Revocation {
        Revocation {
            version: 0,
            output_hash: self.output_hash,
            reason: self.reason.clone(),
            request: [0; 32],
        }
    }
}

impl ModelSupersede {
    fn validate(&self) -> Result<(), RequestError> {
        check_model("from", &self.from)?;
        check_model("to", &self.to)?;
        check("reason", text_problem(&self.reason, REASON_LEN_MAX))
    }

    fn to_body(&self) -> entry::ModelSupersede {
        entry::ModelSupersede {
            from: self.from.clone(),
            to: self.to.clone(),
            reason: self.reason.clone(),
            request: [0; 32],
        }
    }
}

impl Attest {
    /// Returns the statement that the auditor signs; see [`Attestation::statement`].
    pub fn statement(&self, origin: &str, tenant: &str) -> String {
        self.to_body().statement(origin, tenant, &self.subject)
    }

    fn to_body(&self) -> Attestation {
        Attestation {
            result: self.result,
            size: self.size,
            root: self.root,
            auditor: self.auditor,
            signature: self.signature,
            request: [0; 32],
        }
    }
}

impl fmt::Debug for Stamp {
    /// Omits the seed, which is secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Stamp({}, rules {})", self.time, self.rules)
    }
}

/// See [`Request::digest`]; the body's own `request` and `version` are left out.
pub(super) fn request_digest(
    actor: &str,
    tenant: &str,
    subject: &Subject,
    body: &Body,
) -> [u8; 32] {
    let mut view = ObjectView::new()
        .with("actor", actor)
        .with("args", body.view_without(&["request", "version"]))
        .with("op", body.op().as_str())
        .with("subject", subject.to_string())
        .with("tenant", tenant);

    let mut text = String::with_capacity(TEXT_LEN_USUAL);
    view.write(&mut text);
    sha3_256(text.as_bytes())
}

/// Checks that a similarity is present if and only if the pattern is `semantic`.
pub(super) fn check_semantic(
    pattern: Pattern,
    semantic: Option<&SemanticMatch>,
) -> Result<(), RequestError> {
    let field = "original_prompt_hash";
    match (pattern, semantic) {
        (Pattern::Semantic, None) => refuse(field, "is missing for pattern `semantic`"),
        (Pattern::Exact | Pattern::ResultOnly, Some(_)) => {
            refuse(field, format!("is not allowed with pattern `{pattern}`"))
        }
        _ => Ok(()),
    }
}

/// Checks that a subject can have records.
fn check_record_subject(subject: &Subject) -> Result<(), RequestError> {
    match subject {
        Subject::Decision(_) | Subject::Model(_) => check_tenant_subject(subject),
        other => refuse(
            "subject",
            format!("is `{other}`, not a decision or a model"),
        ),
    }
}

/// Checks that a subject is valid and belongs to a tenant.
fn check_tenant_subject(subject: &Subject) -> Result<(), RequestError> {
    match subject {
        Subject::Decision(id) => check("subject", name_problem(id)),
        Subject::Fingerprint(_) => Ok(()),
        Subject::Ledger => refuse("subject", "is the log itself, which has no tenant"),
        Subject::Model(model) => check_model("subject", model),
    }
}

fn check_model(field: &'static str, model: &Model) -> Result<(), RequestError> {
    check(field, name_problem(&model.name))?;
    check(field, name_problem(&model.version))
}

fn check(field: &'static str, problem: Option<String>) -> Result<(), RequestError> {
    match problem {
        None => Ok(()),
        Some(problem) => refuse(field, problem),
    }
}

fn refuse(field: &'static str, problem: impl Into<String>) -> Result<(), RequestError> {
    Err(RequestError::new(field, problem))
}
