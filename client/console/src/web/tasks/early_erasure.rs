//! Records the confirmation of an erasure within a minimum period as the resolution of its finding.

use candor_client::internal::ClientExt as _;
use candor_client::{CandidateReview, Client, ErasureTarget};
use candor_ledger::ids::Seq;
use candor_records::judge::findings::Action;

use crate::findings::early_erasure_facts;
use crate::findings::steps::{self, StepDraft};
use crate::retention::Rules;
use crate::web::Console;

/// Returns the names of the rules whose minimum an erasure will break. It leaves out
/// those with an open finding, because nobody has confirmed the erasures that opened it.
pub(super) async fn rules_broken_by(
    console: &Console,
    client: &Client,
    target: ErasureTarget<'_>,
) -> anyhow::Result<Vec<String>> {
    let open = console
        .monitor
        .check_minimums(&console.replica, &console.engine)
        .await?;
    let erasable = client
        .preview_erasure(target, &CandidateReview::default())
        .await?
        .erasable;
    let binding = Rules::in_force(&console.replica, &console.folder)
        .await?
        .binding()?;

    let mut names = Vec::new();
    for rule in &binding.rules {
        let mut alone = binding.clone();
        alone.rules = vec![rule.clone()];
        let is_broken = !client
            .unexpired_minimums(&alone, &erasable)
            .await?
            .is_empty();
        let is_open = open.contains(&early_erasure_facts(&rule.name, Seq(0)).summary);
        if is_broken && !is_open && !names.contains(&rule.name) {
            names.push(rule.name.clone());
        }
    }
    Ok(names)
}

/// If that fails, or the user lacks the role `resolve`, the findings open as for any other erasure.
pub(super) async fn resolve(client: &Client, rules: &[String], reason: &str) {
    if rules.is_empty() {
        return;
    }

    let record = async {
        let newest = Seq(client.checkpoint(None).await?.size().0.saturating_sub(1));
        let draft = StepDraft {
            action: Action::Resolve,
            owner: None,
            remedy: None,
            note: Some(format!(
                "The erasure was confirmed despite the warning. Reason: {reason}"
            )),
        };
        let resolution = |rule: &String| (early_erasure_facts(rule, newest), draft.clone());
        let resolutions: Vec<_> = rules.iter().map(resolution).collect();
        for recorded in steps::record(client, &resolutions).await? {
            recorded?;
        }
        anyhow::Ok(())
    };
    if let Err(error) = record.await {
        tracing::warn!("cannot record the confirmation of an early erasure: {error:#}");
    }
}
