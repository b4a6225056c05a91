//! Words what an erasure takes, and what it leaves.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::Entry;
use candor_ledger::entry::tenant::{self, COMMITMENT_FIELD, KEY_FIELD, PERSONS_FIELD};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::internal::mentions;
use candor_records::judge::timeline::seconds;
use candor_records::packing::Dependencies;
use candor_records::record::privacy::{Storage, intake_policy};
use candor_records::record::view::Record;

use crate::request::key_ring::KeyRing;
use crate::response::trail::AuditTrail;
use crate::scope::Listed;
use crate::scope::policy::Link;

/// Says why a case that the erasure names is somebody else's.
pub(super) fn listed(case: &Listed) -> Option<String> {
    Some(match (case.link, case.seq) {
        (Link::OthersUpload, Some(seq)) => format!("entry {seq} has a file that another person uses too"),
        (Link::OthersNested, _) => "made during a decision about this person, but names another".to_owned(),
        (Link::StrangersNamesake, _) => {
            "a chat that has this ID as its session's, and may be somebody else's: to erase it too, \
             erase it by this name"
                .to_owned()
        }
        (Link::JoinedEarlier, _) => {
            "a chat with a review or an outcome that was added under this ID: to erase it too, erase \
             it by this name"
                .to_owned()
        }
        _ => return None,
    })
}

/// `is_doubtful` means that the record is retracted, and still has contents.
pub(super) fn other_person(entry: &Entry, ring: Option<&KeyRing>, is_doubtful: bool) -> String {
    let seq = entry.seq;

    match tenant::key_id(entry).filter(|id| ring.is_none_or(|ring| ring.check(id).is_none())) {
        Some(id) => format!("entry {seq} names its person under the missing key `{id}`"),
        // A wrong column for the person is a likely reason for the retraction.
        None if is_doubtful => {
            format!(
                "entry {seq} is retracted and names another person, but its contents may be \
                     about this one: if so, erase the case by its ID"
            )
        }
        None => format!("entry {seq} is about another person"),
    }
}

/// Names the other versions of a result that are the same stored value as that of a write.
pub(super) fn equal_versions(
    trail: &AuditTrail,
    write_seq: Seq,
    digest: [u8; 32],
) -> Option<String> {
    let (_, own) = trail
        .writes()
        .find(|(event, _)| event.entry.seq == write_seq)?;
    let mut first_writes = BTreeMap::new();
    for (event, write) in trail.writes() {
        if write.output_hash == digest && write.version != own.version {
            first_writes.entry(write.version).or_insert(event.entry.seq);
        }
    }

    let first = first_writes.values().next()?;
    Some(match first_writes.len() - 1 {
        0 => format!("entry {first}"),
        more => format!("entry {first} and {more} more"),
    })
}

pub(super) fn export(entry: &Entry) -> String {
    format!(
        "{} exported contents at {} (entry {}), and no erasure reaches a file made of them",
        escaped(&entry.actor),
        seconds(entry.time),
        entry.seq
    )
}

/// Names the other contents that are rebuilt from the `erased` values, and not from `earlier` ones.
pub(super) fn affected_turns(
    trail: &AuditTrail,
    earlier: &[[u8; 32]],
    erased: &[[u8; 32]],
) -> Option<String> {
    let dependencies = Dependencies::new(trail.entries.iter().map(|event| &event.entry));
    let dependencies = dependencies.without(earlier.iter().copied());
    let broken_before = dependencies.broken();
    let broken = dependencies.without(erased.iter().copied()).broken();

    let affected: Vec<_> = broken
        .into_keys()
        .filter(|content| !broken_before.contains_key(content))
        .map(|(seq, role)| format!("{} of entry {seq}", escaped(role)))
        .collect();
    let text = format!(
        "; and, because they repeat erased turns, {}",
        affected.join(", ")
    );
    (!affected.is_empty()).then_some(text)
}

/// Lists the fields in the ledger, and points out those that today's policy would not put there.
pub(super) fn permanent_fields(records: &[Record<'_>]) -> String {
    let mut names = BTreeSet::new();
    let mut sensitive = BTreeSet::new();
    for record in records {
        for (name, value) in candor_records::value::json::from_canonical(&record.body.record) {
            if [COMMITMENT_FIELD, KEY_FIELD, PERSONS_FIELD, mentions::FIELD]
                .contains(&name.as_str())
            {
                continue;
            }

            let is_sensitive =
                intake_policy().storage(&record.body.kind, &name, &value) == Storage::Erasable;
            let name = escaped(&name).to_string();
            if is_sensitive {
                sensitive.insert(name);
            } else {
                names.insert(name);
            }
        }
    }

    let list = |names: BTreeSet<String>| Vec::from_iter(names).join(", ");
    let description = format!(
        "ledger entries stay unless they expire; their fields: {}",
        list(names)
    );
    if sensitive.is_empty() {
        return description;
    }

    format!(
        "{description}; in plain text, and possibly personal: {}",
        list(sensitive)
    )
}
