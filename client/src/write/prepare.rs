//! Encrypts and validates records, and sends them in as many calls as they need.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use candor_ledger::canonical::Object;
use candor_ledger::entry::RECORD_LEN_MAX;
use candor_ledger::entry::tenant::{COMMITMENT_FIELD, KEY_FIELD, PERSONS_FIELD};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::RequestId;
use candor_ledger::internal::{FieldErrorExt as _, cipher, mentions};
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_records::packing::Form;
use candor_records::record::names::Folding;
use candor_records::record::privacy::PrivacyPolicy;
use tokio::time::Instant;

use super::{permanence, schema};
use crate::client::Client;
use crate::error::Error;
use crate::record::KEY_MEDIA_TYPE;
use crate::record::conceal::normalize_subject;
use crate::request::options::ChangeOptions;
use crate::request::parsed::ParsedRecord;
use crate::request::privacy::TenantKey;
use crate::request::record::{KEY_ROLE, NewContent, NewRecord};
use crate::response::recorded::Recorded;
use crate::transport::pending::PreparedRecord;
use crate::transport::queue::ITEMS_MAX;
use crate::transport::register::{TenantState, WriteRequirements};
use crate::write::order::{BatchSequence, SequencedBatch};
use crate::write::stored_form::StoredForm;

/// Size in bytes at which a batch is split.
pub(super) const BYTES_MAX: usize = 8 * 1024 * 1024;

/// Approximate size of a record without its contents.
const RECORD_BYTES: usize = 2 * 1024;

/// The forms and bytes that are stored in place of a record's contents, by role.
pub(super) type PackedContents = BTreeMap<String, (Form, Bytes)>;

/// What a record is prepared from.
#[derive(Clone)]
struct Draft {
    record: NewRecord,
    form: StoredForm,
    packed: PackedContents,
    request: Option<RequestId>,
}

/// Records that are ready for [`Client::add_prepared`].
pub struct PreparedRecords {
    drafts: Vec<Draft>,
    /// One for each draft.
    prepared: Vec<Result<PreparedRecord, FieldError>>,
    /// The register that they were prepared for. If it changes, they are prepared again.
    state: Arc<TenantState>,
    not_after: Option<Micros>,
    sequenced: Option<SequencedBatch>,
}

/// How a batch of a sequence is sent.
struct OrderedCall<'p> {
    sequenced: &'p SequencedBatch,
    may_overlap: bool,
    deadline: Instant,
    not_after: Option<Micros>,
}

impl Draft {
    fn new(client: &Client, parsed: ParsedRecord) -> Self {
        permanence::warn_once(&client.privacy, &parsed);
        let form = client.concealed_form(&parsed.record);
        Self::with_form(parsed.record, form)
    }

    fn with_form(record: NewRecord, form: StoredForm) -> Self {
        Self {
            record,
            form,
            packed: PackedContents::new(),
            request: None,
        }
    }
}

impl PreparedRecords {
    /// Prepares records with their packed contents.
    pub(super) fn packed(
        client: &Client,
        records: Vec<ParsedRecord>,
        packed: Vec<PackedContents>,
    ) -> Self {
        let draft = |(parsed, packed)| Draft {
            packed,
            ..Draft::new(client, parsed)
        };
        Self::from_drafts(client, records.into_iter().zip(packed).map(draft).collect())
    }

    /// Prepares records, of which some must be sent under a certain request ID.
    pub(super) fn with_requests(
        client: &Client,
        records: Vec<ParsedRecord>,
        requests: impl Iterator<Item = Option<RequestId>>,
    ) -> Self {
        let draft = |(parsed, request)| Draft {
            request,
            ..Draft::new(client, parsed)
        };
        Self::from_drafts(
            client,
            records.into_iter().zip(requests).map(draft).collect(),
        )
    }

    fn from_drafts(client: &Client, drafts: Vec<Draft>) -> Self {
        // Preparing comes first, so that an invalid record causes no call and creates no register.
        let state = client.inner.register.known();
        Self {
            prepared: client.prepare_all(&drafts, &state),
            drafts,
            state,
            not_after: None,
            sequenced: None,
        }
    }

    /// Waits until no earlier batch is in flight.
    async fn wait_alone(&self) -> Result<(), Error> {
        match &self.sequenced {
            Some(sequenced) => sequenced.wait_for_turn(false).await,
            None => Ok(()),
        }
    }

    /// Makes the nodes refuse the records from this ledger time on, with `DEADLINE_PASSED`. A writer
    /// that holds a lease passes its end.
    pub fn set_not_after(&mut self, time: Micros) {
        self.not_after = Some(time);
    }

