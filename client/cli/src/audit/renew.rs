//! `candor evidence renew`.

use std::fs;
use std::path::Path;

use anyhow::anyhow;
use candor_client::{Client, Error};
use candor_ledger::evidence::{Evidence, EvidenceFile};

use crate::common::error::Usage;
use crate::common::session::read_text;

/// Reads the evidence to renew. The result must go to another file: the old one shows what the log
/// signed at the time, which the new one does not.
pub(super) fn read(path: &Path, out: Option<&Path>) -> anyhow::Result<Evidence> {
    let text = read_text(path)?;
    if out.is_some_and(|out| fs::canonicalize(out).ok() == fs::canonicalize(path).ok()) {
        let path = path.display();
        let error = format!("`--out` would overwrite `{path}`: keep it, and choose another file");
        return Err(Usage(error).into());
    }
    let file = EvidenceFile::parse(text.as_bytes());
    let path = path.display();
    let file = file.map_err(|error| anyhow!("`{path}` is not an evidence file: {error}"))?;
    Ok(file.evidence)
}

pub(super) async fn renew(client: &Client, old: &Evidence) -> anyhow::Result<Evidence> {
    match client.renew_evidence(old).await {
        Err(Error::Unproven { endpoint, problem }) if endpoint == "the evidence" => {
            Err(anyhow::Error::new(problem).context(
                "this ledger does not contain the evidence: the file is of another ledger or was \
                 altered, or the ledger was rewritten; check the file with `candor verify`",
            ))
        }
        renewed => Ok(renewed?),
    }
}
