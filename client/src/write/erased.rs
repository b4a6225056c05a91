//! Applies erasures to records that were waiting outside the ledger when they were requested.
//!
//! An erasure records a request, and then erases what the ledger has. A record that enters the
//! ledger before the request is therefore found by the erasure. For one that enters it later, the
//! guard sees the request either before the record is sent, or when it looks again afterwards.

use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;

use candor_ledger::entry::tenant::PERSONS_FIELD;
use candor_ledger::entry::{Body, Subject};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::RETENTION_REASON;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::record::action::Observer;
use candor_records::record::schema::{RecordKind, field};
use tokio::time::Instant;

use crate::client::Client;
use crate::erase::request::{
    ErasureRequest, decision_target, decision_targets, person_targets, unnamed_targets,
    with_streamed_forms,
};
use crate::error::Error;
use crate::record::conceal::normalize_subject;
use crate::record::person::stated_persons;
use crate::request::record::{KEY_ROLE, NewRecord, Search};

/// The shortest time between two searches for new requests.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

/// The same for a token that may not search. The nodes record each denial.
const DENIED_INTERVAL: Duration = Duration::from_mins(10);

/// The size of the first page of a search, which usually finds nothing new.
const FIRST_PAGE_SIZE: u32 = 2;

/// The limit of watched records, which accumulate only while nothing is sealed.
const WATCHED_MAX: usize = 100_000;

/// Keeps a program that queues records from adding contents that were erased in the meantime.
///
/// Call [`refresh`](Self::refresh) and [`redact`](Self::redact) before sending records,
/// [`watch`](Self::watch) for each that was added, and [`settle`](Self::settle) from time to time.
pub struct ErasureGuard {
    client: Client,
    /// The requests by target. One about a person is also listed under each of their decisions.
    requests: HashMap<String, Vec<ErasureRequest>>,
    /// All requests from this time on are known.
    horizon: Micros,
    newest: Option<Seq>,
    newest_time: Option<Micros>,
    /// All requests among this many entries are known.
    covered: TreeSize,
    next_refresh: Instant,
    is_denied: bool,
    added: VecDeque<(WaitingRecord, Seq)>,
}

/// The parts of a queued record that decide whether an erasure covers it.
#[derive(Clone, Debug)]
pub struct WaitingRecord {
    subject: Subject,
    /// The subject that its writer gave it, if it is stored under another.
    typed: Option<Subject>,
    /// The ID or the key of the session, if a gateway has seen one.
    session: Option<String>,
    persons: Vec<String>,
    since: Micros,
}

impl WaitingRecord {
    /// Describes a record whose data has existed since the given time. Erasures that were requested
    /// before that time do not cover it.
    pub fn new(record: &NewRecord, since: Micros) -> Self {
        // A record that was read from the ledger has its persons in two fields.
        let others = record
            .record
            .get(PERSONS_FIELD)
            .and_then(|value| value.as_array())
            .unwrap_or_default()
            .iter()
            .filter_map(|value| value.as_str());
        let persons = stated_persons(&record.record).into_iter().chain(others);

        let session =
            Observer::from_fields(&record.record).and(field::CONVERSATION.read(&record.record));

        Self {
            subject: normalize_subject(&record.subject),
            typed: None,
            session: session.map(str::to_owned),
            persons: persons.map(str::to_owned).collect(),
            since,
        }
    }

    /// Lets an erasure of the ID that the record was given cover it too.
    pub(super) fn typed_as(mut self, subject: &Subject) -> Self {
        self.typed = Some(normalize_subject(subject)).filter(|typed| *typed != self.subject);
        self
    }
}

impl ErasureGuard {
    /// Creates a guard that knows no requests yet.
    pub fn new(client: Client) -> Self {
        Self {
            client,
            requests: HashMap::new(),
            horizon: Micros(u64::MAX),
            newest: None,
            newest_time: None,
            covered: TreeSize(0),
            next_refresh: Instant::now(),
            is_denied: false,
            added: VecDeque::new(),
        }
    }

    /// Whether the client's token may not search the ledger, so that the guard has no effect.
    pub fn is_denied(&self) -> bool {
        self.is_denied
    }

    /// Loads the requests that were made from `since` on, unless it has just done so.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn refresh(&mut self, since: Micros) -> Result<(), Error> {
        let is_due = Instant::now() >= self.next_refresh;
        if !is_due && (self.is_denied || since >= self.horizon) {
            return Ok(());
        }

        self.is_denied = match self.load(since).await {
            Ok(()) => false,
            Err(error) if error.error_code() == Some(ErrorCode::PermissionDenied) => true,
            Err(error) => return Err(error),
        };

