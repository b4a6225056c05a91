//! The encoding of client and admin requests within a command.

use candor_ledger::canonical::Object;
use candor_ledger::codec::{Malformed, Reader, Writer};
use candor_ledger::decimal::Decimal;
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{
    self, Content, KeysChange, LogKeys, Member, MemberChange, Metadata, Model, Params,
    ParamsChange, RulesChange, SemanticMatch, Subject, Verdict,
};
use candor_ledger::fingerprint::{ExactFields, Fingerprint, FingerprintFields, ResultOnlyFields};
use candor_ledger::ids::{NodeId, RequestId, Seq, TreeSize};
use candor_ledger::internal::ObjectExt as _;
use candor_ledger::rules::{
    AddRecord, Admin, Attest, Change, EraseValue, Get, ModelSupersede, Operation, ReadAsOf,
    ReadContent, Request, Revoke, Set, Supersede,
};
use candor_ledger::time::Micros;

/// The estimated size of a request without its value (names, digests, parameters), for batching.
pub(super) const COST: u64 = 1_024;

const OP_GET: u8 = 1;
const OP_SET: u8 = 2;
const OP_SUPERSEDE: u8 = 3;
const OP_REVOKE: u8 = 4;
const OP_REINSTATE: u8 = 5;
const OP_MODEL_SUPERSEDE: u8 = 6;
const OP_ATTEST: u8 = 7;
const OP_READ_AS_OF: u8 = 8;
const OP_ADD_RECORD: u8 = 9;
const OP_READ_CONTENT: u8 = 10;
const OP_ERASE: u8 = 11;

const ADMIN_JOIN: u8 = 1;
const ADMIN_LEAVE: u8 = 2;
const ADMIN_KEYS: u8 = 3;
const ADMIN_PARAMS: u8 = 4;
const ADMIN_RULES: u8 = 5;

const PATTERN_EXACT: u8 = 1;
const PATTERN_SEMANTIC: u8 = 2;
const PATTERN_RESULT_ONLY: u8 = 3;

pub(super) fn write(out: &mut Writer, request: &Request) {
    out.text(&request.tenant).text(&request.actor);
    out.raw(&request.request_id.to_bytes());

    match &request.operation {
        Operation::Get(get) => {
            out.u8(OP_GET).raw(&get.fingerprint.0);
            out.option(get.semantic.as_ref(), write_semantic);
        }
        Operation::Set(set) => {
            write_set(out.u8(OP_SET), set);
        }
        Operation::Supersede(supersede) => {
            out.u8(OP_SUPERSEDE).raw(&supersede.fingerprint.0);
            out.raw(&supersede.successor.0).text(&supersede.reason);
        }
        Operation::Revoke(revoke) => write_revocation(out.u8(OP_REVOKE), revoke),
        Operation::Reinstate(reinstate) => write_revocation(out.u8(OP_REINSTATE), reinstate),
        Operation::ModelSupersede(supersede) => {
            out.u8(OP_MODEL_SUPERSEDE);
            for text in [
                &supersede.from.name,
                &supersede.from.version,
                &supersede.to.name,
                &supersede.to.version,
                &supersede.reason,
            ] {
                out.text(text);
            }
        }
        Operation::Attest(attest) => {
            out.u8(OP_ATTEST).text(&attest.subject.to_string());
            out.text(attest.result.as_str()).u64(attest.size.0);
            out.raw(&attest.root).raw(&attest.auditor);
            out.raw(&attest.signature);
        }
        Operation::ReadAsOf(read) => {
            out.u8(OP_READ_AS_OF).raw(&read.fingerprint.0);
            out.u64(read.moment.as_of.0);
            out.option(read.moment.time, |out, time| out.u64(time.0));
        }
        Operation::AddRecord(add) => write_record(out.u8(OP_ADD_RECORD), add),
        Operation::ReadContent(read) => {
            out.u8(OP_READ_CONTENT)
                .text(&read.subject.to_string())
                .u64(read.seq.0);
            out.text(&read.role).raw(&read.digest);
        }
        Operation::Erase(erase) => {
            out.u8(OP_ERASE).text(&erase.subject.to_string());
            out.raw(&erase.digest).text(&erase.reason);
            out.text(&erase.approver);
        }
    }
}

