//! Verifies all of a backup: its files, its ledger, and each stored value against its entry.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail};
use candor_ledger::entry::Entry;
use candor_ledger::escape::escaped;
use candor_ledger::internal::expiry::ExpiredSet;
use candor_ledger::policy::Policy;
use candor_ledger::replay::Replay;
use candor_ledger::verify::{Fault, Finding, Outcome};
use candor_macros::compiled_once;

use super::audit::{Audit, NotProved, references};
use super::damage::{Contradiction, DamagedFile, DamagedManifests};
use super::encoding::{Value, decode_references};
use super::location::{EntryReader, Location};
use super::manifest::Manifest;
use super::published::ManifestState;
use super::salvage::load_values;
use super::state::AuditState;
use super::{Progress, Summary, branch_list, tail};
use crate::ledger::{Reports, USUAL_UNWITNESSED_MS};

/// The result of [`verify`].
#[derive(Clone, Copy, Debug)]
pub struct Verified {
    /// The newest generation, which includes the others. Its counts include the tail.
    pub backup: Summary,
    /// The number of outputs that match their entries.
    pub outputs: u64,
    /// Whether the bucket refused to list old versions, so that deleted files of the tail, which has
    /// the newest entries, would go unnoticed.
    pub is_tail_uncertain: bool,
}

