//! Checks the stubs that a node sends in place of expired entries.

use anyhow::{Context as _, ensure};
use candor_client::Client;
use candor_ledger::expiry::{Declared, ExpiredSet, Stub};
use candor_ledger::ids::Seq;

/// Requires that the stub's declaration lists its position, or a node could withhold any entry.
/// `declared` keeps the declarations that were fetched.
pub(super) async fn require_declared(
    client: &Client,
    declared: &mut ExpiredSet,
    seq: Seq,
    stub: &Stub,
) -> anyhow::Result<()> {
    let problem =
        || format!("a node withheld entry {seq} without an expiry: run `candor audit ledger`");
    if declared.is_unknown(seq, stub) {
        let entry = client.receipt(stub.expiry).await?.entry;
        let mut expiry = Declared::of(&entry).with_context(problem)?;
        while let Some(list) = expiry.next_list() {
            let entry = client.receipt(list).await?.entry;
            expiry.push_list(&entry).with_context(problem)?;
        }
        declared.insert(expiry.seq, expiry.positions());
    }

    ensure!(declared.expiry_of(seq) == Some(stub.expiry), problem());
    Ok(())
}