        let interval = if self.is_denied {
            DENIED_INTERVAL
        } else {
            REFRESH_INTERVAL
        };
        self.next_refresh = Instant::now() + interval;
        Ok(())
    }

    /// Returns the time of the newest request that it has loaded.
    pub(crate) fn newest_request(&self) -> Option<Micros> {
        self.newest_time
    }

    /// Whether anybody's erasure was requested, or a retention run has erased, from this time on.
    #[compiled_once]
    pub(crate) async fn has_erased_since(&mut self, time: Micros) -> Result<bool, Error> {
        self.refresh(time).await?;
        let mut requests = self.requests.values().flatten();
        if requests.any(|request| request.time >= time) {
            return Ok(true);
        }
        if self.is_denied {
            return Ok(false);
        }

        let removals = Search {
            kind: Some(RecordKind::Removal.to_string()),
            ..Search::default()
        };
        let newest = self.client.find_newest(vec![removals], 1).await?;
        Ok(newest.iter().flatten().any(|run| run.entry.time >= time))
    }

    /// Whether a retention rule has taken contents that its case got after a record began to wait.
    #[compiled_once]
    pub(crate) async fn is_past_retention(&self, record: &WaitingRecord) -> Result<bool, Error> {
        if self.is_denied {
            return Ok(false);
        }

        let trail = self.client.trail_or_empty(&record.subject).await?;
        let mut newer = HashSet::new();
        for event in &trail.entries {
            match &event.entry.body {
                Body::RecordAdd(add) if event.entry.time >= record.since => {
                    newer.extend(add.content.values().map(|content| content.digest));
                }
                Body::Erase(erase)
                    if erase.reason.starts_with(RETENTION_REASON)
                        && newer.contains(&erase.digest) =>
                {
                    return Ok(trail.hold().is_none());
                }
                _ => {}
            }
        }
        Ok(false)
    }

    /// Notes whom a record names. Call it for all records of a batch first, because a later one can
    /// name the person of an earlier one.
    pub fn note_persons(&mut self, record: &WaitingRecord) {
        self.covering(record);
    }

    /// Returns the roles of a record's contents that were erased: an empty list for all of them,
    /// and `None` if no request covers the record or a legal hold has blocked it.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn erased_roles(
        &mut self,
        record: &WaitingRecord,
    ) -> Result<Option<Vec<String>>, Error> {
        let covering = self.covering(record);
        if covering.is_empty() {
            return Ok(None);
        }

        let trail = self.client.trail_or_empty(&record.subject).await?;
        let session = record.session.as_deref();
        let mut requests = Vec::new();
        for request in covering {
            let awaits_hold =
                self.client
                    .awaits_hold(&record.subject, session, &record.persons, request.seq);
            if !request.is_blocked_in(&trail) && !awaits_hold.await? {
                requests.push(request);
            }
        }
        if requests.is_empty() {
            return Ok(None);
        }

        let is_total = |request: &ErasureRequest| {
            request.roles.is_empty() || request.roles.iter().any(|role| role == KEY_ROLE)
        };
        if requests.iter().any(is_total) {
            return Ok(Some(Vec::new()));
        }

        let roles = requests.into_iter().flat_map(|request| request.roles);
        Ok(Some(with_streamed_forms(&roles.collect::<Vec<_>>())))
    }

    /// Removes the contents with these roles from a record, or all if there are none. That includes
    /// the fields that the client's privacy policy would store as a content.
    pub fn redact(&self, record: &mut NewRecord, roles: &[String]) {
        *record = record.with_policy(&self.client.privacy);
        record
            .contents
            .retain(|content| !roles.is_empty() && !roles.contains(&content.role));
    }

    /// Notes that a record was added as the entry `seq`.
    pub fn watch(&mut self, record: WaitingRecord, seq: Seq) {
        if self.added.len() >= WATCHED_MAX {
            self.added.pop_front();
        }
        self.added.push_back((record, seq));
    }

    /// Erases the contents and cached outputs of the watched records that a request covers, and
    /// stops watching those that every later erasure will find.
    ///
    /// # Errors
    /// See [`Error`]. After `PERMISSION_DENIED`, the record in question is no longer watched.
    #[compiled_once]
    pub async fn settle(&mut self) -> Result<(), Error> {
        let Some(since) = self.added.iter().map(|(record, _)| record.since).min() else {
            return Ok(());
        };

        self.refresh(since).await?;
        if self.is_denied {
            self.added.clear();
        }

        let covered = self.covered;
        while let Some((record, seq)) = self.added.pop_front_if(|(_, seq)| seq.0 < covered.0) {
            for request in self.covering(&record) {
                let erased = self
                    .client
                    .erase_late_record(&record.subject, seq, &request);
                if let Err(error) = erased.await {
                    if error.error_code() != Some(ErrorCode::PermissionDenied) {
                        self.added.push_front((record, seq));
                    }
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Like [`settle`](Self::settle), but does not leave for later what a known request covers. A
    /// record can name the person of earlier ones, and its program may end right after it.
    ///
    /// # Errors
    /// See [`settle`](Self::settle).
    #[compiled_once]
    pub(crate) async fn settle_covered(&mut self) -> Result<(), Error> {
        let added = std::mem::take(&mut self.added);
        let is_covered = added
            .iter()
            .any(|(record, _)| !self.covering(record).is_empty());
        self.added = added;
        if !is_covered {
            return Ok(());
        }

        self.client.read_barrier().await?;
        self.next_refresh = Instant::now();
        self.settle().await
    }

    /// Returns the requests that cover a record.
    fn covering(&mut self, record: &WaitingRecord) -> Vec<ErasureRequest> {
        if self.requests.is_empty() {
            return Vec::new();
        }

        let state = self.client.inner.register.known();
        let pseudonyms: Vec<_> = record
            .persons
            .iter()
            .flat_map(|person| self.client.pseudonyms_under(&state.register, person))
            .collect();
        let persons = person_targets(pseudonyms);

        // A request about a person also covers those records of the decision that name nobody.
        let decision = decision_target(&record.subject);
        for person in &persons {
            for request in self.requests.get(person).cloned().unwrap_or_default() {
                if record.since <= request.time {
                    self.insert(decision.clone(), request);
                }
            }
        }

        let is_about_another = |request: &ErasureRequest| {
            request.is_about_a_person() && !persons.is_empty() && !persons.contains(&request.target)
        };
        let mut targets = decision_targets(&record.subject, &self.client);
        targets.extend(unnamed_targets(&record.subject, &self.client));
        let mut other_ids = Vec::from_iter(record.session.clone());
        if let Subject::Decision(id) = &record.subject {
            other_ids.extend(self.client.id_pseudonyms(id));
        }
        let others = other_ids.into_iter().map(Subject::Decision);
        for other in others.chain(record.typed.clone()) {
            targets.extend(decision_targets(&other, &self.client));
        }
        let requests = targets
            .iter()
            .filter_map(|target| self.requests.get(target));
        requests
            .flatten()
            .filter(|request| record.since <= request.time && !is_about_another(request))
            .cloned()
            .collect()
    }

    fn insert(&mut self, target: String, request: ErasureRequest) {
        let known = self.requests.entry(target).or_default();
        let is_same = |other: &ErasureRequest| {
            other.target == request.target
                && other.roles == request.roles
                && other.time == request.time
        };
        if !known.iter().any(is_same) {
            known.push(request);
        }
    }

    async fn load(&mut self, since: Micros) -> Result<(), Error> {
        // To move the horizon back, the search has to read past the requests that are known.
        let stop_at = if since >= self.horizon {
            self.newest
        } else {
            None
        };
        let horizon = since.min(self.horizon);

        let first = ErasureRequest::search().with_page_size(FIRST_PAGE_SIZE);
        let mut page = self.client.find_more(&first).await?;
        let covered = page.checkpoint.as_ref().map(|checkpoint| checkpoint.size());
        let newest = page.entries.first().map(|item| item.entry.seq);

        let mut has_new_persons = false;
        let mut newest_time = self.newest_time;
        'pages: loop {
            for item in &page.entries {
                if stop_at.is_some_and(|seq| item.seq() <= seq) || item.entry.time < horizon {
                    break 'pages;
                }
                if let Some(request) = ErasureRequest::from_entry(&item.entry) {
                    has_new_persons |= request.is_about_a_person();
                    newest_time = newest_time.max(Some(request.time));
                    self.add_request(request).await?;
                }
            }
            let Some(next) = &page.next else { break };
            page = self.client.find_more(next).await?;
        }

        // The register says how to spell the persons that wait.
        if has_new_persons {
            self.client.inner.fetch_register(None).await?;
        }

        self.horizon = horizon;
        self.newest_time = newest_time;
        self.newest = newest.max(self.newest);
        self.covered = covered.unwrap_or(self.covered);
        Ok(())
    }

    /// Stores a request. Erasing a person also erases those records of their decisions that name
    /// nobody.
    async fn add_request(&mut self, request: ErasureRequest) -> Result<(), Error> {
        for case in request.cases_of_person(&self.client).await? {
            self.insert(decision_target(&case), request.clone());
        }
        self.insert(request.target.clone(), request);
        Ok(())
    }
}
