//! Copies one checkpoint a day to a directory or bucket, with a token from each authority.
//!
//! Files are only created, never replaced. The checkpoint comes first, so a crash leaves at worst a
//! checkpoint without its tokens, which the next step adds.

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use candor_audit::anchors::{CHECKPOINT_EXTENSION, Day, TOKEN_EXTENSION};
use candor_client::{Client, VerifiedCheckpoint};
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::head::Head;
use candor_ledger::note::Note;
use candor_storage::Storage;

use super::authority::Authority;
use super::metrics::Metrics;
use super::task::{Task, join_problems};

pub(super) struct Daily {
    client: Client,
    storage: Storage,
    authorities: Vec<Authority>,
    metrics: Metrics,
    /// The last day whose files are all written.
    finished: Option<Day>,
}

impl Daily {
    pub(super) fn new(
        client: Client,
        location: &str,
        authorities: Vec<Authority>,
        metrics: Metrics,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            storage: Storage::open_locked(location)?,
            finished: None,
            client,
            authorities,
            metrics,
        })
    }

    /// Writes the day's checkpoint unless there is one, and returns the stored bytes.
    async fn anchor(&self, day: Day, newest: &VerifiedCheckpoint) -> anyhow::Result<Bytes> {
        let name = format!("{day}.{CHECKPOINT_EXTENSION}");
        let (note, place) = (
            Bytes::from(newest.note().encode()),
            self.storage.describe(&name),
        );
        // Read first: a store that ignores the condition of `create` would add a second version.
        let stored = match self.storage.read(&name).await? {
            Some(stored) => stored,
            None if self.storage.create(&name, note.clone()).await? => {
                tracing::info!("wrote {place}: {} entries", newest.size());
                return Ok(note);
            }
            None => self.storage.read(&name).await?.unwrap_or_default(),
        };
        let invalid = || format!("{place} exists, but is not a checkpoint");
        let text = Note::parse(&stored).with_context(invalid)?.text;
        let checkpoint = Checkpoint::parse(&text).with_context(invalid)?;
        ensure!(
            Day::of(checkpoint.sealed) == day,
            "{place} exists, but was sealed on another day"
        );
        let (newest, anchored) = (Head::of(newest.checkpoint()), Head::of(&checkpoint));
        let linked = self.client.link_trees(&newest, &anchored).await;
        linked
            .with_context(|| format!("cannot prove that the ledger is consistent with {place}"))?;
        Ok(stored)
    }

    async fn stamp(&self, day: Day, note: &[u8], authority: &Authority) -> anyhow::Result<()> {
        let name = format!("{day}.{}.{TOKEN_EXTENSION}", authority.name);
        if self.storage.read(&name).await?.is_none() {
            let token = authority.stamp(note).await?;
            self.storage.create(&name, token.into()).await?;
        }
        Ok(())
    }
}

impl Task for Daily {
    const NAME: &str = "daily";

    async fn step(&mut self, _: bool) -> anyhow::Result<()> {
        let checkpoint = self.client.checkpoint(None).await?;
        let day = Day::of(checkpoint.sealed());
        if self.finished == Some(day) {
            return Ok(());
        }
        let note = self.anchor(day, &checkpoint).await?;
        self.metrics.anchored(day.start());
        let mut problems = Vec::new();
        for authority in &self.authorities {
            let outcome = self.stamp(day, &note, authority).await;
            problems.extend(outcome.err().map(|error| format!("{error:#}")));
        }
        join_problems(&problems)?;
        self.finished = Some(day);
        Ok(())
    }
}
