//! Writes the report on one case. The console, which writes all other reports, may not be installed.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context as _, anyhow};
use candor_client::internal::ClientExt as _;
use candor_client::{AnchorOptions, Client, IndexOptions, Recorded, VerifiedCheckpoint};
use candor_ledger::ids::Seq;
use candor_report::{Bundle, Completeness, Scope, Span};

use super::context::CALL_TIMEOUT;
use super::loan::Loan;
use super::tenant::APPROVER;

/// Returns the page. It needs the anchor, whose index is at `index`, and the watcher.
pub(super) async fn render(client: &Client, loan: &Loan, index: String) -> anyhow::Result<String> {
    let mut scope = Scope::default();
    scope.case = Some(loan.id.clone());

    let all_entries = Seq(0)..=Seq(u64::MAX);
    let proofs = client
        .request_proofs(
            (&scope.names(), &[]),
            &all_entries,
            &IndexOptions::new(index),
        )
        .await?;
    let mut shown: BTreeSet<_> = proofs.runs.iter().map(|run| run.record).collect();
    let newest = *shown.last().context("the index has no run")?;
    let sealed = client.receipt(newest).await?.sealed;
    let checkpoint = sealed.context("the index is not sealed")?.checkpoint;

    let story = client.story(&loan.subject(), false).await?;
    shown.extend(story.trail.entries.iter().map(|event| event.entry.seq));
    shown.extend(story.models.iter().map(Recorded::seq));
    shown.insert(proofs.to);

    let mut bundle = Bundle::new(
        client.tenant(),
        scope,
        proofs.to,
        checkpoint.note().encode(),
    );
    bundle.completeness = Completeness::index(None, &proofs.runs);
    bundle.approvers = Some([APPROVER.to_owned()].into());
    for seq in shown {
        bundle
            .spans
            .push(prove_entry(client, seq, &checkpoint).await?);
    }

    let mut options = AnchorOptions::default();
    options.wait = Some(CALL_TIMEOUT);
    let changes = client.membership_changes(&checkpoint).await?;
    let outside = client
        .outside_proofs(&checkpoint, &changes, loan.seq..=newest, &options)
        .await?;
    bundle.outside = outside.render();
    for change in changes {
        bundle.changes.push(String::from_utf8(change.encode())?);
    }

    client.issue_report(&mut bundle, Some(&options)).await?;
    bundle
        .render()
        .map_err(|finding| anyhow!("a proof is invalid: {finding}"))
}

async fn prove_entry(
    client: &Client,
    seq: Seq,
    checkpoint: &Arc<VerifiedCheckpoint>,
) -> anyhow::Result<Span> {
    // The range gives only the proof, because it hides the index's records.
    let mut range = client.range(seq, seq, Arc::clone(checkpoint))?;
    while range.page().await?.is_some() {}

    let line = String::from_utf8(client.receipt(seq).await?.line)?;
    Ok(Span::new(seq, vec![line], range.frontier(), range.path()))
}
