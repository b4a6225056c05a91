//! Expired entries leave the index, and no proof passes over that in silence.

use candor_ledger::anchoring::AuditOptions;
use candor_ledger::entry::{Body, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::index::{
    Builder, Checker, Cover, ExpectedIndex, INDEX_FORMAT_V3, IndexError, IndexEvidence,
    IndexReport, Leaf, Name, Run, verify_index_evidence,
};
use candor_ledger::internal::ProvedExpiries;
use candor_ledger::tree::root_at;
use candor_ledger::verify::Outcome;
use candor_test_support::indexed::{Indexed, decide, expire, person, record_run};
use candor_test_support::sample::{ORIGIN, Sample, TENANT};

use super::crashes::{check, seal};
use super::disk::Disk;

/// Starts a ledger without a checkpoint, which is slow to sign.
fn ledger() -> Sample {
    let mut sample = Sample::empty("expiry");
    let genesis = sample.genesis();
    sample.push("", Subject::Ledger, Body::Genesis(Box::new(genesis)));
    sample
}

/// Indexes all entries, and records runs until they are covered.
fn index(builder: &mut Builder, sample: &mut Sample) -> Result<(), IndexError> {
    seal(sample);
    for entry in &sample.entries {
        builder.push(entry)?;
    }
    while let Some(run) = builder.build()? {
        let record = record_run(sample, run.run().to_record());
        builder.commit(run, record)?;
    }
    Ok(())
}

fn leaf_of_ann(seq: Seq) -> [u8; 48] {
    Leaf::new(TENANT, &person("ann"), seq).to_bytes()
}

/// A ledger whose index has a large run with Ann's case, and a smaller one after it.
struct Expired {
    ledger: Indexed,
    ann: Seq,
    before: Cover,
    after: Cover,
    disk: Disk,
}

impl Expired {
    fn new() -> Self {
        let mut sample = ledger();
        let disk = Disk::default();
        let mut builder = Builder::open(disk.clone()).unwrap();
        let ann = decide(&mut sample, "ann");
        for cases in [3_200, 1_400] {
            for _ in 0..cases {
                decide(&mut sample, "bob");
            }
            index(&mut builder, &mut sample).unwrap();
        }

        let before = builder.cover().clone();
        assert!(disk.contains(&leaf_of_ann(ann)));
        expire(&mut sample, &[ann], "risk", "no");
        index(&mut builder, &mut sample).unwrap();
        assert!(!builder.is_outdated());
        sample.seal();

        Self {
            ledger: Indexed {
                sample,
                runs: Vec::new(),
                of_ann: Vec::new(),
            },
            ann,
            before,
            after: builder.cover().clone(),
            disk,
        }
    }

    /// Returns the proof that Ann's case has no entry.
    fn absence(&self) -> IndexEvidence {
        let sample = &self.ledger.sample;
        let note = sample.notes[&sample.sealed().0].clone();
        let name = Name::decision(&format!("loan-{}", self.ann));
        let mut file = IndexEvidence::new(ORIGIN, TENANT, vec![name], note);
        file.to = self.after.size().last().unwrap();

        let all = Seq(0)..=file.to;
        let bounds = [ProvedExpiries::bounds(TENANT)];
        file.runs = self.after.prove(TENANT, &file.names, &all, 9).unwrap();
        file.expiries = self.after.prove_between(&bounds, &all, 9).unwrap();

        let entries = sample.entries.iter();
        let runs = entries.filter(|entry| Run::of(entry).is_some());
        let mut shown: Vec<_> = runs.map(|entry| entry.seq).collect();
        shown.push(Seq(file.to.0 - 1));
        self.ledger.show(&mut file, &shown);
        file
    }

    fn verify(&self, file: &IndexEvidence, expected: &ExpectedIndex, lines: &str) -> IndexReport {
        let file = IndexEvidence::parse(file.render().as_bytes()).unwrap();
        let policy = self.ledger.policy().with_lines(lines).unwrap();
        verify_index_evidence(&file, &policy, expected, &AuditOptions::default())
    }
}

#[test]
fn expired_leaves_go_from_every_file_and_a_late_checker_vouches_only_for_later_runs() {
    let expired = Expired::new();
    let entries = &expired.ledger.sample.entries;
    let leaf = leaf_of_ann(expired.ann);
    let counts: Vec<_> = expired.after.runs().map(|run| run.expired).collect();
    assert_eq!(counts, [1, 0, 0]);
    assert!(!expired.disk.contains(&leaf));

    let disk = Disk::default();
    let mut checker = check(&disk, entries).unwrap();
    assert_eq!((checker.summary().runs, checker.unchecked()), (5, None));
    assert!(disk.contains(&leaf));
    checker.purge().unwrap();
    assert!(!disk.contains(&leaf));

    let disk = Disk::default();
    let mut late = Checker::open(disk.clone()).unwrap();
    for entry in entries {
        if entry.seq == expired.ann {
            late.push_stub(entry.seq).unwrap();
        } else {
            late.push(entry).unwrap();
        }
    }
    late.sync().unwrap();

    let late = Checker::open(disk).unwrap();
    let first = entries.iter().find(|entry| Run::of(entry).is_some());
    assert_eq!(late.unchecked(), first.map(|entry| entry.seq));
    assert_eq!(late.summary().runs, 4);
    assert_eq!(late.summary().covered, expired.after.size());
}

#[test]
fn a_proof_of_absence_must_say_what_expired_and_needs_somebody_who_recomputed_it() {
    let expired = Expired::new();
    let unchecked = expired.absence();
    let file = expired.ledger.checked(unchecked.clone());
    let nothing = ExpectedIndex::default();
    assert_eq!(file.format(), INDEX_FORMAT_V3);

    let verdict = expired.verify(&file, &nothing, "");
    assert_eq!(verdict.report.outcome, Outcome::Proved);
    assert_eq!(verdict.matches, Some(Vec::new()));
    assert!(verdict.statement.contains("apart from 1 of the tenant"));

    let refuted = |code: &str, change: &dyn Fn(&mut IndexEvidence)| {
        let mut file = file.clone();
        change(&mut file);
        let findings = expired.verify(&file, &nothing, "").report.findings;
        assert_eq!(findings[0].code, code);
    };
    refuted("expiries-hidden", &|file| file.expiries.clear());
    refuted("expiries-hidden", &|file| file.expiries.truncate(2));
    refuted("entry-hidden", &|file| {
        let removal = Seq(file.to.0 - 1);
        file.entries.retain(|entry| entry.index != removal);
    });
    refuted("index-outdated", &|file| {
        let all = Seq(0)..=file.to;
        let old = expired.before.prove(TENANT, &file.names, &all, 9);
        file.runs[1] = old.unwrap().remove(1);
    });

    let sample = &expired.ledger.sample;
    let size = sample.sealed();
    let first = file.runs[0].record;
    for (last, outcome) in [
        (Seq(first.0 - 1), Outcome::Proved),
        (first, Outcome::PolicyNotMet),
    ] {
        let line = format!("checked-after checker {last}\n");
        let verdict = expired.verify(&file, &nothing, &line);
        assert_eq!(verdict.report.outcome, outcome);

        let mut replayed = ExpectedIndex::default();
        replayed.replayed = Some((size, root_at(&sample.nodes, size).unwrap()));
        replayed.unchecked = Some(last);
        let verdict = expired.verify(&unchecked, &replayed, "");
        assert_eq!(verdict.report.outcome, outcome);
    }
}

#[test]
fn a_run_that_misstates_what_expired_is_false() {
    let lies: [fn(&mut Run); 3] = [
        |run| run.expired = 0,
        |run| run.expired = 2,
        |run| run.leaves += 1,
    ];
    for lie in lies {
        let mut sample = ledger();
        let ann = decide(&mut sample, "ann");
        expire(&mut sample, &[ann], "risk", "yes");
        let mut builder = Builder::open(Disk::default()).unwrap();
        index(&mut builder, &mut sample).unwrap();
        check(&Disk::default(), &sample.entries).unwrap();

        let mut run = *builder.cover().runs().next().unwrap();
        lie(&mut run);
        record_run(&mut sample, run.to_record());
        let checked = check(&Disk::default(), &sample.entries);
        assert!(matches!(checked, Err(IndexError::FalseRun(_))));
    }
}

#[test]
fn a_power_failure_in_a_purge_keeps_no_expired_leaf_and_makes_no_false_run() {
    for changes in 0.. {
        let mut sample = ledger();
        let disk = Disk::default();
        let mut builder = Builder::open(disk.clone()).unwrap();
        let ann = decide(&mut sample, "ann");
        decide(&mut sample, "bob");
        index(&mut builder, &mut sample).unwrap();

        expire(&mut sample, &[ann], "risk", "yes");
        disk.fail_after(changes);
        let survived = index(&mut builder, &mut sample).is_ok();
        disk.restart();

        let mut builder = Builder::open(disk.clone()).unwrap();
        index(&mut builder, &mut sample).unwrap();
        assert!(!disk.contains(&leaf_of_ann(ann)), "{changes}");
        check(&Disk::default(), &sample.entries).unwrap();
        if survived {
            assert!(changes > 15, "{changes}");
            break;
        }
    }
}
