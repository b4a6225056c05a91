//! The documents of a model version. The digest of each is permanent, and its file is erasable.

use anyhow::Context as _;
use axum::extract::{Query, State};
use axum::response::{Redirect, Response};
use candor_client::{ChangeOptions, Client, NewRecord};
use candor_ledger::digest::sha256_parts;
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_records::judge::mandate::{DOCUMENT_KINDS, DOCUMENT_ROLE, Document, document_title};
use candor_records::record::privacy;
use candor_records::record::schema::{Field, ModelEvent, RecordFields, RecordKind, Text, field};
use serde::Deserialize;

use super::{escape_text, version_in_form};
use crate::web::access::session::User;
use crate::web::access::submission::{Outcome, Submission};
use crate::web::monitoring::queries::file;
use crate::web::page::error::PageError;
use crate::web::page::form::{Fields, invalid};
use crate::web::page::frame::Frame;
use crate::web::page::status::Status;
use crate::web::page::unit::format_time;
use crate::web::page::upload::{FIELD, FILE_MIB_MAX, Upload};
use crate::web::{Action, Shared};

/// A title with more words than the schema's own field keeps permanently. The form says that a title
/// is permanent, which a program's writer may not expect.
const LONG_TITLE: Field<Text> = Field::new("candor_title");

const UNKNOWN_TYPE: &str = "application/octet-stream";

/// File name extensions and their media types. A file's name is not recorded, because it could name
/// a person.
#[rustfmt::skip]
const TYPES: [(&str, &str); 9] = [
    ("csv", "text/csv"),
    ("docx", "application/vnd.openxmlformats-officedocument.wordprocessingml.document"),
    ("json", "application/json"),
    ("md", "text/markdown"),
    ("odt", "application/vnd.oasis.opendocument.text"),
    ("pdf", "application/pdf"),
    ("txt", "text/plain"),
    ("xlsx", "application/vnd.openxmlformats-officedocument.spreadsheetml.sheet"),
    ("zip", "application/zip"),
];

/// A kind of document, with what is recorded of it.
pub(super) struct DocumentGroup {
    pub(super) kind: String,
    pub(super) title: String,
    pub(super) is_required: bool,
    /// The editions, newest first.
    pub(super) editions: Vec<Edition>,
}

pub(super) struct Edition {
    pub(super) seq: Seq,
    pub(super) title: String,
    pub(super) recorded: String,
    pub(super) actor: String,
    pub(super) url: Option<String>,
    pub(super) is_stored: bool,
    /// The entry that erased the stored file.
    pub(super) erased_in: Option<Seq>,
}

#[derive(Deserialize)]
pub(super) struct DownloadParams {
    /// The entry. Requests with a parameter of this name must come from the console's own pages.
    contents: u64,
}

/// Lists the usual kinds, and any other that is recorded or required.
pub(super) fn document_groups(lifecycle: &[Entry], required: &[&str]) -> Vec<DocumentGroup> {
    let documents: Vec<_> = lifecycle.iter().rev().filter_map(Document::of).collect();
    let mut kinds = Vec::from(DOCUMENT_KINDS.map(|(kind, _)| kind));
    let others = documents.iter().map(|document| document.kind);
    for kind in others.chain(required.iter().copied()) {
        if !kinds.contains(&kind) {
            kinds.push(kind);
        }
    }

    let group = |kind: &str| {
        let editions = documents.iter().filter(|document| document.kind == kind);
        DocumentGroup {
            kind: escape_text(kind),
            title: escape_text(&document_title(kind)),
            is_required: required.contains(&kind),
            editions: editions
                .map(|document| Edition::new(document, lifecycle))
                .collect(),
        }
    };
    kinds.into_iter().map(group).collect()
}

impl Edition {
    fn new(document: &Document<'_>, lifecycle: &[Entry]) -> Self {
        let entry = document.record.entry;
        Self {
            seq: entry.seq,
            title: escape_text(
                document
                    .title
                    .or(document.record.get(LONG_TITLE))
                    .unwrap_or_default(),
            ),
            recorded: format_time(entry.time),
            actor: entry.actor.clone(),
            url: document
                .url
                .filter(|url| is_web_address(url))
                .map(escape_text),
            is_stored: document.is_stored,
            erased_in: document.erased_in(lifecycle),
        }
    }
}

/// Any other scheme could run a script when the link is followed.
fn is_web_address(url: &str) -> bool {
    url.starts_with("https://") || url.starts_with("http://")
}

