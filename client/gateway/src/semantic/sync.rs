//! Keeps a route's index and mode in step with the ledger: loads the prompts that other gateways
//! stored, and drops those that expired, were erased, or gave a wrong hit.
//!
//! Each kind of record has a loop of its own and each prompt a task, so that one that fails holds
//! up no other. Prompts are loaded, and matches served, only while the other loops succeed.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use candor_client::internal::ErrorExt as _;
use candor_client::{Client, ErasureGuard, Error, ErrorCode, Fault, Poller, Search};
use candor_ledger::canonical::Object;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;
use candor_ledger::rules::erasure_request;
use candor_ledger::time::Micros;
use candor_runtime::{Backoff, now};
use tokio::sync::{Mutex, Semaphore};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::freshness::Heartbeat;
use super::index::IndexRow;
use super::matcher::Matcher;
use super::records::{BLOCK, CHECK, PROMPT, fingerprint, text, time};

/// The longest time between two comparisons of all rows with the erasures. A new erasure causes one
/// at once, but a call that was in flight then can add its row afterwards.
const SWEEP_INTERVAL: Duration = Duration::from_mins(1);

/// The age up to which a block of checks still decides the mode of a gateway that starts.
const BLOCK_AGE_MAX: Duration = Duration::from_hours(7 * 24);

/// The number of contents that are read at once.
const CONCURRENT_READS: usize = 32;

/// The pauses between reads of one prompt. They get long, because a read that fails spends the
/// retry budget of the client that also records the calls.
const READ_BACKOFF: Backoff = Backoff::new(Duration::from_secs(2), Duration::from_mins(10));

/// The interval at which the loading of prompts checks whether it may go on.
const RESUME_INTERVAL: Duration = Duration::from_millis(50);

/// The records of one kind, from a position on.
struct Feed {
    search: Search,
    age_max: Duration,
    /// The newest entry that was processed.
    last_processed: Option<Seq>,
    poller: Poller,
}

struct Synchronizer {
    matcher: Arc<Matcher>,
    client: Client,
    /// The name of this gateway's journal.
    source: String,
    started: Micros,
    /// The erasures as of the last sweep. It is locked while rows are compared with it, so that a
    /// row that is loaded meets every erasure either before it is inserted or in a sweep.
    erasures: Mutex<ErasureGuard>,
    reads: Semaphore,
    /// The number of prompts that the index waits for before it counts as loaded.
    initial_loads_pending: AtomicUsize,
}

/// Follows the ledger for ever.
pub(crate) async fn follow(matcher: Arc<Matcher>, client: Client, source: String) {
    let sync = Arc::new(Synchronizer {
        erasures: Mutex::new(ErasureGuard::new(client.clone())),
        reads: Semaphore::new(CONCURRENT_READS),
        // The initial count stands for the first search.
        initial_loads_pending: AtomicUsize::new(1),
        started: now(),
        matcher,
        client,
        source,
    });

    tokio::join!(
        sync.follow_erasures(),
        sync.follow_blocks(),
        sync.follow_checks(),
        sync.follow_prompts(),
    );
}

impl Synchronizer {
    async fn follow_erasures(&self) {
        let ttl = self.matcher.ttl;
        let mut feed = Feed::new(erasure_request::KIND, None, ttl);
        let mut swept_at = Instant::now();

        loop {
            self.matcher.index_mut().remove_expired(now(), ago(ttl));
            let mut round = feed.read(&self.client).await;
            let is_due = feed.last_processed.is_some() && swept_at.elapsed() >= SWEEP_INTERVAL;
            if round.as_ref().is_ok_and(|new| is_due || !new.is_empty()) {
                round = self.sweep().await.and(round);
                swept_at = Instant::now();
            }
            feed.end_round_and_wait(round, &self.matcher.freshness.erasures)
                .await;
        }
    }

    async fn follow_blocks(&self) {
        let mut feed = Feed::new(BLOCK, Some(self.matcher.decision()), BLOCK_AGE_MAX);
        loop {
            let round = feed.read(&self.client).await;
            self.adopt_mode(round.as_deref().unwrap_or_default());
            feed.end_round_and_wait(round, &self.matcher.freshness.blocks)
                .await;
        }
    }

