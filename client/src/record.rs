//! Client methods for records: add, search, read contents and erase.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Body, Content, Entry, Op, Subject};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::rules::{Index, names};
use candor_proto::record_v1 as wire;
use candor_records::privacy::{self, PrivacyPolicy};
use zeroize::Zeroizing;

use crate::client::Client;
use crate::error::{Error, VerificationError};
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, same};
use crate::record::conceal::conceal;
use crate::request::options::{ChangeOptions, acknowledgement};
use crate::request::privacy::TenantKey;
use crate::request::record::{KEY_ROLE, NewContent, NewRecord, Search};
use crate::response::recorded::{RecordContent, Recorded};
use crate::response::story::Story;
use crate::response::trail::AuditTrail;
use crate::transport::batch::{ItemOutcome, Round, complete, done};
use crate::transport::call::CallKind;
use crate::transport::change::ChangeResponse;
use crate::transport::endpoint::NodeChannel;
use crate::transport::inner::Inner;
use crate::verify::entry::{proved, recorded};
use crate::verify::own_entry::own_entry;
use crate::verify::{operation, tagged};

mod by_id;
mod conceal;
pub(crate) mod deduplicate;
pub(crate) mod erase;
mod erasure_request;
mod newer;
mod reserved;
mod schema;
pub(crate) mod waiting;

/// Maximum records per call. Larger batches are split.
const ITEMS_MAX: usize = 256;

/// Size in bytes at which a batch is split.
const BYTES_MAX: usize = 8 * 1024 * 1024;

/// Approximate size of a record without its contents.
const RECORD_BYTES: usize = 2 * 1024;

/// The media type of a record's content key.
const KEY_MEDIA_TYPE: &str = "application/vnd.candor.record-key";

/// The roles of a response as it was sent, and of a streamed response's text.
const ANSWER_ROLE: &str = "answer";
const ANSWER_TEXT_ROLE: &str = "answer_text";

/// Entries requested per page.
const PAGE_SIZE: u32 = 500;

/// A page of search results, newest first.
#[derive(Clone, Debug)]
pub struct SearchPage {
    /// The verified entries.
    pub entries: Vec<Recorded>,
    /// The checkpoint that they were verified against. The client cannot verify that the node
    /// omitted no entry.
    pub checkpoint: Option<Arc<VerifiedCheckpoint>>,
    /// The cursor for [`Client::find_more`], or `None` after the last page.
    pub next: Option<NextPage>,
}

/// The cursor for the next page of a search.
#[derive(Clone, Debug)]
pub struct NextPage {
    search: Search,
    token: String,
    /// The first page's checkpoint. All pages are verified against it, even if the client has since
    /// seen a newer one.
    checkpoint: Option<Arc<VerifiedCheckpoint>>,
    /// Another pseudonym of the same person, to search for afterwards.
    then: Option<String>,
    size: u32,
    /// A second name in the trace index that entries must have. The client applies it.
    filter: Option<String>,
}

impl NextPage {
    /// Returns the cursor for the first page of a search whose names are already encoded.
    fn first(search: Search) -> Self {
        Self {
            search,
            token: String::new(),
            checkpoint: None,
            then: None,
            size: PAGE_SIZE,
            filter: None,
        }
    }
}

/// A record that is validated, encrypted and ready to send.
struct PreparedRecord {
    record: NewRecord,
    text: String,
    len: usize,
}

impl Client {
    /// Adds one record and waits until it is sealed.
    ///
    /// # Errors
    /// [`Error::Rejected`] with `INVALID_FIELD` if the ledger cannot store the record. See
    /// [`Error`] for the rest.
    pub async fn add_record(
        &self,
        record: NewRecord,
        options: ChangeOptions,
    ) -> Result<Recorded, Error> {
        let mut outcomes = self.add_records(vec![record], options).await;
        let missing = || Error::Unavailable {
            last: "no outcome".to_owned(),
        };
        outcomes.pop().ok_or_else(missing)?
    }

