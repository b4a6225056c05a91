//! A report's receipt: the proof that the ledger recorded a digest of all of its data. Without one,
//! anybody can change what the operator stated, and render the page again.

use candor_ledger::anchoring::{AuditOptions, OutsideProofs};
use candor_ledger::digest::sha3_256;
use candor_ledger::entry::Entry;
use candor_ledger::head::Head;
use candor_ledger::internal::issued::digest_in;
use candor_ledger::policy::Policy;
use candor_ledger::receipt::Receipt;
use candor_ledger::tree::{NodeHash, leaf_hash, verify_inclusion};
use candor_ledger::verify::{Fault, Finding, verify_checkpoint};

use crate::bundle::{Bundle, FirstIssued, Issued, Packed};
use crate::{Failure, unreadable};

/// Starts the bytes that are hashed.
const DOMAIN: &[u8] = b"candor.report.issued.v1\n";

/// As in index evidence.
const CHANGES_MAX: usize = 2_048;

const PLACE: &str = "the report's receipt";

impl Bundle {
    /// Returns the digest that the ledger records. It covers everything but the receipt.
    pub fn salted_digest(&self, salt: &[u8; 32]) -> [u8; 32] {
        let data = Self {
            issued: None,
            ..self.clone()
        }
        .to_json();
        sha3_256(&[DOMAIN, salt, &sha3_256(data.as_bytes())].concat())
    }

    /// Adds the receipt of [`Self::salted_digest`], with what a verifier needs to accept it.
    pub fn set_receipt(
        &mut self,
        salt: &[u8; 32],
        receipt: &Receipt,
        changes: &[Receipt],
        outside: &OutsideProofs,
    ) {
        let text = |receipt: &Receipt| String::from_utf8_lossy(&receipt.encode()).into_owned();
        self.issued = Some(Issued {
            salt: Packed(salt.to_vec()),
            receipt: text(receipt),
            changes: changes.iter().map(text).collect(),
            outside: outside.render(),
        });
    }

    /// Removes the receipt, and returns its entry. No signature is checked.
    ///
    /// # Errors
    /// Fails if that entry records other data.
    pub fn take_receipt(&mut self) -> Result<Option<Entry>, Box<Finding>> {
        let Some(issued) = self.issued.take() else {
            return Ok(None);
        };
        let (_, entry) = issued.parse()?;
        issued.check_digest(self, &entry)?;
        Ok(Some(entry))
    }

    /// Names the entry that recorded the report before its renewal. `receipt` is that entry's, under
    /// the report's checkpoint.
    pub fn set_first_issue(&mut self, receipt: &Receipt) {
        let path = receipt.proof.path.iter();
        self.first_issued = Some(FirstIssued {
            line: String::from_utf8_lossy(&receipt.entry).into_owned(),
            path: path.map(|hash| Packed(hash.0.to_vec())).collect(),
        });
    }

    /// Returns the entry that a renewed report names as its first receipt. Nothing is verified.
    pub fn first_issue_entry(&self) -> Option<Entry> {
        Entry::parse(self.first_issued.as_ref()?.line.as_bytes()).ok()
    }

    /// Checks that this entry records a report of the tenant. That it recorded this one is the word
    /// of whoever renewed it, because the bytes that it recorded are gone.
    fn check_first_issue(&self) -> Result<(), Failure> {
        let Some(first) = &self.first_issued else {
            return Ok(());
        };
        let entry = self.first_issue_entry().ok_or_else(malformed)?;
        let tree = Head::parse_prefix(&self.note).map_err(|_| malformed())?;
        let hash = |bytes: &Packed| bytes.0.as_slice().try_into().ok().map(NodeHash);
        let path: Option<Vec<_>> = first.path.iter().map(hash).collect();
        let path = path.ok_or_else(malformed)?;

        let leaf = leaf_hash(first.line.as_bytes());
        let is_included = verify_inclusion(&leaf, entry.seq, tree.size, &path, &tree.root).is_ok();
        if !is_included || entry.tenant != self.tenant || digest_in(&entry).is_none() {
            return Err(changed("this ledger has no such first receipt"));
        }
        Ok(())
    }

    /// Returns the entry in the receipt, for the page. Nothing is verified.
    pub(crate) fn issue_entry(&self) -> Option<Entry> {
        let (_, entry) = self.issued.as_ref()?.parse().ok()?;
        Some(entry)
    }
}

