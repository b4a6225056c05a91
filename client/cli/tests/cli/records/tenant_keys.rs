//! No key of a tenant hides a person from searches and erasures.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use candor_client::{
    ChangeOptions, Client, ErasureGuard, NewRecord, Recorded, Search, WaitingRecord,
};
use candor_ledger::canonical::Value;
use candor_ledger::entry::{Body, Subject, tenant};
use candor_ledger::time::Micros;

use super::{assert_contains, cluster, run, run_failing};

const ERASE: &str = "erase --reason gdpr-17 --approver dpo --person";

/// Writes `NAME.toml`, a configuration with the ring `NAME.key`.
fn configure(root: &Path, name: &str) {
    let keyless = fs::read_to_string(root.join("client.toml")).unwrap();
    let keyless = keyless.replace("checkpoint.note", &format!("{name}.note"));
    let settings = format!("tenant_key_file = \"{name}.key\"\n{keyless}");
    fs::write(root.join(format!("{name}.toml")), settings).unwrap();
}

fn generate(root: &Path, name: &str) {
    let flags = "--purpose tenant --tenant acme --out";
    run(root, &format!("ops keys generate {flags} {name}.key"));
    configure(root, name);
}

fn client(root: &Path, name: &str) -> Client {
    Client::from_config(&root.join(format!("{name}.toml"))).unwrap()
}

/// Returns a client whose ring stays as `ring.key` is now.
fn snapshot(root: &Path, name: &str) -> Client {
    fs::copy(root.join("ring.key"), root.join(format!("{name}.key"))).unwrap();
    configure(root, name);
    client(root, name)
}

fn key_id(client: &Client) -> String {
    client.key_ring().unwrap().current().unwrap().id()
}

fn record(id: &str, persons: &[&str]) -> NewRecord {
    let subject = Subject::Decision(id.to_owned());
    let fields = r#"{"model": "m"}"#;
    let mut record = NewRecord::new(subject, "decision", "candor.decision/1", fields).unwrap();
    let persons = Value::Array(persons.iter().map(|person| (*person).into()).collect());
    record.record.insert("person".to_owned(), persons);
    record.with("prompt", "text/plain", "a secret")
}

async fn add(client: &Client, id: &str, persons: &[&str]) -> Result<Recorded, String> {
    let added = client.add_record(record(id, persons), ChangeOptions::default());
    added.await.map_err(|error| error.to_string())
}

