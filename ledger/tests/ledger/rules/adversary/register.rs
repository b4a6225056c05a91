//! Entries that a tenant's register forbids: `decide` refuses them, and both `evolve` and an audit
//! report them.

use candor_ledger::canonical::{self, Object};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Subject, reserved, tenant};
use candor_ledger::rules::register::{CHANGES_MAX, KEYS_MAX};
use candor_ledger::rules::{
    self, AddRecord, Index, Item, Operation, Outcome, RULES_V3, RULES_V4, Rule, StateView as _,
};

use super::{TTL_MS, refused};
use crate::rules::support::{TENANT, World, add, erase, exact, replay, set, stamp};

const FIRST: &str = r#"{"key":"0000000a","check":"KEYED"}"#;
const SECOND: &str = r#"{"key":"0000000b","check":"KEYED"}"#;

/// Replaces the placeholders for pseudonyms.
fn filled(text: &str) -> String {
    let digest = |tag, byte: &str| format!("{tag}sha3-256:{}", byte.repeat(32));
    text.replace("KEYED", &digest("hmac-", "ab"))
        .replace("OTHER", &digest("hmac-", "cd"))
        .replace("PLAIN", &digest("", "ef"))
}

fn fields(json: &str) -> Object {
    let parsed = canonical::parse(filled(json).as_bytes()).unwrap();
    parsed.as_object().unwrap().clone()
}

fn edited(mut operation: Operation, edit: impl FnOnce(&mut AddRecord)) -> Operation {
    if let Operation::AddRecord(add) = &mut operation {
        edit(add);
    }
    operation
}

fn record(json: &str) -> Operation {
    let operation = add(Subject::Decision("1".to_owned()), &[]);
    edited(operation, |add| add.record = fields(json))
}

fn change(json: &str) -> Operation {
    edited(record(json), |add| {
        add.subject = tenant::subject();
        tenant::KIND.clone_into(&mut add.kind);
        tenant::SCHEMA.clone_into(&mut add.schema);
    })
}

fn write(prompt: &str, person: &str, key: &str) -> Operation {
    let mut operation = set(exact(prompt), prompt, TTL_MS);
    if let Operation::Set(set) = &mut operation {
        set.told.person = Some(TaggedDigest::parse(&filled(person)).unwrap());
        set.media_type = format!("{}{key}", tenant::ENCRYPTED_MEDIA_TYPE);
    }
    operation
}

#[track_caller]
fn assert_allowed(world: &mut World, operation: Operation) {
    let outcome = world.ask(operation);
    assert!(matches!(outcome, Outcome::Answered(_)), "{outcome:?}");
}

/// Checks the refusal, and the verdict on the entry that a cluster under rules 3 would append.
#[track_caller]
fn assert_forbidden(world: &mut World, operation: Operation, field: &str) {
    let request = world.request(operation);
    assert_request_forbidden(world, request, field);
}

#[track_caller]
fn assert_request_forbidden(world: &mut World, request: rules::Request, field: &str) {
    let outcome = world.send(request.clone());
    let is_expected = matches!(&outcome, Outcome::Malformed(error) if error.field == field);
    assert!(is_expected, "{outcome:?}");

    let mut state = world.state.clone();
    let mut log = rules::log(&world.state).unwrap().unwrap();
    log.rules = RULES_V3;
    let older = (rules::Key::Log, Some(rules::Record::Log(Box::new(log))));
    state.apply(&[older].into_iter().collect());
    let mut stamp = stamp(world.now, 0);
    stamp.rules = RULES_V3;
    let ruling = rules::decide(&state, &stamp, &[Item::Client(request)], false).unwrap();
    let (entry, line) = &ruling.entries[0];
    refused(world, entry, Rule::State);

    // This also compares the messages of the rules and the audit.
    replay(&[&world.lines[..], std::slice::from_ref(line)].concat()).unwrap_err();
}

