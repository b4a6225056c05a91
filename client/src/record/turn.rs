//! The keys and searches by which a gateway links the turns of a conversation.

use aes_siv::KeyInit as _;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::name_problem;
use candor_ledger::rules::id_name;
use candor_proto::ErrorCode;
use candor_records::schema::{CaptureMethod, field};
use candor_records::turn::{KEY_DIGITS, KEY_PREFIX};
use candor_records::view::Record;
use hmac::{Mac as _, SimpleHmac};
use sha3::Sha3_256;

use super::search::NextPage;
use crate::client::Client;
use crate::error::Error;
use crate::request::record::Search;
use crate::response::recorded::Recorded;
use crate::response::trail::AuditTrail;

impl Client {
    /// Returns a digest in hex against which nobody can test a guess. Its key is the tenant key or,
    /// if there is none, the client's token.
    #[doc(hidden)]
    pub fn link_digest(&self, parts: &[&[u8]]) -> String {
        let digests: Vec<_> = parts.iter().flat_map(|part| sha3_256(part)).collect();
        if let Some(key) = &self.inner.tenant_key {
            let digest = TaggedDigest::sha3(sha3_256(&digests));
            return hex::encode(key.pseudonym(field::CANDOR_TURN.name(), digest).bytes);
        }

        let token = self.inner.endpoints.token_bytes();
        let mac = SimpleHmac::<Sha3_256>::new_from_slice(token)
            .expect("invariant: HMAC takes keys of any length");
        hex::encode(mac.chain_update(digests).finalize().into_bytes())
    }

    /// Returns [`Client::link_digest`] in the form of a `call_id`.
    #[doc(hidden)]
    pub fn link_key(&self, parts: &[&[u8]]) -> String {
        format!("{KEY_PREFIX}{:.KEY_DIGITS$}", self.link_digest(parts))
    }

    /// Returns the `call_id` of the proxied calls that were sent with this session ID.
    #[doc(hidden)]
    pub fn session_key(&self, session: &str) -> String {
        self.link_key(&[b"session", session.trim().as_bytes()])
    }

    /// Returns the case of the proxied calls that have `id` as their trace or session, unless they
    /// are in several. A gateway names the trace in its response if it does not know the case yet.
    ///
    /// # Errors
    /// See [`Error`].
    #[doc(hidden)]
    pub async fn case_of(&self, id: &str) -> Result<Option<String>, Error> {
        let mut names = vec![id_name(&self.session_key(id))];
        if name_problem(id).is_none() {
            names.push(id.to_owned());
        }
        let searches = names.into_iter().map(|name| Search {
            trace_id: Some(name),
            ..Search::default()
        });
        let mut calls = self.find_rest(NextPage::new(searches)).await?;
        calls.retain(is_proxied);

        // Any writer can repeat an ID that it has read, so the first one to record it counts.
        let Some(first) = calls.last().map(|call| &call.entry) else {
            return Ok(None);
        };
        let is_split = calls
            .iter()
            .any(|call| call.entry.actor == first.actor && call.entry.subject != first.subject);
        match &first.subject {
            Subject::Decision(case) if !is_split => Ok(Some(case.clone())),
            _ => Ok(None),
        }
    }

    /// Returns the lifecycle of a subject or, if it has none, of the case that its ID leads to.
    pub(super) async fn case_trail(&self, subject: &Subject) -> Result<AuditTrail, Error> {
        let trail = self.auditlog(&subject.to_string()).await;
        let is_unknown = match &trail {
            Ok(trail) => trail.entries.is_empty(),
            Err(error) => error.error_code() == Some(ErrorCode::UnknownFingerprint),
        };
        if is_unknown
            && let Subject::Decision(id) = subject
            && let Some(case) = Box::pin(self.case_of(id)).await?
        {
            return self.auditlog(&Subject::Decision(case).to_string()).await;
        }
        trail
    }
}

fn is_proxied(item: &Recorded) -> bool {
    let capture = Record::of(&item.entry).and_then(|record| record.get(field::CAPTURE));
    capture == Some(CaptureMethod::Gateway)
}