pub(super) async fn add(
    State(console): Shared,
    mut submission: Submission,
) -> Result<Redirect, PageError> {
    let (subject, page) = version_in_form(&submission.fields)?;
    let mut record = document_record(subject, &submission.fields, submission.upload.take())?;
    let client = submission.user.client.clone();
    let client = client.with_permanent_fields(&[LONG_TITLE.name().to_owned()]);
    keep_typed_texts(&mut record, &submission.fields, &client)?;

    let change = async move {
        let entry = client.add_record(record, ChangeOptions::default()).await?;
        let seq = entry.seq();
        let actor = Frame::current().person(&entry.entry.actor);
        let text = format!("The document is recorded in entry {seq}, under the name {actor}.");
        Ok(Outcome::new(Status::Ok, text))
    };
    submission
        .once(&console, Action::AddDocument, &page, change)
        .await
}

/// Makes sure that the title and the address become permanent, as the form has said.
fn keep_typed_texts(record: &mut NewRecord, form: &Fields, client: &Client) -> anyhow::Result<()> {
    let permanent = client.ledger_fields(record);
    if form.optional("url").is_some() && field::DOCUMENT_URL.read(&permanent).is_none() {
        let message = "This address cannot be permanent: it has a space or personal data, or more \
                       than 200 characters.";
        return Err(invalid("url", message));
    }

    if let Some(title) = form.optional("title")
        && field::DOCUMENT_TITLE.read(&permanent).is_none()
    {
        record
            .record
            .insert(LONG_TITLE.name().to_owned(), title.as_str().into());
        if privacy::is_personal_text(&title)
            || LONG_TITLE.read(&client.ledger_fields(record)).is_none()
        {
            let message =
                "The title becomes permanent, so it must be one line without personal data.";
            return Err(invalid("title", message));
        }
    }
    Ok(())
}

fn document_record(
    subject: Subject,
    form: &Fields,
    upload: Option<Upload>,
) -> anyhow::Result<NewRecord> {
    let url = form.optional("url");
    if url.as_deref().is_some_and(|url| !is_web_address(url)) {
        return Err(invalid(
            "url",
            "Enter an address that starts with https://.",
        ));
    }

    let file = upload.map(validate_upload).transpose()?;
    let stated = form.optional("digest").map(|text| text.to_lowercase());
    let digest = match (&file, stated) {
        (Some((_, bytes)), stated) => {
            let digest = hex::encode(sha256_parts(&[bytes]));
            if stated.is_some_and(|stated| stated != digest) {
                return Err(invalid("digest", "The file has another SHA-256."));
            }
            digest
        }
        (None, Some(stated)) if hex::decode(&stated).is_ok_and(|digest| digest.len() == 32) => {
            stated
        }
        (None, Some(_)) => return Err(invalid("digest", "Enter 64 hex digits.")),
        (None, None) => return Err(invalid(FIELD, "Choose a file, or enter its SHA-256.")),
    };

    let fields = RecordFields::new(RecordKind::Model)
        .with(field::MODEL_EVENT, ModelEvent::DocumentAdded)
        .with(field::DOCUMENT_KIND, form.word("kind")?)
        .with_optional(field::DOCUMENT_TITLE, form.optional("title"))
        .with(field::DOCUMENT_DIGEST, format!("sha-256:{digest}"))
        .with_optional(field::DOCUMENT_URL, url);
    let record = NewRecord::typed(subject, fields)?;
    Ok(match file {
        Some((media_type, bytes)) => record.with(DOCUMENT_ROLE, media_type, bytes),
        None => record,
    })
}

/// Returns an upload's media type and bytes.
fn validate_upload(upload: Upload) -> anyhow::Result<(&'static str, Vec<u8>)> {
    let extension = upload.name.rsplit('.').next().unwrap_or_default();
    let media_type = TYPES
        .iter()
        .find(|(known, _)| known.eq_ignore_ascii_case(extension))
        .map_or(UNKNOWN_TYPE, |(_, media_type)| media_type);

    let message = match upload.bytes {
        Some(bytes) if bytes.is_empty() => "The file is empty.".to_owned(),
        Some(bytes) => return Ok((media_type, bytes)),
        None => format!(
            "The file exceeds {FILE_MIB_MAX} MiB. Keep it elsewhere, and enter its address and its \
             SHA-256."
        ),
    };
    Err(invalid(FIELD, message))
}

/// The file is always an attachment of an unknown type, so that no browser runs it.
pub(super) async fn download(
    user: User,
    Query(params): Query<DownloadParams>,
) -> Result<Response, PageError> {
    let seq = Seq(params.contents);
    let recorded = user.client.entry(seq).await?;
    let document = Document::of(&recorded.entry);
    let document = document.with_context(|| format!("entry {seq} is not a model's document"))?;
    let content = user.client.read_content(seq, DOCUMENT_ROLE).await?;

    let extension = TYPES
        .iter()
        .find(|(_, media_type)| content.media_type.starts_with(media_type))
        .map_or("bin", |(extension, _)| extension);
    let name = format!("{}-{seq}.{extension}", document.kind);
    Ok(file(content.value.into(), UNKNOWN_TYPE, &name))
}
