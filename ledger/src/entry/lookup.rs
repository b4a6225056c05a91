//! Lookups, read and written in one go: most of a ledger is these, and each kind has one shape.
//!
//! Errors are unknown here. What is not taken is read member by member, which tells what is wrong.

use std::sync::Arc;

use super::{Body, ENTRY_LEN_USUAL, Entry, MissReason, Nonce, ReadHit, ReadMiss, Subject};
use crate::format::canonical::{INT_MAX, plain_len};
use crate::format::digest::ChainHash;
use crate::format::fingerprint::{Fingerprint, name_problem};
use crate::format::ids::{RequestId, Seq};
use crate::format::text::parse_hex;
use crate::format::time::{Micros, Moments};

/// The entry of a hit, or of the miss of what was never set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lookup<A = Arc<Asker>> {
    pub(crate) seq: Seq,
    pub(crate) prev: ChainHash,
    pub(crate) time: Micros,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) n: u64,
    pub(crate) subject_prev: Option<Seq>,
    pub(crate) asker: A,
    request_id: RequestId,
    nonce: Nonce,
    /// `None` for a miss.
    pub(crate) hit: Option<Hit>,
}

/// What a hit found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Hit {
    pub(crate) write_seq: Seq,
    pub(crate) version: u64,
    pub(crate) output_hash: [u8; 32],
}

/// Who asked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Asker {
    pub(crate) tenant: String,
    pub(crate) actor: String,
}

/// Reads one entry after the other. What neighbours have in common is held once.
#[derive(Debug, Default)]
pub(crate) struct Lookups {
    moments: Moments,
    askers: Vec<Arc<Asker>>,
}

/// Askers among whom the next one is looked for.
const RECENT: usize = 8;

impl Lookups {
    pub(crate) fn read(&mut self, bytes: &[u8]) -> Option<Lookup> {
        let askers = &mut self.askers;
        read(bytes, &mut self.moments, |tenant, actor| {
            let is_same = |asker: &&Arc<Asker>| {
                asker.tenant.as_bytes() == tenant && asker.actor.as_bytes() == actor
            };
            let known = askers.iter().rev().take(RECENT).find(is_same);
            known.cloned().or_else(|| {
                askers.push(Arc::new(Asker::read(tenant, actor)?));
                askers.last().cloned()
            })
        })
    }
}

impl Entry {
    /// Reads a lookup.
    pub(super) fn parse_lookup(bytes: &[u8]) -> Option<Self> {
        let mut lookup = read(bytes, &mut Moments::default(), Asker::read)?;
        let asker = std::mem::take(&mut lookup.asker);
        Some(lookup.entry_of(asker))
    }
}

/// Writes a lookup.
pub(super) fn encode(entry: &Entry) -> Option<Vec<u8>> {
    let (Subject::Fingerprint(fingerprint), Some(request_id)) = (&entry.subject, entry.request_id)
    else {
        return None;
    };
    let needs_escape = |name: &str| plain_len(name.as_bytes()).is_some();
    if needs_escape(&entry.actor) || needs_escape(&entry.tenant) {
        return None;
    }
    let mut text = Text(Vec::with_capacity(ENTRY_LEN_USUAL));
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
    text.of(",\"nonce\":\"").of(entry.nonce.to_ascii());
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

/// What is written of an entry.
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

    /// `None` for one that no entry can have.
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
        self.entry_of(Asker::clone(&self.asker))
    }
}

impl<A> Lookup<A> {
    fn entry_of(&self, Asker { tenant, actor }: Asker) -> Entry {
        Entry {
            seq: self.seq,
            prev: self.prev,
            time: self.time,
            tenant,
            subject: Subject::Fingerprint(self.fingerprint),
            n: self.n,
            subject_prev: self.subject_prev,
            actor,
            request_id: Some(self.request_id),
            nonce: self.nonce,
            body: self.hit.map_or_else(
                || {
                    let reason = MissReason::Absent;
                    Body::ReadMiss(ReadMiss { reason })
                },
                |hit| {
                    Body::ReadHit(ReadHit {
                        write_seq: hit.write_seq,
                        version: hit.version,
                        output_hash: hit.output_hash,
                        semantic: None,
                    })
                },
            ),
        }
    }
}

impl Asker {
    fn read(tenant: &[u8], actor: &[u8]) -> Option<Self> {
        let name = |text| {
            let name = core::str::from_utf8(text).ok()?;
            name_problem(name).is_none().then(|| name.to_owned())
        };
        Some(Self {
            tenant: name(tenant)?,
            actor: name(actor)?,
        })
    }
}

