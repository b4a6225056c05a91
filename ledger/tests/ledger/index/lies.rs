//! An operator with all the log's keys tries to hide a person's records.

use candor_ledger::anchoring::AuditOptions;
use candor_ledger::canonical::Value;
use candor_ledger::ids::Seq;
use candor_ledger::index::{
    Checker, ExpectedIndex, IndexError, IndexEvidence, IndexReport, Leaf, Name,
    verify_index_evidence,
};
use candor_ledger::internal::ValueExt as _;
use candor_ledger::time::Micros;
use candor_ledger::verify::{Outcome, Verdict};

use super::disk::Disk;
use candor_test_support::indexed::{Indexed, PlainRun, decide_for, person, record_run};
use candor_test_support::sample::TENANT;

fn verify(ledger: &Indexed, file: &IndexEvidence, expected: &ExpectedIndex) -> IndexReport {
    let file = IndexEvidence::parse(file.render().as_bytes()).unwrap();
    verify_index_evidence(&file, &ledger.policy(), expected, &AuditOptions::default())
}

/// Returns the outcome and the first finding's code.
fn judge(ledger: &Indexed, file: &IndexEvidence) -> (Outcome, &'static str) {
    judge_with(ledger, file, &ExpectedIndex::default())
}

fn judge_with(
    ledger: &Indexed,
    file: &IndexEvidence,
    expected: &ExpectedIndex,
) -> (Outcome, &'static str) {
    let report = verify(ledger, file, expected).report;
    let is_complete = report.tests.complete.verdict == Verdict::Proved;
    assert_eq!(is_complete, report.outcome == Outcome::Proved);
    (
        report.outcome,
        report.findings.first().map_or("", |finding| finding.code),
    )
}

/// Returns the entry at which a checker stops, if it does.
fn accused(ledger: &Indexed) -> Option<Seq> {
    let disk = Disk::default();
    let attempt = || {
        let mut checker = Checker::open(disk.clone()).unwrap();
        let error = ledger
            .sample
            .entries
            .iter()
            .find_map(|entry| checker.push(entry).err());
        checker.sync().unwrap();
        let IndexError::FalseRun(finding) = error? else {
            panic!("not an accusation");
        };

        assert_eq!(
            (finding.code, finding.seq),
            ("index-false", Some(Seq(checker.size().0)))
        );
        finding.seq
    };
    let first = attempt();
    assert_eq!(attempt(), first, "a restart changes nothing");
    first
}

#[test]
fn completeness_and_absence_are_proved_only_under_a_checker_or_a_replay() {
    let ledger = Indexed::honest();
    assert_eq!(accused(&ledger), None);
    for (name, matches) in [("ann", ledger.of_ann.clone()), ("nobody", Vec::new())] {
        let mut file = ledger.file(&[person(name)]);
        let report = verify(&ledger, &file, &ExpectedIndex::default());
        assert_eq!(report.matches, Some(matches));
        assert!(report.summary()[1].contains("the operator's word"));
        let unchecked = (Outcome::PolicyNotMet, "index-not-recomputed");
        assert_eq!(judge(&ledger, &file), unchecked);

        // A witness has not recomputed anything, nor has a checker that stopped at the last run.
        let size = ledger.sample.sealed();
        let last_run = ledger.runs[1].0;
        file.outside.heads = vec![
            ledger.head("witness", size.0),
            ledger.head("checker", last_run.0),
        ];
        assert_eq!(judge(&ledger, &file), unchecked);

        let mut replayed = ExpectedIndex::default();
        replayed.replayed = Some((size, ledger.sample.nodes.root()));
        assert_eq!(
            verify(&ledger, &file, &replayed).recomputed_by,
            ["your own replay of the ledger"]
        );
        replayed.replayed = Some((size, candor_ledger::tree::empty_root()));
        assert_eq!(judge_with(&ledger, &file, &replayed), unchecked);

        let report = verify(&ledger, &ledger.checked(file), &ExpectedIndex::default());
        assert_eq!(report.report.outcome, Outcome::Proved);
        assert_eq!(report.recomputed_by, ["the checker checker"]);
    }
}