    /// Makes the records follow the earlier batches of a sequence, which may still be in flight.
    /// They can then be added only once.
    pub(crate) fn append_to(&mut self, sequence: &mut BatchSequence) {
        self.sequenced = Some(sequence.next_batch());
    }

    /// Returns the records as they were passed to [`Client::prepare_records`].
    pub fn into_records(self) -> Vec<NewRecord> {
        self.drafts.into_iter().map(|draft| draft.record).collect()
    }
}

impl Client {
    /// Completes a record's intake under this client's policy.
    pub(crate) fn parse_record(&self, record: &NewRecord) -> ParsedRecord {
        ParsedRecord::from_public(record, &self.privacy)
    }

    /// Does the part of [`Client::add_records`] that needs no cluster: it applies the privacy policy,
    /// encrypts and validates. A bulk writer can so prepare one batch while another is in flight. Each
    /// record goes under exactly its subject, which is not checked for personal data.
    pub fn prepare_records(&self, records: Vec<NewRecord>) -> PreparedRecords {
        let drafts = records.into_iter().map(|record| {
            let mut parsed = self.parse_record(&record);
            permanence::warn_once(&self.privacy, &parsed);
            parsed.record.mark_as_live();
            let form = self.form_after_policy(&record, parsed.record);
            Draft::with_form(record, form)
        });
        PreparedRecords::from_drafts(self, drafts.collect())
    }

    /// Like [`Client::prepare_records`], for records with their [forms](Client::stored_form).
    pub(super) fn prepare_stored(
        &self,
        records: impl Iterator<Item = (NewRecord, StoredForm)>,
    ) -> PreparedRecords {
        let drafts = records.map(|(record, form)| {
            permanence::warn_once_of_public(&self.privacy, &record);
            Draft::with_form(record, form)
        });
        PreparedRecords::from_drafts(self, drafts.collect())
    }

    /// Like [`Client::add_records`], for records that this client has prepared. Each call adds them
    /// anew.
    #[compiled_once]
    pub async fn add_prepared(
        &self,
        batch: &PreparedRecords,
        options: ChangeOptions,
    ) -> Vec<Result<Recorded, Error>> {
        if let Err(error) = self.inner.ensure_writer() {
            return vec![Err(error.into()); batch.drafts.len()];
        }

        let (state, mut outcomes) = self.add_admitted(batch, options).await;

        // The nodes may have rejected records that were prepared for an outdated register.
        let errors = outcomes.iter().filter_map(|outcome| outcome.as_ref().err());
        if self.changed_since(&state, errors).await.is_some() && batch.wait_alone().await.is_ok() {
            let (rejected, drafts): (Vec<_>, Vec<_>) = outcomes
                .iter_mut()
                .zip(&batch.drafts)
                .filter(|(outcome, _)| matches!(outcome, Err(Error::Rejected { .. })))
                .map(|(outcome, draft)| (outcome, draft.clone()))
                .unzip();
            let mut retry = PreparedRecords::from_drafts(self, drafts);
            retry.not_after = batch.not_after;

            let (_, repeated) = self.add_admitted(&retry, options).await;
            for (outcome, repeated) in rejected.into_iter().zip(repeated) {
                *outcome = repeated;
            }
        }

        if let Some(last) = outcomes.iter().flatten().map(Recorded::seq).max() {
            self.inner.last_record.fetch_max(last.0, Ordering::Relaxed);
        }
        if let Some(sequenced) = &batch.sequenced {
            sequenced.finish(&outcomes).await;
        }
        outcomes
    }

    fn prepare_all(
        &self,
        drafts: &[Draft],
        state: &TenantState,
    ) -> Vec<Result<PreparedRecord, FieldError>> {
        drafts
            .iter()
            .map(|draft| self.prepare(draft, state))
            .collect()
    }

    /// Adds the records that the tenant's register allows, and returns the state that decided.
    async fn add_admitted(
        &self,
        batch: &PreparedRecords,
        options: ChangeOptions,
    ) -> (Arc<TenantState>, Vec<Result<Recorded, Error>>) {
        let needs: Vec<_> = batch
            .prepared
            .iter()
            .flatten()
            .map(|record| record.needs.clone())
            .collect();
        let deadline = self.inner.deadline(options.timeout);
        let admitted = self.admit(&needs, deadline).await;
        let state = Arc::clone(admitted.as_ref().unwrap_or(&batch.state));

        let prepared_again;
        let prepared = if Arc::ptr_eq(&state, &batch.state) {
            &batch.prepared
        } else {
            prepared_again = self.prepare_all(&batch.drafts, &state);
            &prepared_again
        };

        let checked = prepared.iter().map(|record| {
            let record = record.as_ref().map_err(FieldError::clone)?;
            match &admitted {
                Err(error) if record.needs.is_protected => return Err(error.clone()),
                _ => self.inner.check_writing(&state, &record.needs)?,
            }
            Ok(record)
        });
        let checked: Vec<_> = checked.collect();
        let outcomes = match &batch.sequenced {
            Some(sequenced) => {
                let call = OrderedCall {
                    sequenced,
                    may_overlap: state.orders_calls() && fits_one_call(&checked),
                    deadline,
                    not_after: batch.not_after,
                };
                Box::pin(self.add_in_order(checked, options, call)).await
            }
            None => self.add_checked(checked, options, batch.not_after).await,
        };
        (state, outcomes)
    }

