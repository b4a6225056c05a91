//! Client methods that read the ledger: lifecycles, single entries, receipts and checkpoints.

use std::sync::Arc;

use candor_ledger::entry::{Attestation, Entry, Op, Subject, Verdict};
use candor_ledger::escape::escaped;
use candor_ledger::fingerprint::{FieldError, Fingerprint};
use candor_ledger::ids::{RequestId, Seq, TreeSize};
use candor_ledger::receipt::Receipt;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::audit_v1::get_receipt_request::Entry as EntrySelector;
use candor_proto::internal::UNSEALED;
use candor_proto::{ErrorCode, audit_v1 as wire, timestamp};
use tonic::metadata::MetadataValue;

use crate::client::Client;
use crate::error::{Error, VerificationError};
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, check_equal};
use crate::request::options::{ChangeOptions, acknowledgement};
use crate::response::recorded::Recorded;
use crate::response::report::ComplianceReport;
use crate::response::trail::AuditTrail;
use crate::transport::change::ChangeResponse;
use crate::transport::checkpoint::check_consistency;
use crate::transport::endpoint::NodeChannel;
use crate::verify::change;
use crate::verify::entry::verify_entry;
use crate::verify::lifecycle::LifecycleReader;

/// Entries requested per page.
const PAGE_SIZE: u32 = 500;

/// The size of the first page if only the newest entries are wanted.
const SHORT_PAGE_SIZE: u32 = 4;

/// A signer of an auditor's findings.
pub trait AttestSigner {
    /// The raw Ed25519 public key.
    fn public_key(&self) -> [u8; 32];

    /// Signs a statement. Returns `None` if signing fails.
    fn sign(&self, statement: &str) -> Option<[u8; 64]>;
}

#[cfg(feature = "sign")]
impl AttestSigner for candor_ledger::signature::AttestKey {
    fn public_key(&self) -> [u8; 32] {
        let bytes = Self::public_key(self).as_bytes();
        bytes
            .try_into()
            .expect("invariant: an Ed25519 key has 32 bytes")
    }

    fn sign(&self, statement: &str) -> Option<[u8; 64]> {
        Self::sign(self, statement).ok()
    }
}