/// Gives a replay the auditor's options, such as a saved checkpoint.
pub(crate) type Prepare<'a> = &'a dyn Fn(&mut Replay<'_>);

/// Audits the branch of a backup that the policy is for, and checks each stored output against its entry.
#[compiled_once(not_send)]
pub async fn verify(
    location: &Location,
    policy: &Policy,
    progress: Progress<'_>,
) -> anyhow::Result<Verified> {
    let (verified, _) = Box::pin(verify_with(location, policy, None, progress)).await?;
    Ok(verified)
}

/// Like [`verify`], and returns the reports on the ledger up to its newest entry.
pub(crate) async fn verify_with(
    location: &Location,
    policy: &Policy,
    prepare: Option<Prepare<'_>>,
    progress: Progress<'_>,
) -> anyhow::Result<(Verified, Reports)> {
    let branch;
    let mut location = location;
    if !location.is_branch {
        branch = branch_list::of_policy(location, policy).await?;
        location = &branch;
    }

    let published = ManifestState::find(&location.storage).await?;
    published.require_intact()?;
    let manifest = published.require(&location.storage)?;

    let verify = async {
        // The heads that witness a generation's last entries may be in the tail.
        let unwitnessed = policy.without_witnessed();
        let mut verified = verify_files(location, &manifest, &unwitnessed, progress).await?;
        let audit = audit_up_to_tail(location, &manifest, policy, prepare).await?;
        let reports = Box::pin(verify_tail(location, &manifest, audit, &mut verified)).await?;
        super::key_files::require_intact_keys(location).await?;
        anyhow::Ok((verified, reports))
    };
    let verified = Box::pin(verify).await;
    if verified
        .as_ref()
        .is_err_and(anyhow::Error::is::<DamagedFile>)
        && ManifestState::find(&location.storage).await?.number > manifest.number
    {
        bail!("a run updated the backup while it was being verified: verify it again");
    }
    verified
}

/// Returns the findings behind an error of [`verify`].
pub(crate) fn findings_of(error: &anyhow::Error) -> Vec<Finding> {
    if let Some(NotProved { listed, .. }) = error.downcast_ref()
        && !listed.is_empty()
    {
        return listed.clone();
    }

    let problem = escaped(&format!("{error:#}")).to_string();
    let fault = classify_failure(error);
    vec![Finding::new(fault, "backup-not-proved", "backup", problem)]
}

/// A missing file is no evidence of tampering.
fn classify_failure(error: &anyhow::Error) -> Fault {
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

pub async fn verify_files(
    location: &Location,
    manifest: &Manifest,
    policy: &Policy,
    progress: Progress<'_>,
) -> anyhow::Result<Verified> {
    drop(location.take_read_from_versions());
    let mut audit = Audit::new(policy, location, manifest, progress)?;
    audit.expect_values(u64::MAX);
    let mut entries = EntryReader::new(location, &manifest.entries, 0..manifest.size);
    while let Some(lines) = entries.next().await? {
        for line in lines {
            audit.push_entry(&line).await?;
        }
    }

    let audited = audit.finish().await?;
    let mut expected = audited.values;
    let size = manifest.size;
    let expired = ExpiredSet::default();
    let (outputs, corrupt) =
        read_values(
            &mut expected,
            location,
            manifest,
            size,
            &expired,
            |_| Ok(()),
        )
        .await?;
    if let Some(damage) = corrupt.into_iter().next() {
        return Err(damage.into());
    }
    let missing_outputs = require_absent(&mut expected, location, manifest).await?;

    // Loading a file verifies its digest.
    for digests in manifest
        .values
        .iter()
        .filter_map(|stored| stored.digests.as_ref())
    {
        location.load(digests).await?;
    }

    if let Some(damage) = location.take_read_from_versions().pop() {
        let advice = "a restore would use an old version, and the next run puts that back";
        return Err(anyhow::Error::new(damage).context(advice));
    }

    let newest = manifest.generations.last();
    let backup = Summary {
        generation: newest.context("the backup has no generation")?.number,
        entries: manifest.size,
        missing_outputs,
        sealed: Some(audited.sealed),
    };
    Ok(Verified {
        backup,
        outputs,
        is_tail_uncertain: false,
    })
}

/// Returns an audit that has reached the end of the newest generation. It checks no tenant's rules,
/// because only such an audit can take a removal in the tail whose entries are still lines.
async fn audit_up_to_tail<'a>(
    location: &'a Location,
    manifest: &Manifest,
    policy: &'a Policy,
    prepare: Option<Prepare<'_>>,
) -> anyhow::Result<Audit<'a>> {
    // A saved audit has no earlier roots to compare, and knows of no witness.
    let mut resumed = None;
    if prepare.is_none() && policy.witnesses().is_empty() {
        resumed = Audit::resume(policy, location, manifest, &|_, _| {}).await?;
    }

    let mut audit =
        resumed.unwrap_or_else(|| Audit::without_tenant_rules(policy, location, manifest));
    audit.replay().allow_unwitnessed(USUAL_UNWITNESSED_MS);
    if let Some(prepare) = prepare {
        prepare(audit.replay());
    }

    let mut entries = EntryReader::new(location, &manifest.entries, audit.size()..manifest.size);
    while let Some(lines) = entries.next().await? {
        for line in lines {
            audit.push_entry(&line).await?;
        }
    }
    Ok(audit)
}

/// Continues an audit with the tail, checks its values against its entries, and adds both to
/// `verified`.
async fn verify_tail(
    location: &Location,
    manifest: &Manifest,
    mut audit: Audit<'_>,
    verified: &mut Verified,
) -> anyhow::Result<Reports> {
    let size = manifest.size;
    let tail::Continuation { firsts, unknown } = tail::after(&location.storage, size).await?;
    verified.is_tail_uncertain = unknown.is_some();

    audit.list_erasures(size);
    let mut found = BTreeSet::new();
    let mut awaited = BTreeSet::new();
    for first in firsts {
        let Some(segment) = tail::load_after(location, first, audit.size()).await? else {
            continue;
        };
        let Some(known) = audit.size().checked_sub(first) else {
            let name = tail::name(audit.size());
            return Err(DamagedFile::missing(&location.storage, &name).into());
        };

        if has_stray_value(&segment)? {
            return Err(stray_value(location, &tail::name(first)).into());
        }
        let stored: BTreeSet<_> = segment.values.iter().map(|value| &value.name).collect();

        audit.end_at(segment.end().size);
        for line in segment.lines().skip(known.try_into()?) {
            for reference in audit.push_entry(&line).await? {
                if stored.contains(&reference.name) {
                    found.insert(reference.name);
                } else {
                    awaited.insert(reference.name);
                }
            }

            let size = audit.size();
            let mut checkpoints = segment.checkpoints.iter();
            if let Some(checkpoint) = checkpoints.find(|checkpoint| checkpoint.size == size) {
                audit.push_checkpoint(checkpoint);
            }
        }
    }

    verified.backup.entries = audit.size();
    let audited = audit.finish().await?;
    verified.backup.sealed = Some(audited.sealed);
    let erased = audited.erased;
    let missing = awaited.difference(&found);
    let missing = missing.filter(|name| !erased.contains(*name));
    verified.backup.missing_outputs += u64::try_from(missing.count())?;
    verified.outputs += u64::try_from(found.difference(&erased).count())?;
    Ok(audited.reports)
}

