//! Verifies all of a backup: its files, its ledger, and each stored value against its entry.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail};
use candor_ledger::policy::Policy;
use candor_ledger::verify::{Fault, Outcome};

use super::audit::{Audit, NotProved};
use super::damage::{Contradiction, DamagedFile, DamagedManifests};
use super::encoding::{Reference, Value, ValueName, decode_references, decode_values};
use super::location::{EntryReader, Location};
use super::manifest::Manifest;
use super::published::ManifestState;
use super::{Progress, Summary};

/// The result of [`verify`].
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Verified {
    /// The newest generation, which includes the others.
    pub backup: Summary,
    /// The number of outputs that match their entries.
    pub outputs: u64,
}

/// Audits a backup, and checks each stored output against its entry.
pub async fn verify(
    location: &Location,
    policy: &Policy,
    progress: Progress<'_>,
) -> anyhow::Result<Verified> {
    let published = ManifestState::find(&location.storage).await?;
    published.require_intact()?;
    let manifest = published.require(&location.storage)?;

    let verified = verify_files(location, &manifest, policy, progress).await;
    if verified
        .as_ref()
        .is_err_and(anyhow::Error::is::<DamagedFile>)
        && ManifestState::find(&location.storage).await?.number > manifest.number
    {
        bail!("a run updated the backup while it was being verified: verify it again");
    }
    verified
}

/// Classifies an error of [`verify`]. A missing file is no evidence of tampering.
#[doc(hidden)]
pub fn classify_failure(error: &anyhow::Error) -> Fault {
    if let Some(NotProved { outcome, .. }) = error.downcast_ref() {
        return match outcome {
            Outcome::Tampered => Fault::Tampered,
            Outcome::PolicyNotMet => Fault::PolicyNotMet,
            Outcome::CouldNotCheck | Outcome::Proved => Fault::NotUnderstood,
        };
    }

    let is_tampered = if let Some(file) = error.downcast_ref::<DamagedFile>() {
        file.is_corrupt
    } else if let Some(DamagedManifests(files)) = error.downcast_ref() {
        files.iter().any(|file| file.is_corrupt)
    } else {
        error.is::<Contradiction>()
    };
    if is_tampered {
        Fault::Tampered
    } else {
        Fault::NotUnderstood
    }
}

pub(super) async fn verify_files(
    location: &Location,
    manifest: &Manifest,
    policy: &Policy,
    progress: Progress<'_>,
) -> anyhow::Result<Verified> {
    let mut audit = Audit::new(policy, location, manifest, progress);
    let mut expected = ExpectedValues::default();
    let mut entries = EntryReader::new(location, &manifest.entries, 0..manifest.size);
    while let Some(lines) = entries.next().await? {
        for line in lines {
            expected.add(audit.push_entry(&line).await?);
        }
    }

    let audited = audit.finish().await?;
    expected.erase(&audited.erased);
    let outputs = expected
        .read(location, manifest, manifest.size, |_| Ok(()))
        .await?;
    let missing_outputs = expected.require_absent(location, manifest).await?;

    // Loading a file verifies its digest.
    for digests in manifest
        .values
        .iter()
        .filter_map(|stored| stored.digests.as_ref())
    {
        location.load(digests).await?;
    }

    let newest = manifest.generations.last();
    let backup = Summary {
        generation: newest.context("the backup has no generation")?.number,
        entries: manifest.size,
        missing_outputs,
        sealed: Some(audited.sealed),
    };
    Ok(Verified { backup, outputs })
}

/// The values that a ledger's entries refer to.
#[derive(Default)]
pub(super) struct ExpectedValues(BTreeMap<ValueName, State>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Awaited,
    /// Found, erased or known to be absent.
    Settled,
}

impl ExpectedValues {
    pub(super) fn add(&mut self, references: Vec<Reference>) {
        let awaited = |reference: Reference| (reference.name, State::Awaited);
        self.0.extend(references.into_iter().map(awaited));
    }

    /// Neither requires these values, nor passes them on.
    pub(super) fn erase<'a>(&mut self, erased: impl IntoIterator<Item = &'a ValueName>) {
        let settled = |name: &ValueName| (name.clone(), State::Settled);
        self.0.extend(erased.into_iter().map(settled));
    }

    /// Reads the values of the first `size` entries, and passes each to `each` once. Returns their
    /// number.
    pub(super) async fn read(
        &mut self,
        location: &Location,
        manifest: &Manifest,
        size: u64,
        mut each: impl FnMut(&[Value]) -> anyhow::Result<()>,
    ) -> anyhow::Result<u64> {
        let mut count = 0;
        for stored in manifest
            .values
            .iter()
            .filter(|stored| stored.entries.start < size)
        {
            let mut awaited = Vec::new();
            for value in decode_values(&location.load(&stored.file).await?)? {
                match self.settle(&value.name) {
                    Some(State::Awaited) => awaited.push(value),
                    Some(State::Settled) => (),
                    // A repaired file may span several generations.
                    None if stored.entries.end > size => (),
                    None => bail!(Contradiction(format!(
                        "{} contains an output that no entry refers to",
                        location.storage.describe(&stored.file.name)
                    ))),
                }
            }
            each(&awaited)?;
            count += u64::try_from(awaited.len())?;
        }
        Ok(count)
    }

    /// Returns the values that were not found.
    pub(super) fn awaited(&self) -> impl Iterator<Item = &ValueName> {
        self.0
            .iter()
            .filter(|(_, state)| **state == State::Awaited)
            .map(|(name, _)| name)
    }

    /// Requires that the backup lists each value that was not found as absent. Returns their number.
    pub(super) async fn require_absent(
        &mut self,
        location: &Location,
        manifest: &Manifest,
    ) -> anyhow::Result<u64> {
        let count = self.awaited().count();
        for name in &manifest.format1_absent {
            self.settle(name);
        }

        for list in &manifest.absent {
            for reference in decode_references(&location.load(&list.file).await?)? {
                self.settle(&reference.name);
            }
        }

        match self.awaited().next() {
            None => Ok(count.try_into()?),
            Some((tenant, digest)) => bail!(Contradiction(format!(
                "{} outputs are missing, such as {} of tenant `{tenant}`",
                self.awaited().count(),
                hex::encode(digest)
            ))),
        }
    }

    /// Marks a value as settled. Returns its former state, or `None` if no entry refers to it.
    fn settle(&mut self, name: &ValueName) -> Option<State> {
        let state = self.0.get_mut(name)?;
        Some(std::mem::replace(state, State::Settled))
    }
}
