//! A compact encoding of results: numbers as varints, and shared strings as interned ids.

use std::collections::BTreeMap;

use crate::codec::{Malformed, Reader, Writer};
use crate::fast::{ExactWrite, Hit};
use crate::rules::state::{Lifecycle, ResultKind, ResultRecord, ResultStatus, StoredResult};
use candor_verify::entry::{Model, Subject};
use candor_verify::fingerprint::Pattern;
use candor_verify::ids::Seq;
use candor_verify::time::Micros;

/// The codes of the most common pattern and status.
const EXACT: u8 = 1;
const ACTIVE: u8 = 1;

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
    pub(super) fn number_for(&mut self, text: &str) -> u64 {
        if let Some(number) = self.number(text) {
            return number;
        }
        let number = u64::try_from(self.strings.len()).unwrap_or(u64::MAX);
        self.strings.push(text.to_owned());
        self.numbers.insert(text.to_owned(), number);
        number
    }

    pub(super) fn model(&mut self, name: &str, version: &str) -> ModelNumbers {
        (self.number_for(name), self.number_for(version))
    }

    pub(super) fn text(&self, number: u64) -> Option<&str> {
        let at = usize::try_from(number).ok()?;
        self.strings.get(at).map(String::as_str)
    }
}

/// Packs a result. Most were only looked up and never set, so only their lifecycle is written.
pub(super) fn pack(result: &ResultRecord, strings: &mut Interner) -> Vec<u8> {
    let mut writer = Writer::with_capacity(96);
    let w = writer
        .varint(result.lifecycle.n)
        .varint(result.lifecycle.last.0);
    let is_absent = result.standing == ResultStatus::Absent;
    if is_absent && result.kind.is_none() && result.version_max == 0 && result.revoked.is_empty() {
        return writer.finish();
    }

    write_kind(w, result.kind.as_ref(), strings);
    w.varint(result.version_max);
    match &result.standing {
        ResultStatus::Absent => {
            w.u8(0);
        }
        ResultStatus::Active(held) => write_held(w.u8(ACTIVE), held, strings),
        ResultStatus::Expired(held) => write_held(w.u8(2), held, strings),
        ResultStatus::Revoked => {
            w.u8(3);
        }
        ResultStatus::Superseded { held, successor } => {
            write_held(w.u8(4), held, strings);
            w.varint_bytes(successor.to_string().as_bytes());
        }
    }

    for held in &result.revoked {
        write_held(w, held, strings);
    }
    writer.finish()
}

/// Like [`pack`], for a result after its first write.
pub(super) fn pack_first(
    w: &mut Writer,
    write: &ExactWrite,
    (name, version): ModelNumbers,
    strings: &mut Interner,
) {
    let ExactWrite {
        envelope,
        unique,
        settings,
    } = write;
    w.varint(envelope.n).varint(envelope.seq.0);
    w.u8(EXACT).varint(name + 1).varint(version);
    w.varint(unique.version).u8(ACTIVE);
    w.varint(unique.version).varint(envelope.seq.0);
    w.varint(envelope.time.0).varint(unique.ttl_ms);
    w.raw(&unique.output_hash).varint(unique.output_len);
    w.varint(strings.number_for(&settings.media_type));
}

/// Returns a packed result with its lifecycle replaced.
pub(super) fn recount(bytes: &[u8], lifecycle: Lifecycle) -> Result<Vec<u8>, Malformed> {
    let mut reader = Reader::new("packed result", bytes);
    reader.varint()?;
    reader.varint()?;
    let mut writer = Writer::with_capacity(bytes.len() + 4);
    writer.varint(lifecycle.n).varint(lifecycle.last.0);
    writer.raw(reader.rest());
    Ok(writer.finish())
}

pub(super) fn unpack(bytes: &[u8], strings: &Interner) -> Result<ResultRecord, Malformed> {
    let mut reader = Reader::new("packed result", bytes);
    let r = &mut reader;
    let lifecycle = Lifecycle {
        n: r.varint()?,
        last: Seq(r.varint()?),
    };
    let mut result = ResultRecord::absent(lifecycle);
    if r.left() == 0 {
        return Ok(result);
    }

    result.kind = read_kind(r, strings)?;
    result.version_max = r.varint()?;
    result.standing = match r.u8()? {
        0 => ResultStatus::Absent,
        ACTIVE => ResultStatus::Active(read_held(r, strings)?),
        2 => ResultStatus::Expired(read_held(r, strings)?),
        3 => ResultStatus::Revoked,
        4 => ResultStatus::Superseded {
            held: read_held(r, strings)?,
            successor: {
                let text = r.varint_text()?;
                Subject::parse(&text).map_err(|_| r.refused("invalid subject"))?
            },
        },
        _ => return Err(r.refused("unknown result status")),
    };
    while r.left() > 0 {
        result.revoked.push(read_held(r, strings)?);
    }
    Ok(result)
}

