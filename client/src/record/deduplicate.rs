//! Detects records that are already in the ledger, for callers that may send them twice.

use std::collections::{BTreeSet, HashMap, HashSet};

use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::{Body, Subject};
use candor_ledger::fingerprint::Fingerprint;
use futures::future::try_join_all;

use crate::client::Client;
use crate::error::Error;
use crate::request::options::{GetOptions, WaitFor};
use crate::request::record::{NewRecord, Search};

/// Maximum cached digests. Beyond this, the cache is cleared and the ledger is queried again.
const KNOWN_MAX: usize = 500_000;

/// A filter that separates new records from duplicates.
///
/// Two records are duplicates if they have the same subject, kind, schema and fields. Contents are
/// encrypted and therefore not compared. If they matter, add a field that reflects them, such as a
/// digest in `source_id`.
pub struct Deduplicator {
    client: Client,
    /// Digests of the known records, by subject and kind.
    known: HashMap<(Subject, String), HashSet<[u8; 32]>>,
    len: usize,
}

impl Deduplicator {
    /// Creates a deduplicator with an empty cache.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            known: HashMap::new(),
            len: 0,
        }
    }

    /// Returns, for each record, whether it duplicates one in the ledger or one passed to this
    /// method before. If a new record then fails to be added, call [`Deduplicator::clear`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn find_duplicates(&mut self, records: &[NewRecord]) -> Result<Vec<bool>, Error> {
        if self.len > KNOWN_MAX {
            self.clear();
        }
        if self.known.is_empty() {
            self.client.read_barrier().await?;
        }
        let key = records.iter();
        let key = key.map(|record| (record.subject.clone(), record.kind.clone()));
        let unknown: BTreeSet<_> = key.filter(|key| !self.known.contains_key(key)).collect();
        let searches = unknown
            .iter()
            .map(|(subject, kind)| self.client.known_digests(subject, kind));
        let fetched = try_join_all(searches).await?;
        for (key, known_digests) in unknown.into_iter().zip(fetched) {
            self.len += known_digests.len() + 1;
            self.known.insert(key, known_digests);
        }
        let duplicates = records.iter().map(|record| {
            let digest = digest(&record.schema, self.client.ledger_fields(record));
            let key = (record.subject.clone(), record.kind.clone());
            let is_new = self.known.entry(key).or_default().insert(digest);
            self.len += usize::from(is_new);
            !is_new
        });
        Ok(duplicates.collect())
    }

    /// Clears the cache, so that the next check queries the ledger.
    pub fn clear(&mut self) {
        self.known.clear();
        self.len = 0;
    }
}

impl Client {
    /// Read barrier: makes everything recorded before this call visible to this client's later
    /// searches, which then skip lagging nodes. Appends an entry and waits until it is sealed.
    async fn read_barrier(&self) -> Result<(), Error> {
        let options = GetOptions {
            wait_for: Some(WaitFor::Sealed),
            ..GetOptions::default()
        };
        let sentinel = Fingerprint(sha3_256(b"candor.catch-up"));
        self.look_up(sentinel, None, options).await.map(drop)
    }

    /// Returns the digests of a subject's records of one kind.
    async fn known_digests(
        &self,
        subject: &Subject,
        kind: &str,
    ) -> Result<HashSet<[u8; 32]>, Error> {
        let mut search = Search {
            kind: Some(kind.to_owned()),
            ..Search::default()
        };
        match subject {
            Subject::Decision(id) => search.decision = Some(id.clone()),
            Subject::Model(model) => {
                search.model = Some(model.name.clone());
                search.model_version = Some(model.version.clone());
            }
            _ => return Ok(HashSet::new()),
        }
        let (mut page, mut known_digests) = (self.find_records(&search).await?, HashSet::new());
        loop {
            for fetched in page.entries {
                match fetched.entry.body {
                    Body::RecordAdd(record) if fetched.entry.subject == *subject => {
                        known_digests.insert(digest(&record.schema, record.record));
                    }
                    _ => {}
                }
            }
            match &page.next {
                Some(next) => page = self.find_more(next).await?,
                None => return Ok(known_digests),
            }
        }
    }
}

fn digest(schema: &str, record: Object) -> [u8; 32] {
    let text = Value::Object(record).to_text();
    sha3_256(format!("{schema}\n{text}").as_bytes())
}
