//! Extends a legal hold to the other cases in its scope.
//!
//! Each gets a *derived* hold of its own, so that nodes, backups and auditors need no further rule.
//! Its `reason_code` has the entry of the hold that somebody set: `part-of-entry-41`.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::ids::Seq;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::record::names;
use candor_records::record::schema::{HoldAction, RecordFields, RecordKind, field};
use candor_records::record::view::Record;

use super::standing::{self, CANDIDATE_PREFIX, PART_PREFIX, StandingHolds};
use super::{HoldChange, held_person};
use crate::client::Client;
use crate::error::{Error, list_cases};
use crate::record::person::Gap;
use crate::request::options::ChangeOptions;
use crate::request::record::NewRecord;
use crate::scope::id::{CaseLink, CaseMember, CaseSet};
use crate::scope::policy::{Link, Rule, Verb};
use crate::scope::start::Start;
use crate::scope::walk::Walk;

impl Client {
    /// Moves a new hold to the one case that its ID leads to, so that a session's ID, which may be
    /// personal, does not become permanent. The hold notes the session's key in its place.
    #[compiled_once]
    pub(crate) async fn place_hold(&self, hold: &mut NewRecord) -> Result<(), Error> {
        let Subject::Decision(id) = &hold.subject else {
            return Ok(());
        };
        let id = names::display(id).into_owned();
        let mut set = self.cases(&id).await?;

        // A gateway that sends its own journal must not wait for that.
        if set.members().is_empty() && field::CAPTURE.raw().read(&hold.record).is_none() {
            self.flush_gateways().await?;
            set = self.cases(&id).await?;
        }

        let mut target = match set.members() {
            // The ID of a call may later be that of a decision too, so its hold stays where it is.
            [only] if only.id != names::name(&id) && only.link != CaseLink::Call => Some(only),
            _ => None,
        };
        if field::HOLD_ACTION.read(&hold.record) == Some(HoldAction::Lift) {
            // The hold is lifted where it was set, whatever cases the ID has gained since.
            let holds = StandingHolds::read(self).await?;
            let keys = self.session_keys(&id);
            let mut others = set
                .members()
                .iter()
                .filter(|member| member.link != CaseLink::Own);
            let first = others.clone().next();
            let is_moved = |member: &&CaseMember| {
                holds.stated(&member.subject()).any(|stated| {
                    let key = stated.get(field::CONVERSATION);
                    key.map_or(first == Some(*member), |key| {
                        keys.iter().any(|own| own == key)
                    })
                })
            };
            target = others.find(is_moved).or(target);
            if holds
                .stated(&Subject::Decision(names::name(&id)))
                .next()
                .is_some()
            {
                target = None;
            }
        }

        if let Some(member) = target {
            hold.subject = member.subject();
            if member.link == CaseLink::Session {
                let name = field::CONVERSATION.name().to_owned();
                hold.record.insert(name, self.session_key(&id).into());
            }
        }
        Ok(())
    }

