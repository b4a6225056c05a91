//! The records that gateways have made: those in the ledger, and those that this one has just sent.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use candor_client::internal::ClientExt as _;
use candor_client::{Client, Error, Fault, Recorded, Search};
use candor_ledger::entry::{Body, Subject, tenant};
use candor_ledger::rules::id_name;
use candor_ledger::time::Micros;
use candor_records::record::schema::{CaptureMethod, Field, FieldType, RecordKind, field};
use candor_records::record::turn::TurnMarks;
use candor_records::record::view::Record;
use candor_records::value::json;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use tokio::time::Instant;

/// The most records that are read under one name, which bounds the cost of a turn.
pub(super) const PAGE_LEN: u16 = 32;

/// The number of sent records to remember. They matter until the ledger has sealed them.
const SENT_MAX: usize = 20_000;

/// The pause after the ledger has refused a search. The nodes record each denial.
const REFUSED_INTERVAL: Duration = Duration::from_mins(1);

/// A name under which records are found.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(super) enum Name {
    /// The model calls of a case.
    Case(String),
    /// A lookup key, or the ID of a span, response or tool call.
    Id(String),
    /// The records of a case, whoever has added them.
    Subject(String),
    /// The model calls of a trace.
    Trace(String),
}

/// The fields of a record that linking reads.
#[derive(Clone, Debug, Default)]
pub(super) struct Summary {
    pub(super) case: String,
    pub(super) kind: String,
    /// The pseudonyms.
    pub(super) persons: Vec<String>,
    pub(super) span_id: String,
    pub(super) parent_span_id: Option<String>,
    pub(super) trace_id: String,
    pub(super) call_id: Option<String>,
    pub(super) response_id: Option<String>,
    pub(super) occurred: Option<Micros>,
    pub(super) marks: TurnMarks,
    pub(super) requested_tools: Vec<String>,
    pub(super) has_tokens: bool,
    /// The gateway, and the number of the call there.
    pub(super) source: Option<(String, u64)>,
    /// True if the ledger has all of it, so that sending it again cannot yield a dead letter.
    pub(super) is_recorded: bool,
}

pub(super) struct Index {
    client: Client,
    /// The gateways' actor. Any other writer could place a record to divert a conversation.
    actor: Option<String>,
    /// What the ledger had when it was last asked.
    fetched: HashMap<Name, Vec<Arc<Summary>>>,
    /// The cases that were fetched as a [`Name::Subject`], and have records.
    used_cases: HashSet<String>,
    sent: HashMap<Name, VecDeque<Arc<Summary>>>,
    sent_order: VecDeque<Arc<Summary>>,
    /// Until then, the ledger is not asked.
    pub(super) refused_until: Instant,
}

impl Summary {
    pub(super) fn new(
        case: String,
        kind: &str,
        persons: Vec<String>,
        fields: &Map<String, Value>,
    ) -> Self {
        let occurred: Option<String> = read(fields, field::OCCURRED);
        Self {
            case,
            kind: kind.to_owned(),
            persons,
            span_id: read(fields, field::SPAN_ID).unwrap_or_default(),
            parent_span_id: read(fields, field::PARENT_SPAN_ID),
            trace_id: read(fields, field::TRACE_ID).unwrap_or_default(),
            call_id: read(fields, field::CALL_ID),
            response_id: read(fields, field::RESPONSE_ID),
            occurred: occurred.and_then(|time| Micros::parse(&time).ok()),
            marks: read(fields, field::CANDOR_TURN).unwrap_or_default(),
            requested_tools: read(fields, field::REQUESTED_TOOLS).unwrap_or_default(),
            has_tokens: fields.contains_key(field::TOKENS.name()),
            source: read(fields, field::SOURCE).zip(read(fields, field::SOURCE_SEQ)),
            is_recorded: false,
        }
    }

    pub(super) fn is_a(&self, kind: RecordKind) -> bool {
        self.kind.as_str() == kind
    }

    /// Whether both name persons, and none in common.
    pub(super) fn is_about_others(&self, persons: &[String]) -> bool {
        let has_common = persons.iter().any(|person| self.persons.contains(person));
        !has_common && !persons.is_empty() && !self.persons.is_empty()
    }

    fn names(&self) -> Vec<Name> {
        let ids = [&self.span_id]
            .into_iter()
            .chain(&self.call_id)
            .chain(&self.response_id);
        let mut names: Vec<_> = ids.cloned().map(Name::Id).collect();
        if self.is_a(RecordKind::Inference) {
            names.extend([
                Name::Case(self.case.clone()),
                Name::Trace(self.trace_id.clone()),
            ]);
        }
        names
    }
}

impl Index {
    pub(super) fn new(client: Client) -> Self {
        Self {
            client,
            actor: None,
            fetched: HashMap::new(),
            used_cases: HashSet::new(),
            sent: HashMap::new(),
            sent_order: VecDeque::new(),
            refused_until: Instant::now(),
        }
    }

