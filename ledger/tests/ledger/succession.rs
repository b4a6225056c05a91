//! A cluster whose members are all replaced, as seen by auditors and clients who know only the
//! first or only the last members.

use candor_ledger::checkpoint::CosignerPublic;
use candor_ledger::entry::{Body, Entry, Member, MemberChange, Subject};
use candor_ledger::ids::{NodeId, Seq, TreeSize};
use candor_ledger::note::Note;
use candor_ledger::policy::Policy;
use candor_ledger::proof::TlogProof;
use candor_ledger::receipt::Receipt;
use candor_ledger::signature::CosignerKey;
use candor_ledger::succession::{Succession, SuccessionError, leave_id};
use candor_ledger::tree::inclusion_path;
use candor_ledger::verify::{Outcome, Verdict};

use crate::replay::{audit, codes, files};
use candor_test_support::sample::{ORIGIN, Sample};

/// Nodes 4, 5 and 6 replace 1, 2 and 3, one at a time. Each change comes with its checkpoint.
fn replaced() -> (Sample, Vec<(Seq, TreeSize)>) {
    let mut sample = Sample::new("succession");
    for node in 4..=6 {
        let key = CosignerKey::generate(ORIGIN, NodeId(node), &mut |bytes: &mut [u8]| {
            bytes.fill(u8::try_from(node).unwrap());
        });
        sample.cosigners.push(key.unwrap());
    }

    let mut changes = Vec::new();
    for (new, old) in [(4, 1), (5, 2), (6, 3)] {
        let join = join(&sample, new);
        let seq = change(&mut sample, join);
        // One of the previous members is down.
        changes.push((seq, sample.seal_by(&[new - 2, new - 1, new])));
        sample.write(&format!("{new}"), b"an output");
        let seq = change(&mut sample, MemberChange::Leave(NodeId(old)));
        changes.push((seq, sample.seal_by(&[new - 2, new - 1, new])));
        sample.write(&format!("{old}"), b"an output");
        sample.seal_by(&[new - 1, new]);
    }
    (sample, changes)
}

fn join(sample: &Sample, node: u64) -> MemberChange {
    let key = sample.cosigners[usize::try_from(node).unwrap() - 1].public();
    MemberChange::Join(Member {
        node: NodeId(node),
        cosigner: key.key,
    })
}

fn change(sample: &mut Sample, change: MemberChange) -> Seq {
    sample.push_by("operator", Subject::Ledger, Body::Member(change))
}

fn policy_of(sample: &Sample, nodes: &[u64]) -> Policy {
    let mut members = sample.members();
    members.retain(|member| nodes.contains(&member.node.0));
    Policy::for_cluster(sample.keys.key_set(), &members).unwrap()
}

fn receipt(sample: &Sample, (seq, size): (Seq, TreeSize), note: &str) -> Receipt {
    Receipt {
        entry: sample.lines[usize::try_from(seq.0).unwrap()].clone(),
        proof: TlogProof {
            index: seq,
            path: inclusion_path(&sample.nodes, seq, size).unwrap(),
            note: Note::parse(note.as_bytes()).unwrap(),
        },
    }
}

fn receipts(sample: &Sample, changes: &[(Seq, TreeSize)]) -> Vec<Receipt> {
    let of = |change: &(Seq, TreeSize)| receipt(sample, *change, &sample.notes[&change.1.0]);
    changes.iter().map(of).collect()
}

fn nodes(members: &[CosignerPublic]) -> Vec<u64> {
    members.iter().map(|member| member.node.0).collect()
}

#[test]
fn an_auditor_follows_the_members_from_the_first_and_back_from_the_last() {
    let (sample, _) = replaced();
    for (known, expected_text) in [
        ([1, 2, 3], "your policy was extended to nodes 4, 5, 6"),
        ([4, 5, 6], "members that are not in your policy"),
    ] {
        let report = audit(&files(&sample), &policy_of(&sample, &known), None);
        assert_eq!(report.findings, []);
        assert_eq!(report.outcome, Outcome::Proved);
        assert!(
            report
                .caveats
                .iter()
                .any(|caveat| caveat.contains(expected_text)),
            "{:?}",
            report.caveats
        );
    }

    // Members that no trusted signature vouches for, and that only claim to be members.
    let mut forged = Sample::new("succession");
    forged.cosigners = sample.cosigners;
    for new in [4, 5, 6] {
        let join = join(&forged, new);
        change(&mut forged, join);
    }

    for old in [1, 2, 3] {
        change(&mut forged, MemberChange::Leave(NodeId(old)));
    }
    forged.seal_by(&[4, 5, 6]);
    let report = audit(&files(&forged), &policy_of(&forged, &[1, 2, 3]), None);
    assert_eq!(codes(&report), ["quorum-not-met"]);
    assert_eq!(report.outcome, Outcome::PolicyNotMet);
    assert_ne!(report.tests.tamper_evident.verdict, Verdict::Proved);
}

