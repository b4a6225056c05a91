//! Records of decisions: adding and finding them, reading their contents, erasing.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::{Body, Content, Entry, Op, Subject};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::{RequestId, Seq};
use candor_proto::record_v1 as wire;
use zeroize::Zeroizing;

use crate::client::Client;
use crate::error::{Doubt, Error};
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, same};
use crate::record::schema::Lives;
use crate::request::options::{ChangeOptions, acknowledgement};
use crate::request::privacy::TenantKey;
use crate::request::record::{KEY_ROLE, NewContent, NewRecord, Search};
use crate::response::recorded::{RecordContent, Recorded};
use crate::response::story::Story;
use crate::response::trail::AuditTrail;
use crate::transport::batch::{ItemOutcome, Round, complete, done};
use crate::transport::call::Kind;
use crate::transport::change::Made;
use crate::transport::endpoint::Line;
use crate::transport::inner::Inner;
use crate::verify::entry::{proved, recorded};
use crate::verify::own_entry::own_entry;
use crate::verify::{operation, tagged};

pub(crate) mod deduplicate;
mod schema;

/// Most records of one call; more are sent in several.
const ITEMS_MAX: usize = 256;

/// Bytes after which a call is closed.
const BYTES_MAX: usize = 8 * 1024 * 1024;

/// What a record takes beside its contents, roughly.
const RECORD_BYTES: usize = 2 * 1024;

/// The media type of a record's own key.
const KEY_MEDIA_TYPE: &str = "application/vnd.candor.record-key";

/// Entries of one page.
const PAGE_SIZE: u32 = 500;

/// A page of what was found, newest first.
#[derive(Clone, Debug)]
pub struct Found {
    /// The entries, each verified.
    pub entries: Vec<Recorded>,
    /// The checkpoint that they were proved under. That a node has left none out is its own word.
    pub checkpoint: Option<Arc<VerifiedCheckpoint>>,
    /// Continues after this page, see [`Client::find_more`]; `None` after the last.
    pub next: Option<NextPage>,
}

/// Where a search goes on.
#[derive(Clone, Debug)]
pub struct NextPage {
    search: Search,
    token: String,
    /// The first page's checkpoint. All pages are proved under it, whatever the client has seen since.
    under: Option<Arc<VerifiedCheckpoint>>,
}

/// A record as it is sent.
struct AddOne {
    record: NewRecord,
    text: String,
    len: usize,
}

impl Client {
    /// Adds one record, and waits until it is sealed.
    ///
    /// # Errors
    /// [`Error::Rejected`] with `INVALID_FIELD` for what the ledger cannot hold; and see [`Error`].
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

    /// Adds several records; outcomes in their order. A record that does not follow its schema is not sent, and the
    /// others are. An entry that is not sealed when the time ends is returned without its proof.
    pub async fn add_records(
        &self,
        records: Vec<NewRecord>,
        options: ChangeOptions,
    ) -> Vec<Result<Recorded, Error>> {
        let mut lives = Lives::default();
        let (mut refused, mut good) = (Vec::new(), Vec::new());
        for record in records {
            let prepared = match lives.admit(self, &record).await {
                Ok(()) => self.prepared(record).map_err(Error::from),
                Err(error) => Err(error),
            };
            match prepared {
                Ok(record) => {
                    good.push(record);
                    refused.push(None);
                }
                Err(error) => refused.push(Some(error)),
            }
        }
        let (mut outcomes, mut chunk, mut bytes) = (Vec::new(), Vec::new(), 0);
        for record in good {
            let len = record.len;
            if !chunk.is_empty() && (chunk.len() == ITEMS_MAX || bytes + len > BYTES_MAX) {
                outcomes.extend(self.add_some(&chunk, options).await);
                (chunk, bytes) = (Vec::new(), 0);
            }
            bytes += len;
            chunk.push(record);
        }
        outcomes.extend(self.add_some(&chunk, options).await);
        let mut outcomes = outcomes.into_iter();
        let refused = refused.into_iter();
        refused
            .filter_map(|refused| refused.map_or_else(|| outcomes.next(), |error| Some(Err(error))))
            .collect()
    }

    /// The name under which a person stands in the ledger.
    pub fn pseudonym(&self, person: &str) -> String {
        self.inner.person(person)
    }

    /// What a record will say in the ledger: its person as a pseudonym, and so the digest of what it came from, which
    /// would let names be guessed.
    pub fn recorded_as(&self, record: &NewRecord) -> Object {
        let mut record = record.record.clone();
        for member in ["person", "source_id"] {
            if let Some(name) = record.get(member).and_then(Value::as_str) {
                let pseudonym = self.inner.person(name);
                record.insert(member.to_owned(), pseudonym.into());
            }
        }
        record
    }

