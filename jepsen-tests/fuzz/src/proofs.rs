//! Proofs that auditors and witnesses receive from parties whom they do not trust.

use std::fmt::Write as _;
use std::sync::LazyLock;

use candor_audit::timestamp as rfc_3161;
use candor_ledger::anchoring::AuditOptions;
use candor_ledger::export::{Export, hidden_line, parse_hidden};
use candor_ledger::index::{ExpectedIndex, IndexEvidence, IndexReport, verify_index_evidence};
use candor_ledger::policy::{Policy, TimestampAuthority};
use candor_ledger::tile::{TileId, bundle_entries, push_to_bundle};
use candor_ledger::verify::Outcome;

/// The policy of the ledger that the seeds of `index_evidence` come from. It has a checker.
static CHECKED: LazyLock<Policy> =
    LazyLock::new(|| Policy::parse(include_str!("../seeds/policy/checked")).unwrap());

/// The only answer that the fuzzer has a genuine proof of.
static ANSWER: LazyLock<IndexReport> = LazyLock::new(|| {
    let file = IndexEvidence::parse(include_bytes!("../seeds/index_evidence/decision"));
    let answer = verify_index(&file.unwrap());
    assert_eq!(answer.report.outcome, Outcome::Proved);
    answer
});

/// The bytes that the seeds of `timestamp` stamp, and the nonce of their request.
const STAMPED: &[u8] = include_bytes!("../seeds/note/checkpoint");
const NONCE: u64 = 7;

/// Checks that the description of an export and its hash lines have one encoding each.
pub fn export(bytes: &[u8]) -> bool {
    if let Some(leaf) = parse_hidden(bytes) {
        assert_eq!(hidden_line(leaf).as_bytes(), bytes);
        return true;
    }

    let Ok(export) = Export::parse(bytes) else {
        return false;
    };
    assert_eq!(export.render().as_bytes(), bytes);
    true
}

/// Checks that a proof of completeness round-trips, and never proves another answer about its name.
pub fn index_evidence(bytes: &[u8]) -> bool {
    let Ok(file) = IndexEvidence::parse(bytes) else {
        return false;
    };

    let reparsed = IndexEvidence::parse(file.render().as_bytes());
    assert_eq!(reparsed.as_ref(), Ok(&file));

    let answer = verify_index(&file);
    let genuine = &*ANSWER;
    if answer.report.outcome == Outcome::Proved {
        // The same leaves can truly show that a neighbouring name is absent, but nothing else.
        let is_same_name =
            (&answer.report.tenant, &answer.names) == (&genuine.report.tenant, &genuine.names);
        if is_same_name {
            assert_eq!(answer.statement, genuine.statement);
            assert_eq!(answer.matches, genuine.matches);
        } else {
            assert_eq!(answer.matches, Some(Vec::new()));
        }
    }
    true
}

fn verify_index(file: &IndexEvidence) -> IndexReport {
    let expected = ExpectedIndex::default();
    let options = AuditOptions::default();
    verify_index_evidence(file, &CHECKED, &expected, &options)
}

/// Checks that a tile's path, and the bundle of entries on the next line, have one encoding each.
pub fn tile(bytes: &[u8]) -> bool {
    let mut parts = bytes.splitn(2, |byte| *byte == b'\n');
    let path = String::from_utf8_lossy(parts.next().unwrap_or_default());
    let Ok(tile) = TileId::parse(&path) else {
        return false;
    };

    assert_eq!(tile.to_string(), path);
    assert!(tile.first() <= tile.end() && (1..=256).contains(&tile.width));

    let bundle = parts.next().unwrap_or_default();
    if let Ok(entries) = bundle_entries(bundle, tile.width) {
        assert_eq!(entries.len(), usize::from(tile.width));
        let mut written = Vec::new();
        for entry in entries {
            push_to_bundle(&mut written, entry);
        }
        assert_eq!(written, bundle);
    }
    true
}

/// Checks that a token, alone or in a response, never verifies with another time, for other bytes,
/// or without its authority.
pub fn timestamp(bytes: &[u8]) -> bool {
    let root = include_bytes!("../timestamp-root.der").to_vec();
    let pinned = [TimestampAuthority::new("notary", root)];
    let token = rfc_3161::token_of(bytes, NONCE).unwrap_or_else(|_| bytes.to_vec());
    assert!(!is_valid(bytes, NONCE + 1, &pinned));

    let Ok(stamp) = rfc_3161::verify(&token, STAMPED, &pinned) else {
        return false;
    };

    let genuine = rfc_3161::verify(include_bytes!("../seeds/timestamp/token"), STAMPED, &pinned);
    assert_eq!(Ok(stamp), genuine);
    assert!(rfc_3161::verify(&token, b"other bytes", &pinned).is_err());
    assert!(rfc_3161::verify(&token, STAMPED, &[]).is_err());
    true
}

/// Returns whether a response holds a valid token for the request with this nonce.
fn is_valid(response: &[u8], nonce: u64, pinned: &[TimestampAuthority]) -> bool {
    let token = rfc_3161::token_of(response, nonce);
    token.is_ok_and(|token| rfc_3161::verify(&token, STAMPED, pinned).is_ok())
}

/// Checks that a request for a cosignature has one encoding.
pub fn witness_request(bytes: &[u8]) -> bool {
    let Some((old, path, note)) = candor_audit::parse_witness_request(bytes) else {
        return false;
    };

    let mut written = format!("old {old}\n");
    for hash in path {
        writeln!(written, "{hash}").unwrap();
    }
    assert_eq!(format!("{written}\n{note}").as_bytes(), bytes);
    true
}
