//! What may be asked, and what a command carries.

use core::fmt;

use std::collections::BTreeMap;

use candor_verify::canonical::{Object, Value};
use candor_verify::digest::sha3_256;
use candor_verify::entry::{
    self, ATTEST_SIGNATURE_LEN, Attestation, Body, Content, Genesis, KeysChange, LOG_ACTOR,
    MemberChange, Model, Params, ParamsChange, REASON_LEN_MAX, Revocation, RulesChange,
    SemanticMatch, Subject, SupersedeBy, Told, Verdict, Write, contents_problem,
    media_type_problem, number_problem, record_problem, text_problem,
};
/// A request that no state could make good: the caller's fault.
pub use candor_verify::fingerprint::FieldError as RequestError;
use candor_verify::fingerprint::{Fingerprint, FingerprintFields, Pattern, name_problem};
use candor_verify::ids::{RequestId, Seq, TreeSize};
use candor_verify::time::Micros;

/// What the leader puts on a command, once for all its items.
#[derive(Clone, Copy)]
pub struct Stamp {
    /// The leader's wall clock; entries take the later of this and the last entry's time.
    pub time: Micros,
    /// Fresh random bytes, secret: nonces come from them.
    pub seed: [u8; 32],
    /// The rules that the leader takes to be in force.
    pub rules: u32,
}

/// What a command may hold; see [`super::decide`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// An operator's change of the log.
    Admin(Box<Admin>),
    /// A client's request.
    Client(Request),
    /// The first entry.
    Genesis(Box<Genesis>),
    /// What time brings: results that follow their model, then results that are overdue.
    Tick,
}

/// An operator's change of the log. A change that is in force already makes no entry, so retries
/// need no id; one that is given stands on the entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admin {
    /// The authenticated principal.
    pub actor: String,
    /// The operator's name for the request.
    pub request_id: Option<RequestId>,
    /// What is to change.
    pub change: Change,
}

/// A change of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Other keys from the seal after the next.
    Keys(KeysChange),
    /// A member joins or has left.
    Member(MemberChange),
    /// Other numbers.
    Params(ParamsChange),
    /// Other rules.
    Rules(RulesChange),
}

/// A client's request, with what the node knows about the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    /// Whose results; from the principal.
    pub tenant: String,
    /// Who asks; from the principal, never from the request.
    pub actor: String,
    /// The client's name for the request.
    pub request_id: RequestId,
    /// What is asked.
    pub operation: Operation,
}

/// What a client may ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Record what a caller says about a decision or a model.
    AddRecord(Box<AddRecord>),
    /// Record an auditor's signed finding.
    Attest(Box<Attest>),
    /// Have bytes go from every node.
    Erase(Box<EraseValue>),
    /// Look a result up: decided anew each time.
    Get(Get),
    /// Have all results of a model version give way.
    ModelSupersede(Box<ModelSupersede>),
    /// Ask what a lookup met in the past; decided anew each time, as a lookup.
    ReadAsOf(ReadAsOf),
    /// Disclose the content of a record; decided anew each time, as a lookup.
    ReadContent(Box<ReadContent>),
    /// Allow a revoked output again.
    Reinstate(Revoke),
    /// Forbid an output.
    Revoke(Revoke),
    /// Keep a result.
    Set(Box<Set>),
    /// Have a result give way to another.
    Supersede(Supersede),
}

/// Arguments of a record. The bytes of its contents travel beside it, in the order of their roles.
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
    /// By their roles; each at most [`Params::value_len_max`] bytes long.
    pub content: BTreeMap<String, Content>,
}

/// Arguments of a disclosure. The caller has looked the content up in the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadContent {
    /// The record's.
    pub subject: Subject,
    /// The `record.add`.
    pub seq: Seq,
    /// The role that the bytes have there.
    pub role: String,
    /// SHA3-256 of the bytes.
    pub digest: [u8; 32],
}

/// Arguments of an erasure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EraseValue {
    /// Whose lifecycle tells of it; not `ledger`.
    pub subject: Subject,
    /// SHA3-256 of the bytes.
    pub digest: [u8; 32],
    /// Why, a name.
    pub reason: String,
    /// Who approved it, a name.
    pub approver: String,
}

/// Arguments of a lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Get {
    /// Of the computation, recomputed from its fields where the client gave them.
    pub fingerprint: Fingerprint,
    /// How the asker's prompt led to the canonical one; exactly for pattern `semantic`.
    pub semantic: Option<SemanticMatch>,
}

/// Arguments of a question about the past.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadAsOf {
    /// Of the computation.
    pub fingerprint: Fingerprint,
    /// The moment; see [`entry::ReadAsOf`].
    pub moment: entry::ReadAsOf,
}

/// Arguments of a set. The value's bytes travel beside it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Set {
    /// What was computed.
    pub fields: FingerprintFields,
    /// SHA3-256 of the value.
    pub output_hash: [u8; 32],
    /// Length of the value in bytes, at most [`Params::value_len_max`].
    pub output_len: u64,
    /// What kind of bytes the value is; printable ASCII.
    pub media_type: String,
    /// How long it may be served, from 1 to [`Params::ttl_ms_max`].
    pub ttl_ms: u64,
    /// What else the client told.
    pub told: Told,
    /// As [`Get::semantic`].
    pub semantic: Option<SemanticMatch>,
}

