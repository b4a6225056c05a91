//! Tests the secondary indexes against those that the rules make in memory.

use candor_ledger::entry::Content;
use candor_ledger::rules::{
    AddRecord, EraseValue, Index, MemoryState, RULES_NEWEST, evolve_all, model_name,
};

use super::*;

const TENANT: &str = "acme";

/// A node, and the same ledger's state with the index keys that the rules make.
struct Compared {
    disk: SimDisk,
    store: MockStore,
    node: Node<SimDisk>,
    model: MemoryState,
    records: u64,
}

impl Compared {
    fn new() -> Self {
        let disk = SimDisk::new();
        let store = MockStore::default();
        let mut compared = Self {
            node: Node::open(&disk, Box::new(store.clone()), 0),
            disk,
            store,
            model: MemoryState::new(),
            records: 0,
        };
        let genesis = Genesis {
            rules: RULES_NEWEST,
            ..genesis()
        };
        compared.execute(&[Item::Genesis(Box::new(genesis))]);
        compared
    }

    /// Returns the number of keys that apply changed.
    fn execute(&mut self, items: &[Item]) -> usize {
        let ruling = self.node.execute(items, RULES_NEWEST);
        assert!(ruling.entries.len() >= items.len(), "{:?}", ruling.outcomes);
        let entries = ruling
            .entries
            .iter()
            .map(|(entry, line)| (entry, &line[..]));
        let changes = evolve_all(&self.model, entries).unwrap();
        self.model.apply(&changes);
        ruling.changes.len()
    }

    /// Adds records in one command. Each has a case and a content of its own, and a shared content.
    fn add(&mut self, count: u64) -> usize {
        let numbers = self.records + 1..=self.records + count;
        self.records += count;
        let item = |number| client_item(TENANT, self.node.now(), number, record(number));
        let items: Vec<_> = numbers.map(item).collect();
        self.execute(&items)
    }

    fn erase(&mut self, content: u64) {
        let erase = Operation::Erase(Box::new(EraseValue {
            subject: Subject::Decision("case-1".to_owned()),
            digest: digest(content),
            reason: "gdpr-17".to_owned(),
            approver: "dpo".to_owned(),
        }));
        self.execute(&[client_item(TENANT, self.node.now(), 0, erase)]);
    }

    fn restart(&mut self) {
        let store = Box::new(self.store.clone());
        self.node = Node::open(&self.disk, store, self.node.commands);
    }

    fn compare(&self) {
        let state = self.node.shared.read();
        assert_eq!(state.digest(), self.model.digest());
        for (key, record) in self.model.iter() {
            let key = Key::from_bytes(key).unwrap();
            assert_eq!(state.get(&key).unwrap().as_ref(), Some(record), "{key:?}");
        }

        for number in 0..=self.records {
            let key = Key::Content {
                tenant: TENANT.to_owned(),
                digest: digest(number),
            };
            assert_eq!(state.get(&key), self.model.get(&key), "content {number}");
        }

        for within in [
            Prefix::contents(),
            Prefix::indexed(TENANT, Index::Model, &model_name("risk")),
            Prefix::indexed(TENANT, Index::Trace, "id call-1"),
            Prefix::indexed(TENANT, Index::Decision, "case-2"),
            Prefix::indexed(TENANT, Index::Decision, "unknown"),
        ] {
            let expected: Vec<_> = self
                .model
                .iter()
                .filter(|(key, _)| key.starts_with(within.as_bytes()))
                .map(|(key, _)| Key::from_bytes(key).unwrap())
                .collect();
            assert_eq!(state.keys(&within, None, 1_000), Ok(expected));
        }
    }
}

fn digest(content: u64) -> [u8; 32] {
    sha3_256(&content.to_be_bytes())
}

