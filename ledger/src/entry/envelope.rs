//! The members around the body of a lookup or a write, read in one go.

use std::sync::Arc;

use super::line::{Line, name};
use super::nonce::NonceText;
use super::{Body, Entry, Nonce, Op, Subject};
use crate::format::digest::ChainHash;
use crate::format::fingerprint::Fingerprint;
use crate::format::ids::{RequestId, Seq};
use crate::format::time::{Micros, Moments};

/// Characters of a time.
const TIME_LEN: usize = 27;

/// How many values [`Recent`] looks through.
const RECENT: usize = 8;

/// A client's entry about a fingerprint, without its body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Envelope<A = Arc<Asker>> {
    pub(crate) seq: Seq,
    pub(crate) prev: ChainHash,
    pub(crate) time: Micros,
    pub(crate) fingerprint: Fingerprint,
    pub(crate) n: u64,
    pub(crate) subject_prev: Option<Seq>,
    pub(crate) asker: A,
    pub(crate) request_id: RequestId,
    nonce: NonceText,
}

/// Who asked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Asker {
    pub(crate) tenant: String,
    pub(crate) actor: String,
}

/// What neighbouring entries have in common. It is checked and held once.
#[derive(Debug)]
pub(super) struct Recent<T>(Vec<Arc<T>>);

impl<A> Envelope<A> {
    /// Reads from the end of the body to the end of the line. `asker` is given the tenant.
    #[inline]
    pub(super) fn read(
        line: &mut Line<'_>,
        op: Op,
        moments: &mut Moments,
        asker: impl FnOnce(&[u8]) -> Option<A>,
    ) -> Option<Self> {
        let n = line.after(b"},\"n\":")?.number()?;
        let nonce = NonceText::read(line.after(b",\"nonce\":\"")?.part(Nonce::TEXT_LEN)?)?;
        match op {
            Op::CacheReadHit => line.after(b"\",\"op\":\"cache.read_hit\"")?,
            Op::CacheReadMiss => line.after(b"\",\"op\":\"cache.read_miss\"")?,
            Op::CacheWrite => line.after(b"\",\"op\":\"cache.write\"")?,
            _ => return None,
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

        Some(Self {
            seq,
            prev,
            time,
            fingerprint,
            n,
            subject_prev,
            asker: asker(tenant)?,
            request_id,
            nonce,
        })
    }

    pub(super) fn to_entry(&self, Asker { tenant, actor }: Asker, body: Body) -> Entry {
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
            nonce: self.nonce.decode(),
            body,
        }
    }
}

impl Asker {
    pub(super) fn read(tenant: &[u8], actor: &[u8]) -> Option<Self> {
        Some(Self {
            tenant: name(tenant)?,
            actor: name(actor)?,
        })
    }
}

impl Recent<Asker> {
    pub(super) fn read(&mut self, tenant: &[u8], actor: &[u8]) -> Option<Arc<Asker>> {
        self.find_or_add(
            |asker| asker.tenant.as_bytes() == tenant && asker.actor.as_bytes() == actor,
            || Asker::read(tenant, actor),
        )
    }
}

impl<T> Recent<T> {
    pub(super) fn find_or_add(
        &mut self,
        is_same: impl Fn(&T) -> bool,
        read: impl FnOnce() -> Option<T>,
    ) -> Option<Arc<T>> {
        let known = self.0.iter().rev().take(RECENT).find(|it| is_same(it));
        known.cloned().or_else(|| {
            self.0.push(Arc::new(read()?));
            self.0.last().cloned()
        })
    }
}

impl<T> Default for Recent<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}
