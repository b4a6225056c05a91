//! Clients' requests in commands.

use candor_ledger::canonical::{self, Value};
use candor_ledger::codec::{Malformed, Reader, Writer};
use candor_ledger::decimal::Decimal;
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{
    self, Content, KeysChange, LogKeys, Member, MemberChange, Model, Params, ParamsChange,
    RulesChange, SemanticMatch, Subject, Told, Verdict,
};
use candor_ledger::fingerprint::{ExactFields, Fingerprint, FingerprintFields, ResultOnlyFields};
use candor_ledger::ids::{NodeId, RequestId, Seq, TreeSize};
use candor_ledger::rules::{
    AddRecord, Admin, Attest, Change, EraseValue, Get, ModelSupersede, Operation, ReadAsOf,
    ReadContent, Request, Revoke, Set, Supersede,
};
use candor_ledger::time::Micros;

/// What a request takes beside its value: names, digests, parameters; an estimate for packing.
pub(super) const COST: u64 = 1_024;

pub(super) fn write(to: &mut Writer, request: &Request) {
    to.text(&request.tenant).text(&request.actor);
    to.raw(&request.request_id.to_bytes());
    match &request.operation {
        Operation::Get(get) => {
            to.u8(1).raw(&get.fingerprint.0);
            to.option(get.semantic.as_ref(), write_semantic);
        }
        Operation::Set(set) => {
            write_set(to.u8(2), set);
        }
        Operation::Supersede(supersede) => {
            to.u8(3).raw(&supersede.fingerprint.0);
            to.raw(&supersede.successor.0).text(&supersede.reason);
        }
        Operation::Revoke(revoke) => write_revocation(to.u8(4), revoke),
        Operation::Reinstate(reinstate) => write_revocation(to.u8(5), reinstate),
        Operation::ModelSupersede(supersede) => {
            to.u8(6);
            for text in [
                &supersede.from.name,
                &supersede.from.version,
                &supersede.to.name,
                &supersede.to.version,
                &supersede.reason,
            ] {
                to.text(text);
            }
        }
        Operation::Attest(attest) => {
            to.u8(7).text(&attest.subject.to_string());
            to.text(attest.result.as_str()).u64(attest.size.0);
            to.raw(&attest.root).raw(&attest.auditor);
            to.raw(&attest.signature);
        }
        Operation::ReadAsOf(read) => {
            to.u8(8).raw(&read.fingerprint.0);
            to.u64(read.moment.as_of.0);
            to.option(read.moment.time, |to, time| to.u64(time.0));
        }
        Operation::AddRecord(add) => write_record(to.u8(9), add),
        Operation::ReadContent(read) => {
            to.u8(10).text(&read.subject.to_string()).u64(read.seq.0);
            to.text(&read.role).raw(&read.digest);
        }
        Operation::Erase(erase) => {
            to.u8(11).text(&erase.subject.to_string());
            to.raw(&erase.digest).text(&erase.reason);
            to.text(&erase.approver);
        }
    }
}

pub(super) fn read(from: &mut Reader<'_>) -> Result<Request, Malformed> {
    let tenant = from.text()?;
    let actor = from.text()?;
    let request_id = read_request_id(from)?;
    let operation = match from.u8()? {
        1 => Operation::Get(Get {
            fingerprint: Fingerprint(from.array()?),
            semantic: from.option(read_semantic)?,
        }),
        2 => Operation::Set(Box::new(read_set(from)?)),
        3 => Operation::Supersede(Supersede {
            fingerprint: Fingerprint(from.array()?),
            successor: Fingerprint(from.array()?),
            reason: from.text()?,
        }),
        4 => Operation::Revoke(read_revocation(from)?),
        5 => Operation::Reinstate(read_revocation(from)?),
        6 => Operation::ModelSupersede(Box::new(ModelSupersede {
            from: Model {
                name: from.text()?,
                version: from.text()?,
            },
            to: Model {
                name: from.text()?,
                version: from.text()?,
            },
            reason: from.text()?,
        })),
        7 => Operation::Attest(Box::new(Attest {
            subject: read_subject(from)?,
            result: from.parsed("a text is no verdict", Verdict::parse)?,
            size: TreeSize(from.u64()?),
            root: from.array()?,
            auditor: from.array()?,
            signature: from.array()?,
        })),
        8 => Operation::ReadAsOf(ReadAsOf {
            fingerprint: Fingerprint(from.array()?),
            moment: entry::ReadAsOf {
                as_of: TreeSize(from.u64()?),
                time: from.option(Reader::u64)?.map(Micros),
            },
        }),
        9 => Operation::AddRecord(Box::new(read_record(from)?)),
        10 => Operation::ReadContent(Box::new(ReadContent {
            subject: read_subject(from)?,
            seq: Seq(from.u64()?),
            role: from.text()?,
            digest: from.array()?,
        })),
        11 => Operation::Erase(Box::new(EraseValue {
            subject: read_subject(from)?,
            digest: from.array()?,
            reason: from.text()?,
            approver: from.text()?,
        })),
        _ => return Err(from.refused("the operation is unknown")),
    };
    Ok(Request {
        tenant,
        actor,
        request_id,
        operation,
    })
}

