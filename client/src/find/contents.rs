//! Looks for a phrase in the contents of one case.

use std::collections::BTreeSet;

use candor_ledger::entry::{Entry, Subject, tenant};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_records::packing::KEY_ROLE;
use candor_records::record::action::Observer;
use candor_records::record::privacy::ERASABLE_FIELDS_ROLE;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;
use candor_records::transcript::readable_text;
use candor_records::transcript::role::{ANSWER, ANSWER_TEXT, REQUESTS};
use candor_records::value::phrase::{Excerpt, Location, Phrase};
use futures::future::try_join_all;

use crate::client::Client;
use crate::error::Error;
use crate::record::batch_read::{Access, Wanted};
use crate::record::packed::{ContentReader, StoredContent};

/// The cases whose excerpts are read at once. Their reads share the cluster's commits.
const CONCURRENT_CASES: usize = 64;

/// A longer request is parsed only if its new bytes have the phrase. Parsing each would take time
/// that is quadratic in a conversation's length.
const ALWAYS_PARSED_BYTES_MAX: usize = 16 * 1_024;

/// An occurrence of a phrase in a case. It holds no text, so an erasure need not reach it.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Hit {
    /// The case.
    pub subject: Subject,
    /// The record.
    pub seq: Seq,
    /// The time at which the record's event occurred.
    pub occurred: Micros,
    /// The role of the content.
    pub role: String,
    location: Location,
}

/// A reason why a record, or a part of it, could not be searched.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum NotSearched {
    /// A model call has no prompt and no response.
    NotStored,
    /// The gateway could not store all contents.
    Partial,
    /// A content was erased.
    Erased,
    /// The client lacks the tenant key, or a content does not decrypt.
    Unreadable,
    /// A content is an image, a PDF or another file without plain text.
    NotText,
}

/// A record whose contents are to be read.
pub(super) struct Candidate {
    pub(super) entry: Entry,
    occurred: Micros,
    roles: Vec<String>,
    is_partial: bool,
    /// Whether it is a call whose words can only be among its erasable fields, as after an import.
    has_only_fields: bool,
    /// Whether it is a span, a log record or a callback.
    pub(super) is_report: bool,
}

/// The result for one case.
#[derive(Default)]
pub(super) struct CaseResult {
    pub(super) hit: Option<Hit>,
    pub(super) not_searched: BTreeSet<(Seq, NotSearched)>,
}

impl NotSearched {
    /// Returns the stable name that JSON output uses.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NotStored => "not_stored",
            Self::Partial => "partial",
            Self::Erased => "erased",
            Self::Unreadable => "unreadable",
            Self::NotText => "not_text",
        }
    }

    /// Returns the words that follow "3 records".
    pub fn description(self) -> &'static str {
        match self {
            Self::NotStored => "whose prompt and response were not stored",
            Self::Partial => "whose contents were stored only in part",
            Self::Erased => "with erased contents",
            Self::Unreadable => "that the configured tenant keys cannot decrypt",
            Self::NotText => "with a content that has no readable text",
        }
    }
}

impl Candidate {
    /// Returns what can be read of a record, and what its entry already shows to be missing.
    pub(super) fn from_record(
        client: &Client,
        record: Record<'_>,
    ) -> (Option<Self>, Option<NotSearched>) {
        let roles = record.body.content.keys().filter(|role| *role != KEY_ROLE);
        let mut roles: Vec<_> = roles.cloned().collect();
        // A response often repeats its prompt, which is the better excerpt.
        roles.sort_by_key(|role| !REQUESTS.contains(&role.as_str()));

        let has_messages = roles.iter().any(|role| role != ERASABLE_FIELDS_ROLE);
        let is_partial = record.has(field::CONTENTS);
        let has_only_fields = record.is_a(RecordKind::Inference) && !has_messages;
        let missing = if has_only_fields && roles.is_empty() {
            Some(NotSearched::NotStored)
        } else {
            is_partial.then_some(NotSearched::Partial)
        };
        if roles.is_empty() {
            return (None, missing);
        }

        // Reads are permanent, so none is spent on what cannot be decrypted.
        if let Some(id) = tenant::key_id(record.entry)
            && client.key_ring().and_then(|ring| ring.key(id)).is_none()
        {
            return (None, Some(NotSearched::Unreadable));
        }

        let observer = Observer::from_fields(&record.body.record);
        let candidate = Self {
            entry: record.entry.clone(),
            occurred: record.occurred(),
            roles,
            has_only_fields,
            is_partial,
            is_report: matches!(observer, Some(Observer::Callback | Observer::Telemetry)),
        };
        (Some(candidate), missing)
    }
}

/// Searches cases, whose records are given newest first. Returns the entry of the read too.
pub(super) async fn search_cases(
    client: &Client,
    phrase: &Phrase,
    cases: &[Vec<Candidate>],
) -> Result<(Option<Seq>, Vec<CaseResult>), Error> {
    let wanted: Vec<_> = cases
        .iter()
        .flatten()
        .map(|record| Wanted::of(&record.entry, &record.roles))
        .collect();
    let mut reader = client.content_reader();
    reader.prefetch(Access::Search, &wanted).await?;

    let mut results = Vec::new();
    for records in cases {
        results.push(search_case(&mut reader, phrase, records).await?);
        reader.end_case();
        // Nothing else here waits, and other tasks need this thread.
        tokio::task::yield_now().await;
    }
    Ok((reader.first_entry, results))
}

