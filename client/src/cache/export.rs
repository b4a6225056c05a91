//! Fetches the outputs and keys with which a file proves cached results.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use candor_ledger::contents::{Contents, DisclosedRecord};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::tenant::{ENCRYPTED_MEDIA_TYPE, has_own_key};
use candor_ledger::entry::{Body, Entry, SupersedeBy, Write};
use candor_ledger::escape::escaped;
use candor_ledger::evidence::{EVIDENCE_LEN_MAX, Evidence, EvidenceEntry, EvidenceFile};
use candor_ledger::fingerprint::{FieldError, Fingerprint, Pattern};
use candor_ledger::ids::Seq;
use candor_ledger::internal::output::OUTPUT_ROLE;
use candor_ledger::internal::{ContentsExt as _, FieldErrorExt as _};
use candor_macros::compiled_once;
use candor_proto::cache_v1::get_as_of_response::Outcome;
use candor_records::judge::timeline::seconds;
use candor_records::record::schema::field;
use candor_records::record::view::Record;
use candor_records::transcript::role;

use crate::anchor::AnchorOptions;
use crate::client::Client;
use crate::error::Error;
use crate::proof::unproven::Unproven;
use crate::record::content::Purpose;
use crate::request::options::Moment;
use crate::request::privacy::OpenError;
use crate::response::recorded::Recorded;
use crate::response::trail::AuditTrail;
use crate::verify::tagged;

/// More stored bytes than this do not fit into a file, which has them in base64.
const STORED_LEN_MAX: usize = EVIDENCE_LEN_MAX / 4 * 3;

/// The results that a message names for the caller to choose from.
const CHOICES_MAX: usize = 10;

impl Client {
    /// Returns evidence that also proves the outputs of a fingerprint, whether or not they are still
    /// served. Whoever has the file can read them, and no erasure reaches it. It needs the right
    /// `audit`, and the ledger records the export.
    ///
    /// With `entry`, which is a write or a hit, the file has only that output. Strangers share a
    /// `result-only` fingerprint, so one with several results needs it.
    ///
    /// The file lacks an output that is erased or removed, or that is encrypted and has no key of
    /// its own. Its verdict says so.
    ///
    /// # Errors
    /// See [`Client::get_as_of`] and [`Client::anchor_evidence`].
    #[compiled_once]
    pub async fn evidence_with_outputs(
        &self,
        fingerprint: Fingerprint,
        entry: Option<Seq>,
        anchors: Option<&AnchorOptions>,
    ) -> Result<EvidenceFile, Error> {
        self.await_committed().await?;
        let mut trail = self.existing_result_trail(fingerprint).await?;
        let writes = chosen_writes(&trail, entry)?;
        let is_result_only = writes
            .iter()
            .any(|(_, write)| write.fields.pattern() == Pattern::ResultOnly);
        let first_write = writes.first().map(|(entry, _)| entry.seq);

        let mut outputs = Vec::new();
        let mut last_read = None;
        for (entry, write) in writes {
            if is_disclosable(&trail, write) {
                let (read, stored) = self.read_output(fingerprint, entry, write).await?;
                last_read = Some(read);
                outputs.extend(stored.map(|stored| self.disclose(entry, write, stored)));
            }
        }
        let outputs = outputs.into_iter().collect::<Result<Vec<_>, _>>()?;

        // A file with outputs that cannot get its end must end with their export.
        let mut end = self.record_end(&trail.subject, [0; 32], anchors).await?;
        if end.is_none()
            && let Some(read) = last_read
        {
            let deadline = self.inner.deadline(None);
            end = Some(self.inner.wait_for_seal(read, None, deadline).await?.seq());
        }
        if let Some(end) = end {
            trail = self.lifecycle_up_to(trail.subject, end).await?;
        }
        if is_result_only && let Some(write) = first_write {
            keep_one_result(&mut trail, write);
        }

        let mut evidence = trail
            .evidence(&[])
            .map_err(|error| FieldError::new("subject", format!("has no evidence: {error}")))?;
        if !outputs.is_empty() {
            self.add_causes(&trail, &mut evidence).await?;
        }

        let mut file = match anchors {
            Some(anchors) => self.anchor_evidence(evidence, anchors).await?,
            None => evidence.into(),
        };
        file.contents = outputs;
        Ok(file)
    }

