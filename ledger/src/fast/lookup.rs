//! Single-pass parsing and encoding of lookups. They make up most of a ledger, and each kind has a
//! fixed layout.

use super::envelope::{Caller, Envelope, RecentCache};
use super::json::plain_len;
use super::line::LineCursor;
use super::time::TimeParser;
use candor_verify::canonical::INT_MAX;
use candor_verify::entry::{Body, Entry, MissReason, Op, ReadHit, ReadMiss, Subject};
use candor_verify::ids::Seq;
use candor_verify::internal::{MicrosExt as _, RequestIdExt as _};

/// A hit, or a miss with reason `absent`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lookup {
    pub(crate) envelope: Envelope,
    /// `None` for a miss.
    pub(crate) hit: Option<HitFields>,
}

/// The result that a hit disclosed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct HitFields {
    pub(crate) write_seq: Seq,
    pub(crate) version: u64,
    pub(crate) output_hash: [u8; 32],
}

/// A parser for a sequence of lookups.
#[derive(Debug, Default)]
pub(crate) struct LookupParser {
    times: TimeParser,
    callers: RecentCache<Caller>,
}

impl LookupParser {
    pub(crate) fn read(&mut self, bytes: &[u8]) -> Option<Lookup> {
        let line = &mut LineCursor(bytes);
        let actor = line.consume(b"{\"actor\":\"")?.text()?;
        let body = line.consume(b",\"body\":{")?;
        let hit = match body.consume(b"\"reason\":\"absent\"") {
            Some(_) => None,
            None => Some(HitFields {
                output_hash: body.consume(b"\"output_hash\":\"")?.digest()?,
                version: body.consume(b",\"version\":")?.number()?,
                write_seq: Seq(body.consume(b",\"write_seq\":")?.number()?),
            }),
        };

        let op = match hit {
            Some(_) => Op::CacheReadHit,
            None => Op::CacheReadMiss,
        };
        let caller = |tenant: &[u8]| self.callers.read(tenant, actor);
        let envelope = Envelope::read(line, op, &mut self.times, LineCursor::fingerprint, caller)?;
        Some(Lookup { envelope, hit })
    }
}

/// The initial buffer capacity for a lookup's line.
const LINE_CAPACITY: usize = 768;

/// Returns the same bytes as [`Entry::encode`], several times faster for a lookup.
pub(crate) fn encode(entry: &Entry) -> Vec<u8> {
    encode_lookup(entry).unwrap_or_else(|| entry.encode())
}

/// Encodes a hit or an `absent` miss. Returns `None` if the entry needs the general encoder.
fn encode_lookup(entry: &Entry) -> Option<Vec<u8>> {
    let (Subject::Fingerprint(fingerprint), Some(request_id)) = (&entry.subject, entry.request_id)
    else {
        return None;
    };

    let needs_escape = |name: &str| plain_len(name.as_bytes()).is_some();
    if needs_escape(&entry.actor) || needs_escape(&entry.tenant) {
        return None;
    }

    let mut text = LineWriter(Vec::with_capacity(LINE_CAPACITY));
    text.push("{\"actor\":\"").push(&entry.actor);
    match &entry.body {
        Body::ReadHit(hit) if hit.semantic.is_none() => {
            let digest = &hit.output_hash;
            text.push("\",\"body\":{\"output_hash\":\"").digest(digest);
            text.push("\",\"version\":").number(hit.version)?;
            text.push(",\"write_seq\":").number(hit.write_seq.0)?;
        }
        Body::ReadMiss(miss) if miss.reason == MissReason::Absent => {
            text.push("\",\"body\":{\"reason\":\"absent\"");
        }
        _ => return None,
    }

    text.push("},\"n\":").number(entry.n)?;
    text.push(",\"nonce\":\"").push(entry.nonce.to_text());
    text.push("\",\"op\":\"").push(entry.op().as_str());
    text.push("\",\"prev\":\"").digest(&entry.prev.0);
    text.push("\",\"request_id\":\"")
        .push(request_id.to_ascii());
    text.push("\",\"seq\":").number(entry.seq.0)?;
    text.push(",\"subject\":\"fingerprint:");
    text.digest(&fingerprint.0).push("\",\"subject_prev\":");
    match entry.subject_prev {
        Some(seq) => text.number(seq.0)?,
        None => text.push("null"),
    };
    text.push(",\"tenant\":\"").push(&entry.tenant);
    text.push("\",\"time\":\"").push(entry.time.to_ascii());
    text.push("\",\"v\":1}");
    Some(text.0)
}

