//! Proves the entries of old files under the latest checkpoint.
//!
//! The old signatures are not relied on, because their keys may have been stolen. Instead the ledger
//! must hold every entry, byte for byte.

use std::ops::RangeInclusive;
use std::sync::Arc;

use candor_ledger::anchoring::{HEADS_MAX, LINKS_MAX, OutsideProofs};
use candor_ledger::digest::ChainHash;
use candor_ledger::evidence::{Evidence, EvidenceBuilder, EvidenceFile};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::head::Head;
use candor_ledger::ids::Seq;
use candor_ledger::index::IndexEvidence;
use candor_ledger::internal::IndexEvidenceExt as _;
use candor_ledger::receipt::Receipt;
use candor_ledger::time::Micros;
use candor_ledger::tree::{NodeHash, verify_consistency};
use candor_macros::compiled_once;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use crate::anchor::AnchorOptions;
use crate::client::Client;
use crate::error::Error;
use crate::proof::checkpoint::VerifiedCheckpoint;
use crate::proof::unproven::{Unproven, check_equal};

#[cfg(feature = "page")]
mod report;

/// The number of proofs that are requested at a time.
const CONCURRENCY: usize = 16;

impl Client {
    /// Returns evidence with the same entries, values and claims, proved under the latest
    /// checkpoint and so with the log keys in force. It adds no newer events.
    ///
    /// The old signatures are not checked. Instead the ledger must hold every entry, byte for byte.
    ///
    /// # Errors
    /// [`Error::Unproven`] if the evidence is of another log, or the ledger lacks one of its
    /// entries: then the file is forged or the ledger was rewritten. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn renew_evidence(&self, old: &Evidence) -> Result<Evidence, Error> {
        check_equal("its origin", self.origin(), &*old.origin).map_err(contradiction)?;
        let checkpoint = self.checkpoint(None).await?;
        let note = checkpoint.note().encode();
        let size = checkpoint.size();

        let lines = old
            .entries
            .iter()
            .map(|entry| (entry.index, entry.line.as_bytes()));
        let mut receipts = self.confirm_all(lines.collect(), &checkpoint).await?;
        receipts.push(self.sealed_receipt(Seq(0), &checkpoint).await?);

        // A change of members or keys must stay under the checkpoint that its predecessors signed.
        // Evidence about the log itself needs all its entries under one checkpoint instead.
        let mut changes = Vec::new();
        if !old.tenant.is_empty() {
            changes = self.membership_changes(&checkpoint).await?;
            receipts.retain(|receipt| {
                changes
                    .iter()
                    .all(|change| change.proof.index != receipt.proof.index)
            });
        }

        let mut builder = EvidenceBuilder::new(&old.origin, &old.tenant, &old.subject);
        builder = builder.note(&note, size);
        for Receipt { entry, proof } in receipts.iter().chain(&changes) {
            let line = String::from_utf8_lossy(entry);
            let note = proof.note.encode();
            builder = builder.entry(&line, proof.index, &proof.path, (&note, size));
        }