impl Client {
    /// Reads and verifies the lifecycle of a subject, entry by entry. A decision may be named by its id.
    /// A fingerprint may be in any common notation, or a prefix of at least 8 hex digits.
    ///
    /// # Errors
    /// [`Error::Ambiguous`] if a prefix matches several fingerprints. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn auditlog(&self, subject: &str) -> Result<AuditTrail, Error> {
        self.lifecycle(self.subject(subject).await?).await
    }

    pub(crate) async fn lifecycle(&self, subject: Subject) -> Result<AuditTrail, Error> {
        // The ledger's own entries belong to no tenant.
        let tenant = match subject {
            Subject::Ledger => "",
            _ => self.tenant(),
        };

        let mut reader = LifecycleReader::new(tenant, subject.clone());
        let mut page_token = String::new();
        loop {
            page_token = self
                .page(&mut reader, &page_token, PAGE_SIZE, &subject)
                .await?;
            if page_token.is_empty() {
                break;
            }
        }

        let (entries, mut checkpoint) = reader.finish().map_err(|problem| Error::Unproven {
            endpoint: "the pages of the lifecycle".to_owned(),
            problem,
        })?;
        if let Some(checkpoint) = &mut checkpoint {
            let genesis = self.inner.genesis(checkpoint).await?;
            Arc::make_mut(checkpoint).genesis = genesis;
        }

        Ok(AuditTrail {
            origin: self.origin().to_owned(),
            tenant: tenant.to_owned(),
            subject,
            entries,
            checkpoint: checkpoint.map(|verified| self.with_membership_changes(verified)),
        })
    }

    /// Returns a subject's entries from `oldest` on, newest first, in time linear in their number.
    /// It causes no checkpoint, because a gateway asks for each turn of a conversation.
    pub(crate) async fn entries_since(
        &self,
        subject: &Subject,
        oldest: Seq,
    ) -> Result<Vec<Entry>, Error> {
        let mut reader = LifecycleReader::new(self.tenant(), subject.clone());
        reader.wants_seal = false;
        self.read_back_to(&mut reader, subject, oldest).await?;

        let events = reader.into_entries_since(oldest).into_iter();
        Ok(events.map(|event| event.entry).collect())
    }

    /// Adds to a trail the entries after its last, which must be sealed.
    pub(crate) async fn extend_trail(&self, mut trail: AuditTrail) -> Result<AuditTrail, Error> {
        let Some(last) = trail.entries.pop() else {
            return self.lifecycle(trail.subject).await;
        };

        let mut reader = LifecycleReader::new(self.tenant(), trail.subject.clone());
        self.read_back_to(&mut reader, &trail.subject, last.entry.seq)
            .await?;
        let checkpoint = reader.checkpoint().cloned();
        let newer = reader.into_entries_since(last.entry.seq);

        // Through the hash chain, the proof of that entry covers the earlier ones too.
        let oldest = newer.last();
        if !oldest.is_some_and(|event| event.path.is_some() && event.line == last.line) {
            return self.lifecycle(trail.subject).await;
        }

        trail.entries.extend(newer.into_iter().rev());
        trail.checkpoint = checkpoint;
        Ok(trail)
    }

    async fn read_back_to(
        &self,
        reader: &mut LifecycleReader,
        subject: &Subject,
        oldest: Seq,
    ) -> Result<(), Error> {
        let mut page_token = String::new();
        let mut page_size = SHORT_PAGE_SIZE;
        loop {
            page_token = self.page(reader, &page_token, page_size, subject).await?;
            if page_token.is_empty() || reader.has_reached(oldest) {
                return Ok(());
            }
            page_size = PAGE_SIZE.min(page_size * 4);
        }
    }

    /// Returns the receipts of the membership changes and key rotations that a checkpoint covers,
    /// oldest first. An auditor uses them to get from an older trust policy to the members and keys
    /// that signed the checkpoint.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn membership_changes(
        &self,
        checkpoint: &VerifiedCheckpoint,
    ) -> Result<Vec<Receipt>, Error> {
        self.refresh_changes(checkpoint).await?;
        Ok(self.inner.trust.changes.covered_by(checkpoint))
    }

    /// Fetches the changes up to a checkpoint. Returns `false` if a node did not list them.
    pub(crate) async fn refresh_changes(
        &self,
        checkpoint: &VerifiedCheckpoint,
    ) -> Result<bool, Error> {
        let trust = &self.inner.trust;
        let known = checkpoint.size();
        // Ask for the node's newest checkpoint: it may have pruned this one, or not have it yet.
        let send = |channel: NodeChannel, _| {
            let request = channel.request(wire::GetCheckpointRequest::default());
            async move { channel.audit().get_checkpoint(request).await }
        };

        // A node that has reached the checkpoint also has every change that the checkpoint covers.
        let verify = |channel: NodeChannel, _, response: wire::GetCheckpointResponse| async move {
            let received = TreeSize(response.checkpoint.map_or(0, |newest| newest.size));
            if received < known {
                return Err(VerificationError::Behind { received, known });
            }
            let policy = trust.current();
            Ok(trust.changes.refresh(&channel, checkpoint, &policy).await)
        };

        self.inner.read(None, send, verify).await
    }

    fn with_membership_changes(
        &self,
        mut checkpoint: Arc<VerifiedCheckpoint>,
    ) -> Arc<VerifiedCheckpoint> {
        let changes = self.inner.trust.changes.covered_by(&checkpoint);
        if !changes.is_empty() {
            Arc::make_mut(&mut checkpoint).changes = changes;
        }
        checkpoint
    }

    /// Like [`Client::auditlog`], but returns a plain-language report for non-technical readers.
    ///
    /// # Errors
    /// See [`Client::auditlog`].
    pub async fn compliance_report(&self, subject: &str) -> Result<ComplianceReport, Error> {
        Ok(ComplianceReport::of(self.auditlog(subject).await?))
    }

    /// Resolves a decision id, a fingerprint, a fingerprint prefix or the text form of a subject.
    /// The ID in a gateway's response stands for the conversation that its call has joined.
    ///
    /// # Errors
    /// [`Error::Ambiguous`], [`Error::Field`], [`Error::Rejected`] with `UNKNOWN_FINGERPRINT`.
    #[compiled_once]
    pub async fn subject(&self, text: &str) -> Result<Subject, Error> {
        match self.case_of_turn(text.trim()).await? {
            Some(case) => Ok(Subject::Decision(case)),
            None => self.literal_subject(text).await,
        }
    }

    /// Like [`Client::subject`], but takes a turn's ID as it is.
    #[compiled_once]
    pub(crate) async fn literal_subject(&self, text: &str) -> Result<Subject, Error> {
        let text = text.trim();
        if let Some(digits) = hex_digits(text) {
            return match Fingerprint::parse(&digits) {
                Ok(fingerprint) => Ok(Subject::Fingerprint(fingerprint)),
                Err(_) => self.resolve_digits(text, &digits).await,
            };
        }

        let invalid = |problem| FieldError {
            field: "subject",
            problem,
        };
        match Subject::parse(text) {
            Ok(subject) => Ok(subject),
            Err(_) if text.is_empty() => {
                let problem = "is empty: expected a decision id, a fingerprint or its first 8 digits, \
                               `model:<name>/<version>` or `ledger`";
                Err(invalid(problem.to_owned()).into())
            }
            Err(error) => candor_records::parse_subject(text)
                .map_err(|_| invalid(format!("is invalid: {error}")).into()),
        }
    }

    /// Hex digits can begin a fingerprint or be the id of a decision, a session or a call.
    async fn resolve_digits(&self, text: &str, digits: &str) -> Result<Subject, Error> {
        // With a tag or an ellipsis, the text can only mean a fingerprint.
        let is_bare = text.len() == digits.len();
        match self.resolve(digits).await {
            Err(Error::Rejected {
                code,
                field,
                endpoint,
                ..
            }) if is_bare && ErrorCode::parse(&code) == Some(ErrorCode::UnknownFingerprint) => {
                let decision = Subject::Decision(text.to_owned());
                let own = self.lifecycle(decision.clone()).await;
                if own.as_ref().is_ok_and(|trail| !trail.entries.is_empty())
                    || self
                        .cases(text)
                        .await
                        .is_ok_and(|set| !set.members().is_empty())
                {
                    return Ok(decision);
                }
                own?;

                let message =
                    format!("no decision has the id `{text}`, and no fingerprint begins with it");
                Err(Error::Rejected {
                    code,
                    message,
                    field,
                    endpoint,
                })
            }
            resolved => resolved.map(Subject::Fingerprint),
        }
    }

    /// Returns the only fingerprint that starts with these 8 to 64 hex digits.
    ///
    /// # Errors
    /// [`Error::Ambiguous`] with the candidates if several match, [`Error::Rejected`] with
    /// `UNKNOWN_FINGERPRINT` if none does, and [`Error::Field`] for an invalid prefix.
    #[compiled_once]
    pub async fn resolve(&self, prefix: &str) -> Result<Fingerprint, Error> {
        let inner = &*self.inner;
        let prefix = &hex_digits(prefix).ok_or_else(|| FieldError {
            field: "fingerprint",
            problem: match prefix.trim() {
                "" => format!("is empty: {EXPECTED_DIGITS}"),
                other => format!("is `{}`: {EXPECTED_DIGITS}", escaped(other)),
            },
        })?;

        let send = |channel: NodeChannel, _| {
            let prefix = prefix.clone();
            let request = channel.request(wire::ResolveFingerprintRequest { prefix });
            async move { channel.audit().resolve_fingerprint(request).await }
        };

        let verify = |channel: NodeChannel, _, response: wire::ResolveFingerprintResponse| async move {
            let candidates: Result<Vec<_>, _> = response
                .candidates
                .iter()
                .map(|text| Fingerprint::parse(text))
                .collect();
            let candidates = candidates.map_err(|_| Unproven::Missing("valid candidates"))?;
            if let Some(mismatch) = candidates
                .iter()
                .find(|candidate| !candidate.to_hex().starts_with(prefix))
            {
                return Err(Unproven::differs("a candidate", prefix, mismatch).into());
            }

            match candidates.as_slice() {
                [] => Err(VerificationError::Final(Error::Rejected {
                    code: ErrorCode::UnknownFingerprint.as_str().to_owned(),
                    message: format!("no fingerprint begins with `{prefix}`"),
                    field: Some("prefix".to_owned()),
                    endpoint: channel.shown_uri(),
                })),
                [only] if !response.more => Ok(*only),
                _ => Err(VerificationError::Final(Error::Ambiguous {
                    prefix: prefix.to_owned(),
                    candidates,
                })),
            }
        };
        inner.read(None, send, verify).await
    }

    /// Reads an entry by sequence number. The result includes a proof if the entry is sealed.
    ///
    /// # Errors
    /// [`Error::Rejected`] with `ENTRY_NOT_FOUND` also if it has expired. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn entry(&self, seq: Seq) -> Result<Recorded, Error> {
        let inner = &*self.inner;
        let send = |channel: NodeChannel, _| {
            let seq = seq.0;
            let known_size = channel.known_size();
            let request = channel.request(wire::GetEntryRequest { seq, known_size });
            async move { channel.audit().get_entry(request).await }
        };

        let verify = |channel: NodeChannel, _, response: wire::GetEntryResponse| async move {
            let checkpoint = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            let fetched = verify_entry(response.proof.as_ref(), checkpoint.as_ref())?;
            check_equal("the entry's seq", seq, fetched.seq())?;
            Ok(fetched)
        };
        inner.read(None, send, verify).await
    }

    /// Reads an entry with its proof. Waits until the entry is sealed, up to the client's timeout.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn receipt(&self, seq: Seq) -> Result<Recorded, Error> {
        self.inner
            .receipt(&EntrySelector::Seq(seq.0), None, None)
            .await
    }

    /// Looks up the entry that one of this principal's state-changing requests created. Use it to
    /// resolve [`Error::OutcomeUnknown`]. It waits for a request that may still be on its way.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if the ledger cannot tell yet, or no longer remembers requests of that
    /// age. [`Error::Rejected`] with `UNKNOWN_REQUEST` only if the request has had no effect, and no
    /// attempt at it is left that could have one.
    pub async fn receipt_of(&self, request_id: RequestId) -> Result<Recorded, Error> {
        let wanted = EntrySelector::RequestId(request_id.to_string());
        match self.inner.receipt(&wanted, None, None).await {
            Err(Error::Unavailable { last }) => Err(Error::OutcomeUnknown {
                request_id,
                last: format!("the ledger cannot tell yet: {last}"),
            }),
            found => found,
        }
    }

    /// Returns the latest checkpoint, verified. With `min_sealed`, waits for a checkpoint sealed at
    /// or after that time.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn checkpoint(
        &self,
        min_sealed: Option<Micros>,
    ) -> Result<Arc<VerifiedCheckpoint>, Error> {
        let inner = &*self.inner;
        let send = |channel: NodeChannel, _| {
            let request = channel.request(wire::GetCheckpointRequest {
                size: 0,
                min_sealed: min_sealed.map(|time| timestamp(time.0)),
                known_size: channel.known_size(),
            });
            async move { channel.audit().get_checkpoint(request).await }
        };

        let verify = |channel: NodeChannel, _, response: wire::GetCheckpointResponse| async move {
            let latest = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?
                .ok_or(Unproven::Missing("a checkpoint"))?;
            let size = latest.size();
            let sealed = latest.sealed();
            if min_sealed.is_some_and(|min| sealed < min) {
                return Err(VerificationError::TooOld {
                    received: size,
                    sealed,
                });
            }
            Ok(latest)
        };
        inner.read(None, send, verify).await
    }

    /// Like [`Client::checkpoint`], but does not make the cluster seal its newest entries. It is for
    /// programs that poll.
    ///
    /// # Errors
    /// See [`Error`].
    pub(crate) async fn existing_checkpoint(&self) -> Result<Arc<VerifiedCheckpoint>, Error> {
        self.checkpoint(Some(Micros(0))).await
    }

    /// Proves that a checkpoint saved by the caller, perhaps a year ago, is a prefix of the current
    /// log. Returns the old and the latest checkpoint, both verified.
    ///
    /// # Errors
    /// [`Error::Unproven`] if the old note does not satisfy the trust policy or no consistency
    /// proof links it to the latest checkpoint. [`Error::Misbehaviour`] if the two contradict each
    /// other.
    #[compiled_once]
    pub async fn consistency(
        &self,
        old_note: &str,
    ) -> Result<(VerifiedCheckpoint, Arc<VerifiedCheckpoint>), Error> {
        let inner = &*self.inner;
        // This comes first, because the old note may be signed by keys that the policy has yet to
        // follow to.
        if inner.trust.names_unknown_keys(old_note.as_bytes()) {
            self.checkpoint(None).await?;
        }

        let accepted = inner.trust.accept_saved(old_note.as_bytes());
        let old = accepted.map_err(|problem| Error::Unproven {
            endpoint: "the old checkpoint".to_owned(),
            problem,
        })?;
        let newest = self.checkpoint(None).await?;

        let from = &old;
        let to = &newest;
        let send = |channel: NodeChannel, _| {
            let request = channel.request(wire::GetConsistencyRequest {
                old_size: from.size().0.min(to.size().0),
                new_size: to.size().0.max(from.size().0),
            });
            async move { channel.audit().get_consistency(request).await }
        };

        let verify = |_, _, response: wire::GetConsistencyResponse| async move {
            check_consistency(from, to, &response.path)
        };
        inner.read(None, send, verify).await?;
        Ok((old, newest))
    }

    /// Records an auditor's finding about a subject, signed with the auditor's key. The finding
    /// refers to the latest checkpoint that this client has verified.
    ///
    /// # Errors
    /// [`Error::Refused`] if the subject does not exist. See [`Error`] for the rest.
    pub async fn attest(
        &self,
        subject: &Subject,
        finding: Verdict,
        signer: &(impl AttestSigner + Sync),
        options: ChangeOptions,
    ) -> Result<Recorded, Error> {
        let examined = match self.inner.checkpoints.newest() {
            Some(newest) => newest,
            None => self.checkpoint(None).await?,
        };

        let mut attestation = Attestation {
            result: finding,
            size: examined.size(),
            root: examined.checkpoint().root.0,
            auditor: signer.public_key(),
            signature: [0; 64],
            request: [0; 32],
        };
        let statement = attestation.statement(self.origin(), self.tenant(), subject);
        attestation.signature = signer.sign(&statement).ok_or_else(|| FieldError {
            field: "signature",
            problem: "could not be created with this key".to_owned(),
        })?;

        let attestation = &attestation;
        let send = |channel: NodeChannel, id: RequestId| {
            let request = channel.request(wire::AttestRequest {
                request_id: id.to_string(),
                subject: subject.to_string(),
                finding: finding_to_wire(finding).into(),
                size: attestation.size.0,
                root: attestation.root.to_vec().into(),
                auditor_key: attestation.auditor.to_vec().into(),
                signature: attestation.signature.to_vec().into(),
                wait_for: acknowledgement(options.wait_for),
                known_size: channel.known_size(),
            });
            async move { channel.audit().attest(request).await }
        };

        let check = |entry: &Entry| change::check_attestation(entry, attestation);
        let (recorded, ()) = self
            .inner
            .change(Op::CacheVerify, subject, options, send, check)
            .await?;
        Ok(recorded)
    }

    /// Reads one more page of a lifecycle, and returns the token of the next. Each page has the
    /// client's timeout. A response that fails verification adds nothing.
    async fn page(
        &self,
        lifecycle: &mut LifecycleReader,
        page_token: &str,
        page_size: u32,
        subject: &Subject,
    ) -> Result<String, Error> {
        let inner = &*self.inner;
        let reader = &*lifecycle;
        let send = |channel: NodeChannel, _| {
            // Later pages are verified against the first page's checkpoint.
            let channel = channel.announcing(reader.checkpoint());
            let mut request = channel.request(wire::ListLifecycleRequest {
                subject: subject.to_string(),
                page_size,
                page_token: page_token.to_owned(),
                known_size: channel.known_size(),
            });
            if !reader.wants_seal {
                request
                    .metadata_mut()
                    .insert(UNSEALED, MetadataValue::from_static("1"));
            }
            async move { channel.audit().list_lifecycle(request).await }
        };

        let verify = |channel: NodeChannel, _, response: wire::ListLifecycleResponse| async move {
            let channel = channel.announcing(reader.checkpoint());
            let checkpoint = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            if let Some(checkpoint) = &checkpoint {
                let trust = &inner.trust;
                trust
                    .changes
                    .refresh(&channel, checkpoint, &trust.current())
                    .await;
            }

            let page = reader.verify(&response, checkpoint)?;
            Ok((page, response.next_page_token))
        };

        let (page, next_token) = inner.read(None, send, verify).await?;
        lifecycle.push(page);
        Ok(next_token)
    }
}

