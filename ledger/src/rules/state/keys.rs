//! Keys of state records. Their byte order is the order in which ranges are scanned.

use crate::codec::{Malformed, Reader, Writer};
use crate::rules::index::Index;
use candor_verify::entry::{Model, Subject};
use candor_verify::fingerprint::Fingerprint;
use candor_verify::ids::{RequestId, Seq};
use candor_verify::time::Micros;

const LOG: u8 = 0x01;
const RESULT: u8 = 0x10;
const SUBJECT: u8 = 0x11;
const MODEL_SUPERSEDED: u8 = 0x12;
const CONTENT: u8 = 0x13;
const ERASED: u8 = 0x14;
const DEADLINE: u8 = 0x20;
const BY_MODEL: u8 = 0x21;
const CASCADE: u8 = 0x22;
const REQUEST: u8 = 0x30;
const DEDUP_FLOOR: u8 = 0x31;
const INDEXED: u8 = 0x40;

/// The start of the names in [`Index::Trace`] that store the changes of a tenant's register.
pub(super) const REGISTER_NAME: &str = "register ";

/// The initial buffer capacity, enough for a key with a pseudonym.
const KEY_LEN_USUAL: usize = 128;

/// The key of a state record.
///
/// Encoding: one byte for the kind, then the fields in order. Names and subjects end in a zero
/// byte, which they never contain; all other fields have a fixed length, with big-endian numbers.
/// Keys of one kind therefore compare field by field.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Key {
    /// 0x01, the one [`super::LogState`].
    Log,
    /// 0x10, a [`super::ResultRecord`].
    Result {
        /// The owning tenant.
        tenant: String,
        /// The computation.
        fingerprint: Fingerprint,
    },
    /// 0x11, the [`super::Lifecycle`] of a model or decision.
    Subject {
        /// The owning tenant.
        tenant: String,
        /// Neither a fingerprint nor `ledger`.
        subject: Subject,
    },
    /// 0x12, a [`super::ModelSuperseded`].
    ModelSuperseded {
        /// The owning tenant.
        tenant: String,
        /// The superseded model.
        model: Model,
    },
    /// 0x13, the content of a record; the record is [`super::Record::Present`].
    Content {
        /// The owning tenant.
        tenant: String,
        /// SHA3-256 of the bytes.
        digest: [u8; 32],
    },
    /// 0x14, bytes that were erased; the record is [`super::Record::Erased`].
    Erased {
        /// The owning tenant.
        tenant: String,
        /// SHA3-256 of the bytes.
        digest: [u8; 32],
    },
    /// 0x20, an ACTIVE result by its deadline; the record is [`super::Record::Present`].
    Deadline {
        /// The time from which the result is overdue.
        deadline: Micros,
        /// The owning tenant.
        tenant: String,
        /// The computation.
        fingerprint: Fingerprint,
    },
    /// 0x21, an ACTIVE result by its model; the record is [`super::Record::Present`].
    ByModel {
        /// The owning tenant.
        tenant: String,
        /// The result's model.
        model: Model,
        /// The computation.
        fingerprint: Fingerprint,
    },
    /// 0x22, a [`super::Cascade`]: a `model.supersede` with results still to supersede.
    Cascade {
        /// The `model.supersede`.
        cause: Seq,
    },
    /// 0x30, a [`super::RequestRecord`].
    Request {
        /// The owning tenant.
        tenant: String,
        /// The client's request id.
        request_id: RequestId,
        /// The actor that made the request.
        actor: String,
    },
    /// 0x31, a [`super::DedupFloor`].
    DedupFloor {
        /// The owning tenant.
        tenant: String,
    },
    /// 0x40, an entry in a secondary index, newest first; the record is [`super::Record::Present`].
    Indexed {
        /// The owning tenant.
        tenant: String,
        /// The index.
        by: Index,
        /// The name.
        name: String,
        /// The entry.
        seq: Seq,
    },
}

