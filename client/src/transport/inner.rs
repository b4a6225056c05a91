//! What all calls of a client share.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use candor_ledger::entry::{Params, SemanticMatch, Subject};
use candor_ledger::fingerprint::{FieldError, FingerprintFields};
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::time::Micros;
use candor_proto::audit_v1::Recorded;
use candor_proto::unix_us;
use tokio::time::Instant;

use crate::environment::Surroundings;
use crate::error::Error;
use crate::proof::misbehaviour::Misbehaviour;
use crate::request::item::SetItem;
use crate::request::privacy::TenantKey;
use crate::transport::checkpoint_store::Memory;
use crate::transport::endpoint::Endpoints;
use crate::transport::lookup_queue::Gathering;
use crate::transport::penalty::Blames;
use crate::transport::request_id::IdMint;
use crate::transport::retry::Budget;
use crate::transport::trust::Trust;
use crate::transport::write_cache::Writes;
use crate::verify::own_entry::Asked;

pub(crate) struct Inner {
    pub(crate) around: Surroundings,
    pub(crate) endpoints: Endpoints,
    pub(crate) budget: Budget,
    pub(crate) ids: IdMint,
    pub(crate) memory: Memory,
    pub(crate) writes: Writes,
    pub(crate) gathering: Gathering,
    pub(crate) trust: Trust,
    pub(crate) origin: String,
    pub(crate) tenant: String,
    pub(crate) tenant_key: Option<Arc<TenantKey>>,
    pub(crate) max_age: Duration,
    pub(crate) timeout: Duration,
    pub(crate) attempt_timeout: Duration,
    pub(crate) blames: Blames,
    pub(crate) misbehaviour_dir: PathBuf,
    /// Set once, when the log was found lying: nothing of it is accepted after that.
    pub(crate) condemned: OnceLock<Arc<Misbehaviour>>,
}

impl Inner {
    /// When a call that begins now has to end.
    pub(crate) fn deadline(&self, timeout: Option<Duration>) -> Instant {
        Instant::now() + timeout.unwrap_or(self.timeout)
    }

    /// # Errors
    /// When the log was found lying.
    pub(crate) fn refuse_when_condemned(&self) -> Result<(), Error> {
        match self.condemned.get() {
            None => Ok(()),
            Some(found) => Err(Error::Misbehaviour(Arc::clone(found))),
        }
    }

    /// Keeps the proof and believes this log no more.
    pub(crate) fn condemn(&self, mut found: Misbehaviour) -> Error {
        if let Err(error) = found.write(&self.misbehaviour_dir) {
            tracing::error!(%error, "the proof of misbehaviour could not be written");
        }
        tracing::error!(%found, origin = self.origin, "the log contradicts itself");
        Error::Misbehaviour(Arc::clone(self.condemned.get_or_init(|| Arc::new(found))))
    }

    /// What every entry about a subject has to say when this client asked for it.
    pub(crate) fn asked<'a>(&'a self, subject: &'a Subject, request_id: RequestId) -> Asked<'a> {
        Asked {
            tenant: &self.tenant,
            subject,
            request_id,
        }
    }

    /// Takes note of the ledger's time, which stamps the next request ids. It is believed unverified:
    /// a wrong one gets ids refused, which brings the right one.
    pub(crate) fn learn_time(&self, recorded: Option<&Recorded>) {
        let time = recorded.and_then(|recorded| recorded.ledger_time.as_ref());
        if let Some(time) = time.and_then(unix_us) {
            self.ids.learn(Micros(time), self.around.now());
        }
    }

    /// Fields as the nodes may see them.
    pub(crate) fn conceal(
        &self,
        fields: FingerprintFields,
    ) -> Result<FingerprintFields, FieldError> {
        match &self.tenant_key {
            Some(key) => key.conceal(fields),
            None => Ok(fields),
        }
    }

    pub(crate) fn conceal_match(&self, semantic: Option<SemanticMatch>) -> Option<SemanticMatch> {
        match &self.tenant_key {
            Some(key) => semantic.map(|semantic| key.conceal_match(semantic)),
            None => semantic,
        }
    }

    /// An item as it is sent.
    ///
    /// # Errors
    /// Also when it is too long. A node that is sent too much breaks the connection off, and whether
    /// anything took effect would be unknown.
    pub(crate) fn conceal_item(&self, item: SetItem) -> Result<SetItem, FieldError> {
        let item = item.with_names();
        let item = match &self.tenant_key {
            Some(key) => item.concealed(key)?,
            None => item,
        };
        let (len, len_max) = (item.output.len(), Params::DEFAULT.value_len_max);
        if u64::try_from(len).is_ok_and(|len| len <= len_max) {
            return Ok(item);
        }
        Err(FieldError {
            field: "output",
            problem: format!("has `{len}` bytes, more than {len_max}"),
        })
    }

    /// Media type and bytes of a verified value as the caller wants them: decrypted, where a tenant
    /// key is held. `seq` is the entry that wrote it.
    pub(crate) fn open(
        &self,
        seq: Seq,
        media_type: &str,
        value: Bytes,
    ) -> Result<(String, Bytes), Error> {
        match &self.tenant_key {
            Some(key) => key
                .open(media_type, &value)
                .map_err(|problem| Error::NotOpened { seq, problem }),
            None => Ok((media_type.to_owned(), value)),
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        if let Err(error) = self.memory.flush(self.around.now()) {
            tracing::warn!(%error, "the newest checkpoint was not written");
        }
    }
}
