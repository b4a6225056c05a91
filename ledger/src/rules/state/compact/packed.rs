//! A compact encoding of results: numbers as varints, and shared strings as interned ids.

use std::collections::BTreeMap;

use crate::codec::{Malformed, Reader, Writer};
use crate::fast::{ExactWrite, HitFields};
use crate::rules::state::{Lifecycle, ResultKind, ResultRecord, ResultStatus, StoredResult};
use candor_verify::entry::{Model, Subject};
use candor_verify::fingerprint::Pattern;
use candor_verify::ids::Seq;
use candor_verify::time::Micros;

/// The code of the most common pattern; see [`PATTERNS`].
const EXACT: u8 = 1;

// The codes of the statuses.
const ABSENT: u8 = 0;
const ACTIVE: u8 = 1;
const EXPIRED: u8 = 2;
const REVOKED: u8 = 3;
const SUPERSEDED: u8 = 4;

/// A table of interned strings.
#[derive(Clone, Debug, Default)]
pub(super) struct Interner {
    strings: Vec<String>,
    numbers: BTreeMap<String, u64>,
}

/// The interned ids of a model's name and version.
pub(super) type ModelNumbers = (u64, u64);

impl Interner {
    /// Returns a string's id, if it is interned.
    pub(super) fn number(&self, text: &str) -> Option<u64> {
        self.numbers.get(text).copied()
    }

    /// Returns a string's id, interning it if it is new.
    pub(super) fn intern(&mut self, text: &str) -> u64 {
        if let Some(number) = self.number(text) {
            return number;
        }

        let number = u64::try_from(self.strings.len()).unwrap_or(u64::MAX);
        self.strings.push(text.to_owned());
        self.numbers.insert(text.to_owned(), number);
        number
    }

    pub(super) fn intern_model(&mut self, name: &str, version: &str) -> ModelNumbers {
        (self.intern(name), self.intern(version))
    }

    pub(super) fn text(&self, number: u64) -> Option<&str> {
        let at = usize::try_from(number).ok()?;
        self.strings.get(at).map(String::as_str)
    }
}

/// Packs a result. Most were only looked up and never set, so only their lifecycle is written.
pub(super) fn pack(result: &ResultRecord, strings: &mut Interner) -> Vec<u8> {
    let mut writer = Writer::with_capacity(96);
    writer
        .varint(result.lifecycle.n)
        .varint(result.lifecycle.last.0);
    let is_absent = result.standing == ResultStatus::Absent;
    if is_absent && result.kind.is_none() && result.version_max == 0 && result.revoked.is_empty() {
        return writer.finish();
    }

    write_kind(&mut writer, result.kind.as_ref(), strings);
    writer.varint(result.version_max);
    match &result.standing {
        ResultStatus::Absent => {
            writer.u8(ABSENT);
        }
        ResultStatus::Active(stored) => write_stored(writer.u8(ACTIVE), stored, strings),
        ResultStatus::Expired(stored) => write_stored(writer.u8(EXPIRED), stored, strings),
        ResultStatus::Revoked => {
            writer.u8(REVOKED);
        }
        ResultStatus::Superseded { held, successor } => {
            write_stored(writer.u8(SUPERSEDED), held, strings);
            writer.varint_bytes(successor.to_string().as_bytes());
        }
    }

    for stored in &result.revoked {
        write_stored(&mut writer, stored, strings);
    }
    writer.finish()
}

/// Like [`pack`], for a result after its first write.
pub(super) fn pack_first(
    writer: &mut Writer,
    write: &ExactWrite,
    (name, version): ModelNumbers,
    strings: &mut Interner,
) {
    let ExactWrite {
        envelope,
        unique,
        settings,
    } = write;

    // The lifecycle, the kind, and the highest version with the status.
    writer.varint(envelope.n).varint(envelope.seq.0);
    writer.u8(EXACT).varint(name + 1).varint(version);
    writer.varint(unique.version).u8(ACTIVE);

    // The stored result, as `write_stored` writes it.
    writer.varint(unique.version).varint(envelope.seq.0);
    writer.varint(envelope.time.0).varint(unique.ttl_ms);
    writer.raw(&unique.output_hash).varint(unique.output_len);
    writer.varint(strings.intern(&settings.media_type));
}

/// Returns a packed result with its lifecycle replaced.
pub(super) fn replace_lifecycle(bytes: &[u8], lifecycle: Lifecycle) -> Result<Vec<u8>, Malformed> {
    let mut reader = Reader::new("packed result", bytes);
    skip_lifecycle(&mut reader)?;

    let mut writer = Writer::with_capacity(bytes.len() + 4);
    writer.varint(lifecycle.n).varint(lifecycle.last.0);
    writer.raw(reader.rest());
    Ok(writer.finish())
}

fn skip_lifecycle(reader: &mut Reader<'_>) -> Result<(), Malformed> {
    let _n = reader.varint()?;
    let _last = reader.varint()?;
    Ok(())
}

pub(super) fn unpack(bytes: &[u8], strings: &Interner) -> Result<ResultRecord, Malformed> {
    let reader = &mut Reader::new("packed result", bytes);
    let lifecycle = Lifecycle {
        n: reader.varint()?,
        last: Seq(reader.varint()?),
    };
    let mut result = ResultRecord::absent(lifecycle);
    if reader.left() == 0 {
        return Ok(result);
    }

    result.kind = read_kind(reader, strings)?;
    result.version_max = reader.varint()?;
    result.standing = match reader.u8()? {
        ABSENT => ResultStatus::Absent,
        ACTIVE => ResultStatus::Active(read_stored(reader, strings)?),
        EXPIRED => ResultStatus::Expired(read_stored(reader, strings)?),
        REVOKED => ResultStatus::Revoked,
        SUPERSEDED => ResultStatus::Superseded {
            held: read_stored(reader, strings)?,
            successor: {
                let text = reader.varint_text()?;
                Subject::parse(&text).map_err(|_| reader.refused("invalid subject"))?
            },
        },
        _ => return Err(reader.refused("unknown result status")),
    };

    while reader.left() > 0 {
        result.revoked.push(read_stored(reader, strings)?);
    }
    Ok(result)
}

