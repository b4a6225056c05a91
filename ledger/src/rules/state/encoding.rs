//! The binary encoding of records: [`RECORD_VERSION`], one byte for the kind, then the fields in
//! order.

use super::records::{
    Cascade, DedupFloor, KeysetName, Lifecycle, LogState, ModelSuperseded, Record, RequestRecord,
    Response, ResultKind, ResultRecord, ResultStatus, StoredResult,
};
use crate::codec::{Malformed, Reader, Writer};
use candor_verify::digest::ChainHash;
use candor_verify::entry::{ClusterId, Member, Model, Params, Refusal, Subject, SubjectState};
use candor_verify::fingerprint::Pattern;
use candor_verify::ids::{NodeId, RequestId, Seq, TreeSize};
use candor_verify::internal::RefusalExt as _;

/// The version of the record encoding, stored in its first byte.
pub const RECORD_VERSION: u8 = 1;

/// The initial buffer capacity, enough for a lifecycle or a request.
const RECORD_LEN_USUAL: usize = 96;

// The codes of the kinds of records.
const LOG: u8 = 0x01;
const RESULT: u8 = 0x10;
const LIFECYCLE: u8 = 0x11;
const MODEL_SUPERSEDED: u8 = 0x12;
const ERASED: u8 = 0x14;
const PRESENT: u8 = 0x20;
const CASCADE: u8 = 0x22;
const REQUEST: u8 = 0x30;
const DEDUP_FLOOR: u8 = 0x31;

impl Record {
    /// Encodes the record.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut writer = Writer::with_capacity(RECORD_LEN_USUAL);
        writer.u8(RECORD_VERSION);

        match self {
            Self::Log(log) => log.write(writer.u8(LOG)),
            Self::Result(result) => result.write(writer.u8(RESULT)),
            Self::Lifecycle(lifecycle) => lifecycle.write(writer.u8(LIFECYCLE)),
            Self::ModelSuperseded(superseded) => {
                write_model(
                    writer.u8(MODEL_SUPERSEDED).u64(superseded.seq.0),
                    &superseded.to,
                );
            }
            Self::Erased(seq) => {
                writer.u8(ERASED).u64(seq.0);
            }
            Self::Present => {
                writer.u8(PRESENT);
            }
            Self::Cascade(cascade) => {
                write_model(writer.u8(CASCADE).text(&cascade.tenant), &cascade.model);
            }
            Self::Request(request) => request.write(writer.u8(REQUEST)),
            Self::DedupFloor(floor) => {
                writer.u8(DEDUP_FLOOR).u64(floor.count);
                writer.option(floor.floor, |writer, id| writer.raw(&id.to_bytes()));
            }
        }
        writer.finish()
    }

    /// Decodes a record.
    ///
    /// # Errors
    /// [`Malformed`] for any other bytes, including those of another version.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new("record", bytes);
        let record = Self::read(&mut reader)?;
        reader.finish()?;
        Ok(record)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        if reader.u8()? != RECORD_VERSION {
            return Err(reader.refused("unknown version"));
        }

        let record = match reader.u8()? {
            LOG => Self::Log(Box::new(LogState::read(reader)?)),
            RESULT => Self::Result(Box::new(ResultRecord::read(reader)?)),
            LIFECYCLE => Self::Lifecycle(Lifecycle::read(reader)?),
            MODEL_SUPERSEDED => Self::ModelSuperseded(ModelSuperseded {
                seq: Seq(reader.u64()?),
                to: read_model(reader)?,
            }),
            ERASED => Self::Erased(Seq(reader.u64()?)),
            PRESENT => Self::Present,
            CASCADE => Self::Cascade(Cascade {
                tenant: reader.text()?,
                model: read_model(reader)?,
            }),
            REQUEST => Self::Request(Box::new(RequestRecord::read(reader)?)),
            DEDUP_FLOOR => Self::DedupFloor(DedupFloor {
                count: reader.u64()?,
                floor: reader.option(read_request_id)?,
            }),
            _ => return Err(reader.refused("unknown kind")),
        };
        Ok(record)
    }
}

