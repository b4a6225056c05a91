//! Turns the ID that a person has typed into a set of cases. Every command resolves IDs here.
//!
//! Take a chat that was sent with the session ID `chat-17`. The gateway has put its calls into the
//! case `9f3c…`, because a session's ID may be personal, and a review has stayed under `chat-17`
//! itself. The ID then stands for both cases. If `chat-17` had a decision, it would be *exact*, and
//! the chat only its *namesake*.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::entry::{Entry, Subject, tenant};
use candor_ledger::ids::Seq;
use candor_ledger::internal::{name_problem, search_names};
use candor_ledger::rules::id_name;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::record::action::{Link, Observer};
use candor_records::record::names;
use candor_records::record::schema::{CaptureMethod, RecordKind, field};
use candor_records::record::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::record::person::Gap;
use crate::record::search::{NextPage, by_decision, by_trace, spellings};
use crate::response::trail::AuditTrail;
use crate::scope::links::calls::{call_ids, has_matter, is_remark};
use crate::scope::links::spans;
use crate::scope::policy::{self, Rule, Verb};

mod parties;

/// The start of an ID that stands for its own case alone.
const ONLY_PREFIX: &str = "only:";

/// The most cases of one ID. A program that sends `default` as every session's ID has millions.
const CASES_MAX: usize = 1_000;

/// The newest records of a case among which its decision is looked for.
const OWN_REMARKS_MAX: usize = 1_000;

/// Most IDs have few records, and each costs a proof.
const FIRST_PAGE_SIZE: u32 = 64;

/// The cases that an ID stands for. See [`Client::cases`].
#[derive(Clone, Debug, Default)]
pub struct CaseSet {
    id: String,
    /// The names that its own case may have.
    own: Vec<String>,
    members: Vec<CaseMember>,
    /// The cases that records have joined which were added under the ID, each with those records.
    joined: Vec<CaseMember>,
    /// The values by which such a record names the ID.
    typed: Vec<String>,
    /// The values by which a record names the session with this ID.
    session: Vec<String>,
    /// Why it may not be erased or exported as one.
    ambiguity: Option<&'static str>,
    /// Whether its own case has a decision, a call or a span.
    has_matter: bool,
    /// Whether its own case is exact, and has more chats as namesakes than can be listed.
    is_cut: bool,
}