pub(super) fn read(input: &mut Reader<'_>) -> Result<Request, Malformed> {
    let tenant = input.text()?;
    let actor = input.text()?;
    let request_id = read_request_id(input)?;

    let operation = match input.u8()? {
        OP_GET => Operation::Get(Get {
            fingerprint: Fingerprint(input.array()?),
            semantic: input.option(read_semantic)?,
        }),
        OP_SET => Operation::Set(Box::new(read_set(input)?)),
        OP_SUPERSEDE => Operation::Supersede(Supersede {
            fingerprint: Fingerprint(input.array()?),
            successor: Fingerprint(input.array()?),
            reason: input.text()?,
        }),
        OP_REVOKE => Operation::Revoke(read_revocation(input)?),
        OP_REINSTATE => Operation::Reinstate(read_revocation(input)?),
        OP_MODEL_SUPERSEDE => Operation::ModelSupersede(Box::new(ModelSupersede {
            from: Model {
                name: input.text()?,
                version: input.text()?,
            },
            to: Model {
                name: input.text()?,
                version: input.text()?,
            },
            reason: input.text()?,
        })),
        OP_ATTEST => Operation::Attest(Box::new(Attest {
            subject: read_subject(input)?,
            result: input.parsed("invalid verdict", Verdict::parse)?,
            size: TreeSize(input.u64()?),
            root: input.array()?,
            auditor: input.array()?,
            signature: input.array()?,
        })),
        OP_READ_AS_OF => Operation::ReadAsOf(ReadAsOf {
            fingerprint: Fingerprint(input.array()?),
            moment: entry::ReadAsOf {
                as_of: TreeSize(input.u64()?),
                time: input.option(Reader::u64)?.map(Micros),
            },
        }),
        OP_ADD_RECORD => Operation::AddRecord(Box::new(read_record(input)?)),
        OP_READ_CONTENT => Operation::ReadContent(Box::new(ReadContent {
            subject: read_subject(input)?,
            seq: Seq(input.u64()?),
            role: input.text()?,
            digest: input.array()?,
        })),
        OP_ERASE => Operation::Erase(Box::new(EraseValue {
            subject: read_subject(input)?,
            digest: input.array()?,
            reason: input.text()?,
            approver: input.text()?,
        })),
        _ => return Err(input.refused("unknown operation")),
    };

    Ok(Request {
        tenant,
        actor,
        request_id,
        operation,
    })
}

pub(super) fn write_admin(out: &mut Writer, admin: &Admin) {
    out.text(&admin.actor);
    out.option(admin.request_id, |out, id| out.raw(&id.to_bytes()));

    match &admin.change {
        Change::Member(MemberChange::Join(member)) => {
            out.u8(ADMIN_JOIN).u64(member.node.0).raw(&member.cosigner);
        }
        Change::Member(MemberChange::Leave(node)) => {
            out.u8(ADMIN_LEAVE).u64(node.0);
        }
        Change::Keys(keys) => {
            out.u8(ADMIN_KEYS).u32(u32::from(keys.keys.suite));
            for raw in &keys.keys.raw {
                out.bytes(raw);
            }
            out.text(&keys.reason);
        }
        Change::Params(ParamsChange { params }) => {
            out.u8(ADMIN_PARAMS);
            for number in param_values(params) {
                out.u64(number);
            }
        }
        Change::Rules(rules) => {
            out.u8(ADMIN_RULES).u32(rules.rules);
        }
    }
}