impl LogState {
    fn write(&self, writer: &mut Writer) {
        writer.u64(self.size.0).raw(&self.head.0).u64(self.time.0);
        self.lifecycle.write(writer);
        writer.option(self.last_seal, |writer, seq| writer.u64(seq.0));
        writer.text(&self.origin).raw(&self.cluster_id.0);

        writer.count(self.members.len());
        for member in &self.members {
            writer.u64(member.node.0).raw(&member.cosigner);
        }

        writer.u64(self.node_max.0);
        self.keyset.write(writer);
        writer.option(self.keyset_next.as_ref(), |writer, keyset| {
            keyset.write(writer)
        });
        writer.u32(self.rules);
        write_params(writer, &self.params);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            size: TreeSize(reader.u64()?),
            head: ChainHash(reader.array()?),
            time: reader.micros()?,
            lifecycle: Lifecycle::read(reader)?,
            last_seal: reader.option(|reader| reader.u64().map(Seq))?,
            origin: reader.text()?,
            cluster_id: ClusterId(reader.array()?),
            members: reader.list(|reader| {
                Ok(Member {
                    node: NodeId(reader.u64()?),
                    cosigner: reader.array()?,
                })
            })?,
            node_max: NodeId(reader.u64()?),
            keyset: KeysetName::read(reader)?,
            keyset_next: reader.option(KeysetName::read)?,
            rules: reader.u32()?,
            params: read_params(reader)?,
        })
    }
}

impl KeysetName {
    fn write<'writer>(&self, writer: &'writer mut Writer) -> &'writer mut Writer {
        writer.raw(&self.id).u64(self.seq.0)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            id: reader.array()?,
            seq: Seq(reader.u64()?),
        })
    }
}

impl Lifecycle {
    fn write(self, writer: &mut Writer) {
        writer.u64(self.n).u64(self.last.0);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            n: reader.u64()?,
            last: Seq(reader.u64()?),
        })
    }
}

impl ResultRecord {
    fn write(&self, writer: &mut Writer) {
        self.lifecycle.write(writer);
        writer.option(self.kind.as_ref(), |writer, kind| {
            writer.text(kind.pattern.as_str());
            writer.option(kind.model.as_ref(), write_model)
        });
        writer.u64(self.version_max);
        self.standing.write(writer);

        writer.count(self.revoked.len());
        for stored in &self.revoked {
            stored.write(writer);
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            lifecycle: Lifecycle::read(reader)?,
            kind: reader.option(|reader| {
                Ok(ResultKind {
                    pattern: reader.parsed("invalid pattern", |text| Pattern::parse(text).ok())?,
                    model: reader.option(read_model)?,
                })
            })?,
            version_max: reader.u64()?,
            standing: ResultStatus::read(reader)?,
            revoked: reader.list(StoredResult::read)?,
        })
    }
}

impl ResultStatus {
    fn write(&self, writer: &mut Writer) {
        match self {
            Self::Absent => {
                writer.u8(0);
            }
            Self::Active(stored) => stored.write(writer.u8(1)),
            Self::Expired(stored) => stored.write(writer.u8(2)),
            Self::Revoked => {
                writer.u8(3);
            }
            Self::Superseded { held, successor } => {
                held.write(writer.u8(4));
                writer.text(&successor.to_string());
            }
        }
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(match reader.u8()? {
            0 => Self::Absent,
            1 => Self::Active(StoredResult::read(reader)?),
            2 => Self::Expired(StoredResult::read(reader)?),
            3 => Self::Revoked,
            4 => Self::Superseded {
                held: StoredResult::read(reader)?,
                successor: reader.parsed("invalid subject", |text| Subject::parse(text).ok())?,
            },
            _ => return Err(reader.refused("unknown result status")),
        })
    }
}

impl StoredResult {
    fn write(&self, writer: &mut Writer) {
        writer.u64(self.version).u64(self.write_seq.0);
        writer
            .u64(self.written.0)
            .u64(self.ttl_ms)
            .u64(self.deadline.0);
        writer.raw(&self.output_hash).u64(self.output_len);
        writer.text(&self.media_type);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            version: reader.u64()?,
            write_seq: Seq(reader.u64()?),
            written: reader.micros()?,
            ttl_ms: reader.u64()?,
            deadline: reader.micros()?,
            output_hash: reader.array()?,
            output_len: reader.u64()?,
            media_type: reader.text()?,
        })
    }
}