/// The leading bytes that a range of keys shares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prefix(Vec<u8>);

/// Kinds of ranges, which a view may store separately.
pub(super) enum Kind {
    Deadlines,
    Models,
    Other,
    Requests,
    Results,
}

impl Prefix {
    /// The ACTIVE results of one model version, by fingerprint.
    pub fn by_model(tenant: &str, model: &Model) -> Self {
        let mut writer = Writer::default();
        writer.u8(BY_MODEL).name(tenant);
        writer.name(&model.name).name(&model.version);
        Self(writer.finish())
    }

    /// The ACTIVE results of all versions of one model, or of all of a tenant's models.
    pub(crate) fn by_model_name(tenant: &str, name: Option<&str>) -> Self {
        let mut writer = Writer::default();
        writer.u8(BY_MODEL).name(tenant);
        if let Some(name) = name {
            writer.name(name);
        }
        Self(writer.finish())
    }

    /// The contents of all tenants' records, by tenant and digest.
    pub fn contents() -> Self {
        Self(vec![CONTENT])
    }

    /// The erased values of all tenants, by tenant and digest.
    pub fn erased() -> Self {
        Self(vec![ERASED])
    }

    /// The entries that are indexed under a name, newest first.
    pub fn indexed(tenant: &str, by: Index, name: &str) -> Self {
        let mut writer = Writer::with_capacity(KEY_LEN_USUAL);
        writer
            .u8(INDEXED)
            .name(tenant)
            .u8(index_code(by))
            .name(name);
        Self(writer.finish())
    }

    /// The changes of a tenant's register, in no useful order.
    pub(super) fn register(tenant: &str) -> Self {
        let mut writer = Writer::default();
        writer.u8(INDEXED).name(tenant).u8(index_code(Index::Trace));
        writer.raw(REGISTER_NAME.as_bytes());
        Self(writer.finish())
    }

    /// The model supersessions with results still to supersede, oldest first.
    pub fn cascades() -> Self {
        Self(vec![CASCADE])
    }

    /// The deadlines of every tenant's ACTIVE results, earliest first.
    pub fn deadlines() -> Self {
        Self(vec![DEADLINE])
    }

    /// The remembered requests of a tenant, by request id.
    pub fn requests(tenant: &str) -> Self {
        let mut writer = Writer::default();
        writer.u8(REQUEST).name(tenant);
        Self(writer.finish())
    }

    /// The results of a tenant whose fingerprints start with these bytes, by fingerprint.
    pub fn results(tenant: &str, fingerprint_head: &[u8]) -> Self {
        let mut writer = Writer::default();
        writer.u8(RESULT).name(tenant).raw(fingerprint_head);
        Self(writer.finish())
    }

    /// The results of all tenants, by tenant and fingerprint.
    pub fn all_results() -> Self {
        Self(vec![RESULT])
    }

    /// The bytes with which every key of the range starts.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Returns the kind of range.
    pub(super) fn kind(&self) -> Kind {
        match self.0.first() {
            Some(&RESULT) => Kind::Results,
            Some(&DEADLINE) => Kind::Deadlines,
            Some(&BY_MODEL) => Kind::Models,
            Some(&REQUEST) => Kind::Requests,
            _ => Kind::Other,
        }
    }

    /// Returns whether the rules use this range as a queue, repeatedly removing its first key.
    pub fn is_queue(&self) -> bool {
        matches!(
            self.0.first(),
            Some(&(BY_MODEL | CASCADE | DEADLINE | REQUEST))
        )
    }
}

impl Key {
    /// Encodes the key.
    pub fn to_bytes(&self) -> Vec<u8> {
        let mut writer = Writer::with_capacity(KEY_LEN_USUAL);
        self.write(&mut writer);
        writer.finish()
    }

    /// Returns whether the bytes are the key of a subject other than the ledger. Every subject ever
    /// requested has one, until it expires.
    pub fn is_subject(bytes: &[u8]) -> bool {
        matches!(bytes.first(), Some(&(RESULT | SUBJECT)))
    }