    /// Sets the holds that the cases lack which an ID has gained since it was put on hold. Returns
    /// the last new entry, which is sealed. Call it before contents are erased or expire.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub(crate) async fn extend_holds(&self) -> Result<Option<Seq>, Error> {
        self.add_missing_holds(&self.missing_holds(&[]).await?)
            .await
    }

    /// Returns those cases, each with the hold that covers it. `ids` may be those of held sessions.
    #[compiled_once]
    pub(crate) async fn missing_holds(
        &self,
        ids: &[String],
    ) -> Result<BTreeMap<Subject, Entry>, Error> {
        let holds = StandingHolds::read(self).await?;
        let by_id = self.ids_of_holds(&holds, ids).await?;
        let sets = CaseSet::resolve_all(self, by_id.keys().cloned().collect()).await?;

        let mut covered = Vec::new();
        for (id, hold) in by_id {
            let members = sets.get(&id).into_iter();
            let members = members.flat_map(|set| set.with_rule(Verb::Hold, Rule::Follow));
            covered.extend(members.map(|member| (member.subject(), hold)));
        }
        for hold in holds
            .all_stated()
            .filter(|hold| held_person::is_hold(*hold))
        {
            let cases = held_person::cases(self, hold, ids).await?;
            covered.extend(cases.into_iter().map(|case| (case, hold.entry)));
        }
        covered.extend(self.strays_of_held_chats(&holds, ids).await?);

        covered.retain(|(case, hold)| holds.lacks(case, hold));
        Ok(covered
            .into_iter()
            .map(|(case, hold)| (case, hold.clone()))
            .collect())
    }

    /// Returns those of these cases that are strays of a held chat, each with the hold behind that.
    async fn strays_of_held_chats<'h>(
        &self,
        holds: &'h StandingHolds,
        ids: &[String],
    ) -> Result<Vec<(Subject, &'h Entry)>, Error> {
        if holds.by_subject.is_empty() {
            return Ok(Vec::new());
        }

        let mut strays = Vec::new();
        for set in CaseSet::resolve_all(self, ids.iter().cloned().collect())
            .await?
            .values()
        {
            let mut chats = set
                .chats(Verb::Hold)
                .filter(|chat| set.is_stray() && chat.part.is_none());
            let hold = chats.find_map(|chat| holds.behind(&chat.subject()));
            let own = set.with_route(Link::Own).next().map(CaseMember::subject);
            strays.extend(own.zip(hold));
        }
        Ok(strays)
    }

    pub(crate) async fn add_missing_holds(
        &self,
        missing: &BTreeMap<Subject, Entry>,
    ) -> Result<Option<Seq>, Error> {
        let derive = |(case, hold)| derived(case, hold, PART_PREFIX);
        add(self, missing.iter().map(derive).collect::<Result<_, _>>()?).await
    }

    /// Whether a case without a hold of its own belongs to a session or a person who is on hold, or
    /// was when the erasure in the entry `request` was requested. `session` and `persons` are those
    /// of a record that is on its way there.
    #[compiled_once]
    pub(crate) async fn awaits_hold(
        &self,
        case: &Subject,
        session: Option<&str>,
        persons: &[String],
        request: Seq,
    ) -> Result<bool, Error> {
        let names_of = |subject: &Subject| match subject {
            Subject::Decision(id) => {
                let mut all = self.session_keys(&names::display(id));
                all.push(id.clone());
                all
            }
            _ => Vec::new(),
        };
        let mut own = names_of(case);
        if let Some(session) = session {
            own.extend(names_of(&Subject::Decision(session.to_owned())));
        }

        let state = self.inner.register.known();
        for person in persons {
            own.extend(self.pseudonyms_under(&state.register, person));
        }

        let until_now = standing::history(self).await?;
        let mut until_request = until_now.clone();
        until_request.retain(|hold| hold.seq() < request);

        for holds in [until_now, until_request].map(StandingHolds::after) {
            let stated: Vec<_> = holds.all_stated().collect();
            for hold in stated {
                let mut held = names_of(&hold.entry.subject);
                held.extend(hold.get(field::CONVERSATION).map(str::to_owned));
                held.extend(held_person::covered(self, hold).await?);
                if holds.lacks(case, hold.entry) && held.iter().any(|name| own.contains(name)) {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }

    /// Returns the holds that somebody has set, by the IDs that they were set under.
    async fn ids_of_holds<'h>(
        &self,
        holds: &'h StandingHolds,
        known: &[String],
    ) -> Result<BTreeMap<String, &'h Entry>, Error> {
        let mut by_id = BTreeMap::new();
        let mut by_key = BTreeMap::new();
        let mut calls = Vec::new();
        for hold in holds.all_stated() {
            if let Some(key) = hold.get(field::CONVERSATION) {
                by_key.insert(key, hold.entry);
                by_id.insert(key.to_owned(), hold.entry);
                let trail = self.trail_or_empty(&hold.entry.subject).await?;
                calls.extend(trail.entries.into_iter().map(|event| event.entry));
            }
            if let Subject::Decision(id) = &hold.entry.subject {
                by_id.insert(names::display(id).into_owned(), hold.entry);
            }
        }

        // Only the ID itself leads to the case that has it, and to the calls under another key.
        let stored = self.session_ids(&calls).await?;
        for id in stored.values().chain(known) {
            let keys = self.session_keys(id);
            if let Some(hold) = keys.iter().find_map(|key| by_key.get(key.as_str())) {
                by_id.insert(id.clone(), hold);
            }
        }
        Ok(by_id)
    }
}

