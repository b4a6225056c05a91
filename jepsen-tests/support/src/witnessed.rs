//! Witnesses and key rotations for a sample ledger, and the files that an honest exporter would
//! make of it.

use std::path::Path;

use candor_ledger::anchoring::{Link, LinkedHead, OutsideProofs};
use candor_ledger::entry::{Body, KeysChange, Subject};
use candor_ledger::evidence::{Claim, EvidenceFile};
use candor_ledger::export::{MEMBERS_FILE, OUTSIDE_FILE};
use candor_ledger::head::Head;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_ledger::proof::TlogProof;
use candor_ledger::receipt::Receipt;
use candor_ledger::signature::{HeadKey, WitnessKey};
use candor_ledger::tree::{NodeHash, consistency_path, inclusion_path, leaf_hash, root_at};

use crate::pack::pack;
use crate::sample::{ORIGIN, Sample, TENANT, bytes_from};

/// The usual time of a cosignature: 2025-05-14T11:00:00Z.
const COSIGNED_S: u64 = 1_747_220_400;

fn witness(name: &str) -> WitnessKey {
    WitnessKey::generate(&format!("{name}.example"), &mut bytes_from(name)).unwrap()
}

/// Adds the requirement of two of the witnesses `a` and `b` and the checker `c`.
pub fn with_witnesses(policy: &Policy) -> Policy {
    let verifier_key = |name| witness(name).verifier_key().to_string();
    let a = verifier_key("a");
    let b = verifier_key("b");
    let c = verifier_key("c");
    let lines =
        format!("witness a {a}\nwitness b {b}\nchecker c {c}\ngroup w 2 a b c\nwitnessed w");
    policy.with_lines(&lines).unwrap()
}

impl Sample {
    pub fn pinned_policy(&self) -> Policy {
        self.policy()
            .with_genesis(ORIGIN, leaf_hash(&self.lines[0]))
    }

    /// Returns the head of this size, cosigned by these witnesses.
    pub fn head(&self, size: TreeSize, witnesses: &[&str]) -> String {
        let timed: Vec<_> = witnesses.iter().map(|name| (*name, COSIGNED_S)).collect();
        self.head_at(size, &timed)
    }

    /// Returns the head of this size, cosigned by each witness at its time in seconds.
    pub fn head_at(&self, size: TreeSize, witnesses: &[(&str, u64)]) -> String {
        let key = HeadKey::generate(ORIGIN, &mut bytes_from("head")).unwrap();
        let head = Head::new(ORIGIN, size, root_at(&self.nodes, size).unwrap());
        let mut note = key.sign(&head).unwrap();
        let cosign =
            |(name, time): &(&str, u64)| witness(name).cosign(&head.text(), *time).unwrap();
        note.signatures.extend(witnesses.iter().map(cosign));
        note.encode()
    }

    /// Returns the consistency path from this size to the newest checkpoint, or none if this ledger
    /// is too short.
    pub fn path_from(&self, size: TreeSize) -> Vec<NodeHash> {
        consistency_path(&self.nodes, size.min(self.sealed()), self.sealed()).unwrap()
    }

    /// Returns proofs with these heads, and a link to every stored checkpoint.
    pub fn proofs(&self, heads: &[&str]) -> OutsideProofs {
        let mut proofs = OutsideProofs::default();
        for head in heads {
            let path = self.path_from(Head::parse_prefix(head).unwrap().size);
            proofs.heads.push(LinkedHead::new((*head).to_owned(), path));
        }

        for size in self.notes.keys().copied().map(TreeSize) {
            let root = root_at(&self.nodes, size).unwrap();
            proofs
                .links
                .push(Link::new(size, root, self.path_from(size)));
        }
        proofs
    }

    pub fn receipt(&self, seq: Seq, size: TreeSize) -> Receipt {
        let proof = TlogProof {
            index: seq,
            path: inclusion_path(&self.nodes, seq, size).unwrap(),
            note: Note::parse(self.notes[&size.0].as_bytes()).unwrap(),
        };
        let entry = self.lines[usize::try_from(seq.0).unwrap()].clone();
        Receipt { entry, proof }
    }

    /// Rotates to the keys of the sample with this seed, with a write before the seal as under
    /// load. Returns the receipts of the rotation and of that seal.
    pub fn rotate(&mut self, seed: &str) -> Vec<Receipt> {
        let next = Sample::empty(seed);
        let keys = next.genesis().keys;
        let reason = "routine".to_owned();
        let body = Body::Keys(Box::new(KeysChange { keys, reason }));
        let seq = self.push_by("operator", Subject::Ledger, body);

        self.write(&format!("during the rotation at {seq}"), b"output");
        let size = self.seal();
        self.keys = next.keys;

        let seqs = [seq, size.last().unwrap()];
        seqs.map(|seq| self.receipt(seq, size)).into()
    }

    /// Returns evidence for one entry, with the genesis entry and the receipts of changes.
    pub fn evidence_file(
        &self,
        seq: Seq,
        changes: &[Receipt],
        proofs: &OutsideProofs,
    ) -> EvidenceFile {
        let subject = &self.entries[usize::try_from(seq.0).unwrap()].subject;
        let mut builder = self.evidence(TENANT, &subject.to_string(), &[Seq(0), seq]);
        for Receipt { entry, proof } in changes {
            let line = str::from_utf8(entry).unwrap();
            let note = proof.note.encode();
            builder = builder.entry(line, proof.index, &proof.path, (&note, self.sealed()));
        }

        let evidence = builder.claim(Claim::Entry { seq }).finish().unwrap();
        EvidenceFile::new(evidence, proofs.clone())
    }

    /// Writes `evidence.json` about an entry, and the directory `export` with that entry alone.
    pub fn write_files(&self, dir: &Path, seq: Seq, changes: &[Receipt], proofs: &OutsideProofs) {
        let evidence = self.evidence_file(seq, changes, proofs).render();
        std::fs::write(dir.join("evidence.json"), evidence).unwrap();

        let texts = changes
            .iter()
            .map(|receipt| String::from_utf8(receipt.encode()).unwrap());
        let mut files = pack(self, seq.0, seq.0, None);
        files.insert(
            MEMBERS_FILE,
            serde_json::to_vec(&texts.collect::<Vec<_>>()).unwrap(),
        );
        files.insert(OUTSIDE_FILE, proofs.render().into_bytes());

        std::fs::create_dir_all(dir.join("export")).unwrap();
        for (name, bytes) in files {
            std::fs::write(dir.join("export").join(name), bytes).unwrap();
        }
    }
}
