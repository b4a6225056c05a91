//! Keeps a route's index and mode in step with the ledger: loads the prompts that other gateways
//! stored, and drops those that expired, were erased, or gave a wrong hit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use candor_client::{Client, ErasureGuard, Error, Fault, Search};
use candor_ledger::canonical::Object;
use candor_ledger::entry::{Body, Entry};
use candor_ledger::ids::Seq;
use candor_ledger::rules::erasure_request;
use candor_ledger::time::Micros;
use tokio::task::JoinSet;

use super::index::Row;
use super::matcher::Matcher;
use super::records::{BLOCK, CHECK, PROMPT, fingerprint, text, time};
use crate::clock::now;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The longest time between two comparisons of all rows with the erasures. A new erasure causes one
/// at once, but a call that was in flight then can add its row afterwards.
const SWEEP_INTERVAL: Duration = Duration::from_mins(1);

/// The age up to which a block of checks still decides the mode of a gateway that starts.
const BLOCK_AGE_MAX: Duration = Duration::from_hours(7 * 24);

/// The number of contents that are read at once.
const CONCURRENT_READS: usize = 32;

/// The records of one kind, from a position on.
struct Feed {
    search: Search,
    /// The newest entry that was processed.
    seen: Option<Seq>,
}

struct Follower {
    matcher: Arc<Matcher>,
    client: Client,
    /// The name of this gateway's journal.
    source: String,
    prompts: Feed,
    checks: Feed,
    blocks: Feed,
    erasures: Feed,
    swept_at: Instant,
    started: Micros,
}

