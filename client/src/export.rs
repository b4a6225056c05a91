//! Makes the evidence of cases, with the ciphertexts and record keys that prove their contents.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::contents::{Contents, DisclosedRecord};
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::evidence::{Claim, EVIDENCE_LEN_MAX, EvidenceFile};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::Seq;
use candor_ledger::internal::packing::{Dependencies, KEY_ROLE};
use candor_ledger::internal::{ContentsExt as _, FieldErrorExt as _, parts_digest};
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::case::evidence_set::EvidenceSet;
use candor_records::record::credentials;
use candor_records::record::view::Record;

use crate::anchor::AnchorOptions;
use crate::cache::revoked::revocation_evidence;
use crate::client::Client;
use crate::error::Error;
use crate::record::batch_read::{Access, Wanted};
use crate::record::content::Purpose;
use crate::record::packed::{ContentReader, open_key};
use crate::record::person::Gap;
use crate::request::privacy::OpenError;
use crate::response::trail::AuditTrail;
use crate::scope::exported::cases_to_export;
use crate::scope::policy::Verb;

/// More stored bytes than this do not fit into a file, which has them in base64.
const STORED_LEN_MAX: usize = EVIDENCE_LEN_MAX / 4 * 3;

/// The contents of a case, in both forms.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct ExportedContents {
    /// What a file carries.
    pub records: Vec<DisclosedRecord>,
    /// What its recipient gets from that.
    pub opened: Contents,
    /// Why others are missing, such as a lost tenant key.
    pub failures: Vec<Error>,
}

impl Client {
    /// Returns the evidence of all [cases](Client::cases) that an ID stands for, or that of another
    /// subject, with what it may lack: the calls of a gateway that is down, or a related case. The
    /// ledger gets an entry for each, with which the file proves where it ends. See
    /// [`Client::evidence_with_contents`] for `with_contents` and `anchors`.
    ///
    /// # Errors
    /// [`Error::SeveralCases`] if the cases may be different people's. See
    /// [`Client::evidence_with_contents`] for the rest.
    #[compiled_once]
    pub async fn evidence_of(
        &self,
        subject: &str,
        with_contents: bool,
        anchors: Option<&AnchorOptions>,
    ) -> Result<(EvidenceSet, Vec<Gap>), Error> {
        let (subject, mut gaps) = self.subject_after_flush(subject).await?;
        if let (Subject::Fingerprint(fingerprint), true) = (&subject, with_contents) {
            let file = self
                .evidence_with_outputs(*fingerprint, None, anchors)
                .await?;
            return Ok((file.into(), gaps));
        }

        let mut cases = cases_to_export(self, Verb::Evidence, &subject).await?;
        gaps.append(&mut cases.left_out);
        let set = self.prove_cases(cases.first, cases.further, with_contents, anchors);
        Ok((set.await?, gaps))
    }

    /// Returns the evidence of these cases, and of the revocations of their answers.
    #[compiled_once]
    pub(crate) async fn prove_cases(
        &self,
        first: AuditTrail,
        further: Vec<AuditTrail>,
        with_contents: bool,
        anchors: Option<&AnchorOptions>,
    ) -> Result<EvidenceSet, Error> {
        let trails: Vec<_> = further.iter().chain([&first]).collect();
        let revocations = revocation_evidence(self, &trails, anchors).await?;
        let parts = parts_of(&trails, &revocations);

        let prove = |trail| self.prove_trail(trail, parts, with_contents, anchors);
        let mut set = EvidenceSet::from(prove(first).await?);
        for trail in further {
            set.push(prove(trail).await?);
        }
        set.extend(revocations);
        Ok(set)
    }

