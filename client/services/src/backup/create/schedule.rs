//! The full verification and the trial restore, which a run does when they are due.

use std::fmt;
use std::time::Duration;

use candor_ledger::time::Micros;

use super::{Context, Options, Run};
use crate::backup::manifest::Manifest;
use crate::backup::verify::verify_files;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Due {
    Nothing,
    Verification,
    /// A restore also verifies everything.
    Rehearsal,
}

impl Due {
    pub(super) fn at(now: Micros, manifest: &Manifest, options: &Options) -> Self {
        // A time in the future comes from a wrong clock, and must not put the next one off.
        let is_due = |interval: Option<Duration>, last: Option<u64>| {
            let age = last.and_then(|last| now.0.checked_sub(last));
            interval.is_some_and(|it| age.is_none_or(|age| Duration::from_micros(age) >= it))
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

impl fmt::Display for Due {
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
        let (context, manifest) = (self.context, &mut self.manifest);
        match self.due {
            Due::Nothing => return Ok(()),
            Due::Verification => {
                verify_files(context.location, manifest, context.policy, context.progress).await?;
            }
            Due::Rehearsal => {
                rehearse(context).await?;
                manifest.rehearsed = Some(context.started.0);
            }
        }
        manifest.verified = Some(context.started.0);
        manifest.number += 1;
        self.publish().await
    }
}

#[cfg(feature = "server")]
async fn rehearse(context: Context<'_>) -> anyhow::Result<()> {
    use anyhow::Context as _;

    use crate::backup::{RestoreRequest, restore};

    let parent = context.options.scratch.clone();
    let parent = parent.unwrap_or_else(std::env::temp_dir);
    let mut builder = tempfile::Builder::new();
    let scratch = builder.prefix("candor-rehearsal-").tempdir_in(&parent);
    let scratch = scratch.with_context(|| format!("cannot use `{}`", parent.display()))?;
    let request = RestoreRequest {
        folder: &scratch.path().join("data"),
        generation: None,
        reapply_from: &[],
    };
    restore(context.location, context.policy, request, context.progress).await?;
    Ok(scratch.close()?)
}

#[cfg(not(feature = "server"))]
#[expect(clippy::unused_async, reason = "the same signature in every build")]
async fn rehearse(_: Context<'_>) -> anyhow::Result<()> {
    anyhow::bail!("this build cannot restore: rebuild with the `server` feature")
}