pub(super) fn write_admin(to: &mut Writer, admin: &Admin) {
    to.text(&admin.actor);
    to.option(admin.request_id, |to, id| to.raw(&id.to_bytes()));
    match &admin.change {
        Change::Member(MemberChange::Join(member)) => {
            to.u8(1).u64(member.node.0).raw(&member.cosigner);
        }
        Change::Member(MemberChange::Leave(node)) => {
            to.u8(2).u64(node.0);
        }
        Change::Keys(keys) => {
            to.u8(3).u32(u32::from(keys.keys.suite));
            for raw in &keys.keys.raw {
                to.bytes(raw);
            }
            to.text(&keys.reason);
        }
        Change::Params(ParamsChange { params }) => {
            to.u8(4);
            for number in numbers(params) {
                to.u64(number);
            }
        }
        Change::Rules(rules) => {
            to.u8(5).u32(rules.rules);
        }
    }
}

pub(super) fn read_admin(from: &mut Reader<'_>) -> Result<Admin, Malformed> {
    let actor = from.text()?;
    let request_id = from.option(read_request_id)?;
    let change = match from.u8()? {
        1 => Change::Member(MemberChange::Join(Member {
            node: NodeId(from.u64()?),
            cosigner: from.array()?,
        })),
        2 => Change::Member(MemberChange::Leave(NodeId(from.u64()?))),
        3 => Change::Keys(KeysChange {
            keys: LogKeys {
                suite: u16::try_from(from.u32()?).map_err(|_| from.refused("no suite"))?,
                raw: [
                    from.bytes()?.into(),
                    from.bytes()?.into(),
                    from.bytes()?.into(),
                ],
            },
            reason: from.text()?,
        }),
        4 => Change::Params(ParamsChange {
            params: Params {
                dedup_window: from.u64()?,
                entries_per_file: from.u64()?,
                entries_per_operation_max: from.u64()?,
                max_silence_ms: from.u64()?,
                max_skew_ms: from.u64()?,
                thin_hour_after_ms: from.u64()?,
                thin_minute_after_ms: from.u64()?,
                ttl_ms_max: from.u64()?,
                value_len_max: from.u64()?,
            },
        }),
        5 => Change::Rules(RulesChange { rules: from.u32()? }),
        _ => return Err(from.refused("the change is unknown")),
    };
    Ok(Admin {
        actor,
        request_id,
        change,
    })
}

fn numbers(params: &Params) -> [u64; 9] {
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

fn read_request_id(from: &mut Reader<'_>) -> Result<RequestId, Malformed> {
    RequestId::from_bytes(from.array()?).map_err(|_| from.refused("a request id is none"))
}

fn write_record(to: &mut Writer, add: &AddRecord) {
    to.text(&add.subject.to_string());
    to.text(&add.kind).text(&add.schema);
    to.text(&Value::Object(add.record.clone()).to_text());
    to.count(add.content.len());
    for (role, content) in &add.content {
        to.text(role).raw(&content.digest);
        to.u64(content.len).text(&content.media_type);
    }
}

fn read_record(from: &mut Reader<'_>) -> Result<AddRecord, Malformed> {
    let object = |text: &str| match canonical::parse_canonical(text.as_bytes()) {
        Ok(Value::Object(object)) => Some(object),
        _ => None,
    };
    let content = |from: &mut Reader<'_>| {
        let role = from.text()?;
        let content = Content {
            digest: from.array()?,
            len: from.u64()?,
            media_type: from.text()?,
        };
        Ok((role, content))
    };
    Ok(AddRecord {
        subject: read_subject(from)?,
        kind: from.text()?,
        schema: from.text()?,
        record: from.parsed("a text is no record", object)?,
        content: from.list(content)?.into_iter().collect(),
    })
}