pub(super) fn read_admin(input: &mut Reader<'_>) -> Result<Admin, Malformed> {
    let actor = input.text()?;
    let request_id = input.option(read_request_id)?;

    let change = match input.u8()? {
        ADMIN_JOIN => Change::Member(MemberChange::Join(Member {
            node: NodeId(input.u64()?),
            cosigner: input.array()?,
        })),
        ADMIN_LEAVE => Change::Member(MemberChange::Leave(NodeId(input.u64()?))),
        ADMIN_KEYS => Change::Keys(KeysChange {
            keys: LogKeys {
                suite: u16::try_from(input.u32()?).map_err(|_| input.refused("invalid suite"))?,
                raw: [
                    input.bytes()?.into(),
                    input.bytes()?.into(),
                    input.bytes()?.into(),
                ],
            },
            reason: input.text()?,
        }),
        ADMIN_PARAMS => Change::Params(ParamsChange {
            params: Params {
                dedup_window: input.u64()?,
                entries_per_file: input.u64()?,
                entries_per_operation_max: input.u64()?,
                max_silence_ms: input.u64()?,
                max_skew_ms: input.u64()?,
                thin_hour_after_ms: input.u64()?,
                thin_minute_after_ms: input.u64()?,
                ttl_ms_max: input.u64()?,
                value_len_max: input.u64()?,
            },
        }),
        ADMIN_RULES => Change::Rules(RulesChange {
            rules: input.u32()?,
        }),
        _ => return Err(input.refused("unknown admin change")),
    };

    Ok(Admin {
        actor,
        request_id,
        change,
    })
}

fn param_values(params: &Params) -> [u64; 9] {
    [
        params.dedup_window,
        params.entries_per_file,
        params.entries_per_operation_max,
        params.max_silence_ms,
        params.max_skew_ms,
        params.thin_hour_after_ms,
        params.thin_minute_after_ms,
        params.ttl_ms_max,
        params.value_len_max,
    ]
}

fn read_request_id(input: &mut Reader<'_>) -> Result<RequestId, Malformed> {
    RequestId::from_bytes(input.array()?).map_err(|_| input.refused("invalid request id"))
}

fn write_record(out: &mut Writer, add: &AddRecord) {
    out.text(&add.subject.to_string());
    out.text(&add.kind).text(&add.schema);
    out.text(&add.record.to_text());

    out.count(add.content.len());
    for (role, content) in &add.content {
        out.text(role).raw(&content.digest);
        out.u64(content.len).text(&content.media_type);
    }
}

fn read_record(input: &mut Reader<'_>) -> Result<AddRecord, Malformed> {
    let content = |input: &mut Reader<'_>| {
        let role = input.text()?;
        let content = Content {
            digest: input.array()?,
            len: input.u64()?,
            media_type: input.text()?,
        };
        Ok((role, content))
    };

    Ok(AddRecord {
        subject: read_subject(input)?,
        kind: input.text()?,
        schema: input.text()?,
        // The request's digest and the entry copy this text, and encode only what surrounds it.
        record: input.parsed("invalid record", Object::from_canonical)?,
        content: input.list(content)?.into_iter().collect(),
    })
}

fn read_subject(input: &mut Reader<'_>) -> Result<Subject, Malformed> {
    input.parsed("invalid subject", |text| Subject::parse(text).ok())
}

fn write_set(out: &mut Writer, set: &Set) {
    match &set.fields {
        FingerprintFields::Exact(fields) => write_exact(out.u8(PATTERN_EXACT), fields),
        FingerprintFields::Semantic(fields) => write_exact(out.u8(PATTERN_SEMANTIC), fields),
        FingerprintFields::ResultOnly(fields) => {
            out.u8(PATTERN_RESULT_ONLY);
            for text in [
                &fields.model_version,
                &fields.computation_type,
                &fields.parameters,
                &fields.hardware_class,
            ] {
                out.text(text);
            }
        }
    }

    out.raw(&set.output_hash).u64(set.output_len);
    out.text(&set.media_type).u64(set.ttl_ms);
    out.option(set.semantic.as_ref(), write_semantic);
    write_metadata(out, &set.told);
}

