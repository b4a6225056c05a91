//! Tells whether the cases of an ID may be those of different people.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Subject, tenant};
use candor_records::record::action::is_shareable_session;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;

use super::{CaseLink, CaseSet};
use crate::client::Client;
use crate::error::Error;
use crate::record::search::by_decision;
use crate::request::record::Search;
use crate::scope::policy::Link;

/// One person under one tenant key, or several who are named together.
struct Party<'e> {
    key: Option<&'e str>,
    names: BTreeSet<&'e str>,
    cases: BTreeSet<&'e Subject>,
}

/// Returns why a set needs a choice. `linked` are the records that have led to its other cases.
pub(super) async fn ambiguity(
    client: &Client,
    set: &CaseSet,
    own: &[Record<'_>],
    linked: &[Record<'_>],
) -> Result<Option<&'static str>, Error> {
    let is_apart = |route| matches!(route, Link::Own | Link::Namesake | Link::StrangersNamesake);
    if set.members.iter().all(|member| is_apart(member.route)) {
        return Ok(None);
    }

    let is_shareable = is_shareable_session(&set.id);
    let mut session = linked.to_vec();
    session.retain(|record| set.is_of_session(*record));
    if has_several_senders(&session, is_shareable) {
        return Ok(Some("several applications have used it"));
    }

    let mut parties = Vec::new();
    add_own(&mut parties, own);
    for record in linked {
        add(&mut parties, Party::of(*record));
    }

    let is_unnamed = |link| {
        let is_named = |case: Subject| parties.iter().any(|party| party.cases.contains(&case));
        let members = set.with_route(link);
        members.filter(|member| !is_named(member.subject())).count()
    };
    let has_strangers = (is_shareable && is_unnamed(Link::Session) > 1)
        || is_unnamed(Link::Trace) > 1
        || set
            .members
            .iter()
            .filter(|member| member.link == CaseLink::Call)
            .count()
            > 1;
    if has_strangers {
        return Ok(Some("it leads to several that may be different people's"));
    }
    if !are_several(&parties, is_shareable) {
        return Ok(None);
    }

    // A guest who signs in has two names, and a record of its own says so.
    let search = |member: &super::CaseMember| Search {
        kind: Some(RecordKind::PersonLink.to_string()),
        ..by_decision(member.id.clone())
    };
    let searches: Vec<_> = set.members.iter().map(search).collect();
    let links = client.find_each(&searches).await?;
    for link in links
        .iter()
        .flatten()
        .filter_map(|item| Record::of(&item.entry))
    {
        let is_parent = |call: &&Record<'_>| {
            !link.has(field::SPAN_ID) && call.get(field::SPAN_ID) == link.get(field::PARENT_SPAN_ID)
        };
        if let Some(call) = linked.iter().find(is_parent) {
            let mut party = Party::of(link);
            party.names.extend(Party::of(*call).names);
            add(&mut parties, party);
        }
    }
    Ok(are_several(&parties, is_shareable).then_some("it leads to several persons"))
}

/// Says of each chat beside an exact case whether it may be a stranger's. `linked` are the records
/// that have led to those chats.
pub(super) fn mark_namesakes(set: &mut CaseSet, own: &[Record<'_>], linked: &[Record<'_>]) {
    let is_shareable = is_shareable_session(&set.id);
    let is_copied = has_several_senders(linked, is_shareable);
    let mut chats: Vec<_> = set
        .members
        .iter_mut()
        .filter(|member| member.link != CaseLink::Own)
        .collect();
    let unnamed = chats.iter().filter(|chat| chat.persons.is_empty()).count();

    for chat in &mut chats {
        let mut parties = Vec::new();
        add_own(&mut parties, own);
        let names_somebody = !parties.is_empty();
        let subject = chat.subject();
        for record in linked
            .iter()
            .filter(|record| record.entry.subject == subject)
        {
            add(&mut parties, Party::of(*record));
        }

        let is_own = if chat.persons.is_empty() {
            unnamed == 1 || (!is_shareable && chat.link == CaseLink::Session)
        } else {
            names_somebody && !are_several(&parties, is_shareable)
        };
        // Whoever names the same person has copied nothing that is a stranger's.
        chat.route = if is_own && !(is_copied && chat.persons.is_empty()) {
            Link::Namesake
        } else {
            Link::StrangersNamesake
        };
    }
}

impl<'e> Party<'e> {
    fn of(record: Record<'e>) -> Self {
        Self {
            key: tenant::key_id(record.entry),
            names: tenant::persons_of(&record.body.record).collect(),
            cases: BTreeSet::from([&record.entry.subject]),
        }
    }
}

/// Whoever gives a case's own ID means all of its persons, such as both applicants for a loan.
fn add_own<'e>(parties: &mut Vec<Party<'e>>, own: &[Record<'e>]) {
    let mut by_key = BTreeMap::<_, Party<'e>>::new();
    for record in own {
        let party = Party::of(*record);
        let known = by_key.entry(party.key).or_insert(Party::of(*record));
        known.names.extend(party.names);
    }
    for party in by_key.into_values() {
        add(parties, party);
    }
}

/// Merges a party with those that have one of its names.
fn add<'e>(parties: &mut Vec<Party<'e>>, mut party: Party<'e>) {
    if party.names.is_empty() {
        return;
    }

    let names = party.names.clone();
    for same in parties.extract_if(.., |other| !other.names.is_disjoint(&names)) {
        party.names.extend(same.names);
        party.cases.extend(same.cases);
    }
    parties.push(party);
}

/// Pseudonyms under different keys cannot be compared. They count as one person if they are in one
/// case, or if no stranger can have had the same ID.
fn are_several(parties: &[Party<'_>], is_shareable: bool) -> bool {
    parties.iter().enumerate().any(|(position, party)| {
        let mut earlier = parties.iter().take(position);
        earlier.any(|other| {
            other.key == party.key || (is_shareable && other.cases.is_disjoint(&party.cases))
        })
    })
}

/// Any writer could copy a session's key into a case that it wants to see erased or exported.
fn has_several_senders(session: &[Record<'_>], is_shareable: bool) -> bool {
    let cases: BTreeSet<_> = session.iter().map(|record| &record.entry.subject).collect();
    let senders: BTreeSet<_> = session
        .iter()
        .map(|record| {
            let caller = record.get(field::GATEWAY_CALLER.text());
            (&record.entry.actor, is_shareable.then_some(caller))
        })
        .collect();
    cases.len() > 1 && senders.len() > 1
}