#[test]
fn a_false_root_is_named_by_the_checker_and_never_proved_without_it() {
    type Lie = fn(&mut Vec<Leaf>, usize);
    // Each gets the position of the first of Ann's three leaves in the second run.
    let lies: [(&str, Lie); 7] = [
        ("omits the first", |leaves, at| drop(leaves.drain(at..=at))),
        ("omits the middle", |leaves, at| {
            drop(leaves.drain(at + 1..at + 2));
        }),
        ("omits the last", |leaves, at| {
            drop(leaves.drain(at + 2..at + 3));
        }),
        ("invents absence", |leaves, at| {
            drop(leaves.drain(at..at + 3));
        }),
        ("swaps two", |leaves, at| leaves.swap(at, at + 1)),
        ("moves one out of sight", |leaves, at| {
            leaves[..=at].rotate_right(1);
        }),
        ("skips a range", |leaves, at| {
            let first = leaves[at].seq();
            leaves.retain(|leaf| !(first.0..first.0 + 4).contains(&leaf.seq().0));
        }),
    ];
    let honest = Indexed::honest();
    for (lie, falsify) in lies {
        let ledger = Indexed::with(|run: &mut PlainRun| {
            let first = Leaf::new(TENANT, &person("ann"), honest.of_ann[1]);
            let at = run.leaves.binary_search(&first).unwrap();
            falsify(&mut run.leaves, at);
        });
        assert_eq!(accused(&ledger), Some(ledger.runs[1].0), "{lie}");

        let mut file = ledger.file(&[person("ann")]);
        assert_ne!(judge(&ledger, &file).0, Outcome::Proved, "{lie}");
        // Whoever holds the receipts of all her records can refute the run without a replay.
        ledger.show(&mut file, &ledger.of_ann);
        assert_eq!(
            judge(&ledger, &file),
            (Outcome::Tampered, "index-false"),
            "{lie}"
        );
    }
}

#[test]
fn a_checker_names_a_run_with_a_false_range_date_or_form() {
    let honest = Indexed::honest();
    let last = &honest.runs[1].1;
    let run = honest.runs[1].1.run(&honest.sample);
    let changes: [(&str, Value); 6] = [
        ("from", Value::number(last.from.0 + 1)),
        ("from", Value::number(0)),
        ("to", Value::number(last.to.0 - 1)),
        ("to", Value::number(1_000)),
        ("until", run.until.plus_millis(1).to_string().into()),
        ("tenant", "acme".into()),
    ];
    for (key, value) in changes {
        let mut ledger = Indexed::honest();
        let mut fields = run.to_record();
        fields.insert(key.to_owned(), value);
        let record = record_run(&mut ledger.sample, fields);
        assert_eq!(accused(&ledger), Some(record), "{key}");
    }
}

