//! Copies one checkpoint a day to a directory or bucket, with a token from each authority.
//!
//! Files are only created, never replaced. The checkpoint comes first, so a crash leaves at worst a
//! checkpoint without its tokens, which the next step adds. A checkpoint from the future is
//! refused: its file would take the place of that day's true anchor for good.

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use candor_audit::anchors::{CHECKPOINT_EXTENSION, Day, TOKEN_EXTENSION};
use candor_client::{Client, VerifiedCheckpoint};
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::head::Head;
use candor_ledger::note::Note;
use candor_ledger::time::Micros;
use candor_storage::Storage;

use super::authority::AuthorityClient;
use super::backup::Backup;
use super::metrics::Metrics;
use super::task::{Task, join_problems, refuse_drill};
use crate::clock::{TimeAhead, now, require_past};

/// The time from the start of a day until the next day's first checkpoint is overdue.
const NEXT_DUE_MS: u64 = 25 * 3_600_000;

pub(super) struct DailyTask {
    client: Client,
    storage: Storage,
    authorities: Vec<AuthorityClient>,
    backup: Option<Backup>,
    metrics: Metrics,
    /// The last day whose files are all written.
    finished: Option<Day>,
}

impl DailyTask {
    pub(super) fn new(
        client: Client,
        location: &str,
        authorities: Vec<AuthorityClient>,
        backup: Option<Backup>,
        metrics: Metrics,
    ) -> anyhow::Result<Self> {
        Ok(Self {
            storage: Storage::open_locked(location)?,
            finished: None,
            client,
            authorities,
            backup,
            metrics,
        })
    }

    /// Writes those of the day's files that are missing.
    async fn write_missing_files(
        &mut self,
        day: Day,
        newest: &VerifiedCheckpoint,
    ) -> anyhow::Result<()> {
        let (note, sealed) = self.write_checkpoint(day, newest).await?;
        self.metrics.set_anchored_day(day.start());

        let mut problems = Vec::new();
        for authority in &self.authorities {
            if let Err(error) = self.write_token(day, &note, sealed, authority).await {
                problems.push(format!("{error:#}"));
            }
        }
        join_problems(&problems)?;

        self.finished = Some(day);
        Ok(())
    }

    /// Fails if an authority contradicts the checkpoint's time and none confirms it. Authorities
    /// that are down do not hold back the anchor.
    async fn confirm_time(&self, note: &[u8], sealed: Micros) -> anyhow::Result<()> {
        let mut verdict = Ok(());
        for authority in &self.authorities {
            match authority.stamp(note, sealed).await {
                Ok(_) => return Ok(()),
                Err(error) if error.is::<TimeAhead>() => verdict = Err(error),
                Err(_) => {}
            }
        }
        verdict
    }

    /// Writes the day's checkpoint unless there is one. Returns the stored bytes and their time.
    async fn write_checkpoint(
        &self,
        day: Day,
        newest: &VerifiedCheckpoint,
    ) -> anyhow::Result<(Bytes, Micros)> {
        let name = format!("{day}.{CHECKPOINT_EXTENSION}");
        let note = Bytes::from(newest.note().encode());
        let path = self.storage.describe(&name);

        // Read first: a store that ignores the condition of `create` would add a second version.
        let existing = self.storage.read(&name).await?;
        if existing.is_none() {
            self.confirm_time(&note, newest.sealed()).await?;
        }

        let stored = match existing {
            Some(stored) => stored,
            None if self.storage.create(&name, note.clone()).await? => {
                tracing::info!("wrote {path}: {} entries", newest.size());
                return Ok((note, newest.sealed()));
            }
            // Another process created the file since the read above.
            None => self.storage.read(&name).await?.unwrap_or_default(),
        };

        let invalid = || format!("{path} exists, but is not a checkpoint");
        let text = Note::parse(&stored).with_context(invalid)?.text;
        let checkpoint = Checkpoint::parse(&text).with_context(invalid)?;
        ensure!(
            Day::of(checkpoint.sealed) == day,
            "{path} exists, but was sealed on another day"
        );

        let newest = Head::of(newest.checkpoint());
        let anchored = Head::of(&checkpoint);
        self.client
            .link_trees(&newest, &anchored)
            .await
            .with_context(|| format!("cannot prove that the ledger is consistent with {path}"))?;
        Ok((stored, checkpoint.sealed))
    }

    /// Writes this authority's token for the day, unless there is one.
    async fn write_token(
        &self,
        day: Day,
        note: &[u8],
        sealed: Micros,
        authority: &AuthorityClient,
    ) -> anyhow::Result<()> {
        let name = format!("{day}.{}.{TOKEN_EXTENSION}", authority.name);
        if self.storage.read(&name).await?.is_none() {
            let token = authority.stamp(note, sealed).await?;
            self.storage.create(&name, token.into()).await?;
        }
        Ok(())
    }
}

impl Task for DailyTask {
    const NAME: &str = "daily";

    async fn step(&mut self, force: bool) -> anyhow::Result<()> {
        let checkpoint = Self::checkpoint(&self.client, force).await?;
        let sealed = checkpoint.sealed();
        require_past(sealed)?;

        let day = Day::of(sealed);
        if self.finished != Some(day) {
            refuse_drill(&self.client, &checkpoint).await?;
            if let Some(backup) = &self.backup {
                backup.wait_for(checkpoint.size()).await?;
            }
            self.write_missing_files(day, &checkpoint).await?;
        }

        let now = now();
        ensure!(
            now < day.start().plus_millis(NEXT_DUE_MS),
            "today has no anchor, because the newest checkpoint was sealed at {sealed} and this \
             machine's clock says {now}: check that clock, and that the cluster is sealing"
        );
        Ok(())
    }
}
