//! The verification and the trial restore, which a run does when they are due. They follow its
//! erasures, and their work is bounded, so they hold up neither these nor the next run's.

use std::fmt;
use std::time::{Duration, Instant};

use candor_ledger::time::Micros;

use super::{Context, Options, Run};
use crate::backup::damage::catch_damage;
use crate::backup::encoding::decode_values;
use crate::backup::expiry::parse_entry;
use crate::backup::location::EntryReader;
use crate::backup::manifest::Manifest;
use crate::backup::verification::verify_files;

/// The longest that a run verifies files of a large backup.
const SHARE_TIME_MAX: Duration = Duration::from_secs(30);

/// The files of values that the trial of a large backup reads, with their entries.
const SAMPLE_FILES: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum DueCheck {
    Nothing,
    Verification,
    /// A restore also verifies everything.
    Rehearsal,
}

impl DueCheck {
    pub(super) fn at(now: Micros, manifest: &Manifest, options: &Options) -> Self {
        // A time in the future comes from a wrong clock, and must not put the next one off.
        let is_due = |interval: Option<Duration>, last: Option<u64>| {
            let Some(interval) = interval else {
                return false;
            };
            let age = last.and_then(|last| now.0.checked_sub(last));
            age.is_none_or(|age| Duration::from_micros(age) >= interval)
        };

        if is_due(options.rehearse_every, manifest.rehearsed) {
            Self::Rehearsal
        } else if is_due(options.verify_every, manifest.verified) {
            Self::Verification
        } else {
            Self::Nothing
        }
    }
}

impl fmt::Display for DueCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Nothing | Self::Verification => "its verification",
            Self::Rehearsal => "the trial restore",
        })
    }
}

impl Run<'_> {
    /// Does what is due, and publishes the time.
    pub(super) async fn run_schedule(&mut self) -> anyhow::Result<()> {
        let context = self.context;
        let manifest = &mut self.manifest;
        #[cfg(feature = "server")]
        if context.options.rehearse_every.is_some() {
            let parent = scratch_parent(context.options);
            if let Err(error) = crate::backup::scratch::remove_abandoned(&parent) {
                self.warnings.push(format!(
                    "cannot use `{}` for trial restores: {error}",
                    parent.display()
                ));
            }
        }

        if manifest.is_checked_in_shares() {
            return self.check_share().await;
        }
        match self.due {
            DueCheck::Nothing => return Ok(()),
            DueCheck::Verification => {
                verify_files(context.location, manifest, context.policy, context.progress).await?;
            }
            DueCheck::Rehearsal => {
                rehearse(context).await?;
                #[cfg(feature = "server")]
                if let Some(owner) = context.owner {
                    let client = candor_client::Client::from_config(&owner.client)?;
                    crate::backup::decryption::check(
                        &client,
                        context.location,
                        manifest,
                        &manifest.values,
                    )
                    .await?;
                }
                manifest.rehearsed = Some(context.started.0);
            }
        }

        manifest.verified = Some(context.started.0);
        manifest.number += 1;
        self.publish(&[]).await
    }

    /// Verifies as many files as give each its turn once in the interval, the longest unread first.
    async fn check_share(&mut self) -> anyhow::Result<()> {
        let context = self.context;
        let Some(interval) = context
            .options
            .verify_every
            .or(context.options.rehearse_every)
        else {
            return Ok(());
        };
        let manifest = &mut self.manifest;
        let elapsed = context
            .started
            .0
            .saturating_sub(manifest.verified.unwrap_or(context.started.0));
        let share =
            u128::from(manifest.bytes()) * u128::from(elapsed) / interval.as_micros().max(1);

        let run = manifest.number;
        let mut files: Vec<_> = manifest.files().filter(|file| file.checked < run).collect();
        files.sort_by_key(|file| file.checked);
        let started = Instant::now();
        for file in files {
            if u128::from(self.bytes_verified) >= share || started.elapsed() > SHARE_TIME_MAX {
                break;
            }
            if let Err(damage) = catch_damage(context.location.load_current(file).await)? {
                // It stays the longest unread.
                self.failures
                    .push(format!("{damage}, which the next run repairs"));
                break;
            }
            file.checked = run;
            self.bytes_verified += file.len.unwrap_or_default();
        }

        if self.due == DueCheck::Rehearsal {
            read_back_sample(context, manifest).await?;
            manifest.rehearsed = Some(context.started.0);
        }
        manifest.verified = Some(context.started.0);
        manifest.number += 1;
        self.publish(&[]).await
    }
}

/// Decodes values of all ages, and their entries, as a restore would.
async fn read_back_sample(context: Context<'_>, manifest: &Manifest) -> anyhow::Result<()> {
    let step = manifest.values.len().div_ceil(SAMPLE_FILES).max(1);
    let sample: Vec<_> = manifest
        .values
        .iter()
        .rev()
        .step_by(step)
        .cloned()
        .collect();
    for stored in &sample {
        decode_values(&context.location.load(&stored.file).await?)?;
    }

    let starts = sample.iter().map(|stored| stored.entries.start);
    for start in starts.chain([0]) {
        let mut reader =
            EntryReader::new(context.location, &manifest.entries, start..manifest.size);
        for line in reader.next().await?.into_iter().flatten() {
            parse_entry(&line)?;
        }
    }

    #[cfg(feature = "server")]
    if let Some(owner) = context.owner {
        let client = candor_client::Client::from_config(&owner.client)?;
        crate::backup::decryption::check(&client, context.location, manifest, &sample).await?;
    }
    Ok(())
}

#[cfg(feature = "server")]
fn scratch_parent(options: &Options) -> std::path::PathBuf {
    options.scratch.clone().unwrap_or_else(std::env::temp_dir)
}

#[cfg(feature = "server")]
async fn rehearse(context: Context<'_>) -> anyhow::Result<()> {
    use crate::backup::restore::{self, RestoreRequest};
    use crate::backup::scratch::Scratch;

    let scratch = Scratch::create(&scratch_parent(context.options))?;
    let request = RestoreRequest {
        folder: &scratch.path().join("data"),
        generation: None,
        reapply_from: &[],
    };
    restore::rehearse(context.location, context.policy, request, context.progress).await?;
    Ok(())
}

#[cfg(not(feature = "server"))]
#[expect(clippy::unused_async, reason = "the same signature in every build")]
async fn rehearse(_: Context<'_>) -> anyhow::Result<()> {
    anyhow::bail!("this build cannot restore: rebuild with the `server` feature")
}
