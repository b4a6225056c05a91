//! Expiry: a ledger with lines and one with stubs decide alike, and nothing else passes for expiry.

use std::collections::BTreeMap;

use candor_ledger::canonical::{self, Object, Value};
use candor_ledger::digest::{ChainHash, sha3_256};
use candor_ledger::entry::{Body, Entry, Metadata, RECORD_LEN_MAX, Subject};
use candor_ledger::fingerprint::FingerprintFields;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::{
    Accounting, CACHED, Count, Declared, ExpiredSet, Expiring, ExpiryRecord, Forgotten, Obstacle,
    Positions, RetentionPolicy, Stub, Totals, UNJUDGED, to_request,
};
use candor_ledger::internal::{ReplayExt as _, ValueExt as _, evolve_stub, evolve_with};
use candor_ledger::replay::{Mode, Replay};
use candor_ledger::rules::{
    self, AddRecord, EraseValue, EvolveError, Item, Key, MemoryState, Operation, Outcome, Params,
    RULES_V5, Request, StateView as _, settings,
};

use crate::rules::support::{
    ACTOR, TENANT, World, add, erase, exact, exact_of, get, model, model_supersede, policy,
    request_id, revocation, set, subject, supersede,
};

const DAY_MS: u64 = 86_400_000;

/// Settings under which everything may expire at once.
pub(crate) const AT_ONCE: &str =
    r#"{"expire":true,"grace_days":0,"rule":[{"days":0,"name":"all"}]}"#;

/// A ledger whose leader checks nothing by itself.
#[derive(Clone)]
struct Ledger {
    world: World,
    expired: ExpiredSet,
    totals: Totals,
    revision: u64,
    sent: Vec<Request>,
    declared: Vec<(Declared, Expiring)>,
}

impl Ledger {
    fn new(params: Params) -> Self {
        Self {
            world: World::with(params).upgraded_to(RULES_V5),
            expired: ExpiredSet::default(),
            totals: Totals::default(),
            revision: 0,
            sent: Vec::new(),
            declared: Vec::new(),
        }
    }

    /// A ledger with confirmed settings, and the case `a` with one erased content.
    fn with_case(value: &str) -> Self {
        let mut ledger = Self::new(Params::DEFAULT);
        ledger.save(value);
        ledger.confirm("second");
        ledger.ask(add(case("a"), &["prompt"]));
        ledger.erase_by_rule(case("a"), sha3_256(b"prompt"));
        ledger
    }

    fn send(&mut self, actor: &str, operation: Operation, forgotten: Option<Forgotten>) -> Outcome {
        self.world.wait(1);
        let request = Request {
            actor: actor.to_owned(),
            ..self.world.request(operation)
        };
        self.sent.push(request.clone());

        let forgotten = forgotten.map(|forgotten| (0, forgotten));
        let forgotten = forgotten.into_iter().collect();
        let mut ruling = self
            .world
            .command_with(&[Item::Client(request)], false, &forgotten);
        ruling.outcomes.pop().unwrap()
    }

    fn ask(&mut self, operation: Operation) -> Outcome {
        self.send(ACTOR, operation, None)
    }

    /// Returns the record's position, unless the rules refuse it.
    fn record(&mut self, record: &ExpiryRecord, forgotten: Option<Forgotten>) -> Option<Seq> {
        let operation = Operation::AddRecord(Box::new(to_request(record)));
        match self.send(ACTOR, operation, forgotten) {
            Outcome::Answered(answer) => Some(answer.seq),
            Outcome::Malformed(_) => None,
            other => panic!("{other:?}"),
        }
    }

    fn save(&mut self, value: &str) {
        self.revision += 1;
        let add = retention(self.revision, value);
        self.send("first", Operation::AddRecord(Box::new(add)), None);
    }

    fn confirm(&mut self, actor: &str) {
        let add = to_request(&ExpiryRecord::Confirmation(self.revision));
        self.send(actor, Operation::AddRecord(Box::new(add)), None);
    }

    fn erase_by_rule(&mut self, subject: Subject, digest: [u8; 32]) {
        self.ask(Operation::Erase(Box::new(EraseValue {
            subject,
            digest,
            reason: "retention:all".to_owned(),
            approver: "dpo".to_owned(),
        })));
    }

