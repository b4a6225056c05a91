//! Reads, decrypts and unpacks contents. Every reader of contents goes through here.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_ledger::internal::piece::{DEPTH_MAX, Piece};
use candor_macros::compiled_once;
use candor_records::packing::Form;
use zeroize::Zeroizing;

use crate::client::Client;
use crate::error::Error;
use crate::record::KEY_MEDIA_TYPE;
use crate::record::batch_read::{Access, Wanted};
use crate::request::privacy::{OpenError, TenantKey};
use crate::request::record::KEY_ROLE;
use crate::response::recorded::RecordContent;

/// Reads the contents of one case, and fetches each key and piece only once. It does not notice a
/// later erasure of what it has read, so keep it for one task only.
pub struct ContentReader {
    client: Client,
    keys: BTreeMap<Seq, TenantKey>,
    contents: BTreeMap<(Seq, String), StoredContent>,
    /// The contents that were found to be erased, or to need an erased one.
    erased: BTreeMap<(Seq, String), Error>,
    /// The contents that were fetched ahead of their use, or `None` for an erased one.
    prefetched: BTreeMap<(Seq, String), Option<(Subject, RecordContent)>>,
    /// The entry of the first batch.
    pub(crate) first_entry: Option<Seq>,
}

/// A decrypted content, which is rebuilt from its pieces on demand.
#[derive(Clone)]
pub struct StoredContent {
    seq: Seq,
    subject: Subject,
    media_type: String,
    base: Option<Seq>,
    piece: Arc<Piece>,
}

/// A content that is decrypted, but not yet decoded.
struct Plaintext {
    seq: Seq,
    subject: Subject,
    media_type: String,
    form: Form,
    bytes: Bytes,
}

impl Client {
    /// Returns a reader for several contents of one case.
    pub(crate) fn content_reader(&self) -> ContentReader {
        ContentReader {
            client: self.clone(),
            keys: BTreeMap::new(),
            contents: BTreeMap::new(),
            erased: BTreeMap::new(),
            prefetched: BTreeMap::new(),
            first_entry: None,
        }
    }
}

impl ContentReader {
    /// Reads a content and the bases that it needs. Each that was not prefetched adds an entry.
    ///
    /// # Errors
    /// See [`Client::read_content`].
    #[compiled_once]
    pub async fn read(&mut self, record: Seq, role: &str) -> Result<StoredContent, Error> {
        let mut chain = Vec::new();
        let mut content = None;
        let mut next = Some(record);
        while let Some(seq) = next {
            if let Some(known) = self.contents.get(&(seq, role.to_owned())) {
                content = Some(known.clone());
                break;
            }
            if chain.len() > DEPTH_MAX {
                return Err(malformed(record));
            }

            let plaintext = match Box::pin(self.fetch(seq, role)).await {
                Ok(plaintext) => plaintext,
                Err(error) => return Err(self.note_failure(record, seq, role, error)),
            };
            next = match plaintext.form {
                Form::Packed(base) => base,
                _ => None,
            };
            chain.push(plaintext);
        }

        for plaintext in chain.into_iter().rev() {
            let decoded = plaintext.decode(content).ok_or_else(|| malformed(record))?;
            self.contents
                .insert((decoded.seq, role.to_owned()), decoded.clone());
            content = Some(decoded);
        }
        Ok(content.expect("invariant: the content was known, or is the last of the chain"))
    }

    /// Fetches contents with their keys and bases, for the reads that follow. That adds one entry
    /// for up to 1,000 records.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn prefetch(
        &mut self,
        access: Access<'_>,
        mut wanted: &[Wanted<'_>],
    ) -> Result<(), Error> {
        while !wanted.is_empty() {
            let count = self.prefetch_some(access, wanted).await?;
            (_, wanted) = wanted.split_at(count);
        }
        Ok(())
    }

