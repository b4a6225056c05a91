//! A person has several spellings and a tenant several keys. A proof covers all, or says which not.

use candor_ledger::anchoring::AuditOptions;
use candor_ledger::canonical::{Object, Value};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::tenant::{self, Change, RegisteredKey};
use candor_ledger::entry::{Body, RulesChange, Subject, reserved};
use candor_ledger::ids::Seq;
use candor_ledger::index::{
    Builder, Checker, ExpectedIndex, ExpectedPerson, INDEX_FORMAT, IndexError, IndexEvidence,
    IndexReport, Name, ProvedRegister, RUN_SCHEMA, verify_index_evidence,
};
use candor_ledger::internal::TaggedDigestExt as _;
use candor_ledger::verify::Outcome;
use candor_test_support::indexed::{self, Indexed, decide_for, pseudonym};
use candor_test_support::sample::{ORIGIN, TENANT};

use super::disk::Disk;

/// Stands in for a keyed pseudonym, which this crate cannot compute.
fn keyed(key: u32, text: &str) -> String {
    format!("hmac-{}", pseudonym(&format!("{key} {text}")))
}

fn key(key: u32) -> RegisteredKey {
    let check = TaggedDigest::parse_tagged(&keyed(key, "check")).unwrap();
    RegisteredKey::new(format!("{key:08x}"), check)
}

fn person(typed: &str, keys: impl IntoIterator<Item = u32>) -> ExpectedPerson {
    let mut all = vec![typed.to_lowercase(), typed.to_owned()];
    all.dedup();
    let mut person = ExpectedPerson::new(typed, (&all, &[typed.to_owned()]), pseudonym);
    for number in keys {
        person.add_key(key(number), |text| keyed(number, text));
    }
    person
}

struct Ledger {
    indexed: Indexed,
    builder: Builder,
    disk: Disk,
}

impl Ledger {
    fn new() -> Self {
        let sample = indexed::ledger("persons");
        let runs = Vec::new();
        let of_ann = Vec::new();
        let disk = Disk::default();
        Self {
            indexed: Indexed {
                sample,
                runs,
                of_ann,
            },
            builder: Builder::open(disk.clone()).unwrap(),
            disk,
        }
    }

    /// Returns an upgraded ledger with ten keys. Three entries name no registered key.
    fn upgraded() -> Self {
        let mut ledger = Self::new();
        let released = decide_for(&mut ledger.indexed.sample, TENANT, &keyed(1, "Ann"));
        let clear = decide_for(&mut ledger.indexed.sample, TENANT, "Ann");
        ledger.write(1, "bob");
        ledger.index();
        let rules = Body::Rules(RulesChange { rules: 4 });
        let sample = &mut ledger.indexed.sample;
        sample.push_by("operator", Subject::Ledger, rules);
        ledger.register(1);

        let cached = ledger.write(1, "ann");
        ledger.write(99, "bob");
        ledger.index();
        (2..=10).for_each(|number| ledger.register(number));
        let shared = ledger.decide(10, &["bob", "cy", "ann"]);
        ledger.index();
        ledger.indexed.of_ann = vec![released, clear, cached, shared];
        ledger
    }

    fn register(&mut self, number: u32) {
        let mut change = Change::default();
        change.key = Some(key(number));
        change.fold_case = Some(true);
        let sample = &mut self.indexed.sample;
        let kind = (tenant::KIND, tenant::SCHEMA);
        indexed::add(sample, TENANT, tenant::DECISION, kind, change.to_object());
    }

    fn decide(&mut self, number: u32, persons: &[&str]) -> Seq {
        let mut persons = persons
            .iter()
            .map(|person| Value::from(keyed(number, person)));
        let fields = Object::from([
            ("person", persons.next().unwrap()),
            (tenant::KEY_FIELD, key(number).id.into()),
            (tenant::PERSONS_FIELD, Value::Array(persons.collect())),
        ]);
        let kind = ("decision", "candor.decision/1");
        indexed::add(&mut self.indexed.sample, TENANT, "loan", kind, fields)
    }