    fn policy(&self) -> RetentionPolicy {
        RetentionPolicy::of(&self.world.entries)
    }

    fn read(&self, subjects: &[Subject]) -> Expiring {
        let mut entries = Expiring::new(TENANT);
        for (entry, line) in self.world.entries.iter().zip(&self.world.lines) {
            if subjects.contains(&entry.subject) && self.expired.expiry_of(entry.seq).is_none() {
                entries.push(line);
            }
        }
        entries
    }

    /// Records the lists, and returns the declaration that could follow them.
    fn list(&mut self, entries: &Expiring, rule: Option<&str>) -> Declared {
        let mut lists = Positions::default();
        for list in entries.lists() {
            lists.push(self.record(&ExpiryRecord::List(list), None).unwrap());
        }

        let policy = self.policy();
        let mut revisions = policy.revisions().iter();
        let cited = revisions.rfind(|revision| revision.confirmed.is_some());
        let cited = cited.map_or(1, |revision| revision.number);
        let declaration = entries.declaration(lists, cited, rule, counts(entries));

        let seq = Seq(self.world.lines.len().try_into().unwrap());
        let time = self.world.now.plus_millis(1);
        let mut declared = Declared::new(seq, time, TENANT, declaration);
        while let Some(seq) = declared.next_list() {
            declared.push_list(&self.world.entries[index(seq)]).unwrap();
        }
        declared
    }

    /// Returns what an honest leader says about a declaration of these subjects.
    fn check(&self, subjects: &[Subject], rule: Option<&str>) -> Result<(), Obstacle> {
        let mut trial = self.clone();
        let entries = trial.read(subjects);
        let declared = trial.list(&entries, rule);
        declared.check(&trial.world.state, &trial.policy(), &entries)
    }

    fn declare(&mut self, entries: &Expiring, rule: Option<&str>) -> Declared {
        let declared = self.list(entries, rule);
        let record = ExpiryRecord::Declaration(declared.declaration.clone());
        let seq = self.record(&record, Some(Forgotten::default()));
        assert_eq!(seq, Some(declared.seq));
        declared
    }

    /// Returns whether the rules let the removal pass.
    fn remove(&mut self, declared: &Declared, forgotten: Forgotten) -> bool {
        let removal = declared.removal(self.totals);
        let seq = self.record(&ExpiryRecord::Removal(removal), Some(forgotten));
        if seq.is_some() {
            self.totals = removal.totals;
            self.expired.insert(declared.seq, declared.positions());
        }
        seq.is_some()
    }

    fn stubbed(&self) -> Vec<Vec<u8>> {
        let lines = (0..).map(Seq).zip(&self.world.lines);
        let stubbed = lines.map(|(seq, line)| self.expired.substitute(seq, line).into_owned());
        stubbed.collect()
    }

    /// Does one of the things that clients and a console do, as four random bytes say.
    fn step(&mut self, [kind, first, second, number]: [u8; 4]) {
        let a = fields(first);
        let b = fields(second);
        let id = format!("c{}", second % 3);
        let text = format!("value {}", number % 24);
        let operation = match kind % 20 {
            0 | 1 => get(a.fingerprint()),
            2 | 3 => set(a, &text, u64::from(number) + 1),
            4 | 5 => set_for(a, &text, &id),
            6 | 7 => supersede(a.fingerprint(), b.fingerprint()),
            8 => Operation::Revoke(revocation(a.fingerprint(), &text)),
            9 | 10 => add(case(&id), &[&text]),
            11 => hold(&id, if first < 96 { "set" } else { "lift" }),
            12 => erase(case(&id), &text),
            13 if number < 40 => model_supersede(model("checkpoint-2"), model("checkpoint-3")),
            13 | 14 => {
                self.world.wait(u64::from(number));
                self.world.tick();
                return;
            }
            15 => return self.send_late(first, number),
            16 | 17 => return self.plan(first, second),
            _ => return self.remove_declared(),
        };
        self.ask(operation);
    }

    /// Retries an earlier request, and sends a new one with an old id.
    fn send_late(&mut self, earlier: u8, age_ms: u8) {
        let request = self.sent[usize::from(earlier) % self.sent.len()].clone();
        self.world.send(request);

        let millis = self.world.now.as_millis() - u64::from(age_ms % 32);
        let request = Request {
            request_id: request_id(millis, 1 << 40),
            ..self.world.request(add(case("late"), &[]))
        };
        self.world.send(request);
    }