    /// Returns whether the bytes are a key of a kind that most new entries look up in vain.
    pub fn is_often_absent(bytes: &[u8]) -> bool {
        Self::is_subject(bytes)
            || matches!(
                bytes.first(),
                Some(&(BY_MODEL | CONTENT | DEADLINE | ERASED | REQUEST))
            )
    }

    /// Returns whether the bytes are a [`Key::Erased`].
    pub fn is_erasure(bytes: &[u8]) -> bool {
        bytes.first() == Some(&ERASED)
    }

    /// Returns whether an encoded key or [`Prefix`] belongs to the secondary indexes, which no rule
    /// reads and no digest covers. The changes of a register are stored among them, but do not.
    pub fn is_secondary(bytes: &[u8]) -> bool {
        match Self::index_of(bytes) {
            Some(Index::Trace) => {
                let name = bytes.get(Self::family(bytes).len()..).unwrap_or_default();
                !name.starts_with(REGISTER_NAME.as_bytes())
            }
            Some(_) => true,
            None => bytes.first() == Some(&CONTENT),
        }
    }

    /// Returns the index of an encoded [`Key::Indexed`] or [`Prefix::indexed`].
    pub fn index_of(bytes: &[u8]) -> Option<Index> {
        match Self::family(bytes) {
            [INDEXED, .., 0, code] => Index::ALL.into_iter().find(|by| index_code(*by) == *code),
            _ => None,
        }
    }

    /// Returns the encoded [`Key::Erased`] for the bytes that an encoded [`Key::Content`] names.
    pub fn erasure_of(content: &[u8]) -> Option<Vec<u8>> {
        let value = content.strip_prefix(&[CONTENT])?;
        Some([&[ERASED], value].concat())
    }

    /// The reverse of [`Key::erasure_of`].
    pub fn content_of(erasure: &[u8]) -> Option<Vec<u8>> {
        let value = erasure.strip_prefix(&[ERASED])?;
        Some([&[CONTENT], value].concat())
    }

    /// Returns the start of an encoded key or [`Prefix`] that no range goes beyond: the kind, and
    /// for [`Key::Indexed`] also the tenant and the index.
    pub fn family(bytes: &[u8]) -> &[u8] {
        let tenant_end = || bytes.iter().position(|byte| *byte == 0);
        let len = match bytes.first() {
            // The tenant's terminating zero, and the index's code.
            Some(&INDEXED) => tenant_end().map_or(bytes.len(), |end| end + 2),
            _ => 1,
        };
        bytes.get(..len).unwrap_or(bytes)
    }

    /// Returns the entry that an encoded [`Key::Indexed`] refers to. Only that entry writes the
    /// key, and nothing changes it later.
    pub fn indexed_entry(bytes: &[u8]) -> Option<Seq> {
        let (rest, seq) = bytes.split_last_chunk()?;
        let is_indexed = rest.first() == Some(&INDEXED);
        is_indexed.then(|| Seq(u64::MAX - u64::from_be_bytes(*seq)))
    }