    /// Sends a batch of a sequence: if possible while the previous one is in flight, or else after it.
    async fn add_in_order(
        &self,
        records: Vec<Result<&PreparedRecord, Error>>,
        options: ChangeOptions,
        call: OrderedCall<'_>,
    ) -> Vec<Result<Recorded, Error>> {
        let remaining = || ChangeOptions {
            timeout: Some(call.deadline.saturating_duration_since(Instant::now())),
            ..options
        };

        if call.may_overlap
            && call.sequenced.wait_for_turn(true).await.is_ok()
            && let Some(overlap) = call.sequenced.overlap()
        {
            let chunk: Vec<_> = records.iter().flatten().copied().collect();
            let outcomes = self
                .add_chunk(&chunk, remaining(), call.not_after, Some(&overlap))
                .await;
            if !overlap.was_too_early(&outcomes) {
                return outcomes;
            }
            call.sequenced.withdraw();
        }

        match call.sequenced.wait_for_turn(false).await {
            Ok(()) => self.add_checked(records, remaining(), call.not_after).await,
            Err(error) => vec![Err(error); records.len()],
        }
    }

    /// Sends the valid records in chunks. An error stays in its position among the outcomes.
    async fn add_checked(
        &self,
        records: Vec<Result<&PreparedRecord, Error>>,
        options: ChangeOptions,
        not_after: Option<Micros>,
    ) -> Vec<Result<Recorded, Error>> {
        if let [Ok(record)] = records.as_slice()
            && not_after.is_none()
        {
            return vec![self.add_single(record, options).await];
        }

        let valid: Vec<&PreparedRecord> = records.iter().flatten().copied().collect();

        let mut outcomes = Vec::new();
        let mut chunk = Vec::new();
        let mut bytes = 0;
        for record in valid {
            let len = record.len;
            if !chunk.is_empty() && (chunk.len() == ITEMS_MAX || bytes + len > BYTES_MAX) {
                outcomes.extend(self.add_chunk(&chunk, options, not_after, None).await);
                chunk.clear();
                bytes = 0;
            }
            bytes += len;
            chunk.push(record);
        }
        outcomes.extend(self.add_chunk(&chunk, options, not_after, None).await);

        let mut outcomes = outcomes.into_iter();
        records
            .into_iter()
            .filter_map(|record| match record {
                Ok(_) => outcomes.next(),
                Err(error) => Some(Err(error)),
            })
            .collect()
    }

    /// Returns the policy that decides which fields of this client's records are permanent.
    pub fn privacy_policy(&self) -> &PrivacyPolicy {
        &self.privacy
    }

    /// Returns a client that also stores these custom fields permanently.
    #[must_use]
    pub fn with_permanent_fields(mut self, fields: &[String]) -> Self {
        self.privacy = Arc::new((*self.privacy).clone().with_permanent(fields));
        self
    }

    /// Returns a record's fields as the ledger will store them: without erasable fields, with
    /// pseudonyms, and with keyed hashes of its contents and the key's id if the client has a tenant
    /// key. It goes by the register as last fetched; [`Client::is_recorded_in`] does not depend on that.
    /// A record with contents also gets `candor_commitment`, which is new each time, and may get
    /// `candor_mentions`. Both are left out here.
    pub fn ledger_fields(&self, record: &NewRecord) -> Object {
        self.stored_form(record).fields().clone()
    }

    /// Like [`Client::ledger_fields`], for a record that has passed the intake.
    pub(crate) fn parsed_ledger_fields(&self, parsed: &ParsedRecord) -> Object {
        self.concealed_form(&parsed.record).fields().clone()
    }