/// Reads a case's records from the oldest on, until one has the phrase.
async fn search_case(
    reader: &mut ContentReader,
    phrase: &Phrase,
    records: &[Candidate],
) -> Result<CaseResult, Error> {
    let mut result = CaseResult::default();
    let mut searched = BTreeSet::new();
    for record in records.iter().rev() {
        let seq = record.entry.seq;
        for role in &record.roles {
            // The events of a complete stream have all of its text.
            if role == ANSWER_TEXT && !record.is_partial && searched.contains(&(seq, ANSWER)) {
                continue;
            }

            let found = match reader.read(seq, role).await {
                Ok(content) => {
                    if record.has_only_fields && !has_message_field(&content) {
                        result.not_searched.insert((seq, NotSearched::NotStored));
                    }
                    let repeats_searched = REQUESTS.contains(&role.as_str())
                        && content
                            .base()
                            .is_some_and(|base| searched.contains(&(base, role.as_str())));
                    search_content(phrase, &content, repeats_searched)
                }
                Err(error) if error.is_erased() => Err(NotSearched::Erased),
                Err(Error::NotOpened { .. }) => Err(NotSearched::Unreadable),
                Err(error) => return Err(error),
            };

            match found {
                Ok(Some(location)) => {
                    result.hit = Some(Hit {
                        subject: record.entry.subject.clone(),
                        seq,
                        occurred: record.occurred,
                        role: role.clone(),
                        location,
                    });
                    return Ok(result);
                }
                Ok(None) => searched.insert((seq, role.as_str())),
                Err(reason) => result.not_searched.insert((seq, reason)),
            };
        }
    }
    Ok(result)
}

/// Whether a record's erasable fields have one that logs use for a prompt or a response.
fn has_message_field(fields: &StoredContent) -> bool {
    const NAMES: [&str; 8] = [
        "answer",
        "completion",
        "input",
        "messages",
        "output",
        "prompt",
        "request",
        "response",
    ];
    let Ok(whole) = fields.whole() else {
        return false;
    };
    let fields: serde_json::Value = serde_json::from_slice(&whole.value).unwrap_or_default();
    NAMES.iter().any(|name| fields.get(name).is_some())
}

/// `repeats_searched` is whether the content's base is known not to have the phrase.
fn search_content(
    phrase: &Phrase,
    content: &StoredContent,
    repeats_searched: bool,
) -> Result<Option<Location>, NotSearched> {
    let is_json = content.media_type().contains("json");
    if repeats_searched && is_json && content.size() > ALWAYS_PARSED_BYTES_MAX {
        let has_phrase = |part: &Vec<u8>| phrase.find(&String::from_utf8_lossy(part)).is_some();
        if !content
            .new_parts(phrase.encoded_len_max())
            .iter()
            .any(has_phrase)
        {
            return Ok(None);
        }
    }

    let whole = content.whole().map_err(|_| NotSearched::Unreadable)?;
    let text = readable_text(&whole.media_type, &whole.value);
    // JSON such as `{}` hides nothing. A file, or a stream in an unknown format, may.
    let may_be_blank = || {
        let bytes = whole.value.trim_ascii();
        let is_json = || is_json || serde_json::from_slice::<serde::de::IgnoredAny>(bytes).is_ok();
        bytes.is_empty() || (bytes.is_ascii() && is_json())
    };
    if text.is_empty() && !may_be_blank() {
        return Err(NotSearched::NotText);
    }
    Ok(phrase.find(&text))
}

impl Client {
    /// Reads the words around each hit anew, and leaves out the hits that were erased meanwhile.
    ///
    /// # Errors
    /// See [`Client::read_content`].
    #[compiled_once]
    pub(crate) async fn read_excerpts(&self, hits: &[Hit]) -> Result<Vec<(Hit, Excerpt)>, Error> {
        let mut excerpts = Vec::new();
        for chunk in hits.chunks(CONCURRENT_CASES) {
            let reads: Vec<_> = chunk.iter().map(|hit| self.read_excerpt(hit)).collect();
            excerpts.extend(try_join_all(reads).await?.into_iter().flatten());
        }
        Ok(excerpts)
    }

    async fn read_excerpt(&self, hit: &Hit) -> Result<Option<(Hit, Excerpt)>, Error> {
        let mut reader = self.content_reader();
        reader
            .prefetch(
                Access::View(&hit.subject),
                &[Wanted::at(hit.seq, &hit.role)],
            )
            .await?;
        let content = match reader.read(hit.seq, &hit.role).await {
            Err(error) if error.is_erased() => return Ok(None),
            content => content?.whole()?,
        };
        let excerpt = hit
            .location
            .excerpt(readable_text(&content.media_type, &content.value));
        Ok(excerpt.map(|excerpt| (hit.clone(), excerpt)))
    }
}
