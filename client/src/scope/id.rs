//! Turns the ID that a person has typed into a set of cases. Every command resolves IDs here.
//!
//! Take a chat that was sent with the session ID `chat-17`. The gateway has put its calls into the
//! case `9f3c…`, because a session's ID may be personal, and a reviewer has added a record under
//! `chat-17` itself. The ID then stands for both cases.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Entry, Subject};
use candor_ledger::fingerprint::name_problem;
use candor_ledger::ids::Seq;
use candor_ledger::rules::id_name;
use candor_ledger::search_names;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::action::{Link, Observer};
use candor_records::names;
use candor_records::schema::{CaptureMethod, RecordKind, field};
use candor_records::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::record::search::{NextPage, spellings};
use crate::request::record::Search;
use crate::response::trail::AuditTrail;
use crate::scope::links::spans;
use crate::scope::links::strays;

mod parties;

/// The start of an ID that stands for its own case alone.
const ONLY_PREFIX: &str = "only:";

/// The most cases of one ID. A program that sends `default` as every session's ID has millions.
const CASES_MAX: usize = 1_000;

/// Most IDs have few records, and each costs a proof.
const FIRST_PAGE_SIZE: u32 = 64;

/// The cases that an ID stands for. See [`Client::cases`].
#[derive(Clone, Debug, Default)]
pub struct CaseSet {
    id: String,
    members: Vec<CaseMember>,
    /// The values by which a record names the session with this ID.
    session: Vec<String>,
    /// Why it may not be erased or exported as one.
    ambiguity: Option<&'static str>,
}

/// One case of a [`CaseSet`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CaseMember {
    /// The case's own ID.
    pub id: String,
    /// How the typed ID leads to it.
    pub link: CaseLink,
    /// Its records that belong to the ID, if others in it belong to other cases of the trace.
    pub(crate) part: Option<BTreeSet<Seq>>,
}

/// The way from an ID to a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CaseLink {
    /// It is the case's own ID.
    Own,
    /// The case has calls or spans that were sent with it as their session's ID.
    Session,
    /// It is the ID in a gateway's response, or that of the calls' trace.
    Trace,
    /// The case has spans or calls beneath a span of the ID's own case.
    Span,
    /// It is the ID of one call or record in the case.
    Call,
}

/// The searches for one ID, or their results.
struct Lookup<T> {
    own: T,
    /// Under the names that nodes of every version index.
    indexed: T,
    referenced: T,
}

impl CaseSet {
    /// Returns the cases: the ID's own first, and then the others from the oldest on.
    pub fn members(&self) -> &[CaseMember] {
        &self.members
    }

    /// Returns the IDs of the cases other than this one.
    pub fn others(&self, case: &Subject) -> Vec<String> {
        let members = self.members.iter();
        let others = members.filter(|member| member.subject() != *case);
        others.map(|member| member.id.clone()).collect()
    }

    /// Checks that the set may be erased or exported as one: it has at most one person and one
    /// session.
    ///
    /// # Errors
    /// [`Error::SeveralCases`] lists the choices.
    pub fn ensure_one_party(&self) -> Result<(), Error> {
        self.ambiguity
            .map_or(Ok(()), |reason| Err(self.choice(reason)))
    }

    /// Checks that the set fits a file that can have only one case.
    #[doc(hidden)]
    pub fn ensure_single(&self) -> Result<(), Error> {
        if self.members.len() > 1 {
            return Err(self.choice("it leads to several, and this kind of file has only one"));
        }
        self.ensure_one_party()
    }

    /// Returns the error that asks for one of the cases.
    pub(crate) fn choice(&self, reason: &str) -> Error {
        let name = |member: &CaseMember| match member.link {
            CaseLink::Own => format!("{ONLY_PREFIX}{}", member.id),
            _ => member.id.clone(),
        };
        Error::SeveralCases {
            id: self.id.clone(),
            reason: reason.to_owned(),
            cases: self.members.iter().map(name).collect(),
        }
    }