#[test]
fn a_policy_follows_each_change_that_the_members_before_it_signed_and_no_other() {
    let (sample, changes) = replaced();
    let given = policy_of(&sample, &[1, 2, 3]);
    let newest = Note::parse(sample.notes[&sample.sealed().0].as_bytes()).unwrap();
    assert!(given.check(&newest).accepted().is_none());
    let steps = receipts(&sample, &changes);
    let mut followed = Succession::new(&given).unwrap();
    for step in &steps {
        assert_eq!(followed.follow(step), Ok(true));
    }

    assert_eq!(nodes(&followed.policy().members().unwrap()), [4, 5, 6]);
    assert!(followed.policy().check(&newest).accepted().is_some());
    // A policy that already has the later members needs no update.
    let mut late = Succession::new(&policy_of(&sample, &[4, 5, 6])).unwrap();
    assert!(steps.iter().all(|step| late.follow(step) == Ok(false)));

    // Signed by the new members alone, altered, out of order.
    let mut begun = Succession::new(&given).unwrap();
    let (seq, size) = changes[0];
    let by_new = sample.sign(&sample.checkpoint(size), &[3, 4, 5, 6]);
    let by_new = begun.follow(&receipt(&sample, (seq, size), &by_new));
    assert!(matches!(by_new, Err(SuccessionError::NotProved { .. })));

    let mut altered = steps[0].clone();
    altered.entry = steps[2].entry.clone();
    altered.proof.index = changes[2].0;
    let altered = begun.follow(&altered);
    assert!(matches!(altered, Err(SuccessionError::NotProved { .. })));
    assert_eq!(begun.policy(), &given);
    for step in &steps[..2] {
        begun.follow(step).unwrap();
    }

    let again = begun.follow(&steps[0]);
    assert!(matches!(again, Err(SuccessionError::Order { .. })));
    // With the intermediate steps omitted, the next change is signed by unknown keys.
    let jump = begun.follow(&steps[5]);
    assert!(matches!(jump, Err(SuccessionError::NotProved { .. })));
}

#[test]
fn omitting_joins_does_not_shrink_the_quorum() {
    let (sample, changes) = replaced();
    let mut followed = Succession::new(&policy_of(&sample, &[1, 2, 3])).unwrap();
    // All nodes sign everything here, so that each step alone is proved.
    let mut step = |at: usize| {
        let (seq, size) = changes[at];
        let note = sample.sign(&sample.checkpoint(size), &[1, 2, 3, 4, 5, 6]);
        followed.follow(&receipt(&sample, (seq, size), &note))
    };
    assert_eq!(step(1), Ok(true));

    let alone = step(3);
    assert!(
        matches!(
            alone,
            Err(SuccessionError::TooFew {
                quorum: 1,
                min: 2,
                ..
            })
        ),
        "{alone:?}"
    );
}

#[test]
fn five_members_shrink_to_three_only_by_changes_that_state_who_remains() {
    // Nodes 5 and 4 leave. The log states these members, and the verifier knows nodes 1 to 5.
    let follow = |remaining: [&[u64]; 2]| {
        let (mut sample, _) = replaced();
        let mut followed = Succession::new(&policy_of(&sample, &[1, 2, 3, 4, 5])).unwrap();
        let mut result = Ok(false);
        for (node, remaining) in [5, 4].into_iter().zip(remaining) {
            let leave = Body::Member(MemberChange::Leave(NodeId(node)));
            let entry = Entry {
                actor: "operator".to_owned(),
                request_id: leave_id(&policy_of(&sample, remaining).members().unwrap()),
                ..sample.next("", Subject::Ledger, leave)
            };
            let change = (sample.push_entry(entry), sample.seal_by(&[1, 2, 3]));
            result = followed.follow(&receipts(&sample, &[change])[0]);
        }
        result.map(|_| followed.policy().required_nodes())
    };
    assert_eq!(follow([&[1, 2, 3, 4], &[1, 2, 3]]), Ok(2));

    // Node 6 has joined between the two, and a thief of two keys leaves that out.
    let omitted = follow([&[1, 2, 3, 4], &[1, 2, 3, 6]]);
    assert!(
        matches!(omitted, Err(SuccessionError::TooFew { .. })),
        "{omitted:?}"
    );
}

#[test]
fn the_id_of_a_leave_is_that_of_the_format() {
    let member = |node, byte| CosignerPublic::new(ORIGIN, NodeId(node), [byte; 32]);
    let id = leave_id(&[member(1, 1), member(2, 2)]).unwrap();
    assert_eq!(id.to_string(), "00000000-0000-7f6c-aa94-313cda91a76b");
}
