//! Sends heads to witnesses, and stores their cosignatures in the ledger.
//!
//! Nothing is kept on disk. After a crash, the stored heads say how far each witness is, and a
//! witness that cosigned more than that states its size when it is asked.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use candor_client::{Client, VerifiedCheckpoint};
use candor_ledger::head::Head;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::note::{Note, NoteSignature};
use candor_ledger::signing::HeadKey;
use futures::future::join_all;
use tokio::time::Instant;

use super::backup::Backup;
use super::config;
use super::http::Http;
use super::metrics::Metrics;
use super::pause::Pause;
use super::task::retry_interval;
use super::task::{Task, join_problems, refuse_drill, time_remaining};
use super::witness::{Refusal, WitnessClient};
use crate::clock::require_past;
use crate::secrets::read_secret;

/// The stored heads that are read at the start.
const RESUME_RECORDS: usize = 64;

pub(super) struct HeadsTask {
    client: Client,
    key: HeadKey,
    idle_interval: Duration,
    backup: Option<Backup>,
    metrics: Metrics,
    /// Each witness, with the size of its newest cosignature in the ledger.
    witnesses: Vec<(WitnessClient, TreeSize)>,
    /// `None` until the stored heads were read.
    progress: Option<Progress>,
    /// The number of entries that an export needs covered, even if they are routine.
    pub(super) wanted: TreeSize,
}

#[derive(Clone, Copy)]
struct Progress {
    /// The size that every witness should have cosigned.
    target: TreeSize,
    /// The time at which an idle ledger gets a new target.
    due: Instant,
    /// The size up to which the ledger is known to be idle after `target`.
    idle_until: TreeSize,
}

pub(super) fn read_key(path: &Path) -> anyhow::Result<HeadKey> {
    HeadKey::parse_secret_text(&read_secret(path)?).with_context(|| {
        let path = path.display();
        format!("`{path}` is not a head key: make one with `candor ops anchor keygen`")
    })
}

impl HeadsTask {
    pub(super) fn new(
        client: Client,
        config: &config::Heads,
        http: &Http,
        backup: Option<Backup>,
        metrics: Metrics,
    ) -> anyhow::Result<Self> {
        let key = read_key(&config.key)?;
        let name = key.verifier_key().name().to_owned();
        let origin = client.origin();
        ensure!(
            name == origin,
            "the head key `{}` is for the log `{name}`, but the ledger is `{origin}`",
            config.key.display()
        );

        let witnesses = config
            .witnesses
            .iter()
            .map(|witness| {
                let pause = Pause::new(retry_interval(config.interval));
                (
                    WitnessClient::new(witness.clone(), http.clone(), pause),
                    TreeSize(0),
                )
            })
            .collect();
        Ok(Self {
            witnesses,
            idle_interval: config.idle_interval,
            progress: None,
            wanted: TreeSize(0),
            client,
            key,
            backup,
            metrics,
        })
    }

    /// Reads from the stored heads how far each witness is, and when the next head is due.
    async fn resume(&mut self) -> anyhow::Result<Progress> {
        let stored = self.client.stored_heads(RESUME_RECORDS).await?;
        for (witness, size) in &mut self.witnesses {
            let newest = stored.iter().find(|head| {
                let lines = head.note.signatures.iter();
                witness.find_cosignature(&head.note.text, lines).is_some()
            });
            *size = newest.map_or(TreeSize(0), |stored| stored.head.size);
            self.metrics.set_witnessed(&witness.config.name, *size);
        }

        let (target, wait) = match stored.first() {
            Some(newest) => (
                newest.head.size,
                time_remaining(newest.time, self.idle_interval),
            ),
            None => (TreeSize(0), Duration::ZERO),
        };
        Ok(Progress {
            target,
            due: Instant::now() + wait,
            idle_until: target,
        })
    }

    /// Returns the size that every witness should have cosigned by now.
    async fn update_target(&mut self, checkpoint: &VerifiedCheckpoint) -> anyhow::Result<TreeSize> {
        let mut progress = match self.progress {
            Some(progress) => progress,
            None => self.resume().await?,
        };

        let size = checkpoint.size();
        let unseen = Seq(progress.idle_until.0)..Seq(size.0);
        if progress.due <= Instant::now() || self.client.has_activity(unseen).await? {
            progress.target = size;
            progress.due = Instant::now() + self.idle_interval;
        }

        progress.idle_until = progress.idle_until.max(size);
        self.progress = Some(progress);
        Ok(progress.target.max(self.wanted).min(size))
    }
}

impl Task for HeadsTask {
    const NAME: &str = "heads";

    async fn step(&mut self, force: bool) -> anyhow::Result<()> {
        let checkpoint = Self::checkpoint(&self.client, force).await?;
        let size = checkpoint.size();
        let target = self.update_target(&checkpoint).await?;
        let head = self.key.sign(&Head::of(checkpoint.checkpoint()))?;
        self.metrics.set_sealed(size);
        if self.witnesses.iter().any(|(_, stored)| *stored < target) {
            refuse_drill(&self.client, &checkpoint).await?;
            if let Some(backup) = &self.backup {
                backup.wait_for(size).await?;
            }
        }

        let client = &self.client;
        let metrics = &self.metrics;
        let head = &head;
        let due = self
            .witnesses
            .iter_mut()
            .filter(|(_, stored_size)| *stored_size < target);
        let requests = due.map(|(witness, stored_size)| async move {
            let outcome = request_cosignature(client, witness, head, size, metrics).await;
            (&witness.config.name, stored_size, outcome)
        });

        // A head states no time, so it is sent even if ledger time is ahead.
        let mut problems = Vec::new();
        if let Err(ahead) = require_past(checkpoint.sealed()) {
            problems.push(ahead.to_string());
        }

        let mut cosigned = Vec::new();
        let mut lines = Vec::new();
        for (name, stored_size, outcome) in join_all(requests).await {
            match outcome {
                Ok(line) => {
                    lines.push(line);
                    cosigned.push((name, stored_size));
                }
                Err(refusal) => {
                    problems.push(format!("witness `{name}` did not cosign: {refusal}"));
                }
            }
        }

        client
            .store_head(size, head, lines)
            .await
            .context("cannot store the cosignatures")?;
        for (name, stored_size) in cosigned {
            *stored_size = size;
            metrics.set_witnessed(name, size);
            tracing::info!("witness `{name}` cosigned {size} entries");
        }
        join_problems(&problems)
    }
}

async fn request_cosignature(
    client: &Client,
    witness: &mut WitnessClient,
    head: &Note,
    size: TreeSize,
    metrics: &Metrics,
) -> Result<NoteSignature, Refusal> {
    if let Some(refusal) = witness.refusal_while_paused() {
        return Err(refusal);
    }

    let path_from = |old| client.consistency_path(old, size);
    let outcome = witness.submit(head, size, path_from).await;
    let label = outcome.as_ref().map_or_else(Refusal::label, |_| "cosigned");
    metrics.count_submission(&witness.config.name, label);
    outcome
}