/// Returns an ACTIVE result's deadline without unpacking the rest.
pub(super) fn active_deadline(bytes: &[u8]) -> Result<Option<Micros>, Malformed> {
    let mut reader = Reader::new("packed result", bytes);
    let r = &mut reader;
    r.varint()?;
    r.varint()?;
    if step_to_active(r)?.is_none() {
        return Ok(None);
    }

    r.varint()?;
    r.varint()?;
    let written = Micros(r.varint()?);
    let ttl_ms = r.varint()?;
    Ok(Some(written.plus_millis(ttl_ms)))
}

/// Returns the result's model if the hit matches the result. `bytes` start after the lifecycle. The
/// caller must check that the model is not superseded and the value is not erased.
pub(super) fn model_of_hit(
    bytes: &[u8],
    hit: &Hit,
    time: Micros,
) -> Result<Option<ModelNumbers>, Malformed> {
    let mut reader = Reader::new("packed result", bytes);
    let r = &mut reader;
    // The fast path only parses hits on exact results.
    let Some((EXACT, model)) = step_to_active(r)? else {
        return Ok(None);
    };

    let is_named = r.varint()? == hit.version && r.varint()? == hit.write_seq.0;
    let written = Micros(r.varint()?);
    let ttl_ms = r.varint()?;
    let is_held = is_named && r.array()? == hit.output_hash;
    Ok(model.filter(|_| is_held && time < written.plus_millis(ttl_ms)))
}

/// Advances from just after the lifecycle to an ACTIVE result's fields, and returns the codes of
/// its pattern and model.
#[inline]
fn step_to_active(r: &mut Reader<'_>) -> Result<Option<(u8, Option<ModelNumbers>)>, Malformed> {
    if r.left() == 0 {
        return Ok(None);
    }

    let pattern = r.u8()?;
    let mut model = None;
    if pattern > 0
        && let Some(name) = r.varint()?.checked_sub(1)
    {
        model = Some((name, r.varint()?));
    }
    r.varint()?;
    Ok((r.u8()? == ACTIVE).then_some((pattern, model)))
}

/// A pattern's code is its position here, from 1. The model's string ids follow, if it has a model.
const PATTERNS: [Pattern; 3] = [Pattern::Exact, Pattern::ResultOnly, Pattern::Semantic];

fn write_kind(w: &mut Writer, kind: Option<&ResultKind>, strings: &mut Interner) {
    let patterns = PATTERNS.iter().zip(1..);
    let pattern = patterns.into_iter().find(|(pattern, _)| {
        let wanted = kind.map(|kind| kind.pattern);
        wanted == Some(**pattern)
    });
    w.u8(pattern.map_or(0, |(_, number)| number));
    let Some(kind) = kind else { return };
    match &kind.model {
        None => w.varint(0),
        Some(model) => {
            let (name, version) = strings.model(&model.name, &model.version);
            w.varint(name + 1).varint(version)
        }
    };
}

fn read_kind(r: &mut Reader<'_>, strings: &Interner) -> Result<Option<ResultKind>, Malformed> {
    let Some(pattern) = usize::from(r.u8()?).checked_sub(1) else {
        return Ok(None);
    };

    let pattern = PATTERNS.get(pattern).copied();
    let pattern = pattern.ok_or_else(|| r.refused("unknown pattern"))?;
    let model = match r.varint()?.checked_sub(1) {
        None => None,
        Some(name) => Some(Model {
            name: text(r, strings, name)?,
            version: {
                let version = r.varint()?;
                text(r, strings, version)?
            },
        }),
    };
    Ok(Some(ResultKind { pattern, model }))
}

/// Omits the deadline, which follows from the write time and the TTL.
fn write_held(w: &mut Writer, held: &StoredResult, strings: &mut Interner) {
    w.varint(held.version).varint(held.write_seq.0);
    w.varint(held.written.0).varint(held.ttl_ms);
    w.raw(&held.output_hash).varint(held.output_len);
    w.varint(strings.number_for(&held.media_type));
}

fn read_held(r: &mut Reader<'_>, strings: &Interner) -> Result<StoredResult, Malformed> {
    let version = r.varint()?;
    let write_seq = Seq(r.varint()?);
    let written = Micros(r.varint()?);
    let ttl_ms = r.varint()?;
    Ok(StoredResult {
        version,
        write_seq,
        written,
        ttl_ms,
        deadline: written.plus_millis(ttl_ms),
        output_hash: r.array()?,
        output_len: r.varint()?,
        media_type: {
            let media_type = r.varint()?;
            text(r, strings, media_type)?
        },
    })
}

fn text(r: &Reader<'_>, strings: &Interner, number: u64) -> Result<String, Malformed> {
    let text = strings.text(number);
    text.map(str::to_owned)
        .ok_or_else(|| r.refused("unknown string id"))
}