    /// Encrypts the contents with a key of the record's own, which lies beside them.
    fn prepared(&self, mut record: NewRecord) -> Result<AddOne, FieldError> {
        let inner = &*self.inner;
        if !record.contents.is_empty() {
            let refused = |field, problem: String| FieldError { field, problem };
            let bytes: usize = record
                .contents
                .iter()
                .map(|content| content.value.len())
                .sum();
            if bytes > BYTES_MAX {
                let problem = format!("have {bytes} bytes together, and {BYTES_MAX} are allowed");
                return Err(refused("contents", problem));
            }
            let key = TenantKey::generate(&inner.tenant, &mut |bytes| inner.around.fill(bytes));
            let key = key.map_err(|problem| refused("tenant", problem.to_string()))?;
            for content in &mut record.contents {
                if content.role == KEY_ROLE {
                    let problem = format!("cannot have the role `{KEY_ROLE}`");
                    return Err(refused("contents", problem));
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
        record.record = self.recorded_as(&record);
        let text = Value::Object(record.record.clone()).to_text();
        #[cfg(feature = "schemas")]
        schema::check(&record, &text)?;
        let contents = record.contents.iter().map(|content| content.value.len());
        Ok(AddOne {
            len: RECORD_BYTES + text.len() + contents.sum::<usize>(),
            record,
            text,
        })
    }

    async fn add_some(
        &self,
        records: &[AddOne],
        options: ChangeOptions,
    ) -> Vec<Result<Recorded, Error>> {
        let inner = &*self.inner;
        let send = |line: Line, round: Round| {
            let of_item = |(at, id): &(usize, RequestId)| Some(records.get(*at)?.to_wire(*id));
            let message = wire::BatchAddRequest {
                items: round.iter().filter_map(of_item).collect(),
                wait_for: acknowledgement(options.wait_for),
                known_size: line.known_size(),
            };
            async move { line.records().batch_add(line.request(message)).await }
        };
        let judge = |line: Line, round: Round, reply: wire::BatchAddResponse| async move {
            let under = inner.establish(&line, reply.checkpoint.as_ref()).await?;
            complete(&round, reply.results.len())?;
            let mut outcomes = Vec::new();
            for ((at, request_id), result) in round.into_iter().zip(reply.results) {
                let Some(one) = records.get(at) else { continue };
                if let Some(error) = result.error {
                    outcomes.push(ItemOutcome::NotAdmitted(error));
                    continue;
                }
                inner.learn_time(result.recorded.as_ref());
                let asked = inner.asked(&one.record.subject, request_id);
                let own = own_entry(&asked, result.recorded.as_ref(), under.as_ref());
                let own = own.and_then(|own| {
                    one.check(&own.entry)?;
                    Ok(own)
                });
                outcomes.push(done(own)?);
            }
            Ok(outcomes)
        };
        let deadline = inner.deadline(options.timeout);
        let outcomes = inner.batch(Kind::Change, deadline, records.len(), send, judge);
        let mut settled = Vec::new();
        for outcome in outcomes.await {
            settled.push(match outcome {
                Ok(own) => inner.settle(own, options.wait_for, deadline).await,
                Err(error) => Err(error),
            });
        }
        settled
    }

    /// The newest entries that have all the names of a search.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn find_records(&self, search: &Search) -> Result<Found, Error> {
        let (mut search, token) = (search.clone(), String::new());
        search.person = search.person.map(|person| self.inner.person(&person));
        self.find_more(&NextPage {
            search,
            token,
            under: None,
        })
        .await
    }

    /// The page after one that was found.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn find_more(&self, page: &NextPage) -> Result<Found, Error> {
        let inner = &*self.inner;
        let NextPage { search, token, .. } = page;
        let send = |line: Line, _| {
            let line = line.knowing(page.under.as_ref());
            let name = |name: &Option<String>| name.clone().unwrap_or_default();
            let request = line.request(wire::FindRequest {
                decision: name(&search.decision),
                trace_id: name(&search.trace_id),
                person: name(&search.person),
                model: name(&search.model),
                model_version: name(&search.model_version),
                actor: name(&search.actor),
                kind: name(&search.kind),
                page_size: PAGE_SIZE,
                page_token: token.clone(),
                known_size: line.known_size(),
            });
            async move { line.records().find(request).await }
        };
        let judge = |line: Line, _, reply: wire::FindResponse| async move {
            let line = line.knowing(page.under.as_ref());
            let under = inner.establish(&line, reply.checkpoint.as_ref()).await?;
            let mut entries: Vec<Recorded> = Vec::new();
            for proof in &reply.entries {
                let found = recorded(Some(proof), under.as_ref())?;
                same("the entry's tenant", &inner.tenant, &found.entry.tenant)?;
                if !search.fits(&found.entry) {
                    let (want, got) = ("what was looked for", found.seq());
                    return Err(Unproven::differs("an entry", want, got).into());
                }
                if entries.last().is_some_and(|last| last.seq() <= found.seq()) {
                    let (want, got) = ("an older one", found.seq());
                    return Err(Unproven::differs("the next entry", want, got).into());
                }
                entries.push(found);
            }
            let (search, token) = (search.clone(), reply.next_page_token);
            Ok(Found {
                entries,
                checkpoint: under.clone(),
                next: (!token.is_empty()).then_some(NextPage {
                    search,
                    token,
                    under,
                }),
            })
        };
        inner.read(None, send, judge).await
    }

    /// Reads one content of a record. That it was read is in the ledger before the bytes come.
    ///
    /// # Errors
    /// [`Error::Rejected`] with `INVALID_FIELD` when the record has no such content, or it was
    /// erased; [`Error::NotOpened`] when it was encrypted for somebody else.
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

    /// Everything that was recorded about a decision. With `with_contents` its texts are read too, and that you
    /// read them is recorded.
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
        let is_result = |found: &Recorded| !matches!(found.entry.body, Body::RecordAdd(_));
        let mut story = Story {
            models,
            results: results.into_iter().filter(is_result).collect(),
            contents: BTreeMap::new(),
            trail,
        };
        if with_contents {
            story.contents = self.contents_of(&story.trail).await?;
        }
        Ok(story)
    }

