//! A backup in a directory.

use candor_ledger::policy::Policy;

use super::verdict::Verdict;
use crate::args::VerifyArgs;
use crate::read::ReadError;

/// Replays the ledger in a backup, and checks each stored output against its entry.
#[cfg(feature = "backups")]
pub(super) fn verify(args: &VerifyArgs, policy: &Policy) -> Result<Verdict, ReadError> {
    use candor_ledger::internal::caveat::Caveat;
    use candor_ledger::replay::Replay;
    use candor_report::summary::Age;

    use crate::backup::location::Location;
    use crate::backup::verify::{findings_of, verify_with};
    use crate::report::count;
    use crate::{ledger, saved_heads};

    let since = saved_heads::options(&args.since)?.since;
    let prepare = |replay: &mut Replay<'_>| {
        replay.allow_unwitnessed(ledger::unwitnessed_ms(args.max_unwitnessed));
        for (place, note) in &since {
            replay.since(place, note);
        }
    };
    let verify = async {
        let archive = args.archive.as_deref().map(|path| path.to_string_lossy());
        let location = Location::open(&args.evidence.to_string_lossy(), archive.as_deref(), false)?;
        Box::pin(verify_with(&location, policy, Some(&prepare), &|_, _| ())).await
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| ReadError::new(&args.evidence, error))?;

    let mut verdict = Verdict::new("the backup holds a signed ledger that follows the rules");
    match runtime.block_on(verify) {
        Ok((verified, (report, outside))) => {
            let missing = match verified.backup.missing_outputs {
                0 => String::new(),
                missing => format!("; it lacks {missing} that no node had"),
            };
            verdict.claim = format!(
                "the backup has {} entries and {}, all unchanged{missing}",
                verified.backup.entries,
                count(verified.outputs, "stored text")
            );
            verdict.age = Some(Age::new(verified.backup.sealed, &[], &outside));
            verdict.origin = report.origin;
            verdict.outside = Some(outside);
            verdict.note = report.newest;

            // A backup's tail keeps only some of its checkpoints.
            verdict.caveats = report.caveats;
            let is_unkept = |caveat: &str| Caveat::of(caveat) == Some(Caveat::CheckpointsUnkept);
            verdict.caveats.retain(|caveat| !is_unkept(caveat));
        }
        Err(error) => verdict.findings = findings_of(&error),
    }
    Ok(verdict)
}

#[cfg(not(feature = "backups"))]
pub(super) fn verify(args: &VerifyArgs, _: &Policy) -> Result<Verdict, ReadError> {
    let problem = "this is a backup, and this program was built without the feature `backups`";
    Err(ReadError::new(&args.evidence, problem))
}