/// Returns an ACTIVE result's deadline without unpacking the rest.
pub(super) fn active_deadline(bytes: &[u8]) -> Result<Option<Micros>, Malformed> {
    let reader = &mut Reader::new("packed result", bytes);
    skip_lifecycle(reader)?;
    if step_to_active(reader)?.is_none() {
        return Ok(None);
    }

    let _version = reader.varint()?;
    let _write_seq = reader.varint()?;
    let written = Micros(reader.varint()?);
    let ttl_ms = reader.varint()?;
    Ok(Some(written.plus_millis(ttl_ms)))
}

/// Returns the result's model if the hit matches the result. `bytes` start after the lifecycle. The
/// caller must check that the model is not superseded and the value is not erased.
pub(super) fn model_of_hit(
    bytes: &[u8],
    hit: &HitFields,
    time: Micros,
) -> Result<Option<ModelNumbers>, Malformed> {
    let reader = &mut Reader::new("packed result", bytes);
    // The fast path only parses hits on exact results.
    let Some((EXACT, model)) = step_to_active(reader)? else {
        return Ok(None);
    };

    let is_same_write = reader.varint()? == hit.version && reader.varint()? == hit.write_seq.0;
    let written = Micros(reader.varint()?);
    let ttl_ms = reader.varint()?;
    let is_same_result = is_same_write && reader.array()? == hit.output_hash;

    if is_same_result && time < written.plus_millis(ttl_ms) {
        Ok(model)
    } else {
        Ok(None)
    }
}

/// Advances from just after the lifecycle to an ACTIVE result's fields, and returns the codes of
/// its pattern and model.
#[inline]
fn step_to_active(
    reader: &mut Reader<'_>,
) -> Result<Option<(u8, Option<ModelNumbers>)>, Malformed> {
    if reader.left() == 0 {
        return Ok(None);
    }

    let pattern = reader.u8()?;
    let mut model = None;
    // 0 means that there is no pattern, or no model; see `write_kind`.
    if pattern > 0
        && let Some(name) = reader.varint()?.checked_sub(1)
    {
        model = Some((name, reader.varint()?));
    }

    let _version_max = reader.varint()?;
    Ok((reader.u8()? == ACTIVE).then_some((pattern, model)))
}

/// A pattern's code is its position here, from 1. The model's string ids follow, if it has a model.
const PATTERNS: [Pattern; 3] = [Pattern::Exact, Pattern::ResultOnly, Pattern::Semantic];

fn write_kind(writer: &mut Writer, kind: Option<&ResultKind>, strings: &mut Interner) {
    let Some(kind) = kind else {
        writer.u8(0);
        return;
    };

    let coded = PATTERNS
        .into_iter()
        .zip(1..)
        .find(|(pattern, _)| *pattern == kind.pattern);
    writer.u8(coded.map_or(0, |(_, code)| code));

    // The name's id is stored plus one, because 0 means that there is no model.
    match &kind.model {
        None => writer.varint(0),
        Some(model) => {
            let (name, version) = strings.intern_model(&model.name, &model.version);
            writer.varint(name + 1).varint(version)
        }
    };
}

fn read_kind(reader: &mut Reader<'_>, strings: &Interner) -> Result<Option<ResultKind>, Malformed> {
    let Some(pattern) = usize::from(reader.u8()?).checked_sub(1) else {
        return Ok(None);
    };

    let pattern = *PATTERNS
        .get(pattern)
        .ok_or_else(|| reader.refused("unknown pattern"))?;
    let model = match reader.varint()?.checked_sub(1) {
        None => None,
        Some(name) => Some(Model {
            name: resolve_string(reader, strings, name)?,
            version: {
                let version = reader.varint()?;
                resolve_string(reader, strings, version)?
            },
        }),
    };
    Ok(Some(ResultKind { pattern, model }))
}

/// Omits the deadline, which follows from the write time and the TTL.
fn write_stored(writer: &mut Writer, stored: &StoredResult, strings: &mut Interner) {
    writer.varint(stored.version).varint(stored.write_seq.0);
    writer.varint(stored.written.0).varint(stored.ttl_ms);
    writer.raw(&stored.output_hash).varint(stored.output_len);
    writer.varint(strings.intern(&stored.media_type));
}

fn read_stored(reader: &mut Reader<'_>, strings: &Interner) -> Result<StoredResult, Malformed> {
    let version = reader.varint()?;
    let write_seq = Seq(reader.varint()?);
    let written = Micros(reader.varint()?);
    let ttl_ms = reader.varint()?;
    Ok(StoredResult {
        version,
        write_seq,
        written,
        ttl_ms,
        deadline: written.plus_millis(ttl_ms),
        output_hash: reader.array()?,
        output_len: reader.varint()?,
        media_type: {
            let media_type = reader.varint()?;
            resolve_string(reader, strings, media_type)?
        },
    })
}

fn resolve_string(
    reader: &Reader<'_>,
    strings: &Interner,
    number: u64,
) -> Result<String, Malformed> {
    strings
        .text(number)
        .map(str::to_owned)
        .ok_or_else(|| reader.refused("unknown string id"))
}