fn read_set(input: &mut Reader<'_>) -> Result<Set, Malformed> {
    let fields = match input.u8()? {
        PATTERN_EXACT => FingerprintFields::Exact(read_exact(input)?),
        PATTERN_SEMANTIC => FingerprintFields::Semantic(read_exact(input)?),
        PATTERN_RESULT_ONLY => FingerprintFields::ResultOnly(ResultOnlyFields {
            model_version: input.text()?,
            computation_type: input.text()?,
            parameters: input.text()?,
            hardware_class: input.text()?,
        }),
        _ => return Err(input.refused("unknown cache pattern")),
    };

    Ok(Set {
        fields,
        output_hash: input.array()?,
        output_len: input.u64()?,
        media_type: input.text()?,
        ttl_ms: input.u64()?,
        semantic: input.option(read_semantic)?,
        told: read_metadata(input)?,
    })
}

fn write_exact(out: &mut Writer, fields: &ExactFields) {
    for text in [
        &fields.model_name,
        &fields.model_version,
        &fields.prompt_hash,
        &fields.temperature,
        &fields.top_p,
        &fields.system_prompt_hash,
        &fields.hardware_class,
        &fields.parameters,
    ] {
        out.text(text);
    }
}

fn read_exact(input: &mut Reader<'_>) -> Result<ExactFields, Malformed> {
    Ok(ExactFields {
        model_name: input.text()?,
        model_version: input.text()?,
        prompt_hash: input.text()?,
        temperature: input.text()?,
        top_p: input.text()?,
        system_prompt_hash: input.text()?,
        hardware_class: input.text()?,
        parameters: input.text()?,
    })
}

fn write_metadata(out: &mut Writer, metadata: &Metadata) {
    for text in [
        &metadata.decision,
        &metadata.observed_model_version,
        &metadata.trace_id,
    ] {
        out.option(text.as_ref(), |out, text| out.text(text));
    }

    for digest in [metadata.model_checksum, metadata.person] {
        out.option(digest, |out, digest| out.text(&digest.to_string()));
    }
    for number in [
        metadata.input_tokens,
        metadata.output_tokens,
        metadata.latency_ms,
    ] {
        out.option(number, Writer::u64);
    }
}

fn read_metadata(input: &mut Reader<'_>) -> Result<Metadata, Malformed> {
    Ok(Metadata {
        decision: input.option(Reader::text)?,
        observed_model_version: input.option(Reader::text)?,
        trace_id: input.option(Reader::text)?,
        model_checksum: input.option(read_digest)?,
        person: input.option(read_digest)?,
        input_tokens: input.option(Reader::u64)?,
        output_tokens: input.option(Reader::u64)?,
        latency_ms: input.option(Reader::u64)?,
    })
}

fn write_semantic<'w>(out: &'w mut Writer, semantic: &SemanticMatch) -> &'w mut Writer {
    out.text(&semantic.original_prompt_hash.to_string());
    out.text(semantic.similarity.as_str())
}

fn read_semantic(input: &mut Reader<'_>) -> Result<SemanticMatch, Malformed> {
    Ok(SemanticMatch {
        original_prompt_hash: read_digest(input)?,
        similarity: input.parsed("invalid decimal", |text| Decimal::parse(text).ok())?,
    })
}

fn read_digest(input: &mut Reader<'_>) -> Result<TaggedDigest, Malformed> {
    input.parsed("invalid digest", |text| TaggedDigest::parse(text).ok())
}

fn write_revocation(out: &mut Writer, revoke: &Revoke) {
    out.raw(&revoke.fingerprint.0).raw(&revoke.output_hash);
    out.text(&revoke.reason);
}

fn read_revocation(input: &mut Reader<'_>) -> Result<Revoke, Malformed> {
    Ok(Revoke {
        fingerprint: Fingerprint(input.array()?),
        output_hash: input.array()?,
        reason: input.text()?,
    })
}