#[test]
fn a_file_that_hides_part_of_a_true_index_is_refuted() {
    let ledger = Indexed::honest();
    let ann = person("ann");
    let run = &ledger.runs[1].1;
    let honest = ledger.checked(ledger.file(&[person("ann")]));
    let (start, end) = run.span(&ann);
    assert_eq!(judge(&ledger, &honest), (Outcome::Proved, ""));

    let refuted = |code, change: &dyn Fn(&mut IndexEvidence)| {
        let mut file = honest.clone();
        change(&mut file);
        assert_eq!(judge(&ledger, &file), (Outcome::Tampered, code));
    };
    for (at, seq) in ledger.of_ann.iter().skip(1).enumerate() {
        let hide = |file: &mut IndexEvidence| file.entries.retain(|entry| entry.index != *seq);
        refuted("entry-hidden", &hide);
        refuted("index-not-committed", &|file| {
            hide(file);
            file.runs[1].slices[0].leaves.remove(1 + at);
        });
    }

    // These slices have valid paths: without the first, without the last, and beside her leaves.
    for (start, end) in [
        (start + 2, end),
        (start, end - 2),
        (start - 1, start + 1),
        (end - 1, end + 1),
    ] {
        refuted("index-not-enclosed", &|file| {
            file.runs[1].slices[0] = run.slice(start, end);
        });
    }

    refuted("index-not-enclosed", &|file| {
        file.runs[1].slices[0] = run.slice_for(&person("bob"));
    });
    refuted("index-not-committed", &|file| {
        file.runs[1].slices[0].leaves.swap(1, 2);
    });
    refuted("index-not-committed", &|file| {
        file.runs[1].slices[0].leaves.clear();
    });
    refuted("index-not-committed", &|file| {
        file.runs[1].record = ledger.of_ann[1];
    });
    refuted("index-gap", &|file| drop(file.runs.remove(0)));
    refuted("index-gap", &|file| drop(file.runs.remove(1)));
    refuted("index-gap", &|file| file.runs.clear());
    refuted("index-gap", &|file| file.to = Seq(file.to.0 + 1));
    refuted("entry-not-committed", &|file| {
        file.entries[0].line = file.entries[0].line.replace("risk", "rusk");
    });
}

#[test]
fn a_true_answer_to_another_question_is_rejected() {
    let mut ledger = Indexed::honest();
    let asking = |names: &[Name]| {
        let mut expected = ExpectedIndex::default();
        expected.names = names.to_vec();
        expected
    };
    let other = |code| (Outcome::PolicyNotMet, code);
    let about_ann = [person("ann"), Name::any_keyed_person()];
    let file = ledger.checked(ledger.file(&about_ann));
    let expected = asking(&about_ann);
    assert_eq!(judge_with(&ledger, &file, &expected), (Outcome::Proved, ""));
    assert_eq!(
        judge_with(&ledger, &file, &asking(&[person("bob")])),
        other("other-name")
    );

    let mut older = file.clone();
    older.runs.pop();
    older.to = ledger.runs[0].1.to;
    assert_eq!(
        verify(&ledger, &older, &expected).matches.unwrap(),
        ledger.of_ann[..1]
    );

    let mut recent = expected.clone();
    recent.until = Some(Micros(
        verify(&ledger, &file, &expected).until.unwrap().0 - 1,
    ));
    assert_eq!(
        judge_with(&ledger, &older, &recent),
        other("range-not-covered")
    );
    assert_eq!(judge_with(&ledger, &file, &recent), (Outcome::Proved, ""));

    let mut partial = file.clone();
    let mut lenient = expected.clone();
    partial.from = ledger.of_ann[2];
    lenient.allow_partial = true;
    partial.runs.remove(0);
    assert_eq!(
        judge_with(&ledger, &partial, &expected),
        other("range-not-covered")
    );
    assert_eq!(
        verify(&ledger, &partial, &lenient).matches.unwrap(),
        ledger.of_ann[2..]
    );

    // Once the tenant has used a key, the unkeyed pseudonym no longer settles the question.
    let keyed = format!("hmac-sha3-256:{}", "7".repeat(64));
    decide_for(&mut ledger.sample, TENANT, &keyed);
    ledger.index(|_| ());
    let file = |names: &[Name]| ledger.checked(ledger.file(names));
    let denied = judge_with(&ledger, &file(&about_ann), &expected);
    assert_eq!(denied, (Outcome::Tampered, "keyed-pseudonyms"));

    let both = [person("ann"), Name::person(&keyed)];
    for names in [&both[..1], &both] {
        assert_eq!(
            judge_with(&ledger, &file(names), &expected),
            other("keyed-pseudonym-unknown")
        );
    }

    assert_eq!(
        verify(&ledger, &file(&both), &asking(&both))
            .matches
            .unwrap()
            .len(),
        5
    );
}