    pub(crate) fn with_link(&self, link: CaseLink) -> impl Iterator<Item = &CaseMember> {
        self.members
            .iter()
            .filter(move |member| member.link == link)
    }

    /// Whether a record has the ID as that of its session or its trace.
    pub(crate) fn names(&self, record: Record<'_>) -> bool {
        self.is_of_session(record) || record.get(field::TRACE_ID) == Some(&self.id)
    }

    /// Whether a gateway has recorded this with the ID as its session's.
    pub(crate) fn is_of_session(&self, record: Record<'_>) -> bool {
        let is_name = |value: &str| self.session.iter().any(|name| name == value);

        // Up to 0.3.0, only `call_id` had a session's key. A tool call has its own ID there.
        let has_key = is_proxied_call(record)
            && record.is_a(RecordKind::Inference)
            && record.get(field::CALL_ID).is_some_and(is_name);
        let is_observed = Observer::from_fields(&record.body.record).is_some();
        has_key || (is_observed && record.get(field::CONVERSATION).is_some_and(is_name))
    }

    fn new(client: &Client, typed: &str) -> Self {
        let mut session = client.session_keys(typed);
        session.extend(spellings(typed));
        session.retain(|name| name_problem(name).is_none());
        Self {
            id: typed.to_owned(),
            session,
            ..Self::default()
        }
    }

    fn searches(&self) -> Lookup<NextPage> {
        let mut own = spellings(&self.id);
        own.retain(|name| name_problem(name).is_none());
        let ids = self.session.iter().map(|name| id_name(name));
        let references = self
            .session
            .iter()
            .map(|name| search_names::reference(name));

        let first = |searches: Vec<_>| NextPage::new(searches).with_page_size(FIRST_PAGE_SIZE);
        Lookup {
            indexed: first(ids.chain(own.clone()).map(by_trace).collect()),
            referenced: first(references.map(by_trace).collect()),
            own: first(own.into_iter().map(by_decision).collect()),
        }
    }

    fn add(&mut self, record: Record<'_>, link: CaseLink) {
        if let Subject::Decision(id) = &record.entry.subject
            && self.members.iter().all(|member| member.id != *id)
        {
            self.members.push(CaseMember {
                id: id.clone(),
                link,
                part: None,
            });
        }
    }

    /// Adds the cases that the records with this ID in some field lead to. Returns the records that
    /// have led to one.
    fn add_linked<'e>(&mut self, own: &[Record<'_>], found: &[Record<'e>]) -> Vec<Record<'e>> {
        let id = names::name(&self.id);
        let mut linked = found.to_vec();
        linked.retain(|record| self.is_of_session(*record));
        for record in &linked {
            self.add(*record, CaseLink::Session);
        }

        // If a gateway has recorded anything under the ID itself, it means that case, and not the
        // others of the trace. Any writer can repeat an ID that it has read, so the first one counts.
        let is_observed =
            |record: &Record<'_>| Observer::from_fields(&record.body.record).is_some();
        let mut calls = found.to_vec();
        calls.retain(|call| is_proxied_call(*call) && call.get(field::TRACE_ID) == Some(&id));
        if let Some(first) = calls.first()
            && !own.iter().any(is_observed)
        {
            for call in calls
                .iter()
                .filter(|call| call.entry.actor == first.entry.actor)
            {
                self.add(*call, CaseLink::Trace);
                linked.push(*call);
            }
        }

        // A review under the ID of a call must not hide that call.
        let is_remark = |record: &Record<'_>| {
            record.is_a(RecordKind::Review) || record.is_a(RecordKind::Outcome)
        };
        let has_own_use = own
            .iter()
            .any(|record| record.is_model_use() || is_observed(record));
        let is_only_about_a_call = own.is_empty() || (own.iter().any(is_remark) && !has_own_use);
        if !linked.is_empty() || !is_only_about_a_call {
            return linked;
        }

        for record in found {
            let is_in_trace = own.is_empty() && record.get(field::TRACE_ID) == Some(&id);
            if (is_in_trace || strays::call_ids(*record).any(|call| call == id))
                && Link::from_fields(&record.body.record).is_none()
                && linked
                    .first()
                    .is_none_or(|first| first.entry.actor == record.entry.actor)
            {
                self.add(*record, CaseLink::Call);
                linked.push(*record);
            }
        }
        linked
    }
}

