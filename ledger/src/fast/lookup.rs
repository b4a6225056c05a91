//! Single-pass parsing and encoding of lookups. They make up most of a ledger, and each kind has a
//! fixed layout.

use super::envelope::{Caller, Envelope, Recent};
use super::json::plain_len;
use super::line::Line;
use super::time::TimeParser;
use candor_verify::canonical::INT_MAX;
use candor_verify::entry::{Body, Entry, MissReason, Op, ReadHit, ReadMiss, Subject};
use candor_verify::ids::Seq;

/// A hit, or a miss with reason `absent`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lookup {
    pub(crate) envelope: Envelope,
    /// `None` for a miss.
    pub(crate) hit: Option<Hit>,
}

/// The result that a hit disclosed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hit {
    pub(crate) write_seq: Seq,
    pub(crate) version: u64,
    pub(crate) output_hash: [u8; 32],
}

/// A parser for a sequence of lookups.
#[derive(Debug, Default)]
pub(crate) struct Lookups {
    times: TimeParser,
    callers: Recent<Caller>,
}

impl Lookups {
    pub(crate) fn read(&mut self, bytes: &[u8]) -> Option<Lookup> {
        let line = &mut Line(bytes);
        let actor = line.after(b"{\"actor\":\"")?.text()?;
        let body = line.after(b",\"body\":{")?;
        let hit = match body.after(b"\"reason\":\"absent\"") {
            Some(_) => None,
            None => Some(Hit {
                output_hash: body.after(b"\"output_hash\":\"")?.digest()?,
                version: body.after(b",\"version\":")?.number()?,
                write_seq: Seq(body.after(b",\"write_seq\":")?.number()?),
            }),
        };
        let op = hit.map_or(Op::CacheReadMiss, |_| Op::CacheReadHit);
        let caller = |tenant: &[u8]| self.callers.read(tenant, actor);
        let envelope = Envelope::read(line, op, &mut self.times, Line::fingerprint, caller)?;
        Some(Lookup { envelope, hit })
    }
}

/// The initial buffer capacity for a lookup's line.
const LINE_CAPACITY: usize = 768;

/// Returns the same bytes as [`Entry::encode`], several times faster for a lookup.
pub(crate) fn encode(entry: &Entry) -> Vec<u8> {
    encode_lookup(entry).unwrap_or_else(|| entry.encode())
}

fn encode_lookup(entry: &Entry) -> Option<Vec<u8>> {
    let (Subject::Fingerprint(fingerprint), Some(request_id)) = (&entry.subject, entry.request_id)
    else {
        return None;
    };

    let needs_escape = |name: &str| plain_len(name.as_bytes()).is_some();
    if needs_escape(&entry.actor) || needs_escape(&entry.tenant) {
        return None;
    }
    let mut text = Text(Vec::with_capacity(LINE_CAPACITY));
    text.of("{\"actor\":\"").of(&entry.actor);
    match &entry.body {
        Body::ReadHit(hit) if hit.semantic.is_none() => {
            let digest = &hit.output_hash;
            text.of("\",\"body\":{\"output_hash\":\"").digest(digest);
            text.of("\",\"version\":").number(hit.version)?;
            text.of(",\"write_seq\":").number(hit.write_seq.0)?;
        }
        Body::ReadMiss(miss) if miss.reason == MissReason::Absent => {
            text.of("\",\"body\":{\"reason\":\"absent\"");
        }
        _ => return None,
    }

    text.of("},\"n\":").number(entry.n)?;
    text.of(",\"nonce\":\"").of(entry.nonce.to_text());
    text.of("\",\"op\":\"").of(entry.op().as_str());
    text.of("\",\"prev\":\"").digest(&entry.prev.0);
    text.of("\",\"request_id\":\"").of(request_id.to_ascii());
    text.of("\",\"seq\":").number(entry.seq.0)?;
    text.of(",\"subject\":\"fingerprint:");
    text.digest(&fingerprint.0).of("\",\"subject_prev\":");
    match entry.subject_prev {
        Some(seq) => text.number(seq.0)?,
        None => text.of("null"),
    };
    text.of(",\"tenant\":\"").of(&entry.tenant);
    text.of("\",\"time\":\"").of(entry.time.to_ascii());
    text.of("\",\"v\":1}");
    Some(text.0)
}

/// A partially encoded entry.
struct Text(Vec<u8>);

impl Text {
    #[inline]
    fn of(&mut self, text: impl AsRef<[u8]>) -> &mut Self {
        self.0.extend_from_slice(text.as_ref());
        self
    }

    fn digest(&mut self, digest: &[u8; 32]) -> &mut Self {
        self.of("sha3-256:")
            .of(hex::Buffer::<32>::new().format(digest))
    }

    /// Appends a number, or returns `None` if it is too large for an entry.
    fn number(&mut self, number: u64) -> Option<&mut Self> {
        let mut left = i64::try_from(number)
            .ok()
            .filter(|number| *number <= INT_MAX)?;
        let mut digits = [b'0'; 16];
        let mut start = digits.len();
        for (at, digit) in digits.iter_mut().enumerate().rev() {
            *digit += u8::try_from(left % 10).unwrap_or_default();
            (left, start) = (left / 10, at);
            if left == 0 {
                break;
            }
        }
        Some(self.of(digits.get(start..)?))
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
            let mut lookups = Lookups::default();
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
