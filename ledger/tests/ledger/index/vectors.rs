//! Compares our bytes with those of `vectors/make_index_vectors.py`, which shares no code with us.

use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::index::{Builder, Checker, Leaf, Name, Run, names};
use candor_ledger::internal::base64;
use candor_ledger::replay::ReadEntry;
use candor_ledger::tree::NodeHash;
use serde_json::{Value, json};

use super::disk::Disk;

#[test]
fn names_runs_and_proofs_match_an_independent_implementation() {
    let vectors: Value = serde_json::from_str(include_str!("../../vectors/index.json")).unwrap();
    let mut checker = Checker::open(Disk::default()).unwrap().with_sort_leaves(5);
    let mut builder = Builder::open(Disk::default()).unwrap();
    let mut last = None;
    for vector in vectors["entries"].as_array().unwrap() {
        let line = vector["line"].as_str().unwrap().as_bytes();
        let entry = Entry::parse(line).unwrap();
        let text = |name: &Name| format!("{} {}", name.by().as_str(), name.text());
        let found: Vec<String> = names(&entry).iter().map(text).collect();
        assert_eq!(json!(found), vector["names"], "entry {}", entry.seq);
        assert!(names(&entry).iter().all(Name::is_possible));
        checker.push_read(&ReadEntry::each(&[line])[0]).unwrap();
        builder.push(&entry).unwrap();
        last = Some(entry);
    }

    assert_eq!(checker.summary().runs, 3);

    let record = last.unwrap();
    let stored = builder.build().unwrap().unwrap();
    let run = Run::of(&record).unwrap().unwrap();
    assert_eq!(*stored.run(), run);
    builder.commit(stored, record.seq).unwrap();
    for vector in vectors["slices_of_the_last_run"].as_array().unwrap() {
        let tenant = vector["tenant"].as_str().unwrap();
        let by = vector["by"].as_str().unwrap();
        let name = vector["name"].as_str().unwrap();
        let names = [Name::parse(by, name).unwrap()];
        let entries = Seq(0)..=run.to;
        let proofs = builder.cover().prove(tenant, &names, &entries, 9).unwrap();
        let slice = &proofs[0].slices[0];
        let matches = slice.verify(&run, &Leaf::bounds(tenant, &names[0], &entries));
        let bytes: Vec<u8> = slice
            .leaves
            .iter()
            .flat_map(|leaf| leaf.to_bytes())
            .collect();
        let texts =
            |hashes: &[NodeHash]| hashes.iter().map(ToString::to_string).collect::<Vec<_>>();
        let found = json!({
            "tenant": tenant,
            "by": by,
            "name": name,
            "matches": matches.unwrap().iter().map(|leaf| leaf.seq().0).collect::<Vec<_>>(),
            "start": slice.start,
            "leaves": base64(&bytes),
            "frontier": texts(&slice.frontier),
            "path": texts(&slice.path),
        });
        assert_eq!(found, *vector);
    }
}