    /// Declares those of some subjects that may expire.
    fn plan(&mut self, results: u8, cases: u8) {
        let is_chosen = |bits: u8, bit: u8| (bits >> bit) & 1 == 1;
        let cases = (0..3).filter(|bit| is_chosen(cases, *bit));
        let results = (0..6).filter(|bit| is_chosen(results, *bit));
        let candidates = cases
            .map(|bit| case(&format!("c{bit}")))
            .chain(results.map(|bit| subject(&fields(bit))));

        let mut subjects = Vec::new();
        for candidate in candidates {
            let entries = self.read(std::slice::from_ref(&candidate));
            let Some(facts) = entries.subjects().unwrap().get(&candidate) else {
                continue;
            };
            for digest in facts.values_to_erase(self.world.now) {
                self.erase_by_rule(candidate.clone(), digest);
            }

            subjects.push(candidate);
            if self.check(&subjects, Some("all")).is_err() {
                subjects.pop();
            }
        }

        if !subjects.is_empty() {
            let entries = self.read(&subjects);
            let declared = self.declare(&entries, Some("all"));
            self.declared.push((declared, entries));
        }
    }

    fn remove_declared(&mut self) {
        if let Some((declared, entries)) = self.declared.pop() {
            let forgotten = Forgotten::decode(&entries.forgotten().encode()).unwrap();
            self.remove(&declared, forgotten);
        }
    }
}

#[test]
fn a_ledger_with_lines_and_one_with_stubs_both_pass_and_then_decide_alike() {
    let params = Params {
        dedup_window: 12,
        entries_per_operation_max: 2,
        ..Params::DEFAULT
    };

    let mut expiries = 0;
    for seed in 0..24 {
        let random = |step: u32| {
            let hash = sha3_256(format!("{seed} {step}").as_bytes());
            *hash.first_chunk::<4>().unwrap()
        };
        let mut ledger = Ledger::new(params);
        ledger.save(AT_ONCE);
        ledger.confirm("second");
        for step in 0..120 {
            ledger.step(random(step));
        }
        expiries += ledger.expired.declarations().len();

        let stubbed = ledger.stubbed();
        for mode in [Mode::Fast, Mode::Plain] {
            assert_eq!(audit(&ledger.world.lines, mode), None, "seed {seed}");
            assert_eq!(audit(&stubbed, mode), None, "seed {seed}");
        }
        assert_eq!(
            rebuild(&ledger.world.lines),
            ledger.world.state,
            "seed {seed}"
        );

        let mut twin = ledger.clone();
        twin.world.state = rebuild(&stubbed);
        assert_eq!(twin.world.state.holds(), ledger.world.state.holds());
        assert_eq!(subjects_in(&twin), subjects_in(&ledger), "seed {seed}");

        for step in 120..180 {
            ledger.step(random(step));
            twin.step(random(step));
        }
        assert_eq!(twin.world.entries, ledger.world.entries, "seed {seed}");
    }
    assert!(expiries >= 12, "only {expiries} expiries");
}

#[test]
fn a_remaining_result_may_name_an_expired_successor() {
    let mut ledger = Ledger::with_case(AT_ONCE);
    let [old, new, newest] = ["old", "new", "newest"].map(exact);
    for fields in [&old, &new, &newest] {
        ledger.ask(set(fields.clone(), "output", 1));
    }
    ledger.ask(supersede(old.fingerprint(), new.fingerprint()));
    ledger.ask(supersede(new.fingerprint(), newest.fingerprint()));
    ledger.ask(supersede(newest.fingerprint(), old.fingerprint()));
    assert!(matches!(
        ledger.world.entries.last().unwrap().body,
        Body::Refused(_)
    ));

    let entries = ledger.read(&[subject(&new)]);
    let declared = ledger.declare(&entries, Some("all"));
    assert!(ledger.remove(&declared, entries.forgotten()));
    assert_eq!(audit(&ledger.stubbed(), Mode::Fast), None);
}