impl CaseMember {
    /// Returns the subject of the case's entries.
    pub fn subject(&self) -> Subject {
        Subject::Decision(self.id.clone())
    }

    /// Whether an entry of the case belongs to the ID.
    pub(crate) fn has(&self, seq: Seq) -> bool {
        self.part.as_ref().is_none_or(|part| part.contains(&seq))
    }
}

impl Client {
    /// Returns the cases that an ID stands for: its own, those of a session with that ID under
    /// every tenant key, the conversation of the call whose response had it, and the spans beneath
    /// its own. `only:ID` stands for the case `ID` alone. The set is empty for an unknown ID.
    ///
    /// # Errors
    /// [`Error::SeveralCases`] if there are more than 1,000. See [`Error`] for the rest.
    #[compiled_once]
    pub async fn cases(&self, id: &str) -> Result<CaseSet, Error> {
        let set = CaseSet::new(self, id);
        let searches = set.searches();
        let set = self.complete(set, searches).await?;

        let (Some(only), []) = (id.strip_prefix(ONLY_PREFIX), set.members()) else {
            return Ok(set);
        };
        let mut set = CaseSet::new(self, only);
        let own = self.read_own(set.searches().own).await?;
        for record in own.iter().filter_map(Record::of) {
            set.add(record, CaseLink::Own);
        }
        Ok(set)
    }

    /// Returns the lifecycle of a subject or, if that is no case, of the first that its ID stands
    /// for. Whoever shows it must name the [others](CaseSet::others).
    ///
    /// # Errors
    /// See [`Client::auditlog`] and [`CaseSet::ensure_one_party`].
    #[doc(hidden)]
    #[compiled_once]
    pub async fn case_trail(&self, subject: &Subject) -> Result<AuditTrail, Error> {
        let trail = self.auditlog(&subject.to_string()).await;
        let is_unknown = match &trail {
            Ok(trail) => trail.entries.iter().all(|event| {
                Record::of(&event.entry).is_some_and(|record| record.is_a(RecordKind::Hold))
            }),
            Err(error) => error.error_code() == Some(ErrorCode::UnknownFingerprint),
        };
        let (Subject::Decision(id), true) = (subject, is_unknown) else {
            return trail;
        };

        let set = self.cases(id).await?;
        set.ensure_one_party()?;
        match set.members.first() {
            Some(member) => self.lifecycle(member.subject()).await,
            None => trail,
        }
    }

    /// Like [`Client::cases`], and empty for a subject that is no decision.
    #[doc(hidden)]
    pub async fn cases_of(&self, subject: &Subject) -> Result<CaseSet, Error> {
        match subject {
            Subject::Decision(id) => self.cases(id).await,
            _ => Ok(CaseSet::default()),
        }
    }

