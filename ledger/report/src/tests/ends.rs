//! The vectors of the end of evidence.

use std::collections::BTreeSet;

use candor_ledger::anchoring::AuditOptions;
use candor_ledger::digest::TaggedDigest;
use candor_ledger::evidence::{Claim, EvidenceFile};
use candor_ledger::ids::Seq;
use candor_ledger::internal::parts_digest;
use candor_ledger::policy::Policy;
use candor_ledger::verify::{ExpectedEvidence, Outcome};
use serde_json::Value;

use crate::entries::own_entries;
use crate::{EvidenceSet, VerifiedEvidence};

fn positions(list: &Value) -> BTreeSet<Seq> {
    let items = list.as_array().unwrap().iter();
    items.map(|seq| Seq(seq.as_u64().unwrap())).collect()
}

#[test]
fn each_vector_is_whole_or_an_extract_as_the_format_says() {
    let vectors = include_str!("../../../tests/vectors/end.json");
    let vectors: Value = serde_json::from_str(vectors).unwrap();
    let policy = Policy::parse(vectors["policy"].as_str().unwrap()).unwrap();

    for case in vectors["cases"].as_array().unwrap() {
        let without = positions(&case["without"]);
        let mut files = case["files"].as_array().unwrap().iter().map(|name| {
            let text = vectors["files"][name.as_str().unwrap()].to_string();
            let mut file = EvidenceFile::parse(text.as_bytes()).unwrap();
            let evidence = &mut file.evidence;
            if !without.is_empty() {
                evidence
                    .entries
                    .retain(|shown| !without.contains(&shown.index));
                let own = own_entries(evidence).into_iter();
                evidence.claims = own.map(|entry| Claim::Entry { seq: entry.seq }).collect();
            }
            file
        });
        let mut set = EvidenceSet::from(files.next().unwrap());
        set.extend(files);

        let expected = ExpectedEvidence::default();
        let ((_, verified), _) =
            VerifiedEvidence::of_set(&set, &policy, &expected, &AuditOptions::default());
        let name = &case["name"];
        assert_eq!(verified.report.outcome, Outcome::Proved, "{name}");
        assert_eq!(case["extract"], verified.is_extract, "{name}");
        let digest = TaggedDigest::sha3(parts_digest(&positions(&case["parts"])));
        assert_eq!(case["digest"], digest.to_string(), "{name}");
    }
}
