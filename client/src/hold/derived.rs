//! Extends a legal hold to the other cases that its ID stands for, and to their branches, their files
//! and the sources of their cached answers.
//!
//! Each gets a *derived* hold of its own, so that nodes, backups and auditors need no further rule.
//! Its `reason_code` has the entry of the hold that somebody set: `part-of-entry-41`.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Body, Entry, Subject};
use candor_ledger::ids::Seq;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::action::Observer;
use candor_records::lineage::Follow;
use candor_records::names;
use candor_records::schema::{HoldAction, RecordFields, RecordKind, field};
use candor_records::transcript::role;
use candor_records::view::Record;

use super::HoldChange;
use super::standing::{CANDIDATE_PREFIX, PART_PREFIX, StandingHolds};
use crate::client::Client;
use crate::error::{Error, list_cases};
use crate::request::options::ChangeOptions;
use crate::request::record::NewRecord;
use crate::scope::candidate::CandidateReason;
use crate::scope::id::{CaseLink, CaseMember};
use crate::scope::links::files;
use crate::scope::links::strays;
use crate::scope::survey::{Start, Survey, records_of};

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
    #[doc(hidden)]
    #[compiled_once]
    pub async fn extend_holds(&self) -> Result<Option<Seq>, Error> {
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
        let sets = self.case_sets(by_id.keys().cloned().collect()).await?;

        let mut missing = BTreeMap::new();
        for (id, hold) in by_id {
            for member in sets.get(&id).iter().flat_map(|set| set.members()) {
                if holds.lacks(&member.subject(), hold) {
                    missing.insert(member.subject(), hold.clone());
                }
            }
        }
        Ok(missing)
    }

    pub(crate) async fn add_missing_holds(
        &self,
        missing: &BTreeMap<Subject, Entry>,
    ) -> Result<Option<Seq>, Error> {
        let derive = |(case, hold)| derived(case, hold, PART_PREFIX);
        add(self, missing.iter().map(derive).collect::<Result<_, _>>()?).await
    }

    /// Whether a case belongs to a session that is on hold, although it has no hold of its own yet.
    /// `session` is the `conversation` of a record that is on its way there.
    #[compiled_once]
    pub(crate) async fn is_session_held(
        &self,
        case: &Subject,
        session: Option<&str>,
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

        let holds = StandingHolds::read(self).await?;
        let mut stated = holds.all_stated();
        Ok(stated.any(|hold| {
            let mut held = names_of(&hold.entry.subject);
            held.extend(hold.get(field::CONVERSATION).map(str::to_owned));
            holds.lacks(case, hold.entry) && held.iter().any(|name| own.contains(name))
        }))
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

/// Repeats a hold that was just set for the cases that belong, or may belong, to its own.
pub(super) async fn set(client: &Client, change: &mut HoldChange) -> Result<(), Error> {
    let hold = change.recorded.entry.clone();
    let mut parts = BTreeSet::from([hold.subject.clone()]);
    if let Subject::Decision(id) = &hold.subject {
        let set = client.cases(&names::display(id)).await?;
        parts.extend(set.members().iter().map(CaseMember::subject));
    }

    let mut observed = BTreeSet::new();
    let mut sources = BTreeSet::new();
    for case in parts.clone() {
        let trail = client.trail_or_empty(&case).await?;
        let records = records_of(&trail);
        if records
            .iter()
            .any(|record| Observer::from_fields(&record.body.record).is_some())
        {
            observed.insert(case);
        }
        let uploads = files::find(client, &records).await?.into_iter();
        parts.extend(uploads.map(|upload| upload.entry.subject));
        parts.extend(strays::find(client, &records).await?);
        sources.extend(sources_of_hits(client, &records, &mut change.warnings).await?);
    }

    sources.retain(|case| !parts.contains(case));
    if !sources.is_empty() {
        change.warnings.push(format!(
            "the hold is set on these cases too, because they have the only copy of an answer that \
             it got from the cache: {}",
            list(&sources)
        ));
    }
    parts.extend(sources);

    let mut survey = Survey::new(client, observed, Start::WholeCase, Follow::Line).await?;
    let mut branches: BTreeSet<_> = survey
        .candidates
        .iter()
        .map(|branch| branch.subject.clone())
        .collect();
    branches.retain(|case| !parts.contains(case));
    parts.remove(&hold.subject);

    let mut records = Vec::new();
    for (cases, prefix) in [(&parts, PART_PREFIX), (&branches, CANDIDATE_PREFIX)] {
        for case in cases {
            records.push(derived(case, &hold, prefix)?);
        }
    }
    add(client, records).await?;
    change.cases = parts.iter().chain(&branches).cloned().collect();
    if !branches.is_empty() {
        change.warnings.push(format!(
            "the hold is set on these cases too, because they may be part of the conversation: {}",
            list(&branches)
        ));
    }

    survey.add_quotations(client, &BTreeSet::new()).await?;
    let mut quoting = BTreeSet::new();
    for candidate in survey.candidates {
        if candidate.reason != CandidateReason::Unreadable
            && !change.cases.contains(&candidate.subject)
        {
            quoting.insert(candidate.subject);
        }
    }
    if !quoting.is_empty() {
        change.warnings.push(format!(
            "these cases quote the conversation, and are NOT on hold unless you set one: {}",
            list(&quoting)
        ));
    }

    let gaps = survey.gaps.iter();
    change
        .warnings
        .extend(gaps.map(|gap| format!("the hold does not cover {gap}")));
    Ok(())
}

/// Returns the cases that computed the answers which these calls got from the cache and did not
/// store. The nodes keep a cached output only for a hold on the case of its write.
async fn sources_of_hits(
    client: &Client,
    records: &[Record<'_>],
    warnings: &mut Vec<String>,
) -> Result<BTreeSet<Subject>, Error> {
    let mut sources = BTreeSet::new();
    for record in records {
        let Some(read_seq) = record.get(field::READ_SEQ) else {
            continue;
        };
        if record.body.content.contains_key(role::ANSWER) {
            continue;
        }
        let Some(Body::ReadHit(hit)) = body_at(client, Seq(read_seq)).await? else {
            continue;
        };
        let Some(Body::Write(write)) = body_at(client, hit.write_seq).await? else {
            continue;
        };

        match write.told.decision {
            Some(case) => drop(sources.insert(Subject::Decision(case))),
            None => warnings.push(format!(
                "the hold does not cover the cached answer of entry {}, which was computed for no \
                 case: export it with `candor evidence FINGERPRINT --contents`",
                record.entry.seq
            )),
        }
    }
    Ok(sources)
}

async fn body_at(client: &Client, seq: Seq) -> Result<Option<Body>, Error> {
    match client.entry(seq).await {
        // It has expired, or its caller has stated a wrong number.
        Err(error) if error.error_code() == Some(ErrorCode::EntryNotFound) => Ok(None),
        found => Ok(Some(found?.entry.body)),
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

fn list(cases: &BTreeSet<Subject>) -> String {
    list_cases(&cases.iter().map(ToString::to_string).collect::<Vec<_>>())
}
