//! Has the ledger record a finished report.

use anyhow::Context as _;
use candor_client::internal::{AnchorOptionsExt as _, ClientExt as _};
use candor_client::{AnchorOptions, Client};
use candor_report::Bundle;

/// Returns the options for the parts of a report. [`add`] warns once for all of them.
pub(super) fn anchor_options() -> AnchorOptions {
    let mut options = AnchorOptions::default();
    options.set_on_warning(|_| ());
    options
}

/// Adds the receipt, and returns a warning for the sender if an outsider has not signed it.
pub(super) async fn add(client: &Client, bundle: &mut Bundle) -> anyhow::Result<Option<String>> {
    let issued = client.issue_report(bundle, Some(&anchor_options())).await;
    let seq = issued.context(
        "no report was written: the ledger did not record it, and a recipient refuses a report \
         without that receipt",
    )?;
    Ok(client.request_outside_proofs(seq).await?)
}