async fn is_readable(client: &Client, record: &Recorded) -> bool {
    client.read_content(record.seq(), "prompt").await.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn after_two_rotations_one_erasure_reaches_the_contents_under_all_three_keys() {
    let cluster = cluster().await;
    let root = cluster.root();
    generate(root, "ring");
    let import = "record import rows.csv --config ring.toml";
    fs::write(root.join("rows.csv"), "decision_id,model,person\n7,m,Cy\n").unwrap();
    assert_contains(&run(root, import), &["1 added"]);

    let first = snapshot(root, "first");
    let mut records = vec![add(&first, "1", &["Ann@a.se"]).await.unwrap()];
    run(root, "ops keys tenant rotate --config ring.toml");
    let second = snapshot(root, "second");
    records.push(add(&second, "2", &["bob@a.se", " ANN@a.se"]).await.unwrap());
    run(root, "ops keys tenant rotate --config ring.toml");
    let third = client(root, "ring");
    records.push(add(&third, "3", &["ann@a.se"]).await.unwrap());

    let other = add(&third, "4", &["bob@a.se"]).await.unwrap();
    for (record, writer) in records.iter().zip([&first, &second, &third]) {
        assert_eq!(tenant::key_id(&record.entry), Some(&*key_id(writer)));
        assert!(is_readable(&third, record).await);
    }

    let Body::RecordAdd(stored) = &other.entry.body else {
        panic!("{other:?}");
    };
    let mut fields = stored.record.clone();
    assert!(fields.remove("candor_commitment").is_some());
    assert_eq!(third.ledger_fields(&record("4", &["Bob@a.se"])), fields);
    let is_first = |person| third.is_recorded_in(&record("1", &[person]), &records[0].entry);
    assert!(is_first("ann@a.se") && !is_first("bob@a.se"));
    assert_eq!(third.key_ring().unwrap().ids().len(), 3);
    assert_contains(&run(root, import), &["0 added, 1 already"]);

    // A client that has run since before the rotations knows that it cannot answer.
    let error = first.pseudonyms("ann@a.se").await.unwrap_err().to_string();
    assert_contains(&error, &[&key_id(&second), &key_id(&third)]);
    run(
        root,
        "ops keys tenant auditor --config ring.toml --out au.key",
    );
    configure(root, "au");
    let find = "record find --person ann@a.se --config au.toml";
    assert_contains(&run(root, find), &["3 found"]);

    let auditor = client(root, "au");
    assert!(!is_readable(&auditor, &other).await);
    assert_contains(&add(&auditor, "5", &[]).await.unwrap_err(), &["auditor"]);

    let erased = run(root, &format!("{ERASE} aNN@a.se --config ring.toml"));
    assert!(!erased.contains("not covered"), "{erased}");
    for record in &records {
        assert!(!is_readable(&third, record).await, "{erased}");
    }

    assert!(is_readable(&third, &other).await);

    // The request also reaches what waits at a gateway that has only the oldest key.
    let mut guard = ErasureGuard::new(first.clone());
    guard.refresh(Micros(0)).await.unwrap();
    for (person, is_erased) in [("Ann@a.se", true), ("bob@a.se", false)] {
        let waiting = record(person, &["cy", &first.deferred_pseudonym(person)]);
        let waiting = WaitingRecord::new(&waiting, Micros(0));
        let roles = guard.erased_roles(&waiting).await.unwrap();
        assert_eq!(roles.is_some(), is_erased, "{person}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_is_unregistered_retired_or_missing_is_named() {
    let cluster = cluster().await;
    let root = cluster.root();
    generate(root, "ring");
    generate(root, "stray");
    let first = snapshot(root, "first");
    let stray = client(root, "stray");
    let own = add(&first, "1", &["ann"]).await.unwrap();
    let refusal = add(&stray, "2", &["ann"]).await.unwrap_err();
    assert_contains(&refusal, &[&key_id(&stray), "is not registered"]);

    let keyless = cluster.client("service-a").unwrap();
    let refusal = add(&keyless, "2", &[]).await.unwrap_err();
    assert_contains(&refusal, &[&key_id(&first), "has none"]);
    run(
        root,
        "ops keys tenant register stray.key --config ring.toml",
    );
    let foreign = add(&stray, "2", &["ann"]).await.unwrap();

    let erase = format!("{ERASE} ann --config first.toml");
    let lost = format!("--lost-key {}", key_id(&stray));
    assert_contains(&run_failing(root, &erase), &["erased     prompt", &lost]);
    assert!(!is_readable(&first, &own).await && is_readable(&stray, &foreign).await);
    assert_contains(&run(root, &format!("{erase} {lost}")), &["which is lost"]);

    let rotate = "ops keys tenant rotate --config";
    assert_contains(
        &run_failing(root, &format!("{rotate} first.toml")),
        &[&lost],
    );

    // A rotation that died after it had generated its key is finished with that key.
    generate(root, "next");
    let next = key_id(&client(root, "next"));
    fs::rename(root.join("next.key"), root.join("ring.key.next")).unwrap();
    assert_contains(&run(root, &format!("{rotate} ring.toml")), &[&next]);

    let mode = fs::metadata(root.join("ring.key")).unwrap().permissions();
    assert_eq!(mode.mode() & 0o777, 0o600);
    assert!(!root.join("ring.key.next").exists());

    let retire = "ops keys tenant retire --config ring.toml";
    run_failing(root, &format!("{retire} {next}"));
    run(root, &format!("{retire} {}", key_id(&first)));
    let refusal = add(&first, "3", &["ann"]).await.unwrap_err();
    assert_contains(&refusal, &[&key_id(&first), "is retired: set"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_are_newest_first_across_keys_and_settings_of_case() {
    let cluster = cluster().await;
    let root = cluster.root();
    generate(root, "ring");
    let old = snapshot(root, "old");
    let mut expected = vec![add(&old, "0", &["Ann"]).await.unwrap().seq()];
    run(root, "ops keys tenant rotate --config ring.toml");
    run(
        root,
        "ops keys tenant set --fold-case false --config ring.toml",
    );
    let new = client(root, "ring");

    // Each client fills more than one page, and their entries alternate.
    for writer in [&old, &new, &old, &new] {
        let mut record = record("1", &["Ann"]);
        record.contents.clear();
        let added = writer.add_records(vec![record; 300], ChangeOptions::default());
        expected.extend(
            added
                .await
                .into_iter()
                .map(|outcome| outcome.unwrap().seq()),
        );
    }

    expected.sort_unstable_by(|left, right| right.cmp(left));

    let search = Search {
        person: Some("Ann".to_owned()),
        ..Search::default()
    };
    let mut page = new.find_records(&search).await.unwrap();
    let mut found: Vec<_> = page.entries.iter().map(Recorded::seq).collect();
    while let Some(next) = page.next {
        page = new.find_more(&next).await.unwrap();
        found.extend(page.entries.iter().map(Recorded::seq));
    }
    assert_eq!(found, expected);
}