impl RequestRecord {
    fn write(&self, writer: &mut Writer) {
        writer.raw(&self.digest).u64(self.seq.0).u64(self.time.0);
        self.answer.write(writer);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            digest: reader.array()?,
            seq: Seq(reader.u64()?),
            time: reader.micros()?,
            answer: Response::read(reader)?,
        })
    }
}

impl Response {
    fn write(&self, writer: &mut Writer) {
        match self {
            Self::Attested => writer.u8(0),
            Self::Conflict {
                held,
                offered,
                version,
                write_seq,
            } => {
                writer.u8(1).raw(held).raw(offered);
                writer.u64(*version).u64(write_seq.0)
            }
            Self::ModelSuperseded => writer.u8(2),
            // Reuse the refusal's JSON from entries, instead of a second encoding for its many
            // variants.
            Self::Refused { state, refusal } => {
                writer.u8(3).text(state.as_str()).text(&refusal.to_text())
            }
            Self::Reinstated { version, state } => writer.u8(4).u64(*version).text(state.as_str()),
            Self::Revoked { version } => writer.u8(5).u64(*version),
            Self::Superseded { version } => writer.u8(6).u64(*version),
            Self::Written {
                version,
                renewed,
                deadline,
            } => writer.u8(7).u64(*version).flag(*renewed).u64(deadline.0),
            Self::Erased => writer.u8(8),
            Self::Recorded => writer.u8(9),
        };
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(match reader.u8()? {
            0 => Self::Attested,
            1 => Self::Conflict {
                held: reader.array()?,
                offered: reader.array()?,
                version: reader.u64()?,
                write_seq: Seq(reader.u64()?),
            },
            2 => Self::ModelSuperseded,
            3 => Self::Refused {
                state: read_state(reader)?,
                refusal: reader.parsed("invalid refusal", |text| Refusal::parse(text).ok())?,
            },
            4 => Self::Reinstated {
                version: reader.u64()?,
                state: read_state(reader)?,
            },
            5 => Self::Revoked {
                version: reader.u64()?,
            },
            6 => Self::Superseded {
                version: reader.u64()?,
            },
            7 => Self::Written {
                version: reader.u64()?,
                renewed: reader.flag()?,
                deadline: reader.micros()?,
            },
            8 => Self::Erased,
            9 => Self::Recorded,
            _ => return Err(reader.refused("unknown response kind")),
        })
    }
}

pub(super) fn read_request_id(reader: &mut Reader<'_>) -> Result<RequestId, Malformed> {
    RequestId::from_bytes(reader.array()?).map_err(|_| reader.refused("invalid request id"))
}

fn write_params(writer: &mut Writer, params: &Params) {
    writer.u64(params.dedup_window).u64(params.entries_per_file);
    writer.u64(params.entries_per_operation_max);
    writer.u64(params.max_silence_ms).u64(params.max_skew_ms);
    writer.u64(params.thin_hour_after_ms);
    writer.u64(params.thin_minute_after_ms);
    writer.u64(params.ttl_ms_max).u64(params.value_len_max);
}

fn read_params(reader: &mut Reader<'_>) -> Result<Params, Malformed> {
    Ok(Params {
        dedup_window: reader.u64()?,
        entries_per_file: reader.u64()?,
        entries_per_operation_max: reader.u64()?,
        max_silence_ms: reader.u64()?,
        max_skew_ms: reader.u64()?,
        thin_hour_after_ms: reader.u64()?,
        thin_minute_after_ms: reader.u64()?,
        ttl_ms_max: reader.u64()?,
        value_len_max: reader.u64()?,
    })
}

fn read_state(reader: &mut Reader<'_>) -> Result<SubjectState, Malformed> {
    reader.parsed("invalid state", SubjectState::parse)
}

fn write_model<'writer>(writer: &'writer mut Writer, model: &Model) -> &'writer mut Writer {
    writer.text(&model.name).text(&model.version)
}

fn read_model(reader: &mut Reader<'_>) -> Result<Model, Malformed> {
    Ok(Model {
        name: reader.text()?,
        version: reader.text()?,
    })
}