/// Follows the ledger for ever.
pub(crate) async fn follow(matcher: Arc<Matcher>, client: Client, source: String) {
    let mut follower = Follower {
        prompts: Feed::new(PROMPT, None),
        checks: Feed::new(CHECK, None),
        blocks: Feed::new(BLOCK, Some(matcher.decision())),
        erasures: Feed::new(
            erasure_request::KIND,
            Some(erasure_request::DECISION.to_owned()),
        ),
        swept_at: Instant::now(),
        started: now(),
        matcher,
        client,
        source,
    };
    let mut is_failing = false;
    loop {
        let result = follower.poll().await;
        match &result {
            Ok(()) => follower.matcher.is_loaded.store(true, Ordering::Relaxed),
            Err(error) if !is_failing => {
                tracing::warn!(problem = %error, "failed to update the semantic index");
            }
            Err(_) => {}
        }
        is_failing = result.is_err();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl Follower {
    async fn poll(&mut self) -> Result<(), Error> {
        self.matcher.index_mut().remove_expired(now());
        let since = ago(self.matcher.ttl);
        let entries = self.prompts.read(&self.client, since).await?;
        self.load(&entries).await?;
        self.prompts.advance(&entries);

        let entries = self.checks.read(&self.client, since).await?;
        for (_, fields) in self.foreign(&entries) {
            self.apply_check(fields);
        }
        self.checks.advance(&entries);

        let entries = self.blocks.read(&self.client, ago(BLOCK_AGE_MAX)).await?;
        self.adopt_mode(&entries);
        self.blocks.advance(&entries);

        let entries = self.erasures.read(&self.client, since).await?;
        let may_be_stale =
            self.erasures.seen.is_some() && self.swept_at.elapsed() >= SWEEP_INTERVAL;
        if !entries.is_empty() || may_be_stale {
            self.drop_erased(since).await?;
            self.swept_at = Instant::now();
        }
        self.erasures.advance(&entries);
        Ok(())
    }

    /// Returns this route's records, except those that this process wrote.
    fn foreign<'e>(&self, entries: &'e [Entry]) -> impl Iterator<Item = (&'e Entry, &'e Object)> {
        let records = entries.iter().filter_map(|entry| match &entry.body {
            Body::RecordAdd(add) => Some((entry, &add.record)),
            _ => None,
        });
        records.filter(|(_, fields)| {
            let is_own = text(fields, "source") == Some(&self.source)
                && time(fields, "occurred") >= Some(self.started);
            text(fields, "workflow") == Some(&self.matcher.route) && !is_own
        })
    }

    /// Reads the prompts' contents, newest first, until the index is full.
    async fn load(&self, entries: &[Entry]) -> Result<(), Error> {
        let (settings, now) = (&self.matcher.settings, now());
        let encoder = settings.encoder();
        let usable = self.foreign(entries).filter(|(_, fields)| {
            text(fields, "semantic_encoder") == Some(&encoder)
                && time(fields, "expires") > Some(now)
        });
        let usable: Vec<_> = usable.collect();
        for batch in usable.chunks(CONCURRENT_READS) {
            let room = settings
                .max_prompts
                .saturating_sub(self.matcher.prompt_count());
            let mut reads = JoinSet::new();
            for &(entry, fields) in batch.iter().take(room) {
                reads.spawn(read_row(self.client.clone(), entry.clone(), fields.clone()));
            }
            for row in reads.join_all().await {
                if let Some(row) = row? {
                    self.matcher.index_mut().insert(Arc::new(row));
                }
            }
        }
        Ok(())
    }

    /// Drops the row of a wrong hit. The gateway that found it may lack the right to revoke.
    fn apply_check(&self, fields: &Object) -> Option<()> {
        let is_wrong_hit =
            text(fields, "verdict")? == "differs" && text(fields, "semantic_result")? == "served";
        let (scope, response) = (
            fingerprint(fields, "semantic_scope")?,
            fingerprint(fields, "fingerprint")?,
        );
        let until = time(fields, "occurred")?;
        is_wrong_hit.then(|| self.matcher.index_mut().remove(scope, response, until))
    }

    /// Takes over the result of the newest block, so that all gateways of a route agree.
    fn adopt_mode(&self, entries: &[Entry]) {
        let rule = self.matcher.rule();
        let is_same_rule = |entry: &&Entry| matches!(&entry.body, Body::RecordAdd(add) if text(&add.record, "semantic_rule") == Some(&rule));
        let newest = entries.iter().find(is_same_rule).map(std::slice::from_ref);
        if let Some((_, fields)) = self.foreign(newest.unwrap_or_default()).next() {
            self.matcher.gate().is_open = text(fields, "verdict") == Some("within_budget");
        }
    }

    async fn drop_erased(&self, since: Micros) -> Result<(), Error> {
        let mut guard = ErasureGuard::new(self.client.clone());
        guard.refresh(since).await?;
        let rows = self.matcher.index().rows();
        for row in rows {
            if guard.erased_roles(&row.owner).await?.is_some() {
                self.matcher
                    .index_mut()
                    .remove(row.scope, row.fingerprint, row.occurred);
            }
        }
        Ok(())
    }
}

/// Returns `None` if the prompt was erased, or cannot be read for another lasting reason.
async fn read_row(client: Client, entry: Entry, fields: Object) -> Result<Option<Row>, Error> {
    match client.read_content(entry.seq, PROMPT).await {
        Ok(content) => Ok(Row::from_record(&entry, &fields, &content.value)),
        Err(error) if error.fault() == Fault::Caller && error.code() != "RATE_LIMIT" => Ok(None),
        Err(error) => Err(error),
    }
}

impl Feed {
    fn new(kind: &str, decision: Option<String>) -> Self {
        let kind = Some(kind.to_owned());
        let search = Search {
            decision,
            kind,
            ..Search::default()
        };
        Self { search, seen: None }
    }

    /// Returns the unseen entries from `since` on, newest first.
    async fn read(&self, client: &Client, since: Micros) -> Result<Vec<Entry>, Error> {
        client.find_newer(&self.search, self.seen, since).await
    }

    fn advance(&mut self, entries: &[Entry]) {
        self.seen = entries.first().map(|entry| entry.seq).or(self.seen);
    }
}

fn ago(time: Duration) -> Micros {
    Micros(
        now()
            .0
            .saturating_sub(u64::try_from(time.as_micros()).unwrap_or(u64::MAX)),
    )
}
