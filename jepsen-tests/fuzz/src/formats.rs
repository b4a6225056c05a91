//! The formats that an auditor reads.

use std::sync::LazyLock;

use candor_ledger::anchoring::AuditOptions;
use candor_ledger::canonical;
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::entry::Entry;
use candor_ledger::evidence::{Evidence, EvidenceFile};
use candor_ledger::head::Head;
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_ledger::receipt::Receipt;
use candor_ledger::replay::ReadEntry;
use candor_ledger::verify::{ExpectedEvidence, Outcome, verify_evidence_file};

/// The policy of the ledger that the seeds come from.
static POLICY: LazyLock<Policy> =
    LazyLock::new(|| Policy::parse(include_str!("../seeds/policy/cluster")).unwrap());

/// The same policy, with a witness that it requires.
static WITNESSED: LazyLock<Policy> =
    LazyLock::new(|| Policy::parse(include_str!("../seeds/policy/witnessed")).unwrap());

/// The only evidence that the fuzzer has genuine entries from.
static GENUINE: LazyLock<Evidence> =
    LazyLock::new(|| Evidence::parse(include_bytes!("../seeds/evidence/lifecycle")).unwrap());

/// Checks that accepted JSON means the same to `serde_json`, and has one canonical form.
pub fn canonical_json(bytes: &[u8]) -> bool {
    let Ok(value) = canonical::parse(bytes) else {
        assert!(canonical::parse_canonical(bytes).is_err());
        return false;
    };

    let written = value.to_bytes();
    assert_eq!(canonical::parse_canonical(&written), Ok(value));
    assert_eq!(canonical::parse_canonical(bytes).is_ok(), bytes == written);

    let parse_with_serde = |bytes| serde_json::from_slice::<serde_json::Value>(bytes).unwrap();
    assert_eq!(parse_with_serde(bytes), parse_with_serde(&written));
    true
}

/// Checks that an entry has one encoding, and that the fast paths agree with the plain parser.
pub fn entry(bytes: &[u8]) -> bool {
    let plain = Entry::parse(bytes).ok();
    let fast = ReadEntry::each(&[bytes]).pop().unwrap();
    assert_eq!(fast.entry().as_deref(), plain.as_ref());

    let Some(entry) = plain else {
        return false;
    };
    assert_eq!(entry.encode(), bytes);
    true
}

/// Checks that evidence round-trips, and never verifies with an entry that the log did not sign.
pub fn evidence(bytes: &[u8]) -> bool {
    let Ok(file) = EvidenceFile::parse(bytes) else {
        return false;
    };

    let reparsed = EvidenceFile::parse(file.render().as_bytes());
    assert_eq!(reparsed.as_ref(), Ok(&file));

    let is_proved = |policy| {
        let expected = ExpectedEvidence::default();
        let options = AuditOptions::default();
        let (report, _) = verify_evidence_file(&file, policy, &expected, &options);
        report.outcome == Outcome::Proved
    };

    if is_proved(&POLICY) {
        let is_genuine = |entry| GENUINE.entries.contains(entry);
        assert!(file.evidence.entries.iter().all(is_genuine));
    }
    assert!(!is_proved(&WITNESSED) || !file.outside.heads.is_empty());
    true
}

/// Checks that notes, checkpoints, heads and receipts have one encoding each.
pub fn note(bytes: &[u8]) -> bool {
    if let Ok(receipt) = Receipt::parse(bytes) {
        assert_eq!(receipt.encode(), bytes);
        drop(receipt.verify(&POLICY));
        return true;
    }

    let Ok(note) = Note::parse(bytes) else {
        return false;
    };

    assert_eq!(note.encode().as_bytes(), bytes);
    if let Ok(checkpoint) = Checkpoint::parse(&note.text) {
        assert_eq!(checkpoint.text(), note.text);
    }
    if let Ok(head) = Head::parse(&note.text) {
        assert_eq!(head.text(), note.text);
    }

    // Any verdict is acceptable, but a panic is not.
    drop((POLICY.check(&note), WITNESSED.check_head(&note)));
    true
}

/// Checks that a policy round-trips.
pub fn policy(bytes: &[u8]) -> bool {
    let text = candor_ledger::text::read(bytes).unwrap_or_default();
    let Ok(policy) = Policy::parse(&text) else {
        return false;
    };

    assert_eq!(Policy::parse(&policy.to_text()).as_ref(), Ok(&policy));

    // Any result is acceptable, but a panic is not.
    drop((
        policy.export_c2sp(),
        policy.members(),
        policy.required_nodes(),
    ));
    true
}
