//! The builder and the checker over many runs, through power failures and with damaged files.

use candor_ledger::entry::{Body, Entry, Seal, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::index::{Builder, Checker, Cover, IndexError, Leaf, Name, Run, names};

use super::disk::Disk;
use candor_test_support::indexed::{decide, decide_for, ledger, person, pseudonym, record_run};
use candor_test_support::sample::{Sample, TENANT};

/// Appends a seal without signing a checkpoint, which the index does not read.
pub(super) fn seal(sample: &mut Sample) {
    let keyset = [0; 32];
    let prev_seal = None;
    sample.push("", Subject::Ledger, Body::Seal(Seal { keyset, prev_seal }));
}

/// Indexes all entries, and records the run.
fn step(builder: &mut Builder, sample: &mut Sample) -> Result<(), IndexError> {
    let unread = usize::try_from(builder.size().0).unwrap();
    for entry in &sample.entries[unread..] {
        builder.push(entry)?;
    }
    if let Some(run) = builder.build()? {
        let record = record_run(sample, run.run().to_record());
        seal(sample);
        builder.commit(run, record)?;
    }
    Ok(())
}

pub(super) fn check(disk: &Disk, entries: &[Entry]) -> Result<Checker, IndexError> {
    let mut checker = Checker::open(disk.clone())?.with_sort_leaves(1_000);
    for entry in entries {
        checker.push(entry)?;
        checker.sync()?;
    }
    Ok(checker)
}

/// Asserts that the verified proofs list exactly the entries that a scan of the ledger finds.
fn assert_proves(cover: &Cover, sample: &Sample, tenant: &str, name: &Name) {
    let entries = Seq(0)..=cover.size().last().unwrap();
    let proofs = cover.prove(tenant, std::slice::from_ref(name), &entries, u64::MAX);
    let mut listed = Vec::new();
    for proof in proofs.unwrap() {
        let record = &sample.entries[usize::try_from(proof.record.0).unwrap()];
        let run = Run::of(record).unwrap().unwrap();
        let slice = &proof.slices[0];
        let leaves = slice.verify(&run, &Leaf::bounds(tenant, name, &entries));
        listed.extend(leaves.unwrap().iter().map(|leaf| leaf.seq()));
        let own = Leaf::new(tenant, name, Seq(0)).group();
        for leaf in slice.leaves.iter().filter(|leaf| leaf.group() != own) {
            let guards = [leaf.group().first_guard(), leaf.group().last_guard()];
            assert!(guards.contains(leaf), "a proof shows a foreign leaf");
        }
    }

    let matches = |entry: &&Entry| entry.tenant == tenant && names(entry).contains(name);
    let scanned = sample.entries.iter().filter(matches).map(|entry| entry.seq);
    assert_eq!(listed, scanned.collect::<Vec<_>>(), "{name} of {tenant}");
}

#[test]
fn merged_runs_stay_few_and_prove_what_a_scan_finds() {
    let mut sample = ledger("merges");
    let disk = Disk::default();
    let mut builder = Builder::open(disk.clone()).unwrap().with_sort_leaves(700);
    let mut most_runs = 0;
    for round in 0..24 {
        for number in 0..400 {
            decide(&mut sample, &format!("person-{}", number % 50));
        }
        if round == 2 {
            decide_for(&mut sample, "rare", &pseudonym("person-1"));
        }
        seal(&mut sample);
        step(&mut builder, &mut sample).unwrap();
        most_runs = most_runs.max(builder.cover().runs().len());
    }

    assert!((3..=4).contains(&most_runs), "{most_runs}");
    assert_eq!(disk.file_count(), 4 + 2 * builder.cover().runs().len());
    for tenant in [TENANT, "rare", "unknown"] {
        for name in [
            person("person-1"),
            person("nobody"),
            Name::decision("loan-9000"),
        ] {
            assert_proves(builder.cover(), &sample, tenant, &name);
        }
    }

    let model = [Name::model("risk", None)];
    let all = Seq(0)..=Seq(u64::MAX);
    let refused = builder.cover().prove(TENANT, &model, &all, 9_599);
    assert!(matches!(
        refused,
        Err(IndexError::TooManyMatches { found: 9_600, .. })
    ));

    let summary = check(&Disk::default(), &sample.entries).unwrap().summary();
    assert_eq!(
        (summary.runs, summary.covered),
        (24, builder.cover().size())
    );
    sample
        .entries
        .iter()
        .for_each(|entry| builder.push(entry).unwrap());
    assert!(
        !builder.has_new_leaves().unwrap(),
        "a run's record needs no run"
    );
}

fn three_rounds(disk: &Disk, sample: &mut Sample) -> Result<Builder, IndexError> {
    let mut builder = Builder::open(disk.clone())?.with_sort_leaves(8);
    for _ in 0..3 {
        for name in ["ann", "bob", "ann"] {
            decide(sample, name);
            seal(sample);
        }
        step(&mut builder, sample)?;
    }
    Ok(builder)
}

#[test]
fn a_power_failure_at_any_write_loses_no_record_and_makes_no_false_run() {
    // One ledger serves all attempts, so it collects every run that a crashed builder recorded.
    let mut sample = ledger("crashes");
    for changes in 0.. {
        let disk = Disk::failing_after(changes);
        let survived = three_rounds(&disk, &mut sample).is_ok();
        disk.restart();
        let mut builder = Builder::open(disk).unwrap();
        seal(&mut sample);
        step(&mut builder, &mut sample).unwrap();
        assert_proves(builder.cover(), &sample, TENANT, &person("ann"));
        if survived {
            assert!(changes > 40, "{changes}");
            break;
        }
    }

    check(&Disk::default(), &sample.entries).unwrap();

    let entries = &sample.entries[..90];
    let expected = check(&Disk::default(), entries).unwrap().summary();
    assert!(expected.runs > 3);
    for changes in 0.. {
        let disk = Disk::failing_after(changes);
        let survived = check(&disk, entries).is_ok();
        disk.restart();
        assert_eq!(check(&disk, entries).unwrap().summary(), expected);
        if survived {
            break;
        }
    }
}

#[test]
fn damaged_files_and_other_histories_never_become_a_root_or_an_accusation() {
    let mut sample = ledger("damage");
    let disk = Disk::default();
    let mut builder = three_rounds(&disk, &mut sample).unwrap();
    let is_corrupt = |result| matches!(result, Err(IndexError::Corrupt(_)));

    disk.damage(".leaves");
    let all = Seq(0)..=Seq(u64::MAX);
    let proof = builder.cover().prove(TENANT, &[person("ann")], &all, 99);
    assert!(is_corrupt(proof.map(drop)));
    disk.damage("leaves");
    assert!(is_corrupt(step(&mut builder, &mut sample)));

    let checker_disk = Disk::default();
    check(&checker_disk, &sample.entries[..16]).unwrap();
    checker_disk.damage("leaves");
    assert!(is_corrupt(check(&checker_disk, &sample.entries).map(drop)));

    let mut fork = ledger("damage");
    while fork.entries.len() < sample.entries.len() {
        decide(&mut fork, "eve");
        seal(&mut fork);
    }

    let resumed = check(&checker_disk, &fork.entries);
    assert!(matches!(resumed, Err(IndexError::OtherHistory { .. })));
    let mut checker = Checker::open(Disk::default()).unwrap();
    assert!(matches!(
        checker.push(&fork.entries[1]),
        Err(IndexError::Gap { .. })
    ));
}
