//! Reading the ledger: lifecycles, single entries, receipts, checkpoints.

use std::sync::Arc;

use candor_ledger::entry::{Attestation, Entry, Op, Subject, Verdict};
use candor_ledger::fingerprint::{FieldError, Fingerprint};
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::receipt::Receipt;
use candor_ledger::shown::shown;
use candor_ledger::time::Micros;
use candor_proto::audit_v1 as wire;
use candor_proto::audit_v1::get_receipt_request::Entry as Wanted;
use candor_proto::{ErrorCode, timestamp};
use tokio::time::Instant;

use crate::client::Client;
use crate::error::{Doubt, Error};
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, same};
use crate::request::options::{ChangeOptions, acknowledgement};
use crate::response::recorded::Recorded;
use crate::response::report::ComplianceReport;
use crate::response::trail::AuditTrail;
use crate::transport::change::Made;
use crate::transport::checkpoint::consistent;
use crate::transport::endpoint::Line;
use crate::verify::change;
use crate::verify::entry::recorded;
use crate::verify::lifecycle::Walk;

/// Entries that are asked for at a time.
const PAGE_SIZE: u32 = 500;

/// Most pages of one lifecycle: half a million events, a few hundred megabytes.
const PAGES_MAX: usize = 1_000;

/// Who signs an auditor's findings.
pub trait AttestSigner {
    /// The raw Ed25519 public key.
    fn public_key(&self) -> [u8; 32];

    /// Signs a statement, `None` when it cannot.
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
    /// The lifecycle of a fingerprint (any spelling, or a prefix of 8 hex digits or more) or of
    /// another subject, verified entry by entry.
    ///
    /// # Errors
    /// Also [`Error::Ambiguous`] for a prefix; see [`Error`].
    pub async fn auditlog(&self, subject: &str) -> Result<AuditTrail, Error> {
        let subject = self.subject(subject).await?;
        let deadline = self.inner.deadline(None);
        // What the log did by itself is no tenant's.
        let tenant = match subject {
            Subject::Ledger => "",
            _ => self.tenant(),
        };
        let mut walk = Walk::new(tenant, subject.clone());
        let mut token = String::new();
        for _ in 0..PAGES_MAX {
            (walk, token) = self.page(walk, token, &subject, deadline).await?;
            if token.is_empty() {
                break;
            }
        }
        let (entries, checkpoint) = walk.finish().map_err(|problem| Error::Unproven {
            endpoint: "the pages of the lifecycle".to_owned(),
            problem,
        })?;
        Ok(AuditTrail {
            origin: self.origin().to_owned(),
            tenant: tenant.to_owned(),
            subject,
            entries,
            checkpoint: checkpoint.map(|under| self.with_changes(under)),
        })
    }