    /// Returns the entry of the read, and the stored bytes unless no node has them.
    async fn read_output(
        &self,
        fingerprint: Fingerprint,
        entry: &Entry,
        write: &Write,
    ) -> Result<(Recorded, Option<Bytes>), Error> {
        let moment = Moment::After(entry.seq);
        let deadline = self.inner.deadline(None);
        let request = self.request_as_of(fingerprint, moment, Purpose::Export, deadline);
        let response = request.await?;

        let stored = match response.claimed {
            Outcome::Active(result) => result.value,
            Outcome::Miss(_) => None,
        };
        if let Some(actual) = stored.as_deref().map(sha3_256)
            && actual != write.output_hash
        {
            let what = "the hash of the value";
            return Err(Error::Unproven {
                endpoint: "the point-in-time lookup".to_owned(),
                problem: Unproven::differs(what, tagged(&write.output_hash), tagged(&actual)),
            });
        }
        Ok((response.own, stored))
    }

    /// Adds its key to a stored output, and checks that a verifier can open it.
    fn disclose(
        &self,
        entry: &Entry,
        write: &Write,
        stored: Bytes,
    ) -> Result<DisclosedRecord, Error> {
        let seq = entry.seq;
        let mut secret = [0; 32];
        if has_own_key(&write.media_type) {
            let Some(key) = &self.inner.tenant_key else {
                let problem = "is missing: the output is encrypted with the tenant's key";
                return Err(FieldError::new("tenant_key_file", problem).into());
            };
            let own = key.output_secret(&write.media_type, &stored);
            secret = *own.map_err(|problem| Error::NotOpened { seq, problem })?;
        }

        if Contents::default()
            .add(entry, &secret, OUTPUT_ROLE, &stored)
            .is_err()
        {
            let problem = OpenError::Forged;
            return Err(Error::NotOpened { seq, problem });
        }
        let stored = BTreeMap::from([(OUTPUT_ROLE.to_owned(), stored.into())]);
        Ok(DisclosedRecord::new(seq, secret, stored))
    }

    /// Adds the entries that superseded the results' model, which have the reason.
    async fn add_causes(&self, trail: &AuditTrail, evidence: &mut Evidence) -> Result<(), Error> {
        let Some(checkpoint) = &trail.checkpoint else {
            return Ok(());
        };

        for event in &trail.entries {
            if let Body::Supersede(supersede) = &event.entry.body
                && let SupersedeBy::Model { cause, .. } = supersede.by
                && let Some(note) = evidence.entry(event.entry.seq).map(|shown| shown.note)
                && let Err(at) = evidence
                    .entries
                    .binary_search_by_key(&cause, |shown| shown.index)
            {
                let recorded = self.receipt_under(cause, checkpoint).await?;
                let shown = EvidenceEntry {
                    line: String::from_utf8_lossy(&recorded.line).into_owned(),
                    index: cause,
                    path: recorded
                        .sealed
                        .map(|sealed| sealed.path)
                        .unwrap_or_default(),
                    note,
                };
                evidence.entries.insert(at, shown);
            }
        }
        Ok(())
    }
}

/// Says where the answers of a case are that its evidence lacks, because only the cache has them.
pub fn outputs_in_cache(file: &EvidenceFile) -> Vec<String> {
    let mut fingerprints = BTreeSet::new();
    for shown in &file.evidence.entries {
        if let Ok(entry) = Entry::parse(shown.line.as_bytes())
            && let Some(record) = Record::of(&entry)
            && !record.body.content.contains_key(role::ANSWER)
        {
            fingerprints.extend(record.get(field::FINGERPRINT).map(str::to_owned));
        }
    }

    let warn = |fingerprint: String| {
        format!(
            "the file lacks an answer that only the cache may have: export the evidence of {}, with \
             its contents",
            escaped(&fingerprint)
        )
    };
    fingerprints.into_iter().map(warn).collect()
}

