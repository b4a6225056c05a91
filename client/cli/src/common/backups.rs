//! Lets `candor verify` read a backup.

use std::path::Path;

use candor_ledger::escape::escaped;
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
use candor_ledger::verify::Finding;
use candor_services::backup;

use super::session::block_on;

/// Verifies a backup. Returns a description of what it holds, and the time of its checkpoint.
pub(crate) fn verify(
    dir: &Path,
    policy: &Policy,
) -> Result<(String, Option<Micros>), Box<Finding>> {
    let verified = block_on(async {
        let location = backup::Location::open(&dir.to_string_lossy(), None, false)?;
        Box::pin(backup::verify(&location, policy, &|_, _| ())).await
    })
    .map_err(|error| {
        let problem = escaped(&format!("{error:#}")).to_string();
        Finding::new(
            backup::classify_failure(&error),
            "backup-not-proved",
            "backup",
            problem,
        )
    })?;

    let entries = verified.backup.entries;
    let outputs = verified.outputs;
    let missing = verified.backup.missing_outputs;
    let contents =
        format!("entries: {entries}; outputs: {outputs}; outputs that no node had: {missing}");
    Ok((contents, verified.backup.sealed))
}