    /// Decodes a key.
    ///
    /// # Errors
    /// [`Malformed`] for all other bytes.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, Malformed> {
        let mut reader = Reader::new("key", bytes);
        let key = Self::read(&mut reader)?;
        reader.finish()?;
        Ok(key)
    }

    fn write(&self, writer: &mut Writer) {
        match self {
            Self::Log => writer.u8(LOG),
            Self::Result {
                tenant,
                fingerprint,
            } => writer.u8(RESULT).name(tenant).raw(&fingerprint.0),
            Self::Subject { tenant, subject } => {
                writer.u8(SUBJECT).name(tenant).name(&subject.to_string())
            }
            Self::ModelSuperseded { tenant, model } => {
                writer.u8(MODEL_SUPERSEDED).name(tenant);
                writer.name(&model.name).name(&model.version)
            }
            Self::Content { tenant, digest } => writer.u8(CONTENT).name(tenant).raw(digest),
            Self::Erased { tenant, digest } => writer.u8(ERASED).name(tenant).raw(digest),
            Self::Deadline {
                deadline,
                tenant,
                fingerprint,
            } => {
                writer.u8(DEADLINE).u64(deadline.0);
                writer.name(tenant).raw(&fingerprint.0)
            }
            Self::ByModel {
                tenant,
                model,
                fingerprint,
            } => {
                writer.u8(BY_MODEL).name(tenant).name(&model.name);
                writer.name(&model.version).raw(&fingerprint.0)
            }
            Self::Cascade { cause } => writer.u8(CASCADE).u64(cause.0),
            Self::Request {
                tenant,
                request_id,
                actor,
            } => {
                writer.u8(REQUEST).name(tenant);
                writer.raw(&request_id.to_bytes()).name(actor)
            }
            Self::DedupFloor { tenant } => writer.u8(DEDUP_FLOOR).name(tenant),
            Self::Indexed {
                tenant,
                by,
                name,
                seq,
            } => {
                writer.u8(INDEXED).name(tenant).u8(index_code(*by));
                // Inverted, so that the newest entry sorts first.
                writer.name(name).u64(u64::MAX - seq.0)
            }
        };
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(match reader.u8()? {
            LOG => Self::Log,
            RESULT => Self::Result {
                tenant: reader.name()?,
                fingerprint: Fingerprint(reader.array()?),
            },
            SUBJECT => Self::Subject {
                tenant: reader.name()?,
                subject: read_subject(reader)?,
            },
            MODEL_SUPERSEDED => Self::ModelSuperseded {
                tenant: reader.name()?,
                model: read_model(reader)?,
            },
            CONTENT => Self::Content {
                tenant: reader.name()?,
                digest: reader.array()?,
            },
            ERASED => Self::Erased {
                tenant: reader.name()?,
                digest: reader.array()?,
            },
            DEADLINE => Self::Deadline {
                deadline: reader.micros()?,
                tenant: reader.name()?,
                fingerprint: Fingerprint(reader.array()?),
            },
            BY_MODEL => Self::ByModel {
                tenant: reader.name()?,
                model: read_model(reader)?,
                fingerprint: Fingerprint(reader.array()?),
            },
            CASCADE => Self::Cascade {
                cause: Seq(reader.u64()?),
            },
            REQUEST => Self::Request {
                tenant: reader.name()?,
                request_id: super::read_request_id(reader)?,
                actor: reader.name()?,
            },
            DEDUP_FLOOR => Self::DedupFloor {
                tenant: reader.name()?,
            },
            INDEXED => Self::Indexed {
                tenant: reader.name()?,
                by: read_index(reader)?,
                name: reader.name()?,
                seq: Seq(u64::MAX - reader.u64()?),
            },
            _ => return Err(reader.refused("unknown kind")),
        })
    }
}

/// Returns the index's code in keys. Codes are stored and must never be reused.
fn index_code(by: Index) -> u8 {
    match by {
        Index::Actor => 1,
        Index::Decision => 2,
        Index::Kind => 3,
        Index::Model => 4,
        Index::Person => 5,
        Index::Trace => 6,
    }
}

fn read_index(reader: &mut Reader<'_>) -> Result<Index, Malformed> {
    let code = reader.u8()?;
    let found = Index::ALL.into_iter().find(|by| index_code(*by) == code);
    found.ok_or_else(|| reader.refused("unknown index"))
}

fn read_subject(reader: &mut Reader<'_>) -> Result<Subject, Malformed> {
    let text = reader.name()?;
    Subject::parse(&text).map_err(|_| reader.refused("invalid subject"))
}

fn read_model(reader: &mut Reader<'_>) -> Result<Model, Malformed> {
    Ok(Model {
        name: reader.name()?,
        version: reader.name()?,
    })
}