    /// Returns evidence that also proves the contents of a subject's records, such as prompts and
    /// responses. Whoever has the file can read them, and no erasure reaches it. The ledger records
    /// the export. Without `anchors`, the file has no heads or time stamps. For a fingerprint, it is
    /// [`Client::evidence_with_outputs`].
    ///
    /// # Errors
    /// Fails if a content that is not erased cannot be read. [`Error::SeveralCases`] if the ID stands
    /// for more than one case, which takes [`Client::evidence_of`]. See [`Client::read_content`] and
    /// [`Client::anchor_evidence`].
    #[compiled_once]
    pub async fn evidence_with_contents(
        &self,
        subject: &str,
        anchors: Option<&AnchorOptions>,
    ) -> Result<EvidenceFile, Error> {
        let (subject, gaps) = self.subject_after_flush(subject).await?;
        for gap in gaps {
            tracing::warn!("the evidence does not cover {gap}");
        }
        if let Subject::Fingerprint(fingerprint) = subject {
            return self.evidence_with_outputs(fingerprint, None, anchors).await;
        }

        self.cases_of(&subject).await?.ensure_single()?;
        let cases = cases_to_export(self, Verb::Evidence, &subject).await?;
        for gap in cases.left_out {
            tracing::warn!("the evidence does not cover {gap}");
        }

        // The end names all parts, so a file that lacks one is an extract.
        let trails: Vec<_> = cases.further.iter().chain([&cases.first]).collect();
        let revocations = revocation_evidence(self, &trails, None).await?;
        if trails.len() + revocations.len() > 1 {
            tracing::warn!(
                "the file is only an extract: it lacks reviews, outcomes or revocations that \
                 `evidence_of` includes"
            );
        }
        let parts = parts_of(&trails, &revocations);
        self.prove_trail(cases.first, parts, true, anchors).await
    }

    /// Like [`Client::literal_subject`], once gateways have recorded the calls that it may be about.
    #[compiled_once]
    pub(crate) async fn subject_after_flush(
        &self,
        text: &str,
    ) -> Result<(Subject, Vec<Gap>), Error> {
        let mut gaps = Vec::new();
        if matches!(
            Subject::parse(text.trim()),
            Ok(Subject::Decision(_)) | Err(_)
        ) {
            gaps = self.flush_gateways().await?;
        }
        Ok((self.literal_subject(text).await?, gaps))
    }

    /// Returns the evidence of one lifecycle, in a file whose parts have this digest.
    async fn prove_trail(
        &self,
        mut trail: AuditTrail,
        parts: [u8; 32],
        with_contents: bool,
        anchors: Option<&AnchorOptions>,
    ) -> Result<EvidenceFile, Error> {
        // A file that is too large must leave no entry.
        if with_contents {
            wanted(&trail, |_| true)?;
        }

        let end = self.record_end(&trail.subject, parts, anchors).await?;
        if let Some(end) = end {
            trail = self.lifecycle_up_to(trail.subject, end).await?;
        }

        let mut exported = ExportedContents::default();
        if with_contents && let Some(read) = self.record_export(&wanted(&trail, |_| true)?).await? {
            if end.is_none() {
                trail = self.lifecycle_up_to(trail.subject, read).await?;
            }
            exported = self.fetch_all(&trail, &wanted(&trail, |_| true)?).await?;
        } else if let Some(newest) = trail.entries.last()
            && newest.path.is_none()
        {
            // The caller has probably just seen the newest entry, and expects it in the file.
            self.receipt(newest.entry.seq).await?;
            trail = self.lifecycle(trail.subject).await?;
        }
        if let Some(failure) = exported.failures.into_iter().next() {
            return Err(failure);
        }

        if let Some(warning) = credentials::warning(&exported.opened) {
            tracing::warn!("{warning}");
        }

        let evidence = trail
            .evidence(&[])
            .map_err(|error| FieldError::new("subject", format!("has no evidence: {error}")))?;
        let mut file = match anchors {
            Some(anchors) => self.anchor_evidence(evidence, anchors).await?,
            None => evidence.into(),
        };
        file.contents = exported.records;
        Ok(file)
    }

    /// Returns a subject's entries up to one that is sealed.
    pub(crate) async fn lifecycle_up_to(
        &self,
        subject: Subject,
        last: Seq,
    ) -> Result<AuditTrail, Error> {
        let mut trail = self.lifecycle(subject).await?;
        trail.entries.retain(|event| event.entry.seq <= last);
        Ok(trail)
    }

    /// Fetches the contents of a case's `shown` records, and the bases that they need, which may be
    /// in other records. The ledger records the export.
    ///
    /// # Errors
    /// See [`Client::read_content`].
    #[compiled_once]
    pub(crate) async fn export_contents(
        &self,
        trail: &AuditTrail,
        shown: &BTreeSet<Seq>,
    ) -> Result<ExportedContents, Error> {
        let wanted = wanted(trail, |seq| shown.contains(&seq))?;
        let mut nothing = ExportedContents::default();
        match self.record_export(&wanted).await {
            Ok(Some(_)) => return self.fetch_all(trail, &wanted).await,
            Ok(None) => {}
            Err(error) if affects_one_record(&error) => nothing.failures.push(error),
            Err(error) => return Err(error),
        }
        Ok(nothing)
    }

