//! A single-pass parser for the fields around the body of a lookup, write or record.

use std::sync::Arc;

use super::line::{LineCursor, parse_name};
use super::nonce::{self, NonceText};
use super::time::TimeParser;
use candor_verify::digest::ChainHash;
use candor_verify::entry::{Body, Entry, Op, Subject};
use candor_verify::fingerprint::Fingerprint;
use candor_verify::ids::{RequestId, Seq};
use candor_verify::time::Micros;

/// The length of a timestamp.
const TIME_LEN: usize = 27;

/// The number of values that [`RecentCache`] searches.
const SEARCHED_MAX: usize = 8;

/// A client's entry without its body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Envelope<S = Fingerprint> {
    pub(crate) seq: Seq,
    pub(crate) prev: ChainHash,
    pub(crate) time: Micros,
    pub(crate) subject: S,
    pub(crate) n: u64,
    pub(crate) subject_prev: Option<Seq>,
    pub(crate) caller: Arc<Caller>,
    pub(crate) request_id: RequestId,
    nonce: NonceText,
}

/// The tenant and actor of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Caller {
    pub(crate) tenant: String,
    pub(crate) actor: String,
}

/// A cache of values that nearby entries share, so that each is validated and stored once.
#[derive(Debug)]
pub(super) struct RecentCache<T>(Vec<Arc<T>>);

impl<S> Envelope<S> {
    /// Parses from the end of the body to the end of the line. `subject` is called just after the
    /// subject's opening quote, and `caller` receives the tenant.
    #[inline]
    pub(super) fn read<'a>(
        line: &mut LineCursor<'a>,
        op: Op,
        times: &mut TimeParser,
        subject: impl FnOnce(&mut LineCursor<'a>) -> Option<S>,
        caller: impl FnOnce(&[u8]) -> Option<Arc<Caller>>,
    ) -> Option<Self> {
        let n = line.consume(b"},\"n\":")?.number()?;
        let nonce = NonceText::read(
            line.consume(b",\"nonce\":\"")?
                .take_bytes(nonce::TEXT_LEN)?,
        )?;
        match op {
            Op::CacheReadHit => line.consume(b"\",\"op\":\"cache.read_hit\"")?,
            Op::CacheReadMiss => line.consume(b"\",\"op\":\"cache.read_miss\"")?,
            Op::CacheWrite => line.consume(b"\",\"op\":\"cache.write\"")?,
            Op::RecordAdd => line.consume(b"\",\"op\":\"record.add\"")?,
            _ => return None,
        };

        let prev = ChainHash(line.consume(b",\"prev\":\"")?.digest()?);
        let request_id = line.consume(b",\"request_id\":\"")?.request_id()?;
        let seq = Seq(line.consume(b"\",\"seq\":")?.number()?);
        let subject = subject(line.consume(b",\"subject\":\"")?)?;
        let subject_prev = match line.consume(b",\"subject_prev\":")?.consume(b"null") {
            Some(_) => None,
            None => Some(Seq(line.number()?)),
        };

        let tenant = line.consume(b",\"tenant\":\"")?.text()?;
        let time = times.read(line.consume(b",\"time\":\"")?.take_bytes(TIME_LEN)?)?;
        if line.0 != b"\",\"v\":1}" {
            return None;
        }

        Some(Self {
            seq,
            prev,
            time,
            subject,
            n,
            subject_prev,
            caller: caller(tenant)?,
            request_id,
            nonce,
        })
    }
}

impl Envelope {
    pub(super) fn to_entry(&self, body: Body) -> Entry {
        let Caller { tenant, actor } = Caller::clone(&self.caller);
        Entry {
            seq: self.seq,
            prev: self.prev,
            time: self.time,
            tenant,
            subject: Subject::Fingerprint(self.subject),
            n: self.n,
            subject_prev: self.subject_prev,
            actor,
            request_id: Some(self.request_id),
            nonce: self.nonce.decode(),
            body,
        }
    }
}

impl Caller {
    fn read(tenant: &[u8], actor: &[u8]) -> Option<Self> {
        Some(Self {
            tenant: parse_name(tenant)?,
            actor: parse_name(actor)?,
        })
    }

    /// Appends a canonical request. The members of `args` and the subject are given as fragments.
    pub(super) fn append_request(
        &self,
        args: &[&[u8]],
        op: Op,
        subject: &[&[u8]],
        bytes: &mut Vec<u8>,
    ) {
        let mut append = |pieces: &[&[u8]]| {
            for piece in pieces {
                bytes.extend_from_slice(piece);
            }
        };

        append(&[b"{\"actor\":\"", self.actor.as_bytes(), b"\",\"args\":{"]);
        append(args);
        append(&[b"},\"op\":\"", op.as_str().as_bytes(), b"\",\"subject\":\""]);
        append(subject);
        append(&[b"\",\"tenant\":\"", self.tenant.as_bytes(), b"\"}"]);
    }
}

impl RecentCache<Caller> {
    pub(super) fn read(&mut self, tenant: &[u8], actor: &[u8]) -> Option<Arc<Caller>> {
        self.find_or_add(
            |caller| caller.tenant.as_bytes() == tenant && caller.actor.as_bytes() == actor,
            || Caller::read(tenant, actor),
        )
    }
}

impl<T> RecentCache<T> {
    pub(super) fn find_or_add(
        &mut self,
        is_same: impl Fn(&T) -> bool,
        read: impl FnOnce() -> Option<T>,
    ) -> Option<Arc<T>> {
        let mut recent = self.0.iter().rev().take(SEARCHED_MAX);
        if let Some(cached) = recent.find(|value| is_same(value)) {
            return Some(Arc::clone(cached));
        }

        let value = Arc::new(read()?);
        self.0.push(Arc::clone(&value));
        Some(value)
    }
}

impl<T> Default for RecentCache<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}