    /// Adds several records and returns their outcomes in the same order. A record that violates
    /// its schema is not sent, but the others are. An entry that is not sealed before the timeout
    /// is returned without its proof.
    pub async fn add_records(
        &self,
        records: Vec<NewRecord>,
        options: ChangeOptions,
    ) -> Vec<Result<Recorded, Error>> {
        let (mut errors, mut valid) = (Vec::new(), Vec::new());
        for record in records {
            match self.prepare(&record).map_err(Error::from) {
                Ok(record) => {
                    valid.push(record);
                    errors.push(None);
                }
                Err(error) => errors.push(Some(error)),
            }
        }
        let (mut outcomes, mut chunk, mut bytes) = (Vec::new(), Vec::new(), 0);
        for record in valid {
            let len = record.len;
            if !chunk.is_empty() && (chunk.len() == ITEMS_MAX || bytes + len > BYTES_MAX) {
                outcomes.extend(self.add_chunk(&chunk, options).await);
                (chunk, bytes) = (Vec::new(), 0);
            }
            bytes += len;
            chunk.push(record);
        }
        outcomes.extend(self.add_chunk(&chunk, options).await);
        let mut outcomes = outcomes.into_iter();
        errors
            .into_iter()
            .filter_map(|error| error.map_or_else(|| outcomes.next(), |error| Some(Err(error))))
            .collect()
    }

    /// Returns the pseudonym that identifies a person in the ledger.
    pub fn pseudonym(&self, person: &str) -> String {
        privacy::pseudonym(person, |digest| self.inner.apply_tenant_key(digest))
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
    /// pseudonyms, and with keyed hashes of its contents if the client has a tenant key.
    pub fn ledger_fields(&self, record: &NewRecord) -> Object {
        conceal(
            record.under(&self.privacy).record,
            self.inner.tenant_key.as_deref(),
            true,
        )
    }

    /// Encrypts the contents with a new per-record key, which is stored as one more content. Then
    /// applies pseudonyms and validates the record.
    fn prepare(&self, record: &NewRecord) -> Result<PreparedRecord, FieldError> {
        schema::check_subject(record)?;
        let mut record = record.under(&self.privacy);
        let inner = &*self.inner;
        if !record.contents.is_empty() {
            let invalid = |field, problem: String| FieldError { field, problem };
            let bytes: usize = record
                .contents
                .iter()
                .map(|content| content.value.len())
                .sum();
            if bytes > BYTES_MAX {
                let problem = format!("total {bytes} bytes, more than the limit of {BYTES_MAX}");
                return Err(invalid("contents", problem));
            }
            let key = TenantKey::generate(&inner.tenant, &mut |bytes| inner.env.fill(bytes));
            let key = key.map_err(|error| invalid("tenant", error.to_string()))?;
            for content in &mut record.contents {
                if content.role == KEY_ROLE {
                    let problem = format!("cannot use the reserved role `{KEY_ROLE}`");
                    return Err(invalid("contents", problem));
                }
                (content.media_type, content.value) =
                    key.seal(&content.media_type, &content.value)?;
            }
            let secret = key.to_secret_text();
            let (media_type, value) = match &inner.tenant_key {
                Some(tenant_key) => tenant_key.seal(KEY_MEDIA_TYPE, secret.as_bytes())?,
                None => (
                    KEY_MEDIA_TYPE.to_owned(),
                    Bytes::copy_from_slice(secret.as_bytes()),
                ),
            };
            record.contents.push(NewContent {
                role: KEY_ROLE.to_owned(),
                media_type,
                value,
            });
        }
        record.record = conceal(record.record, inner.tenant_key.as_deref(), true);
        let text = Value::Object(record.record.clone()).to_text();
        #[cfg(feature = "schemas")]
        schema::check(&record, &text)?;
        let contents = record.contents.iter().map(|content| content.value.len());
        Ok(PreparedRecord {
            len: RECORD_BYTES + text.len() + contents.sum::<usize>(),
            record,
            text,
        })
    }

    async fn add_chunk(
        &self,
        records: &[PreparedRecord],
        options: ChangeOptions,
    ) -> Vec<Result<Recorded, Error>> {
        let inner = &*self.inner;
        let send = |channel: NodeChannel, round: Round| {
            let of_item =
                |(index, id): &(usize, RequestId)| Some(records.get(*index)?.to_wire(*id));
            let message = wire::BatchAddRequest {
                items: round.iter().filter_map(of_item).collect(),
                wait_for: acknowledgement(options.wait_for),
                known_size: channel.known_size(),
            };
            async move { channel.records().batch_add(channel.request(message)).await }
        };
        let verify = |channel: NodeChannel, round: Round, response: wire::BatchAddResponse| async move {
            let checkpoint = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            complete(&round, response.results.len())?;
            let mut outcomes = Vec::new();
            for ((index, request_id), result) in round.into_iter().zip(response.results) {
                let Some(pending) = records.get(index) else {
                    continue;
                };
                if let Some(error) = result.error {
                    outcomes.push(ItemOutcome::NotAdmitted(error));
                    continue;
                }
                inner.observe_time(result.recorded.as_ref());
                let context = inner.request_context(&pending.record.subject, request_id);
                let own = own_entry(&context, result.recorded.as_ref(), checkpoint.as_ref());
                let own = own.and_then(|own| {
                    pending.check(&own.entry)?;
                    Ok(own)
                });
                outcomes.push(done(own)?);
            }
            Ok(outcomes)
        };
        let deadline = inner.deadline(options.timeout);
        let outcomes = inner.batch(CallKind::Change, deadline, records.len(), send, verify);
        let mut settled = Vec::new();
        for outcome in outcomes.await {
            settled.push(match outcome {
                Ok(own) => inner.settle(own, options.wait_for, deadline).await,
                Err(error) => Err(error),
            });
        }
        settled
    }

    /// Returns the newest entries that match all criteria of a search. With a tenant key, a search
    /// for a person also finds the entries that were written without it; these come last.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn find_records(&self, search: &Search) -> Result<SearchPage, Error> {
        self.find_more(&self.first_page(search)).await
    }