        for value in &old.values {
            builder = builder.value(&value.bytes);
        }
        for claim in &old.claims {
            builder = builder.claim(claim.clone());
        }
        builder.finish().map_err(cannot_renew)
    }

    /// Like [`Client::renew_evidence`], with the old file's outside proofs and the newest ones.
    /// Without `anchors`, the result has none. It keeps the contents that the old file has.
    ///
    /// # Errors
    /// See [`Client::renew_evidence`] and [`Client::anchor_evidence`].
    #[compiled_once]
    pub async fn renew_evidence_file(
        &self,
        old: &EvidenceFile,
        anchors: Option<&AnchorOptions>,
    ) -> Result<EvidenceFile, Error> {
        let evidence = self.renew_evidence(&old.evidence).await?;
        let Some(anchors) = anchors else {
            let mut file = EvidenceFile::from(evidence);
            file.contents.clone_from(&old.contents);
            return Ok(file);
        };

        let newest = evidence.notes.first().map_or("", String::as_str);
        let tree = Head::parse_prefix(newest).map_err(cannot_renew)?;
        let mut file = self.anchor_evidence(evidence, anchors).await?;
        file.contents.clone_from(&old.contents);
        self.carry_over(&old.outside, &tree, &mut file.outside)
            .await?;
        Ok(file)
    }

    /// Like [`Client::renew_evidence`], for a receipt.
    ///
    /// # Errors
    /// See [`Client::renew_evidence`].
    #[compiled_once]
    pub async fn renew_receipt(&self, old: &Receipt) -> Result<Receipt, Error> {
        let origin = old.note().text.lines().next().unwrap_or_default();
        check_equal("its origin", self.origin(), origin).map_err(contradiction)?;
        let checkpoint = self.checkpoint(None).await?;
        self.confirm(old.proof.index, &old.entry, &checkpoint).await
    }

    /// Like [`Client::renew_evidence`], for index evidence. The result has the same names and
    /// accounts for the same entries. Without `anchors`, it has no heads or time stamps.
    ///
    /// # Errors
    /// See [`Client::renew_evidence`] and [`Client::anchor_evidence`].
    #[compiled_once]
    pub async fn renew_index_evidence(
        &self,
        old: &IndexEvidence,
        anchors: Option<&AnchorOptions>,
    ) -> Result<IndexEvidence, Error> {
        check_equal("its origin", self.origin(), &*old.origin).map_err(contradiction)?;
        let checkpoint = self.checkpoint(None).await?;

        let mut file = old.clone();
        let lines = old
            .entries
            .iter()
            .map(|entry| (entry.index, entry.line.as_bytes()));
        let receipts = self.confirm_all(lines.collect(), &checkpoint).await?;
        for (entry, receipt) in file.entries.iter_mut().zip(receipts) {
            entry.path = receipt.proof.path;
        }

        file.note = checkpoint.note().encode();
        file.changes = self.membership_changes(&checkpoint).await?;
        let first = old.entries.first().map_or(Seq(0), |entry| entry.index);
        let last = old.entries.last().map_or(Seq(0), |entry| entry.index);
        let anchors = anchors.map(|anchors| anchors.clone().for_dates(old.dates()));
        file.outside = self
            .renew_outside(
                &checkpoint,
                &file.changes,
                first..=last,
                &old.outside,
                anchors.as_ref(),
            )
            .await?;
        Ok(file)
    }

    /// Returns the consistency path from a tree that an old file shows to a checkpoint, which
    /// renews all entries of that tree at once.
    ///
    /// # Errors
    /// See [`Client::renew_evidence`].
    #[compiled_once]
    pub async fn renew_path(&self, old: &Head, checkpoint: &Head) -> Result<Vec<NodeHash>, Error> {
        check_equal("its origin", &checkpoint.origin, &old.origin).map_err(contradiction)?;
        let inconsistent = || {
            contradiction(Unproven::Consistency {
                known: checkpoint.size,
                shown: old.size,
            })
        };
        if old.size > checkpoint.size {
            return Err(inconsistent());
        }

        let path = self.consistency_path(old.size, checkpoint.size).await?;
        verify_consistency(
            old.size,
            &old.root,
            checkpoint.size,
            &checkpoint.root,
            &path,
        )
        .map_err(|_| inconsistent())?;
        Ok(path)
    }

    /// Adds an old file's outside proofs to those of its renewal, with paths to the new checkpoint.
    /// Its heads show that the entries existed earlier than new heads can. If not all fit, the
    /// oldest stay.
    ///
    /// # Errors
    /// See [`Client::link_trees`].
    #[compiled_once]
    pub async fn carry_over(
        &self,
        old: &OutsideProofs,
        checkpoint: &Head,
        new: &mut OutsideProofs,
    ) -> Result<(), Error> {
        let mut heads = old.heads.clone();
        heads.retain(|old| new.heads.iter().all(|head| head.note != old.note));
        let excess = (heads.len() + new.heads.len()).saturating_sub(HEADS_MAX);
        for mut head in heads.into_iter().skip(excess) {
            if let Some(path) = self.link_note(checkpoint, &head.note).await? {
                head.path = path;
                new.heads.push(head);
            }
        }

        let mut stamps = old.timestamps.clone();
        stamps.retain(|old| new.timestamps.iter().all(|stamp| stamp.token != old.token));
        stamps.truncate(HEADS_MAX.saturating_sub(new.timestamps.len()));
        for mut stamp in stamps {
            if let Some(path) = self.link_note(checkpoint, &stamp.note).await? {
                stamp.path = path;
                new.timestamps.push(stamp);
            }
        }

        let links = old
            .links
            .iter()
            .filter(|old| new.links.iter().all(|link| link.size != old.size));
        let trees = links.map(|link| Head::new(&checkpoint.origin, link.size, link.root));
        let room = LINKS_MAX.saturating_sub(new.links.len());
        let trees: Vec<_> = trees.take(room).collect();
        let mut kept = Vec::new();
        for tree in trees {
            if self.link_unless_lost(checkpoint, &tree).await?.is_some() {
                kept.push(tree);
            }
        }
        new.links.extend(self.links(checkpoint, &kept).await?);
        Ok(())
    }

    /// Returns the outside proofs for a renewed file that does not show the genesis entry, and whose
    /// verdict may need a checker.
    async fn renew_outside(
        &self,
        checkpoint: &VerifiedCheckpoint,
        changes: &[Receipt],
        entries: RangeInclusive<Seq>,
        old: &OutsideProofs,
        anchors: Option<&AnchorOptions>,
    ) -> Result<OutsideProofs, Error> {
        let tree = Head::of(checkpoint.checkpoint());
        let genesis = self.genesis_tree().await?;
        let mut proofs = OutsideProofs::default();
        let Some(anchors) = anchors else {
            proofs.links = self.links(&tree, &[genesis]).await?;
            return Ok(proofs);
        };

        let anchors = anchors.clone().for_checker().since(genesis);
        proofs = self
            .anchors_across(&tree, entries, changes, &anchors)
            .await?
            .proofs;
        self.carry_over(old, &tree, &mut proofs).await?;
        Ok(proofs)
    }

    async fn link_note(
        &self,
        checkpoint: &Head,
        note: &str,
    ) -> Result<Option<Vec<NodeHash>>, Error> {
        let tree = Head::parse_prefix(note).map_err(cannot_renew)?;
        self.link_unless_lost(checkpoint, &tree).await
    }

    /// Returns `None` for a tree with entries that an accepted recovery lost. The file's own entries
    /// may all have survived.
    async fn link_unless_lost(
        &self,
        checkpoint: &Head,
        tree: &Head,
    ) -> Result<Option<Vec<NodeHash>>, Error> {
        let may_be_lost = self.recovered_from(tree.size, Micros(0)).await?.is_some();
        if may_be_lost && tree.size > checkpoint.size {
            return Ok(None);
        }

        match self.link_trees(checkpoint, tree).await {
            Err(Error::Unproven { .. }) if may_be_lost => Ok(None),
            linked => linked.map(Some),
        }
    }

    async fn confirm_all(
        &self,
        lines: Vec<(Seq, &[u8])>,
        checkpoint: &Arc<VerifiedCheckpoint>,
    ) -> Result<Vec<Receipt>, Error> {
        let confirm = |(index, line)| self.confirm(index, line, checkpoint);
        let confirmed: Vec<_> = lines.into_iter().map(confirm).collect();
        let confirmed = stream::iter(confirmed).buffered(CONCURRENCY);
        confirmed.try_collect().await
    }

    /// Returns the receipt of an entry that the ledger holds exactly as the old file shows it.
    async fn confirm(
        &self,
        index: Seq,
        line: &[u8],
        checkpoint: &Arc<VerifiedCheckpoint>,
    ) -> Result<Receipt, Error> {
        let size = checkpoint.size();
        if !size.covers(index) {
            return Err(contradiction(Unproven::Inclusion { index, size }));
        }

        let receipt = self.sealed_receipt(index, checkpoint).await?;
        let ledger_hash = ChainHash::of(&receipt.entry);
        let file_hash = ChainHash::of(line);
        if ledger_hash != file_hash {
            let file_hash = format!("{file_hash} at position {index}");
            let problem = Unproven::differs("the hash of an entry", ledger_hash, file_hash);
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

/// Stands for the endpoint in an error for which the evidence is at fault, and no node.
const EVIDENCE_ENDPOINT: &str = "the evidence";

impl Error {
    /// Returns the failed check, if a renewal found that the ledger contradicts the evidence.
    pub(crate) fn evidence_problem(&self) -> Option<&Unproven> {
        match self {
            Self::Unproven { endpoint, problem } if endpoint == EVIDENCE_ENDPOINT => Some(problem),
            _ => None,
        }
    }
}

fn contradiction(problem: Unproven) -> Error {
    Error::Unproven {
        endpoint: EVIDENCE_ENDPOINT.to_owned(),
        problem,
    }
}

fn cannot_renew(problem: impl std::fmt::Display) -> Error {
    let field = "evidence";
    let problem = format!("cannot be renewed: {problem}");
    FieldError { field, problem }.into()
}