    async fn find_all(&self, search: &Search) -> Result<Vec<Recorded>, Error> {
        let mut page = self.find_records(search).await?;
        let mut found = std::mem::take(&mut page.entries);
        while let Some(next) = page.next.take() {
            page = self.find_more(&next).await?;
            found.append(&mut page.entries);
        }
        Ok(found)
    }

    /// Those that are still there.
    async fn contents_of(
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
            for (role, content) in &record.content {
                if role == KEY_ROLE || erased.contains(&content.digest) {
                    continue;
                }
                let read = match self.read_content(event.entry.seq, role).await {
                    // Its key was erased, or is somebody else's: the rest of the story can be told.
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

    /// As it lies beside the ledger.
    async fn read_stored(&self, record: Seq, role: &str) -> Result<RecordContent, Error> {
        let inner = &*self.inner;
        let send = |line: Line, id: RequestId| {
            let request = line.request(wire::ReadContentRequest {
                request_id: id.to_string(),
                seq: record.0,
                role: role.to_owned(),
                wait_for: acknowledgement(None),
                known_size: line.known_size(),
            });
            async move { line.records().read_content(request).await }
        };
        let judge = |line: Line, request_id: RequestId, reply: wire::ReadContentResponse| async move {
            inner.learn_time(reply.recorded.as_ref());
            let under = inner.establish(&line, reply.checkpoint.as_ref()).await?;
            let shown = under
                .as_ref()
                .ok_or(Unproven::Missing("the record's checkpoint"))?;
            let entry = proved("the record", reply.record.as_ref(), shown)?;
            same("the record's seq", record, entry.seq)?;
            let content = content_of(&entry, role)?;
            let own = own_entry(
                &inner.asked(&entry.subject, request_id),
                reply.recorded.as_ref(),
                under.as_ref(),
            )?;
            let Body::RecordRead(read) = &own.entry.body else {
                return Err(operation("record.read", &own.entry).into());
            };
            same("the record that was read", record, read.seq)?;
            same("the role", role, &read.role)?;
            let (named, found) = (content.digest, sha3_256(&reply.value));
            same("the digest", tagged(&named), tagged(&read.digest))?;
            same("the content", tagged(&named), tagged(&found))?;
            Ok::<_, Doubt>(RecordContent {
                media_type: content.media_type.clone(),
                value: reply.value,
            })
        };
        inner.read(None, send, judge).await
    }

    /// Has bytes go from every node: an output or a content, named by its SHA3-256, for every subject
    /// of the tenant that has it. Entries and proofs stay as they are.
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
        let send = |line: Line, id: RequestId| {
            let request = line.request(wire::EraseRequest {
                request_id: id.to_string(),
                subject: subject.to_string(),
                digest: tagged(&digest),
                reason: reason.to_owned(),
                approver: approver.to_owned(),
                wait_for: acknowledgement(options.wait_for),
                known_size: line.known_size(),
            });
            async move { line.records().erase(request).await }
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
    /// The pseudonym under which a person stands in the ledger. A digest is taken as one already.
    fn person(&self, name: &str) -> String {
        let tagged = name.contains(':').then(|| TaggedDigest::parse(name).ok());
        let digest = tagged
            .flatten()
            .unwrap_or_else(|| TaggedDigest::sha3(sha3_256(name.as_bytes())));
        let concealed = self.tenant_key.as_ref();
        let digest = concealed.map_or(digest, |key| key.pseudonym("person", digest));
        digest.to_string()
    }
}

impl AddOne {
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

    /// The entry says what was sent.
    fn check(&self, entry: &Entry) -> Result<(), Unproven> {
        let Body::RecordAdd(found) = &entry.body else {
            return Err(operation("record.add", entry));
        };
        let sent = &self.record;
        same("the kind", &sent.kind, &found.kind)?;
        same("the schema", &sent.schema, &found.schema)?;
        let text = Value::Object(found.record.clone()).to_text();
        same("the record", &self.text, &text)?;
        same("the contents", sent.contents.len(), found.content.len())?;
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

impl From<wire::EraseResponse> for Made {
    fn from(reply: wire::EraseResponse) -> Self {
        Self {
            recorded: reply.recorded,
            checkpoint: reply.checkpoint,
            refused: None,
        }
    }
}