/// One case of a [`CaseSet`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct CaseMember {
    /// The case's own ID.
    pub id: String,
    /// How the typed ID leads to it.
    pub link: CaseLink,
    /// The same, as the verbs tell links apart.
    pub(crate) route: policy::Link,
    /// The pseudonyms in the records that have led to it.
    pub(crate) persons: BTreeSet<String>,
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
        let mut seen = BTreeSet::from([case.clone()]);
        let others = self
            .reached()
            .filter(|member| seen.insert(member.subject()));
        others.map(|member| member.id.clone()).collect()
    }

    /// Checks that the set may be erased or exported as one: it has at most one person and one
    /// session. If the ID's own case has a decision or a model call, the chats with that ID do not
    /// count, because no export takes them, and no erasure takes a stranger's.
    ///
    /// # Errors
    /// [`Error::SeveralCases`] lists the choices.
    pub fn ensure_one_party(&self) -> Result<(), Error> {
        self.ambiguity
            .map_or(Ok(()), |reason| Err(self.choice(reason)))
    }

    /// Checks that the set fits a file that can have only one case.
    pub(crate) fn ensure_single(&self) -> Result<(), Error> {
        let members = self.members.iter();
        let exported = members.filter(|member| Verb::Evidence.rule(member.route) != Rule::List);
        if exported.count() > 1 {
            return Err(self.choice("it leads to several, and this kind of file has only one"));
        }
        self.ensure_one_party()
    }

    /// Like [`Client::cases`] for many IDs, with few calls. It leaves out those with too many cases.
    #[compiled_once]
    pub(crate) async fn resolve_all(
        client: &Client,
        ids: BTreeSet<String>,
    ) -> Result<BTreeMap<String, Self>, Error> {
        let sets: Vec<_> = ids.iter().map(|id| Self::new(client, id)).collect();
        let searches = sets.iter().map(Self::searches);
        let pages = searches.flat_map(|pages| [pages.own, pages.indexed, pages.referenced]);
        let pages = client.start_pages(pages.collect(), FIRST_PAGE_SIZE).await?;

        let mut complete = BTreeMap::new();
        for (set, [own, indexed, referenced]) in sets.into_iter().zip(pages.as_chunks().0.to_vec())
        {
            let searches = Lookup {
                own,
                indexed,
                referenced,
            };
            match client.complete(set, searches).await {
                Ok(set) => drop(complete.insert(set.id.clone(), set)),
                Err(Error::SeveralCases { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(complete)
    }

    /// Whether its own case has nothing but what is said about another.
    pub(crate) fn is_stray(&self) -> bool {
        !self.has_matter
    }

    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// Returns the members, and then the records that have joined a case from this ID.
    pub(crate) fn reached(&self) -> impl Iterator<Item = &CaseMember> {
        self.members.iter().chain(&self.joined)
    }

    pub(crate) fn with_rule(&self, verb: Verb, rule: Rule) -> impl Iterator<Item = &CaseMember> {
        self.reached()
            .filter(move |member| verb.rule(member.route) == rule)
    }

    pub(crate) fn with_route(&self, route: policy::Link) -> impl Iterator<Item = &CaseMember> {
        self.reached().filter(move |member| member.route == route)
    }

    /// Returns the chats and calls that a review or an outcome with this ID may be about.
    pub(crate) fn chats(&self, verb: Verb) -> impl Iterator<Item = &CaseMember> {
        let followed = self.with_rule(verb, Rule::Follow);
        followed.filter(|member| member.link != CaseLink::Own)
    }

    /// Returns the spellings and digests by which a call can have the ID.
    pub(crate) fn session_names(&self) -> impl Iterator<Item = &str> {
        self.session.iter().map(String::as_str)
    }

    /// Returns the gap of a verb that could not even name all of the ID's chats.
    pub(crate) fn gap(&self) -> Option<Gap> {
        self.is_cut.then_some(Gap::FurtherChats)
    }

    /// Fails if the verb refuses any of the ID's links.
    pub(crate) fn check(&self, verb: Verb) -> Result<(), Error> {
        // A verb that only names the cases of a call has nothing to choose between.
        let takes_nothing = self.with_rule(verb, Rule::Follow).next().is_none();
        if verb.rule(policy::Link::Several) == Rule::Refuse && !takes_nothing {
            self.ensure_one_party()?;
        }
        self.reached()
            .try_for_each(|member| self.check_link(verb, member.route))
    }

    pub(crate) fn check_link(&self, verb: Verb, link: policy::Link) -> Result<(), Error> {
        if verb.rule(link) != Rule::Refuse {
            return Ok(());
        }
        Err(self.choice(match link {
            policy::Link::MixedSession => "its calls are in a case with those of other sessions",
            policy::Link::SharedSpan => "its trace also has the calls of other cases",
            // Erasing only the review would read as "complete", and leave every word of the call.
            policy::Link::ReviewedCall => "it is also the ID of one call in another case",
            _ => "it leads to several",
        }))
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

    /// Whether a record has the ID as that of its session or its trace, or was added under it.
    pub(crate) fn names(&self, record: Record<'_>) -> bool {
        self.is_of_session(record)
            || record.get(field::TRACE_ID) == Some(&self.id)
            || self.is_joined(record)
    }

    fn is_joined(&self, record: Record<'_>) -> bool {
        let typed = record.get(field::CANDOR_TYPED_ID);
        is_remark(&record.body.kind)
            && typed.is_some_and(|key| self.typed.iter().any(|own| own == key))
    }

    /// Whether a gateway has recorded this with the ID as its session's.
    pub(crate) fn is_of_session(&self, record: Record<'_>) -> bool {
        let is_name = |value: &str| self.session_names().any(|name| name == value);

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
            own: client.case_names(typed),
            typed: client.typed_id_keys(typed),
            session,
            ..Self::default()
        }
    }

    fn searches(&self) -> Lookup<NextPage> {
        let mut own = self.own.clone();
        own.retain(|name| name_problem(name).is_none());
        let ids = self.session.iter().map(|name| id_name(name));
        let names: BTreeSet<_> = self.session.iter().chain(&self.typed).collect();
        let references = names.into_iter().map(|name| search_names::reference(name));

        let first = |searches: Vec<_>| NextPage::new(searches).with_page_size(FIRST_PAGE_SIZE);
        Lookup {
            indexed: first(ids.chain(own.clone()).map(by_trace).collect()),
            referenced: first(references.map(by_trace).collect()),
            own: first(own.into_iter().map(by_decision).collect()),
        }
    }

    fn add(&mut self, record: Record<'_>, link: CaseLink) {
        if let Some(member) = CaseMember::of(&mut self.members, record, link) {
            let persons = tenant::persons_of(&record.body.record);
            member.persons.extend(persons.map(str::to_owned));
        }
    }

    /// Adds the records that were added under the ID, and are stored in another case.
    fn add_joined(&mut self, found: &[Record<'_>], is_exact: bool) {
        for record in found {
            if self.is_joined(*record)
                && let Some(member) = CaseMember::of(&mut self.joined, *record, CaseLink::Call)
            {
                member.part.get_or_insert_default().insert(record.entry.seq);
                // Any writer could set that field, so it leads no further than the ID's other links.
                let is_linked = self.members.iter().any(|linked| linked.id == member.id);
                member.route = if is_linked && !is_exact {
                    policy::Link::Joined
                } else {
                    policy::Link::JoinedEarlier
                };
            }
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

        // A review or a rating under the ID of a call must not hide that call.
        if !linked.is_empty() || own.iter().copied().any(has_matter) {
            return linked;
        }

        for record in found {
            let is_in_trace = own.is_empty() && record.get(field::TRACE_ID) == Some(&id);
            if (is_in_trace || call_ids(&record.body.record).any(|call| call == id))
                && Link::from_fields(&record.body.record).is_none()
                && linked
                    .first()
                    .is_none_or(|first| first.entry.actor == record.entry.actor)
            {
                self.add(*record, CaseLink::Call);
                linked.push(*record);
            }
        }
        for member in &mut self.members {
            if member.link == CaseLink::Call && !own.is_empty() {
                member.route = policy::Link::ReviewedCall;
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

    /// Returns the member for a record's case, which is added if it is new.
    fn of<'m>(
        members: &'m mut Vec<Self>,
        record: Record<'_>,
        link: CaseLink,
    ) -> Option<&'m mut Self> {
        let Subject::Decision(id) = &record.entry.subject else {
            return None;
        };
        if members.iter().all(|member| member.id != *id) {
            let route = match link {
                CaseLink::Own => policy::Link::Own,
                CaseLink::Session => policy::Link::Session,
                CaseLink::Trace => policy::Link::Trace,
                CaseLink::Span => policy::Link::Span,
                CaseLink::Call => policy::Link::Call,
            };
            members.push(Self {
                id: id.clone(),
                link,
                route,
                persons: BTreeSet::new(),
                part: None,
            });
        }
        members.iter_mut().find(|member| member.id == *id)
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
    #[compiled_once]
    pub(crate) async fn case_trail(&self, subject: &Subject) -> Result<AuditTrail, Error> {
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
    pub(crate) async fn cases_of(&self, subject: &Subject) -> Result<CaseSet, Error> {
        match subject {
            Subject::Decision(id) => self.cases(id).await,
            _ => Ok(CaseSet::default()),
        }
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
        let own: Vec<_> = own.iter().filter_map(Record::of).collect();
        for record in &own {
            set.add(*record, CaseLink::Own);
        }
        let is_exact = own.iter().any(|record| record.is_model_use());
        set.has_matter = own.iter().copied().any(has_matter);

        let mut found = Vec::new();
        for entries in [indexed, referenced] {
            match entries {
                // However many chats have its ID, the decision is still that one case.
                Err(Error::SeveralCases { .. }) if is_exact => set.is_cut = true,
                entries => found.extend(entries?),
            }
        }
        found.sort_by_key(|entry| entry.seq);
        let found: Vec<_> = found.iter().filter_map(Record::of).collect();

        let mut linked = set.add_linked(&own, &found);
        if is_exact {
            parties::mark_namesakes(&mut set, &own, &std::mem::take(&mut linked));
        }
        set.add_joined(&found, is_exact);

        let beneath = spans::beneath(self, &own).await?;
        for case in &beneath {
            let records: Vec<_> = case.entries.iter().filter_map(Record::of).collect();
            let first = records.first();
            let member =
                first.and_then(|record| CaseMember::of(&mut set.members, *record, CaseLink::Span));
            // A chat beneath the decision's own span is more than its namesake.
            if let Some(member) = member.filter(|member| member.link == CaseLink::Span || is_exact)
            {
                member.route = case.link();
                member.part = case.part();
                linked.extend(records);
            }
        }

        set.ambiguity = parties::ambiguity(self, &set, &own, &linked).await?;
        Ok(set)
    }

    /// Reads a case's newest records. It goes on until one shows that the case is no stray, and
    /// while there are spans, which lead to other cases.
    async fn read_own(&self, first: NextPage) -> Result<Vec<Entry>, Error> {
        let mut entries = Vec::new();
        let mut is_no_stray = false;
        let mut next = Some(first);
        while let Some(cursor) = next {
            let page = self.find_more(&cursor).await?;
            let mut found: Vec<_> = page.entries.into_iter().map(|item| item.entry).collect();

            // Anyone can set a hold under an ID, such as that of a session. That makes no case.
            found.retain(|entry| {
                Record::of(entry).is_some_and(|record| !record.is_a(RecordKind::Hold))
            });
            let mut records = found.iter().filter_map(Record::of);
            let has_spans = records.clone().any(spans::is_span);
            is_no_stray |= records.any(has_matter);
            entries.append(&mut found);
            if !has_spans && (is_no_stray || entries.len() >= OWN_REMARKS_MAX) {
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
                is_relevant |= set.is_joined(record);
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

/// A link has the trace of a call too, but is in the case of the call's copy.
pub(crate) fn is_proxied_call(record: Record<'_>) -> bool {
    record.get(field::CAPTURE) == Some(CaptureMethod::Gateway)
        && Link::from_fields(&record.body.record).is_none()
}