/// A partially encoded entry.
struct LineWriter(Vec<u8>);

impl LineWriter {
    #[inline]
    fn push(&mut self, text: impl AsRef<[u8]>) -> &mut Self {
        self.0.extend_from_slice(text.as_ref());
        self
    }

    fn digest(&mut self, digest: &[u8; 32]) -> &mut Self {
        self.push("sha3-256:")
            .push(hex::Buffer::<32>::new().format(digest))
    }

    /// Appends a number, or returns `None` if it is too large for an entry.
    fn number(&mut self, number: u64) -> Option<&mut Self> {
        let mut remaining = i64::try_from(number)
            .ok()
            .filter(|number| *number <= INT_MAX)?;

        let mut digits = [b'0'; 16];
        let mut start = digits.len();
        for (at, digit) in digits.iter_mut().enumerate().rev() {
            *digit += u8::try_from(remaining % 10).unwrap_or_default();
            remaining /= 10;
            start = at;
            if remaining == 0 {
                break;
            }
        }
        Some(self.push(digits.get(start..)?))
    }
}

impl Lookup {
    pub(crate) fn to_entry(&self) -> Entry {
        let body = match self.hit {
            None => Body::ReadMiss(ReadMiss {
                reason: MissReason::Absent,
            }),
            Some(hit) => Body::ReadHit(ReadHit {
                write_seq: hit.write_seq,
                version: hit.version,
                output_hash: hit.output_hash,
                semantic: None,
            }),
        };
        self.envelope.to_entry(body)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;
    use crate::fast::line::mutations;
    use candor_verify::digest::ChainHash;
    use candor_verify::entry::Nonce;
    use candor_verify::fingerprint::Fingerprint;
    use candor_verify::ids::RequestId;
    use candor_verify::time::Micros;

    fn entries() -> [Entry; 2] {
        let id = RequestId::parse("017f22e2-79b0-7cc3-98c4-dc0c0c07398f").unwrap();
        let hit = Entry {
            seq: Seq(4_999),
            prev: ChainHash([7; 32]),
            time: Micros(1_778_752_800_200_000),
            tenant: "acme".to_owned(),
            subject: Subject::Fingerprint(Fingerprint([0x5a; 32])),
            n: 4,
            subject_prev: Some(Seq(10)),
            actor: "service-a".to_owned(),
            request_id: Some(id),
            nonce: Nonce([9; 16]),
            body: Body::ReadHit(ReadHit {
                write_seq: Seq(10),
                version: 1,
                output_hash: [3; 32],
                semantic: None,
            }),
        };
        let reason = MissReason::Absent;
        let miss = Entry {
            n: 1,
            subject_prev: None,
            body: Body::ReadMiss(ReadMiss { reason }),
            ..hit.clone()
        };
        [hit, miss]
    }

    #[test]
    fn the_fast_path_encodes_lookups_like_the_general_encoder() {
        for entry in entries() {
            for number in [0, 9, 10, 4_999, INT_MAX.cast_unsigned()] {
                let entry = Entry {
                    n: number,
                    subject_prev: (number > 9).then_some(Seq(number)),
                    ..entry.clone()
                };
                assert_eq!(encode_lookup(&entry), Some(entry.encode()));
            }

            let quoted = Entry {
                actor: "a\"b".to_owned(),
                ..entry
            };
            assert_eq!(encode(&quoted), quoted.encode());
        }
    }

    #[test]
    fn the_fast_path_parses_lookups_like_the_general_parser() {
        for entry in entries() {
            let bytes = entry.encode();
            let mut lookups = LookupParser::default();
            let mut read = |bytes: &[u8]| lookups.read(bytes).map(|lookup| lookup.to_entry());
            assert_eq!(read(&bytes), Some(entry));
            for changed in mutations(&bytes) {
                if let Some(taken) = read(&changed) {
                    assert_eq!(Entry::parse(&changed), Ok(taken));
                }
            }
        }
    }
}