fn read<A>(
    bytes: &[u8],
    moments: &mut Moments,
    asker: impl FnOnce(&[u8], &[u8]) -> Option<A>,
) -> Option<Lookup<A>> {
    let line = &mut Line(bytes);
    let actor = line.after(b"{\"actor\":\"")?.text()?;
    let body = line.after(b",\"body\":{")?;
    let hit = match body.after(b"\"reason\":\"absent\"") {
        Some(_) => None,
        None => Some(body.hit()?),
    };
    let n = line.after(b"},\"n\":")?.number()?;
    let nonce = Nonce::read(line.after(b",\"nonce\":\"")?.part(Nonce::TEXT_LEN)?)?;
    match hit {
        Some(_) => line.after(b"\",\"op\":\"cache.read_hit\"")?,
        None => line.after(b"\",\"op\":\"cache.read_miss\"")?,
    };
    let prev = ChainHash(line.after(b",\"prev\":\"")?.digest()?);
    let request_id = line.after(b",\"request_id\":\"")?.request_id()?;
    let seq = Seq(line.after(b"\",\"seq\":")?.number()?);
    let subject = line.after(b",\"subject\":\"fingerprint:")?;
    let fingerprint = Fingerprint(subject.digest()?);
    let subject_prev = match line.after(b",\"subject_prev\":")?.after(b"null") {
        Some(_) => None,
        None => Some(Seq(line.number()?)),
    };
    let tenant = line.after(b",\"tenant\":\"")?.text()?;
    let time = moments.read(line.after(b",\"time\":\"")?.part(TIME_LEN)?)?;
    if line.0 != b"\",\"v\":1}" {
        return None;
    }
    Some(Lookup {
        seq,
        prev,
        time,
        fingerprint,
        n,
        subject_prev,
        asker: asker(tenant, actor)?,
        request_id,
        nonce,
        hit,
    })
}

/// Characters of a time.
const TIME_LEN: usize = 27;

/// What is left of an entry.
struct Line<'a>(&'a [u8]);

#[expect(
    clippy::inline_always,
    reason = "returning a digest costs as much as reading it"
)]
impl<'a> Line<'a> {
    /// Steps over these very characters.
    fn after<const N: usize>(&mut self, expected: &[u8; N]) -> Option<&mut Self> {
        let (found, rest) = self.0.split_first_chunk()?;
        self.0 = (found == expected).then_some(rest)?;
        Some(self)
    }

    fn part(&mut self, len: usize) -> Option<&'a [u8]> {
        let (part, rest) = self.0.split_at_checked(len)?;
        self.0 = rest;
        Some(part)
    }

    #[inline(always)]
    fn hit(&mut self) -> Option<Hit> {
        Some(Hit {
            output_hash: self.after(b"\"output_hash\":\"")?.digest()?,
            version: self.after(b",\"version\":")?.number()?,
            write_seq: Seq(self.after(b",\"write_seq\":")?.number()?),
        })
    }

    /// A text without escapes, and the quotation mark after it.
    #[inline(always)]
    fn text(&mut self) -> Option<&'a [u8]> {
        let text = self.part(plain_len(self.0)?)?;
        self.after(b"\"")?;
        Some(text)
    }

    /// A SHA3-256 digest and the quotation mark after it.
    #[inline(always)]
    fn digest(&mut self) -> Option<[u8; 32]> {
        let digest = parse_hex(self.after(b"sha3-256:")?.part(64)?)?;
        self.after(b"\"")?;
        Some(digest)
    }

    fn request_id(&mut self) -> Option<RequestId> {
        let text: &[u8; 36] = self.part(36)?.try_into().ok()?;
        RequestId::read(text)
    }

    #[inline(always)]
    fn number(&mut self) -> Option<u64> {
        let (mut number, mut len) = (0, 0);
        // One more than the greatest number has.
        for digit in self
            .0
            .iter()
            .take(17)
            .take_while(|char| char.is_ascii_digit())
        {
            (number, len) = (number * 10 + u64::from(digit - b'0'), len + 1);
        }
        let is_canonical = !matches!(self.part(len)?, [] | [b'0', _, ..]);
        (is_canonical && number <= INT_MAX.cast_unsigned()).then_some(number)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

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
    fn a_lookup_is_written_in_one_go_as_member_by_member() {
        for entry in entries() {
            for number in [0, 9, 10, 4_999, INT_MAX.cast_unsigned()] {
                let entry = Entry {
                    n: number,
                    subject_prev: (number > 9).then_some(Seq(number)),
                    ..entry.clone()
                };
                assert_eq!(encode(&entry), Some(entry.encode_members()));
            }
            let quoted = Entry {
                actor: "a\"b".to_owned(),
                ..entry
            };
            assert_eq!(quoted.encode(), quoted.encode_members());
        }
    }

    /// With every byte left out, doubled, or another.
    #[test]
    fn a_lookup_is_read_in_one_go_as_member_by_member() {
        for entry in entries() {
            let bytes = entry.encode();
            let mut lookups = Lookups::default();
            let mut read = |bytes: &[u8]| {
                let alone = Entry::parse_lookup(bytes);
                let in_a_row = lookups.read(bytes).map(|lookup| lookup.to_entry());
                assert_eq!(alone, in_a_row);
                alone
            };
            assert_eq!(read(&bytes), Some(entry));
            for at in 0..bytes.len() {
                let (before, from) = bytes.split_at(at);
                let (byte, after) = from.split_first().unwrap();
                let others = b"0129afz\"\\{},:- \n\x80".iter().map(|other| vec![*other]);
                for there in others.chain([vec![], vec![*byte, *byte]]) {
                    let changed = [before, &there, after].concat();
                    if let Some(taken) = read(&changed) {
                        assert_eq!(Entry::parse_members(&changed), Ok(taken));
                    }
                }
            }
        }
    }
}