    /// Like [`Client::cases`] for many IDs, with few calls. It leaves out those with too many cases.
    #[doc(hidden)]
    pub async fn case_sets(
        &self,
        ids: BTreeSet<String>,
    ) -> Result<BTreeMap<String, CaseSet>, Error> {
        let sets: Vec<_> = ids.iter().map(|id| CaseSet::new(self, id)).collect();
        let searches = sets.iter().map(CaseSet::searches);
        let pages = searches.flat_map(|pages| [pages.own, pages.indexed, pages.referenced]);
        let pages = self.start_pages(pages.collect(), FIRST_PAGE_SIZE).await?;

        let mut complete = BTreeMap::new();
        for (set, [own, indexed, referenced]) in sets.into_iter().zip(pages.as_chunks().0.to_vec())
        {
            let searches = Lookup {
                own,
                indexed,
                referenced,
            };
            match self.complete(set, searches).await {
                Ok(set) => drop(complete.insert(set.id.clone(), set)),
                Err(Error::SeveralCases { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(complete)
    }

    #[compiled_once]
    async fn complete(&self, set: CaseSet, searches: Lookup<NextPage>) -> Result<CaseSet, Error> {
        let mut set = set;
        let (own, indexed, referenced) = tokio::join!(
            self.read_own(searches.own),
            self.read_linked(&set, searches.indexed),
            self.read_linked(&set, searches.referenced),
        );
        let own = own?;
        let mut found = indexed?;
        match referenced {
            Err(error) if error.is_unimplemented() => {}
            referenced => found.extend(referenced?),
        }
        found.sort_by_key(|entry| entry.seq);

        let own: Vec<_> = own.iter().filter_map(Record::of).collect();
        for record in &own {
            set.add(*record, CaseLink::Own);
        }
        let found: Vec<_> = found.iter().filter_map(Record::of).collect();
        let mut linked = set.add_linked(&own, &found);

        let beneath = spans::beneath(self, &own).await?;
        for case in &beneath {
            let count = set.members.len();
            for record in case.entries.iter().filter_map(Record::of) {
                set.add(record, CaseLink::Span);
            }
            if let Some(member) = set.members.get_mut(count) {
                member.part = case.part();
                linked.extend(case.entries.iter().filter_map(Record::of));
            }
        }

        set.ambiguity = parties::ambiguity(self, &set, &own, &linked).await?;
        Ok(set)
    }

    /// Reads a case's newest records, and goes on while there are spans, which lead to other cases.
    async fn read_own(&self, first: NextPage) -> Result<Vec<Entry>, Error> {
        let mut entries = Vec::new();
        let mut next = Some(first);
        while let Some(cursor) = next {
            let page = self.find_more(&cursor).await?;
            let mut found: Vec<_> = page.entries.into_iter().map(|item| item.entry).collect();

            // Anyone can set a hold under an ID, such as that of a session. That makes no case.
            found.retain(|entry| {
                Record::of(entry).is_some_and(|record| !record.is_a(RecordKind::Hold))
            });
            let has_spans = found.iter().filter_map(Record::of).any(spans::is_span);
            entries.append(&mut found);
            if !has_spans && !entries.is_empty() {
                break;
            }
            next = page.next;
        }
        Ok(entries)
    }

    /// Reads the records that have the ID in some field, as long as a page has a gateway's.
    async fn read_linked(&self, set: &CaseSet, first: NextPage) -> Result<Vec<Entry>, Error> {
        let mut entries = Vec::new();
        let mut cases = CaseSet {
            id: set.id.clone(),
            ..CaseSet::default()
        };
        let mut next = Some(first);
        while let Some(cursor) = next {
            let page = self.find_more(&cursor).await?;
            let mut is_relevant = page.entries.is_empty();
            for record in page
                .entries
                .iter()
                .filter_map(|item| Record::of(&item.entry))
            {
                let is_in_trace =
                    is_proxied_call(record) && record.get(field::TRACE_ID) == Some(&set.id);
                if set.is_of_session(record) || is_in_trace {
                    is_relevant = true;
                    cases.add(record, CaseLink::Session);
                }
            }
            if cases.members.len() > CASES_MAX {
                return Err(cases.choice("there are too many of them"));
            }

            entries.extend(page.entries.into_iter().map(|item| item.entry));
            if !is_relevant {
                break;
            }
            next = page.next;
        }
        Ok(entries)
    }
}

pub(crate) fn by_decision(id: String) -> Search {
    Search {
        decision: Some(id),
        ..Search::default()
    }
}

pub(crate) fn by_trace(name: String) -> Search {
    Search {
        trace_id: Some(name),
        ..Search::default()
    }
}

/// A link has the trace of a call too, but is in the case of the call's copy.
pub(crate) fn is_proxied_call(record: Record<'_>) -> bool {
    record.get(field::CAPTURE) == Some(CaptureMethod::Gateway)
        && Link::from_fields(&record.body.record).is_none()
}