    async fn follow_checks(&self) {
        let mut feed = Feed::new(CHECK, None, self.matcher.ttl);
        loop {
            let round = feed.read(&self.client).await;
            for (_, fields) in self.foreign_records(round.as_deref().unwrap_or_default()) {
                self.apply_check(fields);
            }
            feed.end_round_and_wait(round, &self.matcher.freshness.checks)
                .await;
        }
    }

    async fn follow_prompts(self: &Arc<Self>) {
        let mut feed = Feed::new(PROMPT, None, self.matcher.ttl);
        let mut loads = JoinSet::new();
        let mut is_first = true;
        let encoder = self.matcher.settings.encoder();

        loop {
            while !self.matcher.freshness.is_current() {
                sleep(RESUME_INTERVAL).await;
            }

            let round = feed.read(&self.client).await;
            for (entry, fields) in self.foreign_records(round.as_deref().unwrap_or_default()) {
                if text(fields, "semantic_encoder") == Some(&encoder) {
                    if is_first {
                        self.initial_loads_pending.fetch_add(1, Ordering::Relaxed);
                    }
                    loads.spawn(Arc::clone(self).load(entry.clone(), fields.clone(), is_first));
                }
            }

            if round.is_ok() {
                self.stop_awaiting(&mut is_first);
            }
            while loads.try_join_next().is_some() {}

            // New prompts only add matches, so serving does not depend on them.
            feed.end_round_and_wait(round, &Heartbeat::default()).await;
        }
    }

    /// Returns this route's records, except those that this process wrote.
    fn foreign_records<'e>(
        &self,
        entries: &'e [Entry],
    ) -> impl Iterator<Item = (&'e Entry, &'e Object)> {
        let records = entries.iter().filter_map(|entry| match &entry.body {
            Body::RecordAdd(add) => Some((entry, &add.record)),
            _ => None,
        });
        records.filter(|(_, fields)| {
            let is_own = text(fields, "source") == Some(&self.source)
                && time(fields, "occurred").is_some_and(|occurred| occurred >= self.started);
            text(fields, "workflow") == Some(&self.matcher.route) && !is_own
        })
    }

    /// Adds a prompt to the index. It retries until the prompt has expired.
    /// With `is_awaited`, it counts in `initial_loads_pending`.
    async fn load(self: Arc<Self>, entry: Entry, fields: Object, mut is_awaited: bool) {
        let mut backoff = READ_BACKOFF;
        // Boxing the read keeps a task small while it waits for a permit.
        while let Err(error) = self
            .with_read_permit(|| Box::pin(self.try_load(&entry, &fields)))
            .await
        {
            let seq = entry.seq.0;
            tracing::warn!(problem = %error, seq, "failed to load a semantic prompt");
            if !is_outage(&error) {
                self.stop_awaiting(&mut is_awaited);
            }
            sleep(backoff.next_delay()).await;
        }
        self.stop_awaiting(&mut is_awaited);
    }

    async fn with_read_permit<F: Future>(&self, read: impl FnOnce() -> F) -> F::Output {
        let _permit = self.reads.acquire().await;
        read().await
    }

    /// Succeeds also if the prompt is not needed, was erased, or is refused to this gateway.
    async fn try_load(&self, entry: &Entry, fields: &Object) -> Result<(), Error> {
        let is_expired = time(fields, "expires").is_none_or(|expires| expires <= now());
        if !self.matcher.has_room() || is_expired {
            return Ok(());
        }

        let row = match self.client.read_content(entry.seq, PROMPT).await {
            Ok(content) => IndexRow::from_record(entry, fields, &content.value),
            Err(error)
                if error.fault() == Fault::Caller
                    && error.error_code() != Some(ErrorCode::RateLimit) =>
            {
                None
            }
            Err(error) => return Err(error),
        };

        let mut erasures = self.erasures.lock().await;
        if let Some(row) = row
            && erasures.erased_roles(&row.owner).await?.is_none()
            && self.matcher.has_room()
        {
            self.matcher.index_mut().insert(Arc::new(row));
        }
        Ok(())
    }

    /// Counts an initial load as finished, at most once. The last one marks the index as loaded.
    fn stop_awaiting(&self, is_awaited: &mut bool) {
        if !*is_awaited {
            return;
        }

        *is_awaited = false;
        if self.initial_loads_pending.fetch_sub(1, Ordering::AcqRel) == 1 {
            self.matcher.is_loaded.store(true, Ordering::Relaxed);
        }
    }

    /// Drops the row of a wrong hit. The gateway that found it may lack the right to revoke.
    fn apply_check(&self, fields: &Object) {
        let is_wrong_hit = text(fields, "verdict") == Some("differs")
            && text(fields, "semantic_result") == Some("served");
        if is_wrong_hit
            && let Some(scope) = fingerprint(fields, "semantic_scope")
            && let Some(response) = fingerprint(fields, "fingerprint")
            && let Some(until) = time(fields, "occurred")
        {
            self.matcher.index_mut().remove(scope, response, until);
        }
    }

    /// Takes over the result of the newest block, so that all gateways of a route agree.
    fn adopt_mode(&self, entries: &[Entry]) {
        let rule = self.matcher.settings_digest();
        let newest = entries.iter().find(|entry| match &entry.body {
            Body::RecordAdd(add) => text(&add.record, "semantic_rule") == Some(&rule),
            _ => false,
        });

        // If this process wrote the newest block, its gate already has the result.
        if let Some(newest) = newest
            && let Some((_, fields)) = self.foreign_records(std::slice::from_ref(newest)).next()
        {
            self.matcher.gate().is_open = text(fields, "verdict") == Some("within_budget");
        }
    }

    /// Drops the rows that an erasure covers.
    async fn sweep(&self) -> Result<(), Error> {
        let mut refreshed = ErasureGuard::new(self.client.clone());
        refreshed.refresh(ago(self.matcher.ttl)).await?;

        let mut erasures = self.erasures.lock().await;
        *erasures = refreshed;

        let rows = self.matcher.index().rows();
        for row in rows {
            // Only the search for a legal hold can fail, and the ledger keeps what one protects.
            if !matches!(erasures.erased_roles(&row.owner).await, Ok(None)) {
                self.matcher
                    .index_mut()
                    .remove(row.scope, row.fingerprint, row.occurred);
            }
        }
        Ok(())
    }
}

