//! Proves one entry under a witnessed head, which is what other C2SP verifiers take.

use candor_ledger::anchoring::{LinkedHead, OutsideProofs};
use candor_ledger::evidence::{Claim, Evidence, EvidenceBuilder, EvidenceFile};
use candor_ledger::fingerprint::FieldError;
use candor_ledger::head::Head;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_ledger::proof::TlogProof;
use candor_ledger::tree::{NodeHash, leaf_hash, verify_inclusion};
use candor_ledger::witnessed_proof::WitnessedProof;
use candor_macros::compiled_once;
use tokio::time::Instant;

use super::{AnchorOptions, HEAD_PAGES, POLL_INTERVAL, StoredHead};
use crate::client::Client;
use crate::error::Error;
use crate::proof::unproven::Unproven;
use crate::response::recorded::{Recorded, Sealed};

impl Client {
    /// Proves an entry under the newest head that enough witnesses cosigned, going by this client's
    /// trust policy if that lists any.
    ///
    /// # Errors
    /// [`Error::NotWitnessed`] if no such head covers the entry, at once or after
    /// [`AnchorOptions::wait`]. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn tlog_proof(
        &self,
        seq: Seq,
        options: &AnchorOptions,
    ) -> Result<WitnessedProof, Error> {
        let unproven = |problem| Error::Unproven {
            endpoint: "the witnessed head".to_owned(),
            problem,
        };
        let checkpoint = self.checkpoint(None).await?;

        // This comes before the wait, so that nobody waits for an entry that does not exist.
        let recorded = if checkpoint.size().covers(seq) {
            self.receipt_under(seq, &checkpoint).await?
        } else {
            self.receipt(seq).await?
        };
        let missing = || unproven(Unproven::Missing("an inclusion proof"));
        let sealed = recorded.sealed.as_ref().ok_or_else(missing)?;
        let tree = Head::of(sealed.checkpoint.checkpoint());
        self.request_or_warn(seq, options).await?;
        let (head, note) = self.wait_for_covering_head(seq, options).await?;

        let onward = self
            .consistency_path(TreeSize(seq.0 + 1), head.size)
            .await?;
        let path = derive_inclusion_path(seq, tree.size, &sealed.path, &onward);
        let index = seq;
        let size = head.size;
        verify_inclusion(&leaf_hash(&recorded.line), index, size, &path, &head.root)
            .map_err(|_| unproven(Unproven::Inclusion { index, size }))?;

        let mut outside = OutsideProofs::default();
        let linked = LinkedHead::new(note.encode(), self.link_trees(&tree, &head).await?);
        outside.heads.push(linked);
        let known = [options.since.clone(), vec![self.genesis_tree().await?]].concat();
        outside.links = self.links(&tree, &known).await?;

        let evidence = EvidenceFile::new(single_entry_evidence(&recorded, sealed)?, outside);
        Ok(WitnessedProof::new(
            TlogProof { index, path, note },
            evidence,
        ))
    }

    async fn wait_for_covering_head(
        &self,
        seq: Seq,
        options: &AnchorOptions,
    ) -> Result<(Head, Note), Error> {
        let started = Instant::now();
        let timeout = options.wait.unwrap_or_default();
        loop {
            let mut witnessed = TreeSize(0);
            for limit in HEAD_PAGES {
                let stored = self.stored_heads(limit).await?;
                match newest_witnessed(&stored, self.policy()) {
                    Some((head, note)) if head.size.covers(seq) => return Ok((head, note)),
                    Some((head, _)) => witnessed = head.size,
                    None => (),
                }
                if stored.len() < limit || stored.iter().any(|stored| !stored.head.size.covers(seq))
                {
                    break;
                }
            }

            if started.elapsed() >= timeout {
                return Err(Error::NotWitnessed {
                    seq,
                    witnessed,
                    waited: timeout,
                });
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns evidence of one entry. It has no receipts of changes and no time stamps, because some
/// verifiers read no line above 64 KiB.
fn single_entry_evidence(recorded: &Recorded, sealed: &Sealed) -> Result<Evidence, FieldError> {
    let entry = &recorded.entry;
    let checkpoint = &sealed.checkpoint;
    let line = String::from_utf8_lossy(&recorded.line);
    let note = checkpoint.note().encode();
    let subject = entry.subject.to_string();

    let builder = EvidenceBuilder::new(&checkpoint.checkpoint().origin, &entry.tenant, &subject)
        .entry(&line, entry.seq, &sealed.path, (&note, checkpoint.size()))
        .claim(Claim::Entry { seq: entry.seq });
    builder.finish().map_err(|error| FieldError {
        field: "evidence",
        problem: format!("cannot be made: {error}"),
    })
}

/// Returns the newest head that has enough cosignatures by itself. They may be stored in several
/// records.
fn newest_witnessed(stored: &[StoredHead], policy: &Policy) -> Option<(Head, Note)> {
    let lists_witnesses = !policy.witnesses().is_empty();
    let is_witnessed = |note: &Note| match policy.check_head(note) {
        Ok(head) if policy.witnessed().is_some() => head.witnessed,
        Ok(head) => !lists_witnesses || !head.cosignatures.is_empty(),
        Err(_) => false,
    };

    stored.iter().find_map(|newest| {
        let mut note = newest.note.clone();
        let copies = stored.iter().filter(|other| other.head == newest.head);
        for line in copies.flat_map(|copy| &copy.note.signatures) {
            let is_present = note
                .signatures
                .iter()
                .any(|other| other.name == line.name && other.key_id == line.key_id);
            if !is_present {
                note.signatures.push(line.clone());
            }
        }
        is_witnessed(&note).then(|| (newest.head.clone(), note))
    })
}

/// Derives an entry's inclusion path in one tree from that in another, and from the consistency
/// path `onward` from the entries up to it to the wanted tree. Nodes prove entries only under the
/// checkpoints that they still store.
fn derive_inclusion_path(
    seq: Seq,
    size: TreeSize,
    path: &[NodeHash],
    onward: &[NodeHash],
) -> Vec<NodeHash> {
    let path = path.iter().copied().zip(0_u32..);
    if onward.is_empty() {
        // The last entry of a tree has only siblings on its left, which are the same in every tree.
        // From the level where its path joins that of the tree's last entry, all siblings are on the
        // left. Below it, the bits of `seq` tell.
        let join_level = u64::BITS - (seq.0 ^ size.0.saturating_sub(1)).leading_zeros();
        let left = path.filter(|(_, level)| *level >= join_level || (seq.0 >> level) & 1 == 1);
        return left.map(|(hash, _)| hash).collect();
    }

    // `onward` climbs from the complete subtree that the entry ends. It starts with that subtree's
    // root, unless the subtree starts at entry 0.
    let below = path.take_while(|(_, level)| *level < seq.0.trailing_ones());
    let mut above = onward.iter();
    if !(seq.0 + 1).is_power_of_two() {
        above.next();
    }
    below.map(|(hash, _)| hash).chain(above.copied()).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use candor_ledger::time::Micros;
    use candor_ledger::tree::{MemoryNodes, consistency_path, inclusion_path};
    use candor_test_support::sample::Sample;
    use candor_test_support::witnessed::with_witnesses;

    use super::*;

    #[test]
    fn the_derived_path_is_the_inclusion_path_in_every_small_tree() {
        let mut nodes = MemoryNodes::new();
        for leaf in 0..34_u8 {
            nodes.push(leaf_hash(&[leaf]));
        }
        for known in (1..=34).map(TreeSize) {
            for (seq, wanted) in (0..known.0).flat_map(|i| (i + 1..=34).map(move |m| (i, m))) {
                let seq = Seq(seq);
                let wanted = TreeSize(wanted);
                let path = inclusion_path(&nodes, seq, known).unwrap();
                let onward = consistency_path(&nodes, TreeSize(seq.0 + 1), wanted).unwrap();
                assert_eq!(
                    derive_inclusion_path(seq, known, &path, &onward),
                    inclusion_path(&nodes, seq, wanted).unwrap(),
                    "entry {seq} from size {known} to {wanted}"
                );
            }
        }
    }

    #[test]
    fn cosignatures_of_one_head_are_joined_and_those_of_two_are_not() {
        let mut sample = Sample::new("heads");
        let older = sample.seal();
        let newer = sample.seal();
        let stored = [(newer, "a"), (older, "b"), (older, "c")].map(|(size, witness)| {
            let note = Note::parse(sample.head(size, &[witness]).as_bytes()).unwrap();
            let head = Head::parse(&note.text).unwrap();
            let time = Micros(0);
            StoredHead { head, note, time }
        });
        let chosen = |policy: &Policy| {
            let (head, note) = newest_witnessed(&stored, policy).unwrap();
            (head.size, note.signatures.len())
        };
        assert_eq!(chosen(&with_witnesses(&sample.policy())), (older, 3));
        assert_eq!(chosen(&sample.policy()), (newer, 2));
    }
}