fn read_subject(from: &mut Reader<'_>) -> Result<Subject, Malformed> {
    from.parsed("a text is no subject", |text| Subject::parse(text).ok())
}

fn write_set(to: &mut Writer, set: &Set) {
    match &set.fields {
        FingerprintFields::Exact(fields) => write_exact(to.u8(1), fields),
        FingerprintFields::Semantic(fields) => write_exact(to.u8(2), fields),
        FingerprintFields::ResultOnly(fields) => {
            to.u8(3);
            for text in [
                &fields.model_version,
                &fields.computation_type,
                &fields.parameters,
                &fields.hardware_class,
            ] {
                to.text(text);
            }
        }
    }
    to.raw(&set.output_hash).u64(set.output_len);
    to.text(&set.media_type).u64(set.ttl_ms);
    to.option(set.semantic.as_ref(), write_semantic);
    write_told(to, &set.told);
}

fn read_set(from: &mut Reader<'_>) -> Result<Set, Malformed> {
    let fields = match from.u8()? {
        1 => FingerprintFields::Exact(read_exact(from)?),
        2 => FingerprintFields::Semantic(read_exact(from)?),
        3 => FingerprintFields::ResultOnly(ResultOnlyFields {
            model_version: from.text()?,
            computation_type: from.text()?,
            parameters: from.text()?,
            hardware_class: from.text()?,
        }),
        _ => return Err(from.refused("the pattern is unknown")),
    };
    Ok(Set {
        fields,
        output_hash: from.array()?,
        output_len: from.u64()?,
        media_type: from.text()?,
        ttl_ms: from.u64()?,
        semantic: from.option(read_semantic)?,
        told: read_told(from)?,
    })
}

fn write_exact(to: &mut Writer, fields: &ExactFields) {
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
        to.text(text);
    }
}

fn read_exact(from: &mut Reader<'_>) -> Result<ExactFields, Malformed> {
    Ok(ExactFields {
        model_name: from.text()?,
        model_version: from.text()?,
        prompt_hash: from.text()?,
        temperature: from.text()?,
        top_p: from.text()?,
        system_prompt_hash: from.text()?,
        hardware_class: from.text()?,
        parameters: from.text()?,
    })
}

fn write_told(to: &mut Writer, told: &Told) {
    for text in [&told.decision, &told.observed_model_version, &told.trace_id] {
        to.option(text.as_ref(), |to, text| to.text(text));
    }
    for digest in [told.model_checksum, told.person] {
        to.option(digest, |to, digest| to.text(&digest.to_string()));
    }
    for number in [told.input_tokens, told.output_tokens, told.latency_ms] {
        to.option(number, Writer::u64);
    }
}

fn read_told(from: &mut Reader<'_>) -> Result<Told, Malformed> {
    Ok(Told {
        decision: from.option(Reader::text)?,
        observed_model_version: from.option(Reader::text)?,
        trace_id: from.option(Reader::text)?,
        model_checksum: from.option(read_digest)?,
        person: from.option(read_digest)?,
        input_tokens: from.option(Reader::u64)?,
        output_tokens: from.option(Reader::u64)?,
        latency_ms: from.option(Reader::u64)?,
    })
}

fn write_semantic<'w>(to: &'w mut Writer, semantic: &SemanticMatch) -> &'w mut Writer {
    to.text(&semantic.original_prompt_hash.to_string());
    to.text(semantic.similarity.as_str())
}

fn read_semantic(from: &mut Reader<'_>) -> Result<SemanticMatch, Malformed> {
    Ok(SemanticMatch {
        original_prompt_hash: read_digest(from)?,
        similarity: from.parsed("a text is no decimal", |text| Decimal::parse(text).ok())?,
    })
}

fn read_digest(from: &mut Reader<'_>) -> Result<TaggedDigest, Malformed> {
    from.parsed("a text is no digest", |text| TaggedDigest::parse(text).ok())
}

fn write_revocation(to: &mut Writer, revoke: &Revoke) {
    to.raw(&revoke.fingerprint.0).raw(&revoke.output_hash);
    to.text(&revoke.reason);
}

fn read_revocation(from: &mut Reader<'_>) -> Result<Revoke, Malformed> {
    Ok(Revoke {
        fingerprint: Fingerprint(from.array()?),
        output_hash: from.array()?,
        reason: from.text()?,
    })
}