fn record(number: u64) -> Operation {
    let content = |role: &str, number| {
        let content = Content {
            digest: digest(number),
            len: 8,
            media_type: "text/plain".to_owned(),
        };
        (role.to_owned(), content)
    };
    let call = format!("call-{}", number % 3);

    Operation::AddRecord(Box::new(AddRecord {
        subject: Subject::Decision(format!("case-{number}")),
        kind: "decision".to_owned(),
        schema: "candor.decision/1".to_owned(),
        record: Object::from([
            ("call_id", call.as_str().into()),
            ("span_id", call.as_str().into()),
            ("model", "risk".into()),
            ("model_version", "3.2".into()),
            (
                "person",
                TaggedDigest::sha3(digest(number)).to_string().into(),
            ),
        ]),
        content: BTreeMap::from([content("own", number), content("shared", 0)]),
    }))
}

#[test]
fn a_record_changes_two_keys_of_the_state() {
    // Its subject and its request. The command also changes the log and the count of requests.
    assert_eq!(Compared::new().add(100), 2 * 100 + 2);
}

#[test]
fn the_indexes_are_complete_at_once_during_a_flush_and_after_a_crash() {
    let mut compared = Compared::new();
    compared.add(5);
    compared.compare();

    // The flush takes only the keys of its own batch, although a search has derived later ones.
    let batch = compared.node.mark();
    let flushed = compared.node.ledger.size();
    compared.add(5);
    compared.erase(2);
    compared.erase(7);
    compared.compare();
    compared.node.shared.flush(&batch, flushed).unwrap();
    compared.compare();

    drop(compared.node.mark());
    compared.restart();
    assert_eq!(compared.node.origin, StateOrigin::Loaded { size: flushed });
    compared.compare();

    // An erased content does not return with a later record. A scan runs beside these flushes.
    let mut scan = compared.node.shared.read().scan_store();
    assert!(scan.step().unwrap().is_some());
    compared.erase(0);
    for _ in 0..2 {
        compared.add(3);
        compared.node.settle().unwrap();
        compared.compare();
    }
    while scan.step().unwrap().is_some() {}

    // No key of an erased content stays in the store.
    let contents = Prefix::contents();
    let is_content = |key: &&Vec<u8>| key.starts_with(contents.as_bytes());
    let stored = compared
        .store
        .0
        .lock()
        .unwrap()
        .records
        .keys()
        .filter(is_content)
        .count();
    assert_eq!(stored, 16 - 2);

    // As after a snapshot.
    compared.store.wipe().unwrap();
    compared.restart();
    compared.compare();
}

#[test]
fn a_search_for_a_new_case_reads_nothing_from_the_store() {
    let mut compared = Compared::new();
    compared.add(5);
    compared.node.settle().unwrap();

    // Once from the flush, and once from the check at startup.
    for _ in 0..2 {
        let search = |case| {
            let within = Prefix::indexed(TENANT, Index::Decision, case);
            compared.node.shared.read().keys(&within, None, 16).unwrap()
        };
        compared.store.0.lock().unwrap().scanned = 0;
        assert_eq!(search("case-6"), []);
        assert_eq!(compared.store.0.lock().unwrap().scanned, 0);
        assert_eq!(search("case-5").len(), 1);
        compared.restart();
    }
}

#[test]
fn a_lost_index_key_is_noticed_and_restored() {
    for within in [
        Prefix::contents(),
        Prefix::indexed(TENANT, Index::Decision, "case-2"),
    ] {
        let mut compared = Compared::new();
        compared.add(5);
        compared.node.settle().unwrap();
        lose_keys(&compared.store, &within);

        compared.restart();
        let StateOrigin::Rebuilt { why } = &compared.node.origin else {
            panic!("the store was accepted without {within:?}");
        };
        assert!(why.contains("the indexes do not match"), "{why}");
        compared.compare();
    }
}

fn lose_keys(store: &MockStore, within: &Prefix) {
    let records = &mut store.0.lock().unwrap().records;
    records.retain(|key, _| !key.starts_with(within.as_bytes()));
}