/// A value is named by its digest, so one that was changed is one that no entry refers to.
fn has_stray_value(segment: &tail::Segment) -> anyhow::Result<bool> {
    let mut referred = BTreeSet::new();
    for line in segment.lines() {
        let entry = Entry::parse(&line)?;
        referred.extend(
            references(&entry)
                .into_iter()
                .map(|reference| reference.name),
        );
    }

    let is_stray = |value: &Value| !referred.contains(&value.name);
    Ok(segment.values.iter().any(is_stray))
}

fn stray_value(location: &Location, file: &str) -> Contradiction {
    let file = location.storage.describe(file);
    Contradiction(format!("{file} contains an output that no entry refers to"))
}

/// Reads the values of the first `size` entries, and passes each awaited one to `each`. Returns their
/// number, and the files that are corrupt. The files may still have the values of the `expired` entries.
pub async fn read_values(
    expected: &mut AuditState,
    location: &Location,
    manifest: &Manifest,
    size: u64,
    expired: &ExpiredSet,
    mut each: impl FnMut(&[Value]) -> anyhow::Result<()>,
) -> anyhow::Result<(u64, Vec<DamagedFile>)> {
    let mut corrupt = Vec::new();
    let mut count = 0;
    for stored in manifest
        .values
        .iter()
        .filter(|stored| stored.entries.start < size)
    {
        // A repaired file may span several generations.
        let may_have_others =
            stored.entries.end > size || expired.count_in(stored.entries.clone()) > 0;
        let mut awaited = Vec::new();
        let (values, damage) = load_values(location, &stored.file).await?;
        for value in values {
            match expected.settle(&value.name)? {
                Some(true) => awaited.push(value),
                Some(false) => (),
                None if may_have_others || damage.is_some() => (),
                None => bail!(stray_value(location, &stored.file.name)),
            }
        }
        each(&awaited)?;
        count += u64::try_from(awaited.len())?;
        corrupt.extend(damage);
    }
    Ok((count, corrupt))
}

/// Requires that the backup lists each value that was not found as absent. Returns their number.
pub async fn require_absent(
    expected: &mut AuditState,
    location: &Location,
    manifest: &Manifest,
) -> anyhow::Result<u64> {
    let count = settle_absent(expected, location, manifest).await?;
    match expected.awaited() {
        0 => Ok(count),
        missing => bail!(Contradiction(format!("{missing} outputs are missing"))),
    }
}

/// Stops awaiting the values that the backup lists as absent, and returns their number.
pub async fn settle_absent(
    expected: &mut AuditState,
    location: &Location,
    manifest: &Manifest,
) -> anyhow::Result<u64> {
    let count = expected.awaited();
    for name in &manifest.format1_absent {
        expected.settle(name)?;
    }

    for list in &manifest.absent {
        for reference in decode_references(&location.load(&list.file).await?)? {
            expected.settle(&reference.name)?;
        }
    }
    Ok(count - expected.awaited())
}