impl From<wire::AttestResponse> for ChangeResponse {
    fn from(response: wire::AttestResponse) -> Self {
        Self {
            recorded: response.recorded,
            checkpoint: response.checkpoint,
            refused: response.refused,
        }
    }
}

const EXPECTED_DIGITS: &str = "expected 64 hex digits, or at least the first 8";

/// Extracts the 8 to 64 hex digits from a pasted fingerprint. Ignores case, a leading tag and a
/// trailing ellipsis.
fn hex_digits(text: &str) -> Option<String> {
    let text = text.trim().to_ascii_lowercase();
    let mut digits = text.trim_end_matches(['.', '…']);
    for tag in ["fingerprint:", "sha3-256:", "sha-256:", "sha256:"] {
        digits = digits.strip_prefix(tag).unwrap_or(digits);
    }

    let is_hex = digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    ((8..=64).contains(&digits.len()) && is_hex).then(|| digits.to_owned())
}

fn finding_to_wire(finding: Verdict) -> wire::Finding {
    match finding {
        Verdict::NotProved => wire::Finding::NotProved,
        Verdict::Proved => wire::Finding::Proved,
        Verdict::Refuted => wire::Finding::Refuted,
    }
}

#[cfg(test)]
mod tests {
    use super::hex_digits;

    #[test]
    fn pasted_fingerprints_are_normalized() {
        let full = "0123456789abcdef".repeat(4);
        for text in [
            full.clone(),
            full.to_uppercase(),
            format!("fingerprint:sha3-256:{full}"),
            format!("SHA256:{full}"),
            format!(" sha3-256:{full}\n"),
        ] {
            assert_eq!(hex_digits(&text).as_ref(), Some(&full), "{text}");
        }

        for text in ["fc1cba77...", "fc1cba77…", "FC1CBA77", "sha3-256:fc1cba77"] {
            assert_eq!(hex_digits(text).as_deref(), Some("fc1cba77"), "{text}");
        }
        for other in ["fc1cba7", "decision:fc1cba77", "ledger", "", &(full + "0")] {
            assert_eq!(hex_digits(other), None, "{other}");
        }
    }
}