/// Checks whether a read failed for a reason that passes, and not because the record is damaged.
fn is_outage(error: &Error) -> bool {
    const DAMAGE_CODES: [ErrorCode; 2] = [ErrorCode::ArchiveDamaged, ErrorCode::StorageDamaged];

    if matches!(error, Error::Unproven { .. }) {
        return false;
    }

    let is_damage = match error.last_failure() {
        // The client retries on damage too.
        Some(failure) => DAMAGE_CODES.iter().any(|code| failure.involves(*code)),
        None => error
            .error_code()
            .is_some_and(|code| DAMAGE_CODES.contains(&code)),
    };
    !is_damage
}

impl Feed {
    fn new(kind: &str, decision: Option<String>, age_max: Duration) -> Self {
        let kind = Some(kind.to_owned());
        let search = Search {
            decision,
            kind,
            ..Search::default()
        };
        Self {
            search,
            age_max,
            last_processed: None,
            poller: Poller::default(),
        }
    }

    /// Returns the unseen entries, newest first.
    async fn read(&self, client: &Client) -> Result<Vec<Entry>, Error> {
        let since = ago(self.age_max);
        client
            .find_newer(&self.search, self.last_processed, since)
            .await
    }

    /// Notes the entries that a round has processed, or its failure, and waits for the next.
    async fn end_round_and_wait(
        &mut self,
        round: Result<Vec<Entry>, Error>,
        heartbeat: &Heartbeat,
    ) {
        heartbeat.record_round(round.is_ok());
        if let Ok(entries) = &round
            && let Some(newest) = entries.first()
        {
            self.last_processed = Some(newest.seq);
        }

        let kind = self.search.kind.as_deref();
        let report = |error: Error| {
            tracing::warn!(problem = %error, kind, "failed to update the semantic index");
        };
        self.poller.wait(round.map(drop), report).await;
    }
}

fn ago(time: Duration) -> Micros {
    let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    Micros(now().0.saturating_sub(micros))
}