    fn write(&mut self, number: u32, person: &str) -> Seq {
        let sample = &mut self.indexed.sample;
        sample.write(&format!("{number} {person}"), b"output");
        let mut entry = sample.entries.last().unwrap().clone();
        let Body::Write(write) = &mut entry.body else {
            panic!("not a write");
        };
        write.media_type = format!("{}{}", tenant::ENCRYPTED_MEDIA_TYPE, key(number).id);
        write.told.person = TaggedDigest::parse_tagged(&keyed(number, person));
        sample.push(TENANT, entry.subject, entry.body)
    }

    /// Records a run, with a builder that has just restarted.
    fn index(&mut self) {
        let sample = &mut self.indexed.sample;
        sample.seal();
        self.builder = Builder::open(self.disk.clone()).unwrap();
        let mut entries = sample.entries.iter();
        entries
            .try_for_each(|entry| self.builder.push(entry))
            .unwrap();
        let run = self.builder.build().unwrap().unwrap();
        let Subject::Decision(id) = self.builder.subject() else {
            panic!("not a decision");
        };

        let kind = (reserved::INDEX, RUN_SCHEMA);
        let fields = run.run().to_record();
        let record = indexed::add(sample, reserved::TENANT, &id, kind, fields);
        sample.seal();
        self.builder.commit(run, record).unwrap();
    }

    fn file(&self, names: Vec<Name>, to: Option<Seq>) -> IndexEvidence {
        let sample = &self.indexed.sample;
        let cover = self.builder.cover();
        let note = sample.notes[&sample.sealed().0].clone();
        let mut file = IndexEvidence::new(ORIGIN, TENANT, names, note);
        let all = Seq(0)..=cover.size().last().unwrap();
        file.to = to.unwrap_or(*all.end());
        let entries = file.from..=file.to;
        file.runs = cover.prove(TENANT, &file.names, &entries, 99).unwrap();

        let bounds = ProvedRegister::bounds(TENANT);
        file.register = cover.prove_between(&bounds, &all, 99).unwrap();
        let shown = sample
            .entries
            .iter()
            .map(|entry| entry.seq)
            .collect::<Vec<_>>();
        self.indexed.show(&mut file, &shown);
        self.indexed.checked(file)
    }

    fn about(&self, person: &ExpectedPerson) -> IndexEvidence {
        self.file(person.names(TENANT, true), None)
    }

    fn verify(&self, file: &IndexEvidence, person: Option<ExpectedPerson>) -> IndexReport {
        let mut expected = ExpectedIndex::default();
        expected.person = person;
        expected.allow_partial = true;
        let file = IndexEvidence::parse(file.render().as_bytes()).unwrap();
        let policy = self.indexed.policy();
        let options = AuditOptions::default();
        verify_index_evidence(&file, &policy, &expected, &options)
    }
}

#[track_caller]
fn assert_refused(report: &IndexReport, code: &str, words: &str) {
    let findings = &report.report.findings;
    assert_ne!(report.report.outcome, Outcome::Proved);
    let is_named = findings[0].code == code && findings[0].problem.contains(words);
    assert!(is_named, "{findings:?}");
}

#[test]
fn a_proof_covers_every_key_and_spelling_and_counts_the_entries_that_name_no_key() {
    let ledger = Ledger::upgraded();
    let ann = person("Ann", 1..=10);
    let mut checker = Checker::open(Disk::default()).unwrap();
    let mut entries = ledger.indexed.sample.entries.iter();
    entries.try_for_each(|entry| checker.push(entry)).unwrap();

    let file = ledger.about(&ann);
    assert!(file.names.iter().all(|name| !name.text().contains("nn")));
    let report = ledger.verify(&file, Some(ann));
    assert_eq!(report.report.findings, []);
    assert_eq!(report.matches.as_ref(), Some(&ledger.indexed.of_ann));
    assert!(report.statement.contains("4 entries under person `Ann`"));

    let keys = (1..=10)
        .map(|number| key(number).id)
        .collect::<Vec<_>>()
        .join(", ");
    assert_eq!(
        report.coverage.unwrap().summary(),
        format!(
            "spellings `ann`, `Ann`; keys {keys}; entries that name no key: 3; the tenant is not \
             strict"
        )
    );
}

