//! Proves the entries of old evidence under the latest checkpoint.

use std::sync::Arc;

use candor_ledger::digest::ChainHash;
use candor_ledger::evidence::{Evidence, EvidenceBuilder, EvidenceEntry};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::ids::Seq;
use candor_ledger::receipt::Receipt;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::client::Client;
use crate::error::Error;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, same};

/// The number of receipts that are requested at a time.
const CONCURRENCY: usize = 16;

impl Client {
    /// Returns evidence with the same entries, values and claims, proved under the latest
    /// checkpoint and so with the log keys in force. It adds no newer events.
    ///
    /// The old signatures are not relied on, because their keys may have been stolen. Instead the
    /// ledger must hold every entry, byte for byte.
    ///
    /// # Errors
    /// [`Error::Unproven`] if the evidence is of another log, or the ledger lacks one of its
    /// entries: then the file is forged or the ledger was rewritten. See [`Error`] for the rest.
    pub async fn renew_evidence(&self, old: &Evidence) -> Result<Evidence, Error> {
        same("its origin", self.origin(), &*old.origin).map_err(contradiction)?;
        let checkpoint = self.checkpoint(None).await?;
        let (note, size) = (checkpoint.note().encode(), checkpoint.size());
        let confirmed = old.entries.iter();
        let confirmed: Vec<_> = confirmed.map(|it| self.confirm(it, &checkpoint)).collect();
        let confirmed = stream::iter(confirmed).buffered(CONCURRENCY);
        let mut receipts: Vec<Receipt> = confirmed.try_collect().await?;
        receipts.push(self.sealed_receipt(Seq(0), &checkpoint).await?);
        // A change of members or keys must stay under the checkpoint that its predecessors signed.
        // Evidence about the log itself needs all its entries under one checkpoint instead.
        let mut changes = Vec::new();
        if !old.tenant.is_empty() {
            changes = self.membership_changes(&checkpoint).await?;
            receipts.retain(|it| changes.iter().all(|c| c.proof.index != it.proof.index));
        }
        let mut builder = EvidenceBuilder::new(&old.origin, &old.tenant, &old.subject);
        builder = builder.note(&note, size);
        for Receipt { entry, proof } in receipts.iter().chain(&changes) {
            let (line, note) = (String::from_utf8_lossy(entry), proof.note.encode());
            builder = builder.entry(&line, proof.index, &proof.path, (&note, size));
        }
        let builder = old.values.iter().fold(builder, |b, it| b.value(&it.bytes));
        let builder = old
            .claims
            .iter()
            .cloned()
            .fold(builder, EvidenceBuilder::claim);
        Ok(builder.finish().map_err(|error| FieldError {
            field: "evidence",
            problem: format!("cannot be renewed: {error}"),
        })?)
    }

    /// Returns the receipt of an entry that the ledger holds exactly as the evidence shows it.
    async fn confirm(
        &self,
        shown: &EvidenceEntry,
        checkpoint: &Arc<VerifiedCheckpoint>,
    ) -> Result<Receipt, Error> {
        let (index, size) = (shown.index, checkpoint.size());
        if !size.covers(index) {
            return Err(contradiction(Unproven::Inclusion { index, size }));
        }
        let receipt = self.sealed_receipt(index, checkpoint).await?;
        let [held, shown] = [&receipt.entry, shown.line.as_bytes()].map(ChainHash::of);
        if held != shown {
            let shown = format!("{shown} at position {index}");
            let problem = Unproven::differs("the hash of an entry", held, shown);
            return Err(contradiction(problem));
        }
        Ok(receipt)
    }

    async fn sealed_receipt(
        &self,
        seq: Seq,
        checkpoint: &Arc<VerifiedCheckpoint>,
    ) -> Result<Receipt, Error> {
        let receipt = self.receipt_under(seq, checkpoint).await?.receipt();
        receipt.ok_or_else(|| contradiction(Unproven::Missing("an inclusion proof")))
    }
}

fn contradiction(problem: Unproven) -> Error {
    Error::Unproven {
        endpoint: "the evidence".to_owned(),
        problem,
    }
}
