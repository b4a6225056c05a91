//! Tests the replay of an expiry, and that a rewrite leaves its names in no file of the store.

use candor_ledger::internal::expiry::{
    Count, Declared, Expiring, ExpiryRecord, Positions, Totals, UNJUDGED, to_request,
};
use candor_ledger::rules::{AddRecord, Index, RULES_V5};

use super::*;

const TENANT: &str = "acme";
const GONE: &str = "vanishing-case";

fn add(
    node: &mut Node<RealDisk>,
    add: AddRecord,
    forgotten: Option<Forgotten>,
) -> (Entry, Vec<u8>) {
    let item = client_item(TENANT, node.now(), 1, Operation::AddRecord(Box::new(add)));
    let forgotten = forgotten
        .map(|forgotten| (0, forgotten))
        .into_iter()
        .collect();
    let mut ruling = node.execute_with(&[item], RULES_V5, &forgotten);
    assert!(!ruling.entries.is_empty(), "{:?}", ruling.outcomes);
    ruling.entries.remove(0)
}

fn add_note(node: &mut Node<RealDisk>, case: &str) -> (Entry, Vec<u8>) {
    let record = AddRecord {
        subject: Subject::Decision(case.to_owned()),
        kind: "note".to_owned(),
        schema: "note/1".to_owned(),
        record: Object::new(),
        content: BTreeMap::new(),
    };
    add(node, record, None)
}

/// Stores three cases in one flush, and then lets one of them expire. The marker has the removal,
/// and the store does not.
fn expire_a_case(node: &mut Node<RealDisk>) {
    let genesis = Genesis {
        rules: RULES_V5,
        ..genesis()
    };
    node.execute(&[Item::Genesis(Box::new(genesis))], RULES_V5);

    let mut entries = Expiring::new(TENANT);
    for case in [GONE, "first", GONE, "second"] {
        let (_, line) = add_note(node, case);
        if case == GONE {
            entries.push(&line);
        }
    }
    node.settle().unwrap();

    let list = ExpiryRecord::List(entries.positions().clone());
    let mut lists = Positions::default();
    lists.push(add(node, to_request(&list), None).0.seq);
    let count = Count {
        model: String::new(),
        month: "2026-05".to_owned(),
        verdict: UNJUDGED.to_owned(),
        subjects: 1,
    };
    let declaration = ExpiryRecord::Declaration(entries.declaration(lists, 1, None, vec![count]));
    let (declaration, _) = add(node, to_request(&declaration), Some(entries.forgotten()));

    let removal = Declared::of(&declaration)
        .unwrap()
        .removal(Totals::default());
    let removal = to_request(&ExpiryRecord::Removal(removal));
    let (removal, _) = add(node, removal, Some(entries.forgotten()));
    node.ledger
        .expire(declaration.seq, removal.seq, entries.positions())
        .unwrap();
    drop(node.mark());
}

fn is_in_a_file(disk: &RealDisk, dir: &str, name: &str) -> bool {
    disk.list(dir).unwrap().into_iter().any(|entry| {
        let path = format!("{dir}/{}", entry.name);
        if entry.is_dir {
            return is_in_a_file(disk, &path, name);
        }
        let bytes = disk.read(&path).unwrap().unwrap_or_default();
        memchr::memmem::find(&bytes, name.as_bytes()).is_some()
    })
}

fn notes(node: &Node<RealDisk>) -> usize {
    let prefix = Prefix::indexed(TENANT, Index::Kind, "note");
    node.shared.read().keys(&prefix, None, 1_000).unwrap().len()
}

#[test]
fn a_rewrite_leaves_no_expired_name_in_a_file_and_loses_no_flush_beside_it() {
    for kind in ENGINES {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(dir.path()).unwrap();
        let mut node = open_real(&disk, kind, 0);
        expire_a_case(&mut node);
        let digest = node.digest();
        let commands = node.commands;
        drop(node);

        // The start reads the lines again, to learn what the removal forgets.
        let mut node = open_real(&disk, kind, commands);
        assert_eq!(node.origin, StateOrigin::Loaded { size: TreeSize(5) });
        assert_eq!(node.digest(), digest);
        assert!(is_in_a_file(&disk, "state", GONE), "{kind:?}");

        let shared = node.shared.clone();
        let mut scan = shared.read().scan_store();
        scan.step().unwrap();

        let mut rewrite = shared
            .rewrite_store(node.ledger.reader().expired())
            .unwrap();
        rewrite.step_records = 16;
        let mut remaining = 2;
        while rewrite.step().unwrap() {
            add_note(&mut node, &format!("case-{remaining}"));
            node.settle().unwrap();
            remaining += 1;
        }
        drop(rewrite);

        assert!(remaining > 2, "nothing was flushed during the rewrite");
        assert!(!is_in_a_file(&disk, "state", GONE), "{kind:?}");
        assert_eq!(notes(&node), remaining);
        while scan.step().unwrap().is_some() {}

        let digest = node.digest();
        let size = node.ledger.size();
        drop((scan, shared, node));
        let node = open_real(&disk, kind, 0);
        assert_eq!(node.origin, StateOrigin::Loaded { size });
        assert_eq!(node.digest(), digest);
        assert_eq!(notes(&node), remaining);
    }
}

#[test]
fn a_start_deletes_an_incomplete_copy_and_a_rebuild_stores_no_expired_name() {
    let dir = tempfile::tempdir().unwrap();
    let disk = RealDisk::open(dir.path()).unwrap();
    let kind = StateEngine::Fjall;
    let mut node = open_real(&disk, kind, 0);
    expire_a_case(&mut node);
    let digest = node.digest();
    drop(node);

    drop(engine(&disk, kind).begin_copy().unwrap());
    let node = open_real(&disk, kind, 0);
    assert!(matches!(node.origin, StateOrigin::Loaded { .. }));
    assert_eq!(disk.list("state").unwrap().len(), 1);
    drop(node);

    engine(&disk, kind).wipe().unwrap();
    let node = open_real(&disk, kind, 0);
    assert_eq!(node.digest(), digest);
    assert_eq!(notes(&node), 2);
    assert!(!is_in_a_file(&disk, "state", GONE));
}