    /// The receipts of the membership changes that a checkpoint covers, oldest first. With them, an
    /// auditor can follow an older policy to the members that signed it.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn membership_changes(
        &self,
        under: &VerifiedCheckpoint,
    ) -> Result<Vec<Receipt>, Error> {
        let trust = &self.inner.trust;
        let send = |line: Line, _| {
            let request = line.request(wire::GetCheckpointRequest {
                size: under.size().0,
                min_sealed: None,
                known_size: under.size().0,
            });
            async move { line.audit().get_checkpoint(request).await }
        };
        // A node that has the checkpoint has every change below it.
        let judge = |line: Line, _, _: wire::GetCheckpointResponse| async move {
            trust.changes.refresh(&line, under, &trust.given).await;
            Ok(trust.changes.under(under))
        };
        self.inner.read(None, send, judge).await
    }

    fn with_changes(&self, mut under: Arc<VerifiedCheckpoint>) -> Arc<VerifiedCheckpoint> {
        let changes = self.inner.trust.changes.under(&under);
        if !changes.is_empty() {
            Arc::make_mut(&mut under).changes = changes;
        }
        under
    }

    /// As [`Client::auditlog`], told for a reader who knows neither ledgers nor hashes.
    ///
    /// # Errors
    /// As there.
    pub async fn compliance_report(&self, subject: &str) -> Result<ComplianceReport, Error> {
        Ok(ComplianceReport::of(self.auditlog(subject).await?))
    }

    /// What a fingerprint, a prefix of one, or a subject means.
    ///
    /// # Errors
    /// [`Error::Ambiguous`], [`Error::Field`], [`Error::Rejected`] with `UNKNOWN_FINGERPRINT`.
    pub async fn subject(&self, text: &str) -> Result<Subject, Error> {
        if let Some(digits) = digits_of(text) {
            return match Fingerprint::parse(&digits) {
                Ok(fingerprint) => Ok(Subject::Fingerprint(fingerprint)),
                Err(_) => self.resolve(&digits).await.map(Subject::Fingerprint),
            };
        }
        let subject = Subject::parse(text).map_err(|error| FieldError {
            field: "subject",
            problem: match text.trim() {
                "" => "is empty: want a fingerprint, 8 or more of its first digits, \
                       `decision:<id>`, `model:<name>/<version>` or `ledger`"
                    .to_owned(),
                _ => format!("is unusable: {error}"),
            },
        });
        Ok(subject?)
    }

    /// The one fingerprint that begins with these 8 to 64 hex digits.
    ///
    /// # Errors
    /// [`Error::Ambiguous`] lists the candidates; [`Error::Rejected`] with `UNKNOWN_FINGERPRINT`;
    /// [`Error::Field`] for any other text.
    pub async fn resolve(&self, prefix: &str) -> Result<Fingerprint, Error> {
        let inner = &*self.inner;
        let prefix = &digits_of(prefix).ok_or_else(|| FieldError {
            field: "fingerprint",
            problem: match prefix.trim() {
                "" => format!("is empty: {WANT_DIGITS}"),
                other => format!("is `{}`: {WANT_DIGITS}", shown(other)),
            },
        })?;
        let send = |line: Line, _| {
            let prefix = prefix.clone();
            let request = line.request(wire::ResolveFingerprintRequest { prefix });
            async move { line.audit().resolve_fingerprint(request).await }
        };
        let judge = |line: Line, _, reply: wire::ResolveFingerprintResponse| async move {
            let candidates: Result<Vec<_>, _> = reply
                .candidates
                .iter()
                .map(|text| Fingerprint::parse(text))
                .collect();
            let candidates = candidates.map_err(|_| Unproven::Missing("usable candidates"))?;
            if let Some(odd) = candidates
                .iter()
                .find(|found| !found.to_hex().starts_with(prefix))
            {
                return Err(Unproven::differs("a candidate", prefix, odd).into());
            }
            match candidates.as_slice() {
                [] => Err(Doubt::Final(Error::Rejected {
                    code: ErrorCode::UnknownFingerprint.as_str().to_owned(),
                    message: format!("no fingerprint begins with `{prefix}`"),
                    field: Some("prefix".to_owned()),
                    endpoint: line.uri,
                })),
                [only] if !reply.more => Ok(*only),
                _ => Err(Doubt::Final(Error::Ambiguous {
                    prefix: prefix.to_owned(),
                    candidates,
                })),
            }
        };
        inner.read(None, send, judge).await
    }

    /// One entry by its place, with its proof when it is sealed.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn entry(&self, seq: Seq) -> Result<Recorded, Error> {
        let inner = &*self.inner;
        let send = |line: Line, _| {
            let (seq, known_size) = (seq.0, line.known_size());
            let request = line.request(wire::GetEntryRequest { seq, known_size });
            async move { line.audit().get_entry(request).await }
        };
        let judge = |line: Line, _, reply: wire::GetEntryResponse| async move {
            let under = inner.establish(&line, reply.checkpoint.as_ref()).await?;
            let found = recorded(reply.proof.as_ref(), under.as_ref())?;
            same("the entry's seq", seq, found.seq())?;
            Ok(found)
        };
        inner.read(None, send, judge).await
    }

    /// One entry with its proof; waits until it is sealed, or the client's timeout.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn receipt(&self, seq: Seq) -> Result<Recorded, Error> {
        self.inner.receipt(&Wanted::Seq(seq.0), None, None).await
    }

    /// What became of a state-changing request of this principal, for as long as the ledger
    /// remembers it: the answer to [`Error::OutcomeUnknown`].
    ///
    /// # Errors
    /// [`Error::Rejected`] with `UNKNOWN_REQUEST` when no such request is remembered; it may still
    /// be under way.
    pub async fn receipt_of(&self, request_id: RequestId) -> Result<Recorded, Error> {
        let wanted = Wanted::RequestId(request_id.to_string());
        self.inner.receipt(&wanted, None, None).await
    }

    /// The newest checkpoint, verified; with `min_sealed`, waits for one sealed then or later.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn checkpoint(
        &self,
        min_sealed: Option<Micros>,
    ) -> Result<Arc<VerifiedCheckpoint>, Error> {
        let inner = &*self.inner;
        let send = |line: Line, _| {
            let request = line.request(wire::GetCheckpointRequest {
                size: 0,
                min_sealed: min_sealed.map(|time| timestamp(time.0)),
                known_size: line.known_size(),
            });
            async move { line.audit().get_checkpoint(request).await }
        };
        let judge = |line: Line, _, reply: wire::GetCheckpointResponse| async move {
            let shown = inner.establish(&line, reply.checkpoint.as_ref()).await?;
            let shown = shown.ok_or(Unproven::Missing("a checkpoint"))?;
            let (size, sealed) = (shown.size(), shown.sealed());
            if min_sealed.is_some_and(|min| sealed < min) {
                let shown = size;
                return Err(Doubt::TooOld { shown, sealed });
            }
            Ok(shown)
        };
        inner.read(None, send, judge).await
    }

    /// Proves that a checkpoint from the caller's own hand, such as one kept since last year, is a
    /// prefix of the log as it is now. Returns the two, verified.
    ///
    /// # Errors
    /// [`Error::Unproven`] when the old note does not meet the policy or no path ties it to the
    /// newest checkpoint; [`Error::Misbehaviour`] when the two contradict each other.
    pub async fn consistency(
        &self,
        old_note: &str,
    ) -> Result<(VerifiedCheckpoint, Arc<VerifiedCheckpoint>), Error> {
        let inner = &*self.inner;
        let accepted = inner.trust.accept_own(old_note.as_bytes());
        let old = accepted.map_err(|problem| Error::Unproven {
            endpoint: "the old checkpoint".to_owned(),
            problem,
        })?;
        let newest = self.checkpoint(None).await?;
        let (from, to) = (&old, &newest);
        let send = |line: Line, _| {
            let request = line.request(wire::GetConsistencyRequest {
                old_size: from.size().0.min(to.size().0),
                new_size: to.size().0.max(from.size().0),
            });
            async move { line.audit().get_consistency(request).await }
        };
        let judge = |_, _, reply: wire::GetConsistencyResponse| async move {
            consistent(from, to, &reply.path)
        };
        inner.read(None, send, judge).await?;
        Ok((old, newest))
    }

    /// Records an auditor's finding about a subject under the auditor's own signature, as of the
    /// newest checkpoint that this client has verified.
    ///
    /// # Errors
    /// [`Error::Refused`] when there is no such subject; and see [`Error`].
    pub async fn attest(
        &self,
        subject: &Subject,
        finding: Verdict,
        signer: &(impl AttestSigner + Sync),
        options: ChangeOptions,
    ) -> Result<Recorded, Error> {
        let examined = match self.inner.memory.newest() {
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
            problem: "could not be made with this key".to_owned(),
        })?;
        let made = &attestation;
        let send = |line: Line, id: RequestId| {
            let request = line.request(wire::AttestRequest {
                request_id: id.to_string(),
                subject: subject.to_string(),
                finding: finding_to_wire(finding).into(),
                size: made.size.0,
                root: made.root.to_vec().into(),
                auditor_key: made.auditor.to_vec().into(),
                signature: made.signature.to_vec().into(),
                wait_for: acknowledgement(options.wait_for),
                known_size: line.known_size(),
            });
            async move { line.audit().attest(request).await }
        };
        let check = |entry: &Entry| change::attested(entry, made);
        let change = self
            .inner
            .change(Op::CacheVerify, subject, options, send, check);
        Ok(change.await?.0)
    }

    /// Reads one page onto the walk; an answer that is not proved leaves it as it was.
    async fn page(
        &self,
        walk: Walk,
        token: String,
        subject: &Subject,
        deadline: Instant,
    ) -> Result<(Walk, String), Error> {
        let (inner, walk, token) = (&*self.inner, &walk, &token);
        let send = |line: Line, _| {
            // Later pages are proved under the first one's checkpoint.
            let line = line.knowing(walk.under());
            let request = line.request(wire::ListLifecycleRequest {
                subject: subject.to_string(),
                page_size: PAGE_SIZE,
                page_token: token.clone(),
                known_size: line.known_size(),
            });
            async move { line.audit().list_lifecycle(request).await }
        };
        let judge = |line: Line, _, reply: wire::ListLifecycleResponse| async move {
            let line = line.knowing(walk.under());
            let under = inner.establish(&line, reply.checkpoint.as_ref()).await?;
            if let Some(under) = &under {
                let trust = &inner.trust;
                trust.changes.refresh(&line, under, &trust.given).await;
            }
            let walk = walk.clone().page(&reply, under)?;
            Ok((walk, reply.next_page_token))
        };
        inner.read(Some(deadline), send, judge).await
    }
}