/// A receipt that the policy's keys have signed.
pub(crate) struct VerifiedReceipt {
    /// The entry that records the report.
    pub(crate) entry: Entry,
    /// Whether it also has the witnesses that the policy requires.
    pub(crate) is_witnessed: bool,
}

impl Issued {
    /// Verifies that the receipt records the bundle. It may lack its witnesses, so that an outage of
    /// theirs does not spoil a report on entries that they had seen.
    pub(crate) fn verify(
        &self,
        bundle: &Bundle,
        policy: &Policy,
        options: &AuditOptions,
    ) -> Result<VerifiedReceipt, Failure> {
        let (receipt, entry) = self.parse()?;
        self.check_digest(bundle, &entry)?;
        bundle.check_first_issue()?;

        let proof = &receipt.proof;
        let tree = Head::parse_prefix(&proof.note.text).map_err(|_| malformed())?;
        let leaf = leaf_hash(&receipt.entry);
        let is_included =
            verify_inclusion(&leaf, proof.index, tree.size, &proof.path, &tree.root).is_ok();
        if !is_included
            || proof.index != entry.seq
            || bundle.note.lines().next() != Some(&tree.origin)
        {
            return Err(changed("its entry is not in this ledger"));
        }

        // The reader's saved checkpoints are compared with the report's own.
        let mut options = options.clone();
        options.since.clear();
        let (changes, outside) =
            parse_proofs(&self.changes, &self.outside).map_err(|_| malformed())?;
        let needed = entry.seq.size_including().ok_or_else(malformed)?;
        let note = proof.note.encode();
        let mut findings = verify_checkpoint(
            note.as_bytes(),
            &changes,
            &outside,
            needed,
            policy,
            &options,
        )
        .findings;

        let is_witnessed = findings.is_empty();
        findings.retain(|finding| finding.code != "not-witnessed");
        if let Some(mut gravest) = findings.into_iter().max_by_key(|finding| finding.fault) {
            PLACE.clone_into(&mut gravest.place);
            return Err(Box::new(gravest));
        }
        Ok(VerifiedReceipt {
            entry,
            is_witnessed,
        })
    }

    fn parse(&self) -> Result<(Receipt, Entry), Failure> {
        let receipt = Receipt::parse(self.receipt.as_bytes()).map_err(|_| malformed())?;
        let entry = Entry::parse(&receipt.entry).map_err(|_| malformed())?;
        Ok((receipt, entry))
    }

    fn check_digest(&self, bundle: &Bundle, entry: &Entry) -> Result<(), Failure> {
        let salt = self.salt.0.as_slice().try_into().map_err(|_| malformed())?;
        if entry.tenant != bundle.tenant || digest_in(entry) != Some(bundle.salted_digest(salt)) {
            return Err(changed(
                "the report was changed after the ledger had recorded it",
            ));
        }
        Ok(())
    }
}

/// Reads the receipts of changes and the outside proofs that go with a checkpoint.
pub(crate) fn parse_proofs(
    changes: &[String],
    outside: &str,
) -> Result<(Vec<Receipt>, OutsideProofs), String> {
    if changes.len() > CHANGES_MAX {
        return Err(format!("`changes` has more than {CHANGES_MAX} receipts"));
    }

    let changes = changes
        .iter()
        .map(|text| Receipt::parse(text.as_bytes()))
        .collect::<Result<_, _>>();
    let proofs = OutsideProofs::parse(outside.as_bytes());
    Ok((
        changes.map_err(|error| format!("invalid `changes`: {error}"))?,
        proofs.map_err(|error| format!("invalid `outside`: {error}"))?,
    ))
}

/// Returns the finding for a reader who requires a receipt of a file that has none.
pub fn not_issued() -> Finding {
    let problem = "you require a report that the ledger has recorded, but this file has no receipt \
         that your policy accepts";
    Finding::new(Fault::PolicyNotMet, "not-issued", "the file", problem)
}

/// Returns the finding for a report that lacks the receipt which its layout has.
pub(crate) fn receipt_missing() -> Finding {
    let problem = "a report of this layout has a receipt, and this one does not: it was cut out, or \
         the ledger never recorded the report. Ask for a new one";
    Finding::new(Fault::PolicyNotMet, "not-issued", "the file", problem)
}

fn changed(problem: &str) -> Failure {
    Box::new(Finding::new(
        Fault::Tampered,
        "statement-changed",
        PLACE,
        problem,
    ))
}

fn malformed() -> Failure {
    unreadable("its receipt is malformed")
}