#[test]
fn an_early_held_partial_or_unconfirmed_expiry_fails_the_audit() {
    let fails = |mut ledger: Ledger, entries: &Expiring, rule: Option<&str>, reason: &str| {
        ledger.declare(entries, rule);
        for mode in [Mode::Fast, Mode::Plain] {
            let finding = audit(&ledger.world.lines, mode).expect(reason);
            assert!(finding.starts_with("rule-broken"), "{finding}");
            assert!(finding.contains(reason), "{finding}");
        }
    };
    let whole_case_fails = |ledger: Ledger, rule: Option<&str>, reason: &str| {
        let entries = ledger.read(&[case("a")]);
        fails(ledger, &entries, rule, reason);
    };
    let due = Ledger::with_case(AT_ONCE);
    assert_eq!(due.check(&[case("a")], Some("all")), Ok(()));
    whole_case_fails(due.clone(), None, "no erasure was requested");

    let mut early = Ledger::with_case(&AT_ONCE.replace(r#""days":0"#, r#""days":30"#));
    whole_case_fails(early.clone(), Some("all"), "must be kept until");
    early.ask(erase(case("a"), "prompt"));
    whole_case_fails(early.clone(), None, "must be kept until");
    early.world.wait(30 * DAY_MS);
    assert_eq!(early.check(&[case("a")], None), Ok(()));

    let mut held = due.clone();
    held.ask(hold("a", "set"));
    whole_case_fails(held, Some("all"), "under a legal hold");

    let mut unerased = due.clone();
    unerased.ask(add(case("a"), &["answer"]));
    whole_case_fails(unerased.clone(), Some("all"), "must be erased first");
    fails(
        unerased,
        &due.read(&[case("a")]),
        Some("all"),
        "does not list",
    );

    let mut unconfirmed = Ledger::new(Params::DEFAULT);
    unconfirmed.save(AT_ONCE);
    unconfirmed.confirm("first");
    unconfirmed.ask(add(case("a"), &[]));
    whole_case_fails(unconfirmed, Some("all"), "no second person");

    let mut cached = due.clone();
    cached.ask(set_for(exact("one"), "output", "a"));
    cached.world.wait(DAY_MS);
    let result = subject(&exact("one"));
    assert_eq!(
        cached.check(&[case("a"), result.clone()], Some("all")),
        Ok(())
    );
    let entries = cached.read(&[result]);
    fails(cached, &entries, Some("all"), "a case that remains");
}

#[test]
fn a_hold_or_a_longer_period_in_the_grace_period_voids_an_expiry() {
    let mut ledger = Ledger::with_case(r#"{"expire":true,"rule":[{"days":0,"name":"all"}]}"#);
    let entries = ledger.read(&[case("a")]);
    let declared = ledger.declare(&entries, Some("all"));
    let forced = |mut ledger: Ledger| {
        assert!(ledger.remove(&declared, Forgotten::default()));
        let with_stubs = audit(&ledger.stubbed(), Mode::Fast);
        (audit(&ledger.world.lines, Mode::Fast), with_stubs)
    };

    let (with_lines, with_stubs) = forced(ledger.clone());
    assert!(with_lines.unwrap().contains("grace period"));
    assert!(with_stubs.unwrap().contains("grace period"));

    ledger.world.wait(7 * DAY_MS);
    assert_eq!(forced(ledger.clone()), (None, None));

    let mut held = ledger.clone();
    held.ask(hold("a", "set"));
    assert!(!held.remove(&declared, entries.forgotten()));
    let (with_lines, with_stubs) = forced(held);
    assert!(with_lines.unwrap().contains("does not list"));
    assert!(with_stubs.unwrap().contains("lifecycle"));

    ledger.save(r#"{"expire":true,"rule":[{"days":30,"name":"all"}]}"#);
    assert!(forced(ledger).0.unwrap().contains("must be kept until"));
}

#[test]
fn shortening_a_period_takes_a_second_actor_and_seven_days() {
    for at_most in [false, true] {
        let period = |days: u32| {
            let rule = format!(r#"{{"at_most":{at_most},"days":{days},"name":"all"}}"#);
            format!(r#"{{"expire":true,"rule":[{rule}]}}"#)
        };
        let is_due = |ledger: &Ledger| ledger.check(&[case("a")], Some("all")).is_ok();

        let mut ledger = Ledger::with_case(&period(365));
        ledger.save(&period(1));
        ledger.confirm("first");
        ledger.world.wait(8 * DAY_MS);
        assert!(!is_due(&ledger));

        ledger.confirm("second");
        ledger.world.wait(6 * DAY_MS);
        assert!(!is_due(&ledger));
        ledger.world.wait(DAY_MS);
        assert!(is_due(&ledger));

        // Each of these works at once, and without a confirmation.
        for value in [&period(365), r#"{"expire":true}"#, "{}", r#"{"unknown":1}"#] {
            let mut changed = ledger.clone();
            changed.save(value);
            assert!(!is_due(&changed), "{value}");
        }
    }
}

#[test]
fn a_removal_is_neither_decided_nor_applied_without_its_entries() {
    let mut ledger = Ledger::with_case(AT_ONCE);
    let entries = ledger.read(&[case("a")]);
    let declared = ledger.declare(&entries, Some("all"));
    let removal = ExpiryRecord::Removal(declared.removal(ledger.totals));
    assert_eq!(ledger.record(&removal, None), None);

    let before = ledger.world.state.clone();
    assert!(ledger.remove(&declared, entries.forgotten()));
    let World { entries, lines, .. } = &ledger.world;
    let applied = rules::evolve(&before, entries.last().unwrap(), lines.last().unwrap());
    assert!(matches!(applied, Err(EvolveError::NotUnderstood { .. })));

    ledger.ask(add(case("a"), &[]));
    assert_eq!(ledger.world.entries.last().unwrap().n, 1);
    assert_eq!(audit(&ledger.world.lines, Mode::Fast), None);
}

#[test]
fn a_reader_that_gets_lines_and_then_stubs_starts_again_with_many_lists() {
    let mut ledger = Ledger::with_case(AT_ONCE);
    let lookups = ["gone", "kept"].repeat(2_500).into_iter();
    let lookups = lookups.map(|prompt| ledger.world.request(get(exact(prompt).fingerprint())));
    let items: Vec<_> = lookups.map(Item::Client).collect();
    ledger.world.command(&items, false);

    let entries = ledger.read(&[subject(&exact("gone"))]);
    let lists = entries.lists().into_iter().map(ExpiryRecord::List);
    let lens: Vec<_> = lists.map(|list| list.to_object().to_text().len()).collect();
    assert!(lens.len() == 2 && lens.iter().all(|len| *len <= RECORD_LEN_MAX));
    let declared = ledger.declare(&entries, Some("all"));
    assert!(ledger.remove(&declared, entries.forgotten()));

    let first = declared.positions().first().unwrap();
    let last = declared.positions().last().unwrap();
    let stubbed = ledger.stubbed();
    let stub = Stub::parse(&stubbed[index(last)]).unwrap();
    assert!(!ExpiredSet::default().learn(&declared, first));

    let mut learnt = ExpiredSet::default();
    assert!(learnt.is_unknown(last, &stub));
    assert!(learnt.learn(&declared, last));
    assert!(!learnt.is_unknown(last, &stub));
    assert_eq!(learnt, ledger.expired);
    assert_eq!(audit(&stubbed, Mode::Fast), None);
}

#[test]
fn a_set_of_expired_positions_keeps_runs_that_cross_its_blocks() {
    let mut set = ExpiredSet::default();
    for (declaration, run) in [(300_000, 65_000..140_000), (200_000, 10..65_000)] {
        let mut positions = Positions::default();
        positions.push_run(run);
        assert!(set.insert(Seq(declaration), &positions));
    }

    let set = ExpiredSet::decode(&set.encode()).unwrap();
    let found = [9, 10, 64_999, 65_536, 139_999, 140_000].map(|seq| set.expiry_of(Seq(seq)));
    let early = Some(Seq(200_000));
    let late = Some(Seq(300_000));
    assert_eq!(found, [None, early, early, late, late, None]);
    assert_eq!(set.count_in(0..u64::MAX), 139_990);
    assert_eq!(set.count_in(65_535..131_073), 65_538);
}

pub(crate) fn retention(revision: u64, value: &str) -> AddRecord {
    AddRecord {
        subject: settings::subject(),
        kind: settings::KIND.to_owned(),
        schema: settings::SCHEMA.to_owned(),
        record: Object::from([
            ("revision", Value::number(revision)),
            ("section", "retention".into()),
            ("value", canonical::parse(value.as_bytes()).unwrap()),
        ]),
        content: BTreeMap::new(),
    }
}

pub(crate) fn counts(entries: &Expiring) -> Vec<Count> {
    let mut counts = BTreeMap::<&str, u64>::new();
    for subject in entries.subjects().unwrap().keys() {
        let is_result = matches!(subject, Subject::Fingerprint(_));
        let verdict = if is_result { CACHED } else { UNJUDGED };
        *counts.entry(verdict).or_default() += 1;
    }

    let count = |(verdict, subjects): (&str, u64)| Count {
        model: String::new(),
        month: "2026-05".to_owned(),
        verdict: verdict.to_owned(),
        subjects,
    };
    counts.into_iter().map(count).collect()
}

/// Reads the entries that a declaration lists.
pub(crate) fn listed(declared: &Declared, lines: &[Vec<u8>]) -> Expiring {
    let mut entries = Expiring::new(&declared.tenant);
    for seq in declared.positions().iter() {
        entries.push(&lines[index(seq)]);
    }
    entries
}

/// Returns the first finding of an audit, after its code.
fn audit(lines: &[Vec<u8>], mode: Mode) -> Option<String> {
    let mut replay = Replay::with_mode(policy(), mode);
    for line in lines {
        replay.push_entry(line, &mut |_, _, _| ());
        if let Some(declared) = replay.wanted_expiry() {
            let entries = listed(declared, lines);
            replay.supply_expiry(entries);
        }
    }

    if let Some(finding) = replay.findings().first() {
        return Some(format!("{}: {finding}", finding.code));
    }
    let unaccounted = replay.unaccounted_stub();
    unaccounted.map(|(seq, _)| format!("the stub of entry {seq} has no expiry"))
}

/// Rebuilds the state like a watcher that restarts after every line.
fn rebuild(lines: &[Vec<u8>]) -> MemoryState {
    let mut state = MemoryState::new();
    let mut accounting = Accounting::default();
    for (seq, line) in (0..).map(Seq).zip(lines) {
        let changes = if let Some(stub) = Stub::parse(line) {
            let log = rules::log(&state).unwrap();
            let head = log.map_or(ChainHash::EMPTY, |log| log.head);
            accounting.push_stub(seq, head, &stub).unwrap();
            evolve_stub(&state, &stub)
        } else {
            let entry = Entry::parse(line).unwrap();
            let step = accounting.push(&entry).unwrap();
            evolve_with(&state, &entry, line, &step.context)
        };
        state.apply(&changes.unwrap());

        let size = TreeSize(seq.0 + 1);
        if let Some(declared) = accounting.wanted(size) {
            let entries = listed(declared, lines);
            accounting.supply(&state, size, entries).unwrap();
        }
        accounting = Accounting::decode(&accounting.encode()).unwrap();
    }

    assert_eq!(accounting.unaccounted(), None);
    state
}

/// Returns the records that must not depend on whether a node saw the lines.
fn subjects_in(ledger: &Ledger) -> Vec<(Key, &rules::Record)> {
    let records = ledger.world.state.iter();
    records
        .filter(|(key, _)| !Key::is_secondary(key))
        .map(|(key, record)| (Key::from_bytes(key).unwrap(), record))
        .filter(|(key, _)| !matches!(key, Key::Request { .. } | Key::DedupFloor { .. }))
        .collect()
}

fn index(seq: Seq) -> usize {
    seq.0.try_into().unwrap()
}

fn case(id: &str) -> Subject {
    Subject::Decision(id.to_owned())
}

/// One of six computations, of which four are of a model that may be superseded.
fn fields(number: u8) -> FingerprintFields {
    let number = number % 6;
    let version = if number < 2 {
        "checkpoint-1"
    } else {
        "checkpoint-2"
    };
    exact_of(&number.to_string(), &model(version))
}

fn set_for(fields: FingerprintFields, text: &str, id: &str) -> Operation {
    let mut operation = set(fields, text, 20);
    if let Operation::Set(set) = &mut operation {
        set.told = Metadata {
            decision: Some(id.to_owned()),
            ..Metadata::default()
        };
    }
    operation
}

fn hold(id: &str, action: &str) -> Operation {
    Operation::AddRecord(Box::new(AddRecord {
        subject: case(id),
        kind: "hold".to_owned(),
        schema: "candor.hold/1".to_owned(),
        record: Object::from([("action", action.into())]),
        content: BTreeMap::new(),
    }))
}
