//! Restricts a report to the records about one person.
//!
//! A case that names someone else is shared. Its records without a `person`, such as a review,
//! could be about either, so only those that name the report's person are disclosed.

use std::collections::BTreeSet;

use candor_client::{Client, Story};
use candor_ledger::entry::{Body, Entry};
use candor_ledger::evidence::{Claim, Evidence};
use candor_ledger::ids::Seq;
use candor_ledger::index::{By, Name};
use candor_records::privacy;
use candor_records::view::{Record, value_text};

/// The same rule as [`Person::withheld`], as a condition on the table `ledger`.
pub(super) const DISCLOSED_SQL: &str = "seq NOT IN (
    SELECT seq FROM ledger
    WHERE COALESCE(person, '') NOT IN ($person, $unkeyed)
      AND decision IN (SELECT decision FROM ledger WHERE person NOT IN ($person, $unkeyed))
)";

/// The pseudonyms of a person.
pub(super) struct Person {
    keyed: String,
    /// The pseudonym in records from before the tenant had a key.
    pub(super) unkeyed: String,
}

impl Person {
    pub(super) fn new(client: &Client, name: &str) -> Self {
        Self {
            keyed: client.pseudonym(name.trim()),
            unkeyed: privacy::pseudonym(name.trim(), |digest| digest),
        }
    }

    /// Returns the keyed pseudonym, if the client has a tenant key.
    pub(super) fn into_keyed(self) -> Option<String> {
        (Name::person(&self.keyed).by() == By::KeyedPerson).then_some(self.keyed)
    }

    /// Returns the entries of a case that must not be disclosed.
    pub(super) fn withheld(&self, case: &[&Entry]) -> BTreeSet<Seq> {
        let is_own = |entry: &Entry| {
            let person = value_text(Record::of(entry)?.field("person")?);
            Some(person == self.keyed || person == self.unkeyed)
        };
        if !case.iter().any(|entry| is_own(entry) == Some(false)) {
            return BTreeSet::new();
        }
        let own = case.iter().filter(|entry| is_own(entry) == Some(true));
        let contents = own.filter_map(|entry| Record::of(entry));
        let contents = contents.flat_map(|record| record.body.content.values());
        let digests: BTreeSet<_> = contents.map(|content| content.digest).collect();
        let is_withheld = |entry: &&&Entry| match &entry.body {
            Body::Erase(erase) => !digests.contains(&erase.digest),
            _ => is_own(entry) != Some(true),
        };
        case.iter().filter(is_withheld).map(|one| one.seq).collect()
    }
}

/// Returns whether an entry is an approval whose mandate lists who may decide or review.
pub(super) fn names_staff(entry: &Entry) -> bool {
    Record::of(entry).is_some_and(|record| record.field("mandate.authorities.0").is_some())
}

/// Reads the contents of the remaining records only.
pub(super) async fn read_contents(client: &Client, story: &mut Story) -> anyhow::Result<()> {
    let entries = story.trail.entries.iter();
    for record in entries.filter_map(|event| Record::of(&event.entry)) {
        let (seq, contents) = (record.entry.seq, &record.body.content);
        let remaining = story.trail.remaining_contents(seq);
        let exists = |role: &str| {
            contents
                .get(role)
                .is_some_and(|one| remaining.contains(&one.digest))
        };
        for role in contents.keys() {
            if role != "key" && exists(role) && exists("key") {
                let content = client.read_content(seq, role).await?;
                story.contents.insert((seq, role.clone()), content);
            }
        }
    }
    Ok(())
}

/// Proves each remaining entry by itself, because the case's lifecycle now has gaps.
pub(super) fn evidence(story: &Story) -> anyhow::Result<Evidence> {
    let mut evidence = story.trail.evidence(&[])?;
    let sealed = story.trail.entries.iter().filter(|one| one.path.is_some());
    let claims = sealed.map(|event| Claim::Entry {
        seq: event.entry.seq,
    });
    evidence.claims = claims.collect();
    Ok(evidence)
}
