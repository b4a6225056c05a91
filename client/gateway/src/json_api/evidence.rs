//! Builds evidence files, which anyone can verify offline with a trust policy.

use candor_client::{AnchorOptions, Client, Recorded};
use candor_ledger::evidence::{Claim, EvidenceBuilder};

use super::problem::{Code, Problem};

/// Proves one record, and discloses no other record of its case.
pub(super) async fn prove_record(client: &Client, recorded: &Recorded) -> Result<String, Problem> {
    let entry = &recorded.entry;
    let Some(sealed) = &recorded.sealed else {
        let detail = format!("entry {} is committed, but not sealed yet", recorded.seq());
        return Err(Problem::new(Code::Unavailable, detail));
    };

    let note = sealed.checkpoint.note().encode();
    let size = sealed.checkpoint.size();
    let line = String::from_utf8_lossy(&recorded.line);
    let mut builder =
        EvidenceBuilder::new(client.origin(), &entry.tenant, &entry.subject.to_string())
            .entry(&line, entry.seq, &sealed.path, (&note, size))
            .claim(Claim::SubjectLifecycle {
                from_n: entry.n,
                to_n: entry.n,
            });

    // With these, a policy from before a change of members or keys verifies the file too.
    for change in client.membership_changes(&sealed.checkpoint).await? {
        let line = String::from_utf8_lossy(&change.entry);
        let proof = &change.proof;
        builder = builder.entry(
            &line,
            proof.index,
            &proof.path,
            (&proof.note.encode(), size),
        );
    }

    let evidence = builder
        .finish()
        .map_err(|error| Problem::new(Code::Unavailable, format!("no evidence yet: {error}")))?;
    Ok(client
        .anchor_evidence(evidence, &AnchorOptions::default())
        .await?
        .render())
}
