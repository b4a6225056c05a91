//! The full verification and the trial restore, which a run does when they are due.

use std::fmt;
use std::time::Duration;

use candor_ledger::time::Micros;

use super::{Context, Options, Run};
use crate::backup::manifest::Manifest;
use crate::backup::verify::verify_files;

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
                    crate::backup::decryption::check(&client, context.location, manifest).await?;
                }
                manifest.rehearsed = Some(context.started.0);
            }
        }

        manifest.verified = Some(context.started.0);
        manifest.number += 1;
        self.publish(&[]).await
    }
}

#[cfg(feature = "server")]
fn scratch_parent(options: &Options) -> std::path::PathBuf {
    options.scratch.clone().unwrap_or_else(std::env::temp_dir)
}

#[cfg(feature = "server")]
async fn rehearse(context: Context<'_>) -> anyhow::Result<()> {
    use crate::backup::restore::{RestoreRequest, restore_as_drill};
    use crate::backup::scratch::Scratch;

    let scratch = Scratch::create(&scratch_parent(context.options))?;
    let request = RestoreRequest {
        folder: &scratch.path().join("data"),
        generation: None,
        reapply_from: &[],
    };
    restore_as_drill(context.location, context.policy, request, context.progress).await?;
    Ok(())
}

#[cfg(not(feature = "server"))]
#[expect(clippy::unused_async, reason = "the same signature in every build")]
async fn rehearse(_: Context<'_>) -> anyhow::Result<()> {
    anyhow::bail!("this build cannot restore: rebuild with the `server` feature")
}