/// Arguments of a supersession.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Supersede {
    /// The result that gives way.
    pub fingerprint: Fingerprint,
    /// The result that takes its place.
    pub successor: Fingerprint,
    /// Why; 1 to [`REASON_LEN_MAX`] bytes.
    pub reason: String,
}

/// Arguments of a revocation or reinstatement. The output is named, so that nobody revokes what
/// was set a moment ago in place of what was looked at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revoke {
    /// Under which the output was set.
    pub fingerprint: Fingerprint,
    /// SHA3-256 of the output.
    pub output_hash: [u8; 32],
    /// Why; 1 to [`REASON_LEN_MAX`] bytes.
    pub reason: String,
}

/// Arguments of a model's supersession.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModelSupersede {
    /// The model that gives way.
    pub from: Model,
    /// The model that takes its place; it needs no results yet.
    pub to: Model,
    /// Why; 1 to [`REASON_LEN_MAX`] bytes.
    pub reason: String,
}

/// Arguments of an attestation; see [`Attestation`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attest {
    /// What was verified; not `ledger`.
    pub subject: Subject,
    /// What was found.
    pub result: Verdict,
    /// Size of the ledger that was looked at.
    pub size: TreeSize,
    /// Root of the tree at that size.
    pub root: [u8; 32],
    /// The auditor's Ed25519 key.
    pub auditor: [u8; 32],
    /// Over [`Attestation::statement`].
    pub signature: [u8; ATTEST_SIGNATURE_LEN],
}

impl Request {
    /// Checks everything that does not depend on the state of a result. Admission calls it, to
    /// answer without a command, and [`super::decide`] again, for a command may come from a node
    /// that did not.
    ///
    /// Cost: linear in the request; 0.05 ms for the signature of an attestation.
    ///
    /// # Errors
    /// [`RequestError`] names the first field that is wrong.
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

    /// What it is about.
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

    /// Digest of the canonical request, for every operation but a lookup: SHA3-256 of the canonical
    /// JSON of `{"actor":..,"args":..,"op":..,"subject":..,"tenant":..}`, where `op` and `args` are
    /// operation and body of the entry that accepts it, the body without `request` and `version`.
    pub fn digest(&self) -> Option<[u8; 32]> {
        let (subject, body) = (self.subject(), self.draft()?);
        Some(request_digest(&self.actor, &self.tenant, &subject, &body))
    }

    /// The body of the entry that accepts it, but for `version` and `request`, which are zero;
    /// `None` for a lookup.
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
        check_tenants(&attest.subject)?;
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
    /// The first version of the rules that has it.
    pub fn rules(&self) -> u32 {
        match self {
            Self::AddRecord(_) | Self::Erase(_) | Self::ReadContent(_) => 2,
            _ => 1,
        }
    }
}

impl AddRecord {
    fn validate(&self, params: &Params) -> Result<(), RequestError> {
        check_recorded(&self.subject)?;
        check("kind", name_problem(&self.kind))?;
        check("schema", name_problem(&self.schema))?;
        check("record", record_problem(&self.record))?;
        check("content", contents_problem(self.content.len()))?;
        for (role, content) in &self.content {
            check("content", name_problem(role))?;
            check("media_type", media_type_problem(&content.media_type))?;
            let (len, len_max) = (content.len, params.value_len_max);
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
        check_recorded(&self.subject)?;
        check("seq", number_problem(self.seq.0))?;
        check("role", name_problem(&self.role))
    }
}

impl EraseValue {
    fn validate(&self) -> Result<(), RequestError> {
        check_tenants(&self.subject)?;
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
        let (len, len_max) = (self.output_len, params.value_len_max);
        if len > len_max {
            return refuse("output_len", format!("is `{len}`, more than {len_max}"));
        }
        let (ttl_ms, ttl_ms_max) = (self.ttl_ms, params.ttl_ms_max);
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
        if self.successor == self.fingerprint {
            return refuse("successor", "is the result itself");
        }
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
        if self.from == self.to {
            return refuse("to", "is the model itself");
        }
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
    /// What the auditor signs; see [`Attestation::statement`].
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
    /// Without the seed, which is secret.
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
    let mut args = body.to_object();
    args.remove("request");
    args.remove("version");
    let object = Object::from([
        ("actor", actor.into()),
        ("args", args.into()),
        ("op", body.op().as_str().into()),
        ("subject", subject.to_string().into()),
        ("tenant", tenant.into()),
    ]);
    sha3_256(&Value::Object(object).to_bytes())
}

/// Pattern `semantic` needs a similarity, and no other pattern has one.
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

/// A subject that records are about.
fn check_recorded(subject: &Subject) -> Result<(), RequestError> {
    match subject {
        Subject::Decision(_) | Subject::Model(_) => check_tenants(subject),
        other => refuse(
            "subject",
            format!("is `{other}`, not a decision or a model"),
        ),
    }
}

/// A subject that has a tenant.
fn check_tenants(subject: &Subject) -> Result<(), RequestError> {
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