    /// Prefetches as many of the first records as fit into one response, and returns their number.
    pub(crate) async fn prefetch_some(
        &mut self,
        access: Access<'_>,
        wanted: &[Wanted<'_>],
    ) -> Result<usize, Error> {
        let mut batch = self.client.read_batch(access, wanted).await?;
        self.first_entry = self.first_entry.or(batch.entry);
        self.prefetched.append(&mut batch.contents);
        Ok(batch.answered)
    }

    /// Frees what was decrypted, before the next case.
    pub(crate) fn end_case(&mut self) {
        self.keys.clear();
        self.contents.clear();
    }

    pub(crate) async fn read_stored(
        &self,
        seq: Seq,
        role: &str,
    ) -> Result<(Subject, RecordContent), Error> {
        match self.prefetched.get(&(seq, role.to_owned())) {
            Some(stored) => stored.clone().ok_or_else(Error::erased),
            None => self.client.read_stored(seq, role).await,
        }
    }

    async fn fetch(&mut self, seq: Seq, role: &str) -> Result<Plaintext, Error> {
        if let Some(error) = self.erased.get(&(seq, role.to_owned())) {
            return Err(error.clone());
        }

        let (subject, stored) = self.read_stored(seq, role).await?;
        let key = if let Some(key) = self.keys.get(&seq) {
            key
        } else {
            let (_, stored_key) = self.read_stored(seq, KEY_ROLE).await?;
            let key = open_key(&self.client, seq, stored_key)?;
            self.keys.entry(seq).or_insert(key)
        };

        let (ciphertext_type, form) = Form::parse(&stored.media_type);
        let (media_type, bytes) = key
            .open(ciphertext_type, &stored.value)
            .map_err(|problem| Error::NotOpened { seq, problem })?;
        Ok(Plaintext {
            seq,
            subject,
            media_type,
            form,
            bytes,
        })
    }

    /// Returns the error of reading `record`, given that of fetching the piece in `failed`.
    fn note_failure(&mut self, record: Seq, failed: Seq, role: &str, mut error: Error) -> Error {
        if error.is_erased() {
            self.erased.insert((record, role.to_owned()), error.clone());
        }

        if failed != record
            && let Error::Rejected { message, .. } | Error::Erased { message } = &mut error
        {
            *message = format!("entry {record} repeats a part of entry {failed}: {message}");
        }
        error
    }
}

impl Plaintext {
    fn decode(self, base: Option<StoredContent>) -> Option<StoredContent> {
        if let Some(base) = &base
            && (base.subject != self.subject || base.seq >= self.seq)
        {
            return None;
        }

        let (base, base_piece) = base.map(|base| (base.seq, base.piece)).unzip();
        let piece = match self.form {
            Form::Plain => Piece::plain(self.bytes),
            _ => Piece::decode(&self.bytes, base_piece)?,
        };
        Some(StoredContent {
            seq: self.seq,
            subject: self.subject,
            media_type: self.media_type,
            base,
            piece: Arc::new(piece),
        })
    }
}

impl StoredContent {
    /// The media type of the whole content.
    pub fn media_type(&self) -> &str {
        &self.media_type
    }

    /// The length of the whole content.
    pub fn size(&self) -> usize {
        self.piece.size
    }

    /// The earlier record from whose content of the same role this one copies.
    pub fn base(&self) -> Option<Seq> {
        self.base
    }

    /// Rebuilds the content.
    ///
    /// # Errors
    /// [`Error::NotOpened`] if the result is not what the writer had.
    pub fn whole(&self) -> Result<RecordContent, Error> {
        let value = self.piece.whole().ok_or_else(|| malformed(self.seq))?;
        Ok(RecordContent {
            media_type: self.media_type.clone(),
            value: value.into(),
        })
    }

    /// Rebuilds the part of the content that lies within `range`.
    pub fn slice(&self, range: Range<usize>) -> Vec<u8> {
        self.piece.slice(range)
    }

    /// Returns a number of leading bytes that equal those of the base.
    pub fn shared_prefix(&self) -> usize {
        self.piece.shared_prefix()
    }

    /// Returns parts of the content, such that any `margin` consecutive bytes of it lie within one
    /// of them, or occur in the base.
    pub fn new_parts(&self, margin: usize) -> Vec<Vec<u8>> {
        let ranges = self.piece.new_ranges(margin).into_iter();
        ranges.map(|range| self.piece.slice(range)).collect()
    }
}

/// Opens a record's own key, which is encrypted too if the writer had a tenant key.
pub(crate) fn open_key(client: &Client, seq: Seq, key: RecordContent) -> Result<TenantKey, Error> {
    let (media_type, secret) = if key.media_type == KEY_MEDIA_TYPE {
        (key.media_type, key.value)
    } else {
        client.inner.open(seq, &key.media_type, key.value)?
    };

    let secret = Zeroizing::new(String::from_utf8_lossy(&secret).into_owned());
    match TenantKey::parse_secret_text(&secret) {
        Ok(key) if media_type == KEY_MEDIA_TYPE => Ok(key),
        _ => Err(malformed(seq)),
    }
}

fn malformed(seq: Seq) -> Error {
    Error::NotOpened {
        seq,
        problem: OpenError::Forged,
    }
}
