//! Finds the records in an erasure that are somebody else's too, so that its preview can name them.

use std::collections::BTreeSet;

use candor_ledger::entry::{Subject, tenant};
use candor_ledger::ids::Seq;
use candor_ledger::internal::mentions;
use candor_records::record::view::Record;

use crate::scope::Member;
use crate::scope::policy::Link;

#[derive(Default)]
pub(super) struct JointRecords {
    /// The pseudonyms of the person whom the erasure is for.
    own: BTreeSet<String>,
    is_by_person: bool,
    /// The tenant keys under which `own` has a pseudonym, in an erasure by ID.
    keys: BTreeSet<Option<String>>,
    pub(super) found: BTreeSet<(Subject, Seq)>,
}

impl JointRecords {
    pub(super) fn of_person(pseudonyms: Vec<String>) -> Self {
        Self {
            own: pseudonyms.into_iter().collect(),
            is_by_person: true,
            ..Self::default()
        }
    }

    /// Looks at a record that loses contents. An erasure by ID is taken to be for the first person
    /// of its case, who has another pseudonym under each key.
    pub(super) fn note(&mut self, member: &Member, record: Record<'_>) {
        let entry = record.entry;
        let persons = tenant::persons(entry);
        if let Some(first) = persons.first()
            && member.is_target
            && !self.is_by_person
            && self.keys.insert(tenant::key_id(entry).map(str::to_owned))
        {
            self.own.insert(first.clone());
        }

        // An officer has said that one of these is a spelling of the person's.
        let spellings = usize::from(member.link == Link::OtherSpelling);
        let others = persons.iter().filter(|person| !self.own.contains(*person));
        if others.count() > spellings || self.mentions_other(member, record) {
            self.found.insert((entry.subject.clone(), entry.seq));
        }
    }

    /// Returns whether a record's input has, or may have, the ID of somebody else.
    fn mentions_other(&self, member: &Member, record: Record<'_>) -> bool {
        let fields = &record.body.record;
        let has_too_many_to_list = fields
            .get(mentions::FIELD)
            .is_some_and(|listed| listed.as_array().is_none());
        let is_batch =
            member.link == Link::Mention && mentions::may_be_batch(&record.body.kind, fields);
        if has_too_many_to_list || is_batch {
            return true;
        }

        // In a case without a person, the one ID in an input is taken to be theirs.
        let may_be_own = usize::from(!self.is_by_person && self.own.is_empty());
        let is_own = |token: &str| self.own.iter().any(|own| mentions::token(own) == token);
        let others = mentions::tokens(fields).filter(|token| !is_own(token));
        others.count() > may_be_own
    }
}