#[test]
fn a_key_or_spelling_that_is_left_out_is_named_and_nothing_is_proved() {
    let ledger = Ledger::upgraded();
    let all = || Some(person("Ann", 1..=10));
    let whole = ledger.about(&all().unwrap());
    let part = person("Ann", 1..=9);
    let verify = |file: &IndexEvidence, person| ledger.verify(file, person);
    let last = key(10).id;
    assert_refused(&verify(&whole, Some(part.clone())), "key-missing", &last);
    assert_refused(
        &verify(&ledger.about(&part), all()),
        "key-not-covered",
        &last,
    );

    let unasked = verify(&ledger.about(&person("ann", 1..=9)), None);
    assert_refused(&unasked, "key-not-covered", "only 9");
    let mut forged = part.clone();
    forged.add_key(RegisteredKey::new(&last, key(11).check), |person| {
        keyed(11, person)
    });
    let report = verify(&ledger.about(&forged), Some(forged));
    assert_refused(&report, "key-missing", "not the one");

    let exact = ledger.file(all().unwrap().names(TENANT, false), None);
    assert_refused(&verify(&exact, all()), "spelling-not-covered", "`ann`");
    let other = Some(person("bob", 1..=10));
    assert_refused(&verify(&whole, other), "other-name", "");

    // A key that was registered after the range may be that of older entries.
    let early = ledger.file(part.names(TENANT, true), Some(Seq(5)));
    assert_refused(&verify(&early, Some(part)), "key-missing", &last);
}

#[test]
fn a_file_cannot_leave_out_the_register_or_a_part_of_it() {
    let ledger = Ledger::upgraded();
    let ann = person("ann", [1]);
    let honest = ledger.about(&ann);
    let refused = |code, change: &dyn Fn(&mut IndexEvidence)| {
        let mut file = honest.clone();
        change(&mut file);
        assert_refused(&ledger.verify(&file, Some(ann.clone())), code, "");
    };
    refused("register-not-shown", &|file| file.register.clear());
    refused("entry-hidden", &|file| {
        let is_kept = |line: &str| !line.contains(&format!("\"key\":\"{}\"", key(2).id));
        file.entries.retain(|entry| is_kept(&entry.line));
    });
    refused("index-not-committed", &|file| {
        file.register[0].slices[0].leaves.remove(2);
    });

    // Each slice is genuine, and together they would count no entry without a key.
    refused("index-not-enclosed", &|file| {
        let slices = &mut file.register[0].slices;
        slices[1] = slices[3].clone();
        slices[2] = slices[4].clone();
    });
    let mut older = Ledger::new();
    decide_for(&mut older.indexed.sample, TENANT, &keyed(1, "Ann"));
    decide_for(&mut older.indexed.sample, TENANT, "Ann");
    older.write(1, "bob");
    older.index();
    let stale = older.about(&ann).register;
    refused("index-gap", &|file| file.register.clone_from(&stale));
}

#[test]
fn a_file_from_before_rules_4_is_proved_and_says_what_it_does_not_show() {
    let mut ledger = Ledger::new();
    // Earlier rules gave these fields and records no meaning, so they add no leaf.
    ledger.register(2);
    let own = ledger.decide(1, &["ann", "bob"]);
    ledger.index();
    let ann = person("ann", [1]);
    let names = [pseudonym("ann"), keyed(1, "ann")].map(|person| Name::person(&person));
    let mut file = ledger.file(names.into(), None);
    assert_eq!(ledger.builder.cover().runs().next().unwrap().leaves, 3 + 4);
    file.register.clear();
    assert_eq!(file.format(), INDEX_FORMAT);

    let report = ledger.verify(&file, Some(ann));
    assert_eq!(report.report.outcome, Outcome::Proved);
    assert_eq!(report.matches, Some(vec![own]));
    let caveats = &report.report.caveats;
    assert!(caveats[0].contains("does not show the tenant's keys"));
    assert!(caveats[1].contains("`ann` in clear text"), "{caveats:?}");
    let keyless = ledger.verify(&file, Some(person("ann", [])));
    assert_refused(&keyless, "keyed-pseudonym-unknown", "");
}

#[test]
fn a_damaged_list_of_keys_yields_no_run() {
    let ledger = Ledger::upgraded();
    ledger.disk.damage("keys");
    let opened = Builder::open(ledger.disk.clone());
    assert!(matches!(opened, Err(IndexError::Corrupt(_))));
}