    /// Encrypts the contents of a record's form, and validates the result.
    fn prepare(&self, draft: &Draft, state: &TenantState) -> Result<PreparedRecord, FieldError> {
        let Draft {
            record,
            form,
            packed,
            request,
        } = draft;
        schema::check_subject(record)?;
        let applied = form.after_policy(record);
        let is_set = |name: &&str| {
            record
                .record
                .get(name)
                .or(applied.record.get(name))
                .is_some()
        };
        if let Some(name) = [KEY_FIELD, PERSONS_FIELD].into_iter().find(is_set) {
            let problem = format!("cannot have the field `{name}`, which the SDK sets");
            return Err(FieldError::new("record", problem));
        }

        let mut fields = self.fields_under(record, form, state);
        let mut contents = applied.contents.clone();
        if !contents.is_empty() {
            let key = self.inner.writing_key(state, &form.needs);
            let folding = Folding::of(state.register.folds_case());
            if let Some(listed) = super::mentions::of(applied, &fields, folding, key) {
                fields.insert(mentions::FIELD.to_owned(), listed);
            }
            let commitment = self.encrypt(&mut contents, packed, key)?;
            fields.insert(COMMITMENT_FIELD.to_owned(), hex::encode(commitment).into());
        }

        // The limit is the caller's to use up, so a record that fills it goes without these.
        let mut text = fields.to_text();
        for name in [COMMITMENT_FIELD, mentions::FIELD] {
            if text.len() > RECORD_LEN_MAX && fields.remove(name).is_some() {
                text = fields.to_text();
            }
        }

        let record = NewRecord {
            subject: normalize_subject(&record.subject),
            kind: record.kind.clone(),
            schema: record.schema.clone(),
            record: fields,
            contents,
            originals: None,
            is_imported: false,
        };
        #[cfg(feature = "schemas")]
        schema::check(&record, &text)?;

        let contents = record.contents.iter().map(|content| content.value.len());
        Ok(PreparedRecord {
            len: RECORD_BYTES + text.len() + contents.sum::<usize>(),
            record,
            text,
            needs: form.needs.clone(),
            request: *request,
        })
    }

    /// Encrypts contents with a new key, which is stored as one more content. Returns the
    /// commitment to that key.
    fn encrypt(
        &self,
        contents: &mut Vec<NewContent>,
        packed: &PackedContents,
        tenant_key: Option<&TenantKey>,
    ) -> Result<[u8; 32], FieldError> {
        for content in contents.iter_mut() {
            if let Some((_, piece)) = packed.get(&content.role) {
                content.value = piece.clone();
            }
        }

        let inner = &*self.inner;
        let bytes: usize = contents.iter().map(|content| content.value.len()).sum();
        if bytes > BYTES_MAX {
            let problem = format!("total {bytes} bytes, more than the limit of {BYTES_MAX}");
            return Err(FieldError::new("contents", problem));
        }

        let key = TenantKey::generate(&inner.tenant, &mut |bytes| inner.env.fill(bytes))
            .map_err(|error| FieldError::new("tenant", error.to_string()))?;
        for content in contents.iter_mut() {
            if content.role == KEY_ROLE {
                let problem = format!("cannot use the reserved role `{KEY_ROLE}`");
                return Err(FieldError::new("contents", problem));
            }
            (content.media_type, content.value) = key.seal(&content.media_type, &content.value)?;
            if let Some((form, _)) = packed.get(&content.role) {
                content.media_type.push_str(&form.parameters());
            }
        }

        let secret = key.to_secret_text();
        let (media_type, value) = match tenant_key {
            Some(tenant_key) => tenant_key.seal(KEY_MEDIA_TYPE, secret.as_bytes())?,
            None => (
                KEY_MEDIA_TYPE.to_owned(),
                Bytes::copy_from_slice(secret.as_bytes()),
            ),
        };
        contents.push(NewContent {
            role: KEY_ROLE.to_owned(),
            media_type,
            value,
        });

        let root = key
            .disclosable_secret(None)
            .expect("invariant: a new key has its secret");
        Ok(cipher::commitment(&root, &inner.tenant))
    }

    /// Adds a record exactly as it is.
    pub(crate) async fn add_verbatim(
        &self,
        record: NewRecord,
        options: ChangeOptions,
    ) -> Result<Recorded, Error> {
        let text = record.record.to_text();
        let prepared = PreparedRecord {
            len: text.len(),
            needs: WriteRequirements::default(),
            request: None,
            record,
            text,
        };

        let mut outcomes = self.add_chunk(&[&prepared], options, None, None).await;
        outcomes
            .pop()
            .expect("invariant: each record has an outcome")
    }
}

/// Whether there are records, all are valid, and one call can have them all.
fn fits_one_call(records: &[Result<&PreparedRecord, Error>]) -> bool {
    let bytes: usize = records.iter().flatten().map(|record| record.len).sum();
    (1..=ITEMS_MAX).contains(&records.len())
        && bytes <= BYTES_MAX
        && records.iter().all(Result::is_ok)
}