/// Repeats a hold that was just set for the cases that belong, or may belong, to its start.
pub(super) async fn set(
    client: &Client,
    change: &mut HoldChange,
    start: Start,
) -> Result<(), Error> {
    let hold = change.recorded.entry.clone();
    let gap = start.set.gap();
    let mut walk = Walk::new(client, start);
    walk.follow_links().await?;

    let mut parts = BTreeSet::new();
    let mut branches = BTreeSet::new();
    let mut sources = BTreeSet::new();
    let mut doubtful = BTreeSet::new();
    for member in walk
        .scope
        .cases()
        .filter(|member| member.trail.subject != hold.subject)
    {
        let case = member.trail.subject.clone();
        if member.link == Link::Source {
            sources.insert(case.clone());
        }
        if member.link == Link::Branch {
            branches.insert(case);
        } else if matches!(member.link, Link::Mention | Link::OtherSpelling) {
            doubtful.insert(case);
        } else {
            parts.insert(case);
        }
    }

    // The holds come first, so that they stand even if the search of contents fails.
    let mut records = Vec::new();
    let candidates = &branches | &doubtful;
    for (cases, prefix) in [(&parts, PART_PREFIX), (&candidates, CANDIDATE_PREFIX)] {
        for case in cases {
            records.push(derived(case, &hold, prefix)?);
        }
    }
    add(client, records).await?;
    change.cases = parts.iter().chain(&candidates).cloned().collect();

    let held_too = "the hold is set on these cases too, because they";
    let has_answer =
        format!("{held_too} have the only copy of an answer that it got from the cache");
    warn(change, &has_answer, &sources);
    warn(
        change,
        &format!("{held_too} may be part of the conversation"),
        &branches,
    );
    let has_id = format!("{held_too} have the ID in another letter case, or in their contents");
    warn(change, &has_id, &doubtful);
    for seq in &walk.scope.without_source {
        change.warnings.push(format!(
            "the hold does not cover the cached answer of entry {seq}, which was computed for no \
             case: export it with `candor evidence FINGERPRINT --contents`"
        ));
    }

    name_the_rest(change, walk, gap).await
}

/// Warns of what may belong to a hold's start, and is not on hold.
async fn name_the_rest(
    change: &mut HoldChange,
    mut walk: Walk<'_>,
    gap: Option<Gap>,
) -> Result<(), Error> {
    let searched = walk.search_quotations(&BTreeSet::new()).await;
    let scope = walk.finish();
    let named = scope.named();
    for (link, what) in [
        (
            Link::Quotation,
            "these cases quote the conversation, and are NOT on hold unless you set one",
        ),
        (
            Link::Copy,
            "these cases repeat one of its calls, and are NOT on hold unless you set one",
        ),
        (
            Link::OtherCase,
            "the same person has other cases, which are NOT on hold unless you hold the person",
        ),
    ] {
        let cases = named.iter().filter(|(by, _)| *by == link);
        warn(change, what, cases.map(|(_, case)| *case));
    }

    for gap in gap.iter().chain(&scope.gaps) {
        change
            .warnings
            .push(format!("the hold does not cover {gap}"));
    }
    searched
}

