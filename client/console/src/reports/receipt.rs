//! Has the ledger record a finished report.

use candor_client::internal::{AnchorOptionsExt as _, ClientExt as _};
use candor_client::{AnchorOptions, Client};
use candor_ledger::ids::Seq;
use candor_report::Bundle;

/// Returns the options for the parts of a report. [`add`] warns once for all of them.
pub(super) fn anchor_options() -> AnchorOptions {
    let mut options = AnchorOptions::default();
    options.set_on_warning(|_| ());
    options
}

/// Adds the receipt, and returns warnings for the sender. A ledger that cannot record, such as a
/// read-only copy, still gives its report.
pub(super) async fn add(client: &Client, bundle: &mut Bundle) -> anyhow::Result<Vec<String>> {
    let mut warnings = Vec::new();
    let last = match client.issue_report(bundle, Some(&anchor_options())).await {
        Ok(seq) => seq,
        Err(error) => {
            warnings.push(format!(
                "the report has no receipt, so anybody could change what it states, and `--require \
                 issued` refuses it. The ledger did not record it: {error}"
            ));
            Seq(bundle.last)
        }
    };
    warnings.extend(client.request_outside_proofs(last).await?);
    Ok(warnings)
}