    /// Encodes a search's names as the ledger stores them.
    fn first_page(&self, search: &Search) -> NextPage {
        let mut search = search.clone();
        for name in [
            &mut search.model,
            &mut search.model_version,
            &mut search.trace_id,
        ] {
            *name = name.as_deref().map(privacy::encode_name);
        }
        let person = search.person.take();
        search.person = person.as_ref().map(|person| self.pseudonym(person));
        // Records from before the tenant had a key carry the unkeyed pseudonym.
        let unkeyed = person.map(|person| privacy::pseudonym(&person, |digest| digest));
        let then = unkeyed.filter(|unkeyed| search.person.as_ref() != Some(unkeyed));
        NextPage {
            then,
            ..NextPage::first(search)
        }
    }

    /// Returns the next page of a search.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn find_more(&self, page: &NextPage) -> Result<SearchPage, Error> {
        let mut found = self.find_page(page).await?;
        if let (None, Some(person)) = (&found.next, &page.then) {
            let search = Search {
                person: Some(person.clone()),
                ..page.search.clone()
            };
            let page = NextPage {
                filter: page.filter.clone(),
                ..NextPage::first(search)
            };
            let mut older = self.find_page(&page).await?;
            found.entries.append(&mut older.entries);
            found
                .entries
                .sort_by_key(|item| std::cmp::Reverse(item.seq()));
            found.next = older.next;
        }
        Ok(found)
    }

    async fn find_page(&self, page: &NextPage) -> Result<SearchPage, Error> {
        let inner = &*self.inner;
        let NextPage { search, token, .. } = page;
        let send = |channel: NodeChannel, _| {
            let channel = channel.announcing(page.checkpoint.as_ref());
            let name = |name: &Option<String>| name.clone().unwrap_or_default();
            let request = channel.request(wire::FindRequest {
                decision: name(&search.decision),
                trace_id: name(&search.trace_id),
                person: name(&search.person),
                model: name(&search.model),
                model_version: name(&search.model_version),
                actor: name(&search.actor),
                kind: name(&search.kind),
                page_size: page.size,
                page_token: token.clone(),
                known_size: channel.known_size(),
            });
            async move { channel.records().find(request).await }
        };
        let verify = |channel: NodeChannel, _, response: wire::FindResponse| async move {
            let channel = channel.announcing(page.checkpoint.as_ref());
            let checkpoint = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            let mut entries: Vec<Recorded> = Vec::new();
            for proof in &response.entries {
                let item = recorded(Some(proof), checkpoint.as_ref())?;
                same("the entry's tenant", &inner.tenant, &item.entry.tenant)?;
                if !search.matches(&item.entry) {
                    let (want, got) = ("an entry that matches the search", item.seq());
                    return Err(Unproven::differs("an entry", want, got).into());
                }
                if entries.last().is_some_and(|last| last.seq() <= item.seq()) {
                    let (want, got) = ("an older entry", item.seq());
                    return Err(Unproven::differs("the next entry", want, got).into());
                }
                entries.push(item);
            }
            if let Some(name) = &page.filter {
                let wanted = (Index::Trace, name.clone());
                entries.retain(|item| names(&item.entry).contains(&wanted));
            }
            let (search, token) = (search.clone(), response.next_page_token);
            Ok(SearchPage {
                entries,
                checkpoint: checkpoint.clone(),
                next: (!token.is_empty()).then_some(NextPage {
                    search,
                    token,
                    checkpoint,
                    then: page.then.clone(),
                    size: PAGE_SIZE,
                    filter: page.filter.clone(),
                }),
            })
        };
        inner.read(None, send, verify).await
    }

    /// Reads and decrypts one content of a record. The read is recorded in the ledger before the
    /// bytes are returned.
    ///
    /// # Errors
    /// [`Error::Rejected`] with `INVALID_FIELD` if the record has no such content or it was erased.
    /// [`Error::NotOpened`] if it was encrypted with another tenant key.
    pub async fn read_content(&self, record: Seq, role: &str) -> Result<RecordContent, Error> {
        let content = self.read_stored(record, role).await?;
        if role == KEY_ROLE {
            return Ok(content);
        }
        let not_opened = |problem| Error::NotOpened {
            seq: record,
            problem,
        };
        let key = self.read_stored(record, KEY_ROLE).await?;
        let (media_type, secret) = if key.media_type == KEY_MEDIA_TYPE {
            (key.media_type, key.value)
        } else {
            self.inner.open(record, &key.media_type, key.value)?
        };
        let secret = Zeroizing::new(String::from_utf8_lossy(&secret).into_owned());
        let forged = crate::request::privacy::OpenError::Forged;
        let key = match TenantKey::parse_secret_text(&secret) {
            Ok(key) if media_type == KEY_MEDIA_TYPE => key,
            _ => return Err(not_opened(forged)),
        };
        let (media_type, value) = key
            .open(&content.media_type, &content.value)
            .map_err(not_opened)?;
        Ok(RecordContent { media_type, value })
    }

    /// Builds the timeline of everything recorded about a decision. With `with_contents`, it also
    /// reads the contents, and each read is recorded in the ledger. Of a streamed response it reads
    /// the text, `answer_text`, and not the events.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn story(&self, subject: &Subject, with_contents: bool) -> Result<Story, Error> {
        let trail = self.auditlog(&subject.to_string()).await?;
        let mut models = Vec::new();
        for (model, model_version) in Story::models_of(&trail) {
            let search = Search {
                model: Some(model),
                model_version,
                kind: Some("model".to_owned()),
                ..Search::default()
            };
            models.extend(self.find_all(&search).await?.into_iter().rev());
        }
        let results = match subject {
            Subject::Decision(id) => {
                let search = Search {
                    decision: Some(id.clone()),
                    ..Search::default()
                };
                self.find_all(&search).await?
            }
            _ => Vec::new(),
        };
        let is_result = |item: &Recorded| !matches!(item.entry.body, Body::RecordAdd(_));
        let mut story = Story {
            models,
            results: results.into_iter().filter(is_result).collect(),
            contents: BTreeMap::new(),
            trail,
        };
        if with_contents {
            story.contents = self.read_contents(&story.trail).await?;
        }
        Ok(story)
    }

    pub(crate) async fn find_all(&self, search: &Search) -> Result<Vec<Recorded>, Error> {
        let mut page = self.find_records(search).await?;
        let mut all = std::mem::take(&mut page.entries);
        while let Some(next) = page.next.take() {
            page = self.find_more(&next).await?;
            all.append(&mut page.entries);
        }
        Ok(all)
    }

    /// Reads all contents in a lifecycle that have not been erased.
    async fn read_contents(
        &self,
        trail: &AuditTrail,
    ) -> Result<BTreeMap<(Seq, String), RecordContent>, Error> {
        let mut contents = BTreeMap::new();
        let erased = trail
            .entries
            .iter()
            .filter_map(|event| match &event.entry.body {
                Body::Erase(erase) => Some(erase.digest),
                _ => None,
            });
        let erased: Vec<_> = erased.collect();
        for event in &trail.entries {
            let Body::RecordAdd(record) = &event.entry.body else {
                continue;
            };
            let text = record.content.get(ANSWER_TEXT_ROLE);
            let has_answer_text = text.is_some_and(|text| !erased.contains(&text.digest));
            for (role, content) in &record.content {
                let is_raw_stream = role == ANSWER_ROLE && has_answer_text;
                if role == KEY_ROLE || is_raw_stream || erased.contains(&content.digest) {
                    continue;
                }
                let read = match self.read_content(event.entry.seq, role).await {
                    // The content key was erased or belongs to another tenant key. The rest of the
                    // timeline is still useful.
                    Err(problem @ (Error::NotOpened { .. } | Error::Rejected { .. })) => {
                        RecordContent {
                            media_type: "text/plain; charset=utf-8".to_owned(),
                            value: format!("cannot be read: {problem}").into(),
                        }
                    }
                    read => read?,
                };
                contents.insert((event.entry.seq, role.clone()), read);
            }
        }
        Ok(contents)
    }

    /// Reads a content as the nodes store it, without decrypting it.
    async fn read_stored(&self, record: Seq, role: &str) -> Result<RecordContent, Error> {
        let inner = &*self.inner;
        let send = |channel: NodeChannel, id: RequestId| {
            let request = channel.request(wire::ReadContentRequest {
                request_id: id.to_string(),
                seq: record.0,
                role: role.to_owned(),
                wait_for: acknowledgement(None),
                known_size: channel.known_size(),
            });
            async move { channel.records().read_content(request).await }
        };
        let verify = |channel: NodeChannel,
                      request_id: RequestId,
                      response: wire::ReadContentResponse| async move {
            inner.observe_time(response.recorded.as_ref());
            let checkpoint = inner
                .verify_checkpoint(&channel, response.checkpoint.as_ref())
                .await?;
            let verified = checkpoint
                .as_ref()
                .ok_or(Unproven::Missing("the record's checkpoint"))?;
            let entry = proved("the record", response.record.as_ref(), verified)?;
            same("the record's seq", record, entry.seq)?;
            let content = content_of(&entry, role)?;
            let own = own_entry(
                &inner.request_context(&entry.subject, request_id),
                response.recorded.as_ref(),
                checkpoint.as_ref(),
            )?;
            let Body::RecordRead(read) = &own.entry.body else {
                return Err(operation("record.read", &own.entry).into());
            };
            same("the record that was read", record, read.seq)?;
            same("the role", role, &read.role)?;
            let (expected, actual) = (content.digest, sha3_256(&response.value));
            same("the digest", tagged(&expected), tagged(&read.digest))?;
            same("the content", tagged(&expected), tagged(&actual))?;
            Ok::<_, VerificationError>(RecordContent {
                media_type: content.media_type.clone(),
                value: response.value,
            })
        };
        inner.read(None, send, verify).await
    }

    /// Erases an output or a content, identified by its SHA3-256, on all nodes and for every
    /// subject of the tenant that refers to it. Entries and proofs are unchanged.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn erase(
        &self,
        subject: &Subject,
        digest: [u8; 32],
        reason: &str,
        approver: &str,
        options: ChangeOptions,
    ) -> Result<Recorded, Error> {
        let send = |channel: NodeChannel, id: RequestId| {
            let request = channel.request(wire::EraseRequest {
                request_id: id.to_string(),
                subject: subject.to_string(),
                digest: tagged(&digest),
                reason: reason.to_owned(),
                approver: approver.to_owned(),
                wait_for: acknowledgement(options.wait_for),
                known_size: channel.known_size(),
            });
            async move { channel.records().erase(request).await }
        };
        let check = |entry: &Entry| {
            let Body::Erase(erase) = &entry.body else {
                return Err(operation("value.erase", entry));
            };
            same("the digest", tagged(&digest), tagged(&erase.digest))?;
            same("the reason", reason, &erase.reason)?;
            same("the approver", approver, &erase.approver)
        };
        let change = self
            .inner
            .change(Op::ValueErase, subject, options, send, check);
        Ok(change.await?.0)
    }
}