#[test]
fn a_record_may_name_only_a_registered_key_that_is_not_retired() {
    let mut world = World::new().upgraded_to(RULES_V3);
    // It registers nothing, because nobody checked who may write it.
    assert_allowed(&mut world, change(FIRST));
    let mut world = world.upgraded_to(RULES_V4);
    let named = || record(r#"{"candor_key":"0000000a"}"#);
    let field = "record.candor_key";
    assert_forbidden(&mut world, named(), field);
    assert_allowed(&mut world, change(FIRST));

    let earlier = world.request(named());
    assert!(matches!(world.send(earlier.clone()), Outcome::Answered(_)));
    assert_forbidden(&mut world, record(r#"{"candor_key":10}"#), field);
    assert!(!world.state.register("globex").unwrap().exists());

    assert_allowed(&mut world, change(r#"{"retire":"0000000a"}"#));
    assert_forbidden(&mut world, named(), field);
    assert!(matches!(world.send(earlier), Outcome::Answered(it) if it.replayed));
    world.check();
}

#[test]
fn an_index_from_before_rules_4_cannot_record_a_run() {
    let mut world = World::new().upgraded_to(RULES_V4);
    let mut index_request = |rules| {
        let mut request = world.request(edited(record("{}"), |add| {
            add.subject = reserved::index_subject(rules);
            add.kind = reserved::INDEX.to_owned();
        }));
        request.tenant = reserved::TENANT.to_owned();
        request
    };
    let old = index_request(RULES_V3);
    let new = index_request(RULES_V4);
    assert_request_forbidden(&mut world, old, "subject");
    assert!(matches!(world.send(new), Outcome::Answered(_)));
}

#[test]
fn a_strict_tenant_with_a_key_takes_only_persons_under_a_usable_key() {
    let released = |round: &str| {
        [
            (record(r#"{"person":"PLAIN"}"#), "record.person"),
            (record(r#"{"person":"KEYED"}"#), "record.candor_key"),
            (
                record(r#"{"a":{"candor_key":"0000000a"},"person":"KEYED"}"#),
                "record.candor_key",
            ),
            (
                write(&format!("a{round}"), "PLAIN", "0000000a"),
                "told.person",
            ),
            (
                write(&format!("b{round}"), "KEYED", "0000000b"),
                "media_type",
            ),
        ]
    };
    let mut world = World::new().upgraded_to(RULES_V4);
    let lax = r#"{"key":"0000000a","check":"KEYED","strict":false}"#;
    for (round, settings) in [("1", r#"{"strict":true}"#), ("2", lax)] {
        assert_allowed(&mut world, change(settings));
        for (operation, _) in released(round) {
            assert_allowed(&mut world, operation);
        }
    }

    assert_allowed(&mut world, change(r#"{"strict":true}"#));
    for (operation, field) in released("3") {
        assert_forbidden(&mut world, operation, field);
    }
    let with_key = |rest: &str| record(&format!(r#"{{"candor_key":"0000000a",{rest}}}"#));
    for (rest, field) in [
        (r#""person":"PLAIN""#, "record.person"),
        (r#""person":["KEYED"]"#, "record.person"),
        (
            r#""person":"KEYED","candor_persons":["PLAIN"]"#,
            "record.candor_persons",
        ),
    ] {
        assert_forbidden(&mut world, with_key(rest), field);
    }

    assert_allowed(&mut world, write("c", "KEYED", "0000000a"));
    assert_allowed(&mut world, record("{}"));
    assert_allowed(
        &mut world,
        with_key(r#""person":"KEYED","candor_persons":["OTHER"]"#),
    );

    let names = rules::names(world.entries.last().unwrap());
    for name in [
        (Index::Person, filled("KEYED")),
        (Index::Person, filled("OTHER")),
        (Index::Trace, rules::key_name("0000000a")),
    ] {
        assert!(names.contains(&name), "{name:?}");
    }
    world.check();
}

#[test]
fn the_register_takes_only_valid_changes_and_its_subject_nothing_else() {
    let mut world = World::new().upgraded_to(RULES_V4);
    assert_allowed(&mut world, change(FIRST));
    assert_allowed(&mut world, change(FIRST));
    let with_content = edited(add(tenant::subject(), &["note"]), |add| {
        add.kind = tenant::KIND.to_owned();
        add.schema = tenant::SCHEMA.to_owned();
        add.record = fields(SECOND);
    });
    let elsewhere = Subject::Decision("1".to_owned());
    for (operation, field) in [
        (change("{}"), "record"),
        (
            change(r#"{"key":"0000000a","check":"OTHER"}"#),
            "record.key",
        ),
        (change(r#"{"retire":"0000000b"}"#), "record.retire"),
        (with_content, "contents"),
        (edited(change(SECOND), |add| add.schema.push('0')), "schema"),
        (
            edited(change(SECOND), |add| add.subject = elsewhere),
            "kind",
        ),
        (add(tenant::subject(), &[]), "subject"),
        (erase(tenant::subject(), "value"), "subject"),
    ] {
        assert_forbidden(&mut world, operation, field);
    }

    assert_allowed(&mut world, change(r#"{"retire":"0000000a"}"#));
    assert_forbidden(&mut world, change(FIRST), "record.key");
    world.check();
}

/// Runs the operations as one command, and returns the positions of those that were refused.
fn refusals(world: &mut World, operations: impl IntoIterator<Item = Operation>) -> Vec<usize> {
    let items = operations
        .into_iter()
        .map(|operation| Item::Client(world.request(operation)));
    let items: Vec<_> = items.collect();
    let outcomes = world
        .command(&items, false)
        .outcomes
        .into_iter()
        .enumerate();
    let refused = outcomes.filter(|(_, outcome)| matches!(outcome, Outcome::Malformed(_)));
    refused.map(|(at, _)| at).collect()
}

#[test]
fn a_request_sees_the_changes_earlier_in_its_own_command() {
    let mut world = World::new().upgraded_to(RULES_V4);
    let named = || record(r#"{"candor_key":"0000000a"}"#);
    let retire = r#"{"retire":"0000000a"}"#;
    let operations = [named(), change(FIRST), named(), change(retire), named()];
    assert_eq!(refusals(&mut world, operations), [0, 4]);
    world.check();

    // A node rebuilds its state from many entries at once.
    let lines = world.lines.iter().map(Vec::as_slice);
    let mut rebuilt = rules::MemoryState::new();
    rebuilt.apply(&rules::evolve_all(&rebuilt, world.entries.iter().zip(lines)).unwrap());
    assert_eq!(rebuilt, world.state);
}

#[test]
fn a_register_is_bounded() {
    let mut world = World::new().upgraded_to(RULES_V4);
    let key = |id| change(&format!(r#"{{"key":"{id:08x}","check":"KEYED"}}"#));
    assert_eq!(refusals(&mut world, (0..=KEYS_MAX).map(key)), [KEYS_MAX]);
    let settings = (KEYS_MAX..=CHANGES_MAX).map(|_| change(r#"{"strict":true}"#));
    assert_eq!(refusals(&mut world, settings), [CHANGES_MAX - KEYS_MAX]);
    assert_eq!(world.state.register(TENANT).unwrap().changes(), CHANGES_MAX);
}