    /// Forgets what was fetched. With `must_be_current`, later searches see every committed record.
    pub(super) async fn refresh(&mut self, must_be_current: bool) -> Result<(), Error> {
        self.fetched.clear();
        self.used_cases.clear();
        if Instant::now() < self.refused_until {
            return Ok(());
        }

        let refreshed = async {
            if self.actor.is_none() {
                // The register says how to spell persons.
                self.client.register().await?;
                self.actor = Some(self.client.whoami().await?.actor);
            }
            if must_be_current {
                self.client.read_barrier().await?;
            }
            Ok(())
        };
        let result = refreshed.await;
        self.unless_refused(result)
    }

    /// Fetches the records under these names with one call, unless they were fetched already.
    pub(super) async fn fetch(
        &mut self,
        names: impl IntoIterator<Item = Name>,
    ) -> Result<(), Error> {
        let mut names: BTreeSet<_> = names.into_iter().collect();
        names.retain(|name| !self.fetched.contains_key(name));
        if names.is_empty() || Instant::now() < self.refused_until {
            return Ok(());
        }

        let searches = names.iter().map(|name| self.search(name)).collect();
        let pages = self.client.find_newest(searches, PAGE_LEN.into()).await;
        for (name, page) in names.into_iter().zip(self.unless_refused(pages)?) {
            if let Name::Subject(case) = &name
                && page.iter().any(|item| Record::of(&item.entry).is_some())
            {
                self.used_cases.insert(case.clone());
            }
            self.fetched
                .insert(name, page.iter().filter_map(summarize).collect());
        }
        Ok(())
    }

    /// Whether a case that was fetched as a [`Name::Subject`] has records.
    pub(super) fn is_used(&self, case: &str) -> bool {
        self.used_cases.contains(case)
    }

    /// Returns the newest records under a name.
    pub(super) async fn find(&mut self, name: Name) -> Result<Vec<Arc<Summary>>, Error> {
        self.fetch([name.clone()]).await?;
        Ok(self.get(&name))
    }

    /// Like [`Index::find`], without asking the ledger.
    pub(super) fn get(&self, name: &Name) -> Vec<Arc<Summary>> {
        let mut found = self.fetched.get(name).cloned().unwrap_or_default();
        let sent = self.sent.get(name).into_iter().flatten();
        for record in sent.rev().take(PAGE_LEN.into()) {
            let is_same =
                |other: &Arc<Summary>| other.span_id == record.span_id && other.case == record.case;
            if !found.iter().any(is_same) {
                found.push(Arc::clone(record));
            }
        }
        found
    }

    /// Notes a record that is about to be sent.
    pub(super) fn insert(&mut self, record: Summary) {
        let record = Arc::new(record);
        for name in record.names() {
            self.sent
                .entry(name)
                .or_default()
                .push_back(Arc::clone(&record));
        }
        self.sent_order.push_back(record);

        if self.sent_order.len() > SENT_MAX
            && let Some(oldest) = self.sent_order.pop_front()
        {
            for name in oldest.names() {
                if let Some(records) = self.sent.get_mut(&name) {
                    records.pop_front();
                    if records.is_empty() {
                        self.sent.remove(&name);
                    }
                }
            }
        }
    }

    fn search(&self, name: &Name) -> Search {
        let mut search = Search::default();
        match name {
            Name::Case(case) | Name::Subject(case) => search.decision = Some(case.clone()),
            Name::Id(id) => search.trace_id = Some(id_name(id)),
            Name::Trace(id) => search.trace_id = Some(id.clone()),
        }

        if matches!(name, Name::Case(_) | Name::Trace(_)) {
            search.kind = Some(RecordKind::Inference.to_string());
        }
        if !matches!(name, Name::Subject(_)) {
            search.actor.clone_from(&self.actor);
        }
        search
    }

    /// An outage is waited out. Any other failure must not stop the recording.
    fn unless_refused<T: Default>(&mut self, result: Result<T, Error>) -> Result<T, Error> {
        match result {
            Err(error) if error.fault() != Fault::World => {
                tracing::warn!(problem = %error, "failed to search the ledger, so calls join only the recent conversations of this gateway; its token needs the right `read`");
                self.refused_until = Instant::now() + REFUSED_INTERVAL;
                Ok(T::default())
            }
            result => result,
        }
    }
}

pub(super) fn read<T: DeserializeOwned>(
    fields: &Map<String, Value>,
    field: Field<impl FieldType>,
) -> Option<T> {
    T::deserialize(fields.get(field.name())?).ok()
}

fn summarize(item: &Recorded) -> Option<Arc<Summary>> {
    let (Subject::Decision(case), Body::RecordAdd(add)) = (&item.entry.subject, &item.entry.body)
    else {
        return None;
    };
    // What the gateway ingests is the statement of its sender.
    if field::CAPTURE.read(&add.record) != Some(CaptureMethod::Gateway) {
        return None;
    }

    let fields = json::from_canonical(&add.record);
    let mut summary = Summary::new(
        case.clone(),
        &add.kind,
        tenant::persons(&item.entry),
        &fields,
    );
    summary.is_recorded = field::CONTENTS.text().read(&add.record) != Some("too-long");
    Some(Arc::new(summary))
}
