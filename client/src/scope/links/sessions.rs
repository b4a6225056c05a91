//! Recovers the IDs of sessions, of which entries may have only keyed digests.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::time::Micros;
use candor_proto::ErrorCode;
use candor_records::record::action::Observer;
use candor_records::record::names;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::turn::KEY_PREFIX;
use candor_records::record::view::Record;
use candor_records::transcript::role;

use crate::client::Client;
use crate::error::Error;
use crate::record::batch_read::{Access, Wanted};
use crate::record::search::NextPage;
use crate::request::record::Search;

/// The newest outcomes that every verb compares with a session's digest. It compares all reviews,
/// which are far fewer, since one of them may be a stop.
const QUICK_SCAN_LEN: usize = 1_000;

/// Most chats are newer than the first few of those.
const FIRST_PAGE_SIZE: u32 = 16;

/// The time by which a stray may precede its chat, which can wait in a journal.
const EARLY_MICROS: u64 = 86_400_000_000;

/// How hard to look for the IDs of sessions.
///
/// An ID such as `chat-17` may be personal, so a call has only its digest, and perhaps the ID as
/// erasable content. Where that content is gone, the link still holds in the other direction: the ID
/// of each review and outcome since the chat can be digested and compared.
#[derive(Clone, Copy)]
pub(crate) struct Sessions<'s> {
    /// The ID that the caller has typed, which may be that of the session.
    pub(crate) typed: &'s str,
    /// Whether stored IDs may be read, which the ledger records.
    pub(crate) may_read: bool,
    /// Whether they are read in any case, because they also lead to decisions.
    pub(crate) reads_all: bool,
    /// Whether to go on beyond the newest outcomes.
    pub(crate) is_thorough: bool,
}

/// A comparison of the IDs of reviews and outcomes with the digests of sessions.
struct Scan {
    /// The digests whose ID is not known yet.
    keys: BTreeSet<String>,
    ids: BTreeSet<String>,
    since: Micros,
    /// The searches that have further pages, each with its kind.
    pending: Vec<(RecordKind, NextPage)>,
}

impl Sessions<'_> {
    /// Returns the IDs of the calls' sessions: at least those that a review or an outcome has.
    pub(crate) async fn ids(
        self,
        client: &Client,
        calls: &[Entry],
    ) -> Result<BTreeSet<String>, Error> {
        let mut scan = Scan::new(calls);
        scan.compare(client, self.typed);
        if self.reads_all {
            scan.read_stored(client, calls).await?;
        }

        scan.advance(client, QUICK_SCAN_LEN).await?;
        if self.is_thorough && !scan.is_finished() {
            if self.may_read && !self.reads_all {
                scan.read_stored(client, calls).await?;
            }
            scan.advance(client, usize::MAX).await?;
        }
        Ok(scan.ids)
    }
}

impl Scan {
    fn new(calls: &[Entry]) -> Self {
        let search = |kind: RecordKind| Search {
            kind: Some(kind.to_string()),
            ..Search::default()
        };
        let first_page = |kind| {
            (
                kind,
                NextPage::new([search(kind)]).with_page_size(FIRST_PAGE_SIZE),
            )
        };
        let mut scan = Self {
            keys: BTreeSet::new(),
            ids: BTreeSet::new(),
            since: Micros::MAX,
            pending: [RecordKind::Review, RecordKind::Outcome]
                .map(first_page)
                .into(),
        };

        for call in calls.iter().filter_map(Record::of) {
            let observer = Observer::from_fields(&call.body.record);
            match observer.and(call.get(field::CONVERSATION)) {
                Some(key) if key.starts_with(KEY_PREFIX) => {
                    scan.keys.insert(key.to_owned());
                    let earliest = call.entry.time.0.saturating_sub(EARLY_MICROS);
                    scan.since = scan.since.min(Micros(earliest));
                }
                Some(id) => drop(scan.ids.insert(id.to_owned())),
                None => {}
            }
        }
        scan
    }

    fn is_finished(&self) -> bool {
        self.keys.is_empty() || self.pending.is_empty()
    }

    fn compare(&mut self, client: &Client, id: &str) {
        for key in client.session_keys(id) {
            if self.keys.remove(&key) {
                self.ids.insert(id.to_owned());
            }
        }
    }

    async fn read_stored(&mut self, client: &Client, calls: &[Entry]) -> Result<(), Error> {
        for (key, id) in client.session_ids(calls).await? {
            self.keys.remove(&key);
            self.ids.insert(id);
        }
        Ok(())
    }

    /// Compares the further reviews, and about `len` further outcomes.
    async fn advance(&mut self, client: &Client, len: usize) -> Result<(), Error> {
        for (kind, first) in std::mem::take(&mut self.pending) {
            let mut next = Some(first);
            let mut count = 0;
            while (count < len || kind == RecordKind::Review)
                && !self.keys.is_empty()
                && let Some(cursor) = next.take()
            {
                let page = client.find_more(&cursor).await?;
                for item in &page.entries {
                    if let Subject::Decision(id) = &item.entry.subject {
                        self.compare(client, &names::display(id));
                    }
                }

                count += page.entries.len();
                let oldest = page.entries.last();
                if oldest.is_none_or(|item| item.entry.time >= self.since) {
                    next = page.next;
                }
            }
            self.pending.extend(next.map(|next| (kind, next)));
        }
        Ok(())
    }
}

impl Client {
    /// Returns the ID for each `conversation` of these calls, as far as it can be read. The ledger
    /// records the read.
    pub(crate) async fn session_ids(
        &self,
        calls: &[Entry],
    ) -> Result<BTreeMap<String, String>, Error> {
        let mut ids = BTreeMap::new();
        let mut stored = BTreeMap::new();
        for call in calls.iter().filter_map(Record::of) {
            match call.get(field::CONVERSATION) {
                Some(key) if call.body.content.contains_key(role::SESSION) => {
                    stored.insert(key, call.entry);
                }
                Some(id) if !id.starts_with(KEY_PREFIX) => {
                    ids.insert(id.to_owned(), id.to_owned());
                }
                _ => {}
            }
        }

        let wanted = stored
            .values()
            .map(|call| Wanted::of(call, [role::SESSION]));
        let mut reader = self.content_reader();
        match reader
            .prefetch(Access::Search, &wanted.collect::<Vec<_>>())
            .await
        {
            Err(error) if error.error_code() == Some(ErrorCode::PermissionDenied) => {
                return Ok(ids);
            }
            fetched => fetched?,
        }

        for (key, call) in stored {
            let content = reader.read(call.seq, role::SESSION).await;
            match content.and_then(|stored| stored.whole()) {
                Ok(id) => {
                    ids.insert(
                        key.to_owned(),
                        String::from_utf8_lossy(&id.value).into_owned(),
                    );
                }
                Err(error) if error.is_erased() || matches!(error, Error::NotOpened { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(ids)
    }
}