impl Inner {
    /// Turns the digest of a person's name into a keyed one, if the client has a tenant key.
    fn apply_tenant_key(&self, digest: TaggedDigest) -> TaggedDigest {
        let key = self.tenant_key.as_ref();
        key.map_or(digest, |key| key.pseudonym("person", digest))
    }
}

impl PreparedRecord {
    fn to_wire(&self, id: RequestId) -> wire::RecordItem {
        let record = &self.record;
        let contents = record.contents.iter().map(|content| wire::Content {
            role: content.role.clone(),
            media_type: content.media_type.clone(),
            value: content.value.clone(),
        });
        wire::RecordItem {
            request_id: id.to_string(),
            subject: record.subject.to_string(),
            kind: record.kind.clone(),
            schema: record.schema.clone(),
            record: self.text.clone(),
            contents: contents.collect(),
        }
    }

    /// Checks that the entry matches the record that was sent.
    fn check(&self, entry: &Entry) -> Result<(), Unproven> {
        let Body::RecordAdd(actual) = &entry.body else {
            return Err(operation("record.add", entry));
        };
        let sent = &self.record;
        same("the kind", &sent.kind, &actual.kind)?;
        same("the schema", &sent.schema, &actual.schema)?;
        let text = Value::Object(actual.record.clone()).to_text();
        same("the record", &self.text, &text)?;
        same("the contents", sent.contents.len(), actual.content.len())?;
        for content in &sent.contents {
            let stored = content_of(entry, &content.role)?;
            let digest = sha3_256(&content.value);
            same("the content", tagged(&digest), tagged(&stored.digest))?;
        }
        Ok(())
    }
}

fn content_of<'e>(entry: &'e Entry, role: &str) -> Result<&'e Content, Unproven> {
    let Body::RecordAdd(record) = &entry.body else {
        return Err(operation("record.add", entry));
    };
    record
        .content
        .get(role)
        .ok_or(Unproven::Missing("the content in its record"))
}

impl From<wire::EraseResponse> for ChangeResponse {
    fn from(response: wire::EraseResponse) -> Self {
        Self {
            recorded: response.recorded,
            checkpoint: response.checkpoint,
            refused: None,
        }
    }
}