/// Says which outputs a file from [`Client::evidence_with_outputs`] does not prove, and why.
pub fn unproved_outputs(file: &EvidenceFile, entry: Option<Seq>) -> Vec<String> {
    // The caller has left the other outputs out.
    if entry.is_some() && !file.contents.is_empty() {
        return Vec::new();
    }

    let mut warnings = Vec::new();
    let mut last_version = None;
    for shown in &file.evidence.entries {
        let Ok(Body::Write(write)) = Entry::parse(shown.line.as_bytes()).map(|entry| entry.body)
        else {
            continue;
        };
        let is_renewal = last_version.replace(write.version) == Some(write.version);
        if is_renewal || file.contents.iter().any(|output| output.seq == shown.index) {
            continue;
        }

        let why = if needs_tenant_key(&write) {
            "it was stored without a key of its own, so only the tenant's key opens it"
        } else {
            "it is erased or removed"
        };
        warnings.push(format!(
            "the file proves how version {} was produced and served, but not its output: {why}",
            write.version
        ));
    }
    warnings
}

/// Returns the first write of each version, or of the one that `entry` is about.
fn chosen_writes(
    trail: &AuditTrail,
    entry: Option<Seq>,
) -> Result<Vec<(&Entry, &Write)>, FieldError> {
    let mut writes: Vec<_> = trail
        .writes()
        .map(|(event, write)| (&event.entry, write))
        .collect();
    writes.dedup_by_key(|(_, write)| write.version);

    if let Some(seq) = entry {
        let event = trail.entries.iter().find(|event| event.entry.seq == seq);
        let version = match event.map(|event| &event.entry.body) {
            Some(Body::Write(write)) => write.version,
            Some(Body::ReadHit(hit)) => hit.version,
            _ => {
                let problem = format!("is {seq}, which is no write or hit of this fingerprint");
                return Err(FieldError::new("entry", problem));
            }
        };
        writes.retain(|(_, write)| write.version == version);
    }

    let is_shared = |(_, write): &(_, &Write)| write.fields.pattern() == Pattern::ResultOnly;
    if writes.len() > 1 && writes.iter().any(is_shared) {
        let why = "has results of different inputs, which may be different people's";
        return Err(must_choose(&writes, why));
    }

    let len: u64 = writes.iter().map(|(_, write)| write.output_len).sum();
    if !usize::try_from(len).is_ok_and(|len| len <= STORED_LEN_MAX) {
        return Err(must_choose(
            &writes,
            "has more outputs than fit into a file",
        ));
    }
    Ok(writes)
}

fn must_choose(writes: &[(&Entry, &Write)], why: &str) -> FieldError {
    let describe = |(entry, write): &(&Entry, &Write)| {
        let case = write.told.decision.as_deref();
        let case = case.map(|id| format!(", case {}", escaped(id)));
        let time = seconds(entry.time);
        format!("{} ({time}{})", entry.seq, case.unwrap_or_default())
    };
    let newest: Vec<_> = writes
        .iter()
        .rev()
        .take(CHOICES_MAX)
        .map(describe)
        .collect();
    let problem = format!(
        "is missing, because this fingerprint {why}: choose one of its {} writes, such as {}",
        writes.len(),
        newest.join(", ")
    );
    FieldError::new("entry", problem)
}

/// Returns whether an output may still exist, and can be opened without the tenant key.
fn is_disclosable(trail: &AuditTrail, write: &Write) -> bool {
    let is_erased = trail.entries.iter().any(|event| {
        matches!(&event.entry.body, Body::Erase(erase) if erase.digest == write.output_hash)
    });
    !is_erased && !needs_tenant_key(write)
}

fn needs_tenant_key(write: &Write) -> bool {
    write.media_type.starts_with(ENCRYPTED_MEDIA_TYPE) && !has_own_key(&write.media_type)
}

/// Keeps the events from a write up to the next, which is somebody else's.
fn keep_one_result(trail: &mut AuditTrail, write: Seq) {
    let next = trail.writes().find(|(event, _)| event.entry.seq > write);
    let end = next.map_or(Seq(u64::MAX), |(event, _)| event.entry.seq);
    trail
        .entries
        .retain(|event| (write..end).contains(&event.entry.seq));
}