/// Adds a warning that names these cases, if there are any.
fn warn<'c>(change: &mut HoldChange, text: &str, cases: impl IntoIterator<Item = &'c Subject>) {
    let cases: Vec<_> = cases.into_iter().map(ToString::to_string).collect();
    if !cases.is_empty() {
        change
            .warnings
            .push(format!("{text}: {}", list_cases(&cases)));
    }
}

/// Lifts the holds that were derived from one that was just lifted, unless they have another reason.
pub(super) async fn lift(client: &Client, change: &mut HoldChange) -> Result<(), Error> {
    let lift = change.recorded.entry.clone();
    let holds = StandingHolds::read(client).await?;

    // A session may have been put on hold twice: before and after its ID got a case of its own.
    let mut lifted = BTreeSet::from([lift.subject.clone()]);
    if let Subject::Decision(id) = &lift.subject {
        let keys = client.session_keys(&names::display(id));
        let is_of_session = |hold: &Record<'_>| {
            let key = hold.get(field::CONVERSATION);
            key.is_some_and(|key| keys.iter().any(|own| own == key))
        };
        let moved = holds.all_stated().filter(is_of_session);
        lifted.extend(moved.map(|hold| hold.entry.subject.clone()));
    }

    let mut origins = BTreeMap::new();
    let mut released = lifted.clone();
    for (case, reasons) in holds.only_derived() {
        let mut is_ours = false;
        let mut has_other = false;
        for seq in reasons {
            if let std::collections::btree_map::Entry::Vacant(place) = origins.entry(seq) {
                place.insert(subject_at(client, &holds, seq).await?);
            }
            match origins.get(&seq).and_then(Option::as_ref) {
                Some(origin) if lifted.contains(origin) => is_ours = true,
                Some(origin) => has_other |= holds.stated(origin).next().is_some(),
                None => {}
            }
        }
        if is_ours && !has_other {
            released.insert(case.clone());
        }
    }

    released.remove(&lift.subject);
    let derive = |case| derived(case, &lift, PART_PREFIX);
    add(
        client,
        released.iter().map(derive).collect::<Result<_, _>>()?,
    )
    .await?;
    change.cases = released.into_iter().collect();
    Ok(())
}

/// Returns the case of the entry in a derived hold's reason, unless it has expired.
async fn subject_at(
    client: &Client,
    holds: &StandingHolds,
    seq: Seq,
) -> Result<Option<Subject>, Error> {
    if let Some(subject) = holds.subject_at(seq) {
        return Ok(Some(subject.clone()));
    }

    // Up to 0.4.0, a reason had the first entry of the held case.
    match client.entry(seq).await {
        Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => Ok(None),
        found => Ok(Some(found?.entry.subject)),
    }
}

/// Builds the record that repeats a hold, or its lifting, for another case.
fn derived(case: &Subject, hold: &Entry, prefix: &str) -> Result<NewRecord, Error> {
    let record = Record::of(hold);
    let action = record.and_then(|record| record.get(field::HOLD_ACTION));
    let approver = record.and_then(|record| record.get(field::APPROVER));
    let fields = RecordFields::new(RecordKind::Hold)
        .with(field::HOLD_ACTION, action.unwrap_or(HoldAction::Set))
        .with(
            field::APPROVER,
            &*names::display(approver.unwrap_or(&hold.actor)),
        )
        .with(field::REASON_CODE, format!("{prefix}{}", hold.seq));
    Ok(NewRecord::typed(case.clone(), fields)?)
}

/// Adds holds to exactly these cases, and returns the last entry.
async fn add(client: &Client, records: Vec<NewRecord>) -> Result<Option<Seq>, Error> {
    if records.is_empty() {
        return Ok(None);
    }

    let prepared = client.prepare_records(records);
    let mut last = None;
    for outcome in client
        .add_prepared(&prepared, ChangeOptions::default())
        .await
    {
        last = last.max(Some(outcome?.seq()));
    }
    Ok(last)
}