    /// Reads the first key that the caller may read, if there is one, and returns the entry of that.
    async fn record_export(&self, wanted: &[Wanted<'_>]) -> Result<Option<Seq>, Error> {
        let mut result = Ok(None);
        for record in wanted {
            match Box::pin(self.read_for(Purpose::Export, record.seq, KEY_ROLE)).await {
                Ok((read, _)) => return Ok(Some(read.seq)),
                Err(error) if affects_one_record(&error) => result = Err(error),
                Err(error) => return Err(error),
            }
        }
        result
    }

    async fn fetch_all(
        &self,
        trail: &AuditTrail,
        wanted: &[Wanted<'_>],
    ) -> Result<ExportedContents, Error> {
        let mut reader = self.content_reader();
        reader
            .prefetch(Access::View(&trail.subject), wanted)
            .await?;

        let mut exported = ExportedContents::default();
        for record in wanted {
            let Some(entry) = record.entry else {
                continue;
            };
            match Box::pin(self.fetch_record(&reader, record.seq, &record.roles)).await {
                Ok(record) => exported.add(entry, record),
                Err(error) if affects_one_record(&error) => exported.failures.push(error),
                Err(error) => return Err(error),
            }
        }
        Ok(exported)
    }

    async fn fetch_record(
        &self,
        reader: &ContentReader,
        seq: Seq,
        roles: &[String],
    ) -> Result<DisclosedRecord, Error> {
        let (_, stored_key) = reader.read_stored(seq, KEY_ROLE).await?;
        let secret = open_key(self, seq, stored_key)?
            .disclosable_secret(self.inner.tenant_key.as_deref())
            .ok_or(Error::NotOpened {
                seq,
                problem: OpenError::Forged,
            })?;

        let mut stored = BTreeMap::new();
        for role in roles {
            let (_, content) = reader.read_stored(seq, role).await?;
            stored.insert(role.clone(), content.value.into());
        }
        Ok(DisclosedRecord::new(seq, secret, stored))
    }
}

impl ExportedContents {
    /// Keeps those of a record's contents that a verifier can open.
    fn add(&mut self, entry: &Entry, mut record: DisclosedRecord) {
        record.stored.retain(|role, stored| {
            let Err(finding) = self.opened.add(entry, &record.key, role, stored) else {
                return true;
            };
            self.failures
                .push(FieldError::new("contents", format!("cannot be proved: {finding}")).into());
            false
        });
        if !record.stored.is_empty() {
            self.records.push(record);
        }
    }
}

/// Returns the digest of the parts of a file with these cases and revocations.
fn parts_of(cases: &[&AuditTrail], revocations: &[EvidenceFile]) -> [u8; 32] {
    let starts = cases.iter().filter_map(|trail| trail.entries.first());
    let mut parts: BTreeSet<_> = starts.map(|event| event.entry.seq).collect();
    for claim in revocations.iter().flat_map(|file| &file.evidence.claims) {
        if let Claim::Entry { seq } = claim {
            parts.insert(*seq);
        }
    }
    parts_digest(&parts)
}

/// Lists the readable contents of some records, and their bases.
fn wanted(
    trail: &AuditTrail,
    is_shown: impl Fn(Seq) -> bool,
) -> Result<Vec<Wanted<'_>>, FieldError> {
    let entries = trail.entries.iter().map(|event| &event.entry);
    let dependencies = Dependencies::new(entries.clone());
    let readable: BTreeSet<_> = dependencies.readable().into_iter().collect();
    let bases = dependencies.needed(&is_shown);

    let mut wanted = Vec::new();
    let mut len = 0;
    for record in entries.filter_map(Record::of) {
        let seq = record.entry.seq;
        let mut roles = Vec::new();
        for (role, content) in &record.body.content {
            let is_needed = is_shown(seq) || bases.contains(&content.digest);
            if is_needed && readable.contains(&(seq, role.as_str())) {
                roles.push(role.as_str());
                len += content.len;
            }
        }
        if !roles.is_empty() {
            wanted.push(Wanted::of(record.entry, roles));
        }
    }

    if !usize::try_from(len).is_ok_and(|len| len <= STORED_LEN_MAX) {
        let problem = format!("total {len} bytes, and a file can have at most {STORED_LEN_MAX}");
        return Err(FieldError::new("contents", problem));
    }
    Ok(wanted)
}

/// Whether a record was erased just now, has another tenant key, or is outside the token's period.
fn affects_one_record(error: &Error) -> bool {
    error.is_erased()
        || matches!(error, Error::NotOpened { .. })
        || error.error_code() == Some(ErrorCode::EntryNotFound)
}
