//! Records that are in the ledger already, for whoever may have sent them before.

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

/// Records that are remembered; after that, the ledger is asked again.
const KNOWN_MAX: usize = 500_000;

/// Tells records that are new from those that were recorded before.
///
/// Two records are the same when they agree in subject, kind, schema and members. Contents are encrypted, so they are
/// not compared: where they make a difference, a member has to say so, such as a digest under `source_id`.
pub struct Repeats {
    client: Client,
    /// Digests of all that is said about a subject in records of a kind.
    known: HashMap<(Subject, String), HashSet<[u8; 32]>>,
    len: usize,
}

impl Repeats {
    /// Knows nothing yet.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            known: HashMap::new(),
            len: 0,
        }
    }

    /// Says of each record whether it is a repeat: of one in the ledger, or of one that this was asked about before.
    /// Whatever could not be recorded after all has to be forgotten with [`Repeats::forget`].
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn find(&mut self, records: &[NewRecord]) -> Result<Vec<bool>, Error> {
        if self.len > KNOWN_MAX {
            self.forget();
        }
        if self.known.is_empty() {
            self.client.catch_up().await?;
        }
        let about = records.iter();
        let about = about.map(|record| (record.subject.clone(), record.kind.clone()));
        let unknown: BTreeSet<_> = about
            .filter(|about| !self.known.contains_key(about))
            .collect();
        let searches = unknown
            .iter()
            .map(|(subject, kind)| self.client.said(subject, kind));
        let found = try_join_all(searches).await?;
        for (about, said) in unknown.into_iter().zip(found) {
            self.len += said.len() + 1;
            self.known.insert(about, said);
        }
        let repeats = records.iter().map(|record| {
            let digest = digest(&record.schema, self.client.recorded_as(record));
            let about = (record.subject.clone(), record.kind.clone());
            let is_new = self.known.entry(about).or_default().insert(digest);
            self.len += usize::from(is_new);
            !is_new
        });
        Ok(repeats.collect())
    }

    /// Forgets everything: the next question goes to the ledger.
    pub fn forget(&mut self) {
        self.known.clear();
        self.len = 0;
    }
}

impl Client {
    /// Has what anybody recorded before this call be found by every later search of this client: nodes that do not
    /// know it yet are left for others. It leaves an entry, and waits until that is sealed.
    async fn catch_up(&self) -> Result<(), Error> {
        let options = GetOptions {
            wait_for: Some(WaitFor::Sealed),
            ..GetOptions::default()
        };
        let nothing = Fingerprint(sha3_256(b"candor.catch-up"));
        self.look_up(nothing, None, options).await.map(drop)
    }

    /// Digests of what records of one kind say about a subject.
    async fn said(&self, subject: &Subject, kind: &str) -> Result<HashSet<[u8; 32]>, Error> {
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
        let (mut page, mut said) = (self.find_records(&search).await?, HashSet::new());
        loop {
            for found in page.entries {
                match found.entry.body {
                    Body::RecordAdd(record) if found.entry.subject == *subject => {
                        said.insert(digest(&record.schema, record.record));
                    }
                    _ => {}
                }
            }
            match &page.next {
                Some(next) => page = self.find_more(next).await?,
                None => return Ok(said),
            }
        }
    }
}

fn digest(schema: &str, record: Object) -> [u8; 32] {
    let text = Value::Object(record).to_text();
    sha3_256(format!("{schema}\n{text}").as_bytes())
}