impl From<wire::AttestResponse> for Made {
    fn from(reply: wire::AttestResponse) -> Self {
        Self {
            recorded: reply.recorded,
            checkpoint: reply.checkpoint,
            refused: reply.refused,
        }
    }
}

const WANT_DIGITS: &str = "want its 64 hex digits, or 8 or more of the first";

/// The 8 to 64 hex digits of a fingerprint as people copy it: in any case, with or without what
/// stands in front of them, and with the dots of a shortened one.
fn digits_of(text: &str) -> Option<String> {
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
    use super::digits_of;

    #[test]
    fn a_fingerprint_is_read_as_people_copy_it() {
        let whole = "0123456789abcdef".repeat(4);
        for text in [
            whole.clone(),
            whole.to_uppercase(),
            format!("fingerprint:sha3-256:{whole}"),
            format!("SHA256:{whole}"),
            format!(" sha3-256:{whole}\n"),
        ] {
            assert_eq!(digits_of(&text).as_ref(), Some(&whole), "{text}");
        }
        for text in ["fc1cba77...", "fc1cba77…", "FC1CBA77", "sha3-256:fc1cba77"] {
            assert_eq!(digits_of(text).as_deref(), Some("fc1cba77"), "{text}");
        }
        for other in ["fc1cba7", "decision:fc1cba77", "ledger", "", &(whole + "0")] {
            assert_eq!(digits_of(other), None, "{other}");
        }
    }
}
