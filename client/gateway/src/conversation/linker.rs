//! Gives journaled calls their final case, and drops the tool records that the ledger has.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use candor_client::internal::ClientExt as _;
use candor_client::{Client, Error};
use candor_journal::{JournaledRecord, Resolver, Unresolved};
use candor_ledger::entry::Subject;
use candor_ledger::time::Micros;
use candor_records::record::action::is_unique_id;
use candor_records::record::persons;
use candor_records::record::schema::{CaptureMethod, RecordKind, field};
use candor_records::record::turn::{BRANCH, TurnId, branch_key};
use candor_records::transcript::role;
use candor_records::transcript::uploads::FILE;
use futures::future::BoxFuture;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use tokio_util::sync::CancellationToken;

use super::choice::{Choice, Chooser, Evidence, Origin};
use super::clues::{CaseSource, ClueMaker, Clues, PENDING_FIELD, ToolClue};
use super::index::{Index, Name, Summary, read};
use super::waiting::{Offer, WaitingCalls};
use crate::json::{non_null_fields, record_fields};

pub(crate) struct Linker {
    client: Client,
    index: Index,
    waiting: WaitingCalls,
}

/// A journaled record, with the clues taken out of its fields.
struct Draft<C> {
    /// Its index in its batch.
    position: usize,
    summary: Summary,
    fields: Map<String, Value>,
    clues: C,
}

/// The records of one proxied call.
struct Turn {
    /// Tells it from the other calls that wait.
    id: String,
    call: Draft<Clues>,
    tools: Vec<Draft<ToolClue>>,
}

impl Resolver for Linker {
    fn resolve<'a>(
        &'a mut self,
        batches: &'a mut [Unresolved],
    ) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(self.link_all(batches))
    }
}

impl Linker {
    /// Creates a linker, which shortens its waits once the gateway is `stopping`.
    pub(crate) fn new(client: Client, stopping: CancellationToken) -> Self {
        Self {
            index: Index::new(client.clone()),
            waiting: WaitingCalls::new(stopping),
            client,
        }
    }

    async fn link_all(&mut self, batches: &mut [Unresolved]) -> Result<(), Error> {
        let turns: Vec<_> = batches
            .iter()
            .map(|batch| Turn::parse(batch, &self.client))
            .collect();

        self.waiting.apply_arrivals();
        let mut names = Vec::new();
        let mut is_current = false;
        for (batch, turn) in batches.iter().zip(&turns) {
            let Some(turn) = turn else { continue };
            let has_waited = self.waiting.contains(&turn.id);
            is_current |= self.waiting.is_due(&turn.id) || (batch.may_be_recorded && !has_waited);
            names.extend(turn.names(has_waited));
            if batch.may_be_recorded {
                names.push(Name::Id(turn.id.clone()));
            }
        }
        if is_current || !names.is_empty() {
            self.index.refresh(is_current).await?;
            self.index.fetch(names).await?;
        }

        let mut waiting_cases = self.waiting.cases();
        for (batch, turn) in batches.iter_mut().zip(turns) {
            let Some(turn) = turn else {
                self.follow_parents(batch);
                continue;
            };

            let case = turn.call.summary.case.clone();
            if turn.must_stay_behind(batch.since, &waiting_cases) {
                batch.must_wait = true;
            } else {
                self.link(batch, turn, is_current).await?;
            }
            if batch.must_wait {
                waiting_cases.entry(case).or_insert(batch.since);
            }
        }
        Ok(())
    }

    async fn link(
        &mut self,
        batch: &mut Unresolved,
        turn: Turn,
        is_current: bool,
    ) -> Result<(), Error> {
        let Turn {
            id,
            mut call,
            tools,
        } = turn;
        call.summary.persons = pseudonyms(&call.fields, &self.client);
        let client = self.client.clone();
        let maker = ClueMaker {
            secret: client.link_secret(),
            caller: call.clues.caller.clone(),
        };
        let mut choice = self.choose(&call, &maker).await?;

        // A second attempt must not put the call into a second case.
        let attempts = self.index.get(&Name::Id(id.clone()));
        let earlier = attempts
            .iter()
            .rfind(|other| other.span_id == id && other.source == call.summary.source);
        if let Some(earlier) = earlier {
            choice.case = Some(earlier.case.clone());
            choice.persons.clone_from(&earlier.persons);
            choice.timeout = Duration::ZERO;
        }

        let offer = Offer {
            id: &id,
            call: &call.summary,
            clues: &call.clues,
            journaled: batch.since,
        };
        batch.must_wait = self.waiting.must_wait(offer, &choice, is_current);
        if batch.must_wait {
            return Ok(());
        }

        choice.apply(&mut call.summary, &call.clues, &maker);
        let is_known_result = choice.has_result && call.summary.is_a(RecordKind::Inference);
        let is_dropped = is_known_result || earlier.is_some_and(|earlier| earlier.is_recorded);

        let mut kept = HashMap::new();
        for mut tool in tools {
            if tool.place(&call, &choice) && self.is_new_tool(&mut tool, &maker).await? {
                self.index.insert(tool.summary.clone());
                kept.insert(tool.position, tool.finish(&client));
            }
        }
        if !call.summary.span_id.is_empty() {
            self.index.insert(call.summary.clone());
        }

        let journaled = std::mem::take(&mut batch.records);
        if !is_dropped {
            // The link goes first: after a crash, a call that the ledger has is not linked again.
            if let Some(key) = &choice.branch {
                let span = maker.mark(format!("{BRANCH} {}", call.summary.span_id).as_bytes());
                batch.records.push(call.link_record(BRANCH, key, &span));
            }
            batch.records.extend(self.file_links(&call, &maker).await?);
            kept.insert(call.position, call.finish(&client));
        }

        for (position, mut record) in journaled.into_iter().enumerate() {
            if let Some((subject, fields)) = kept.remove(&position) {
                record.subject = subject;
                record.set_fields(fields);
                if choice.continues_session {
                    record.remove_content(role::SESSION);
                }
                batch.records.push(record);
            }
        }
        Ok(())
    }

    async fn choose(
        &mut self,
        call: &Draft<Clues>,
        maker: &ClueMaker<'_>,
    ) -> Result<Choice, Error> {
        let chooser = Chooser {
            call: &call.summary,
            clues: &call.clues,
            maker,
            index: &mut self.index,
        };
        let mut choice = chooser.choose().await?;

        // A check of the semantic cache belongs to the call that caused it.
        if call.fields.contains_key(field::SEMANTIC_ROLE.name()) {
            let parent = self.find_call(call.summary.parent_span_id.as_deref());
            choice.case = parent.map(|parent| parent.case.clone());
            choice.branch = None;
        }

        // The caller has made a case of the ID in the response, by adding a record under it.
        if self.index.is_used(&call.clues.own_case) && choice.case.take().is_some() {
            let previous = choice.previous.as_ref();
            choice.branch = previous.map(|previous| branch_key(&previous.call.span_id));
        }
        Ok(choice)
    }

    /// Returns a link to each file that no earlier call of this case and person has referred to.
    async fn file_links(
        &mut self,
        call: &Draft<Clues>,
        maker: &ClueMaker<'_>,
    ) -> Result<Vec<JournaledRecord>, Error> {
        let own = &call.summary;
        let span = |key| {
            let identity = json!([FILE, key, own.case, own.persons]);
            maker.mark(identity.to_string().as_bytes())
        };
        let spans: Vec<_> = call.clues.files.iter().map(span).collect();
        self.index
            .fetch(spans.iter().cloned().map(Name::Id))
            .await?;

        let mut links = Vec::new();
        for (key, span) in call.clues.files.iter().zip(spans) {
            // A link of this very call that is not in the ledger is from a failed attempt.
            let is_sent = |link: &Arc<Summary>| {
                link.is_recorded || link.parent_span_id.as_ref() != Some(&own.span_id)
            };
            if !self.index.get(&Name::Id(span.clone())).iter().any(is_sent) {
                let link = call.link_record(FILE, key, &span);
                let summary = Summary::new(own.case.clone(), &link.kind, Vec::new(), link.fields());
                self.index.insert(summary);
                links.push(link);
            }
        }
        Ok(links)
    }

    /// Checks that a tool call has no record yet. Retries and later turns repeat its result.
    async fn is_new_tool(
        &mut self,
        tool: &mut Draft<ToolClue>,
        maker: &ClueMaker<'_>,
    ) -> Result<bool, Error> {
        let mut others: Vec<_> = tool
            .names()
            .iter()
            .flat_map(|name| self.index.get(name))
            .collect();
        let tool = &mut tool.summary;
        others.retain(|other| other.case == tool.case);

        // A run that is repeated within a case derives the same ID for another action.
        let is_other_action = |other: &Summary| {
            let parents = other
                .parent_span_id
                .as_ref()
                .zip(tool.parent_span_id.as_ref());
            parents.is_some_and(|(left, right)| left != right)
        };
        if others
            .iter()
            .any(|other| other.span_id == tool.span_id && is_other_action(other))
        {
            let parent = tool.parent_span_id.as_deref().unwrap_or_default();
            tool.span_id = maker.mark(format!("{} {parent}", tool.span_id).as_bytes());
            others.extend(self.index.find(Name::Id(tool.span_id.clone())).await?);
        }

        let is_duplicate = others.iter().any(|other| {
            let is_failed_attempt = other.source == tool.source && !other.is_recorded;
            let has_same_parent =
                other.parent_span_id.is_some() && other.parent_span_id == tool.parent_span_id;
            !is_failed_attempt && (other.span_id == tool.span_id || has_same_parent)
        });
        Ok(!is_duplicate)
    }

    /// Moves the semantic cache's records, which are made under a call's provisional case.
    fn follow_parents(&self, batch: &mut Unresolved) {
        for record in batch
            .records
            .iter_mut()
            .filter(|record| is_semantic(record))
        {
            let fields = record.fields();
            let parent_id: Option<String> = read(fields, field::PARENT_SPAN_ID);
            let trace_id: Option<String> = read(fields, field::TRACE_ID);
            if trace_id.as_ref() != Some(&record.subject) {
                continue;
            }

            batch.must_wait |= parent_id
                .as_ref()
                .is_some_and(|id| self.waiting.contains(id));
            if let Some(parent) = self.find_call(parent_id.as_deref())
                && parent.trace_id == record.subject
            {
                record.subject.clone_from(&parent.case);
            }
        }
    }

    fn find_call(&self, span_id: Option<&str>) -> Option<Arc<Summary>> {
        let span_id = span_id?;
        let calls = self.index.get(&Name::Id(span_id.to_owned()));
        calls.into_iter().rfind(|call| call.span_id == span_id)
    }
}

impl Turn {
    /// Returns `None` unless the batch is that of a proxied call.
    fn parse(batch: &Unresolved, client: &Client) -> Option<Self> {
        let records = batch.records.iter().enumerate();
        let (tools, calls): (Vec<_>, Vec<_>) =
            records.partition(|(_, record)| record.kind.as_str() == RecordKind::Tool);
        let [(position, call)] = calls.as_slice() else {
            return None;
        };

        let mut call: Draft<Clues> = Draft::parse(*position, call)?;
        if call.clues.source == CaseSource::Explicit {
            // The caller may have named it by a turn's ID, which is resolved by now.
            call.clues.own_case = decision_id(&call.summary.case);
        }

        let tools = tools
            .into_iter()
            .map(|(position, tool)| Draft::parse(position, tool));
        Some(Self {
            id: match &call.clues.fetches {
                // The result of a background response has no span.
                Some(id) if call.summary.span_id.is_empty() => client.link_key(&[id.as_bytes()]),
                _ => call.summary.span_id.clone(),
            },
            tools: tools.collect::<Option<_>>()?,
            call,
        })
    }

    /// Returns what must be fetched. The last answer is usually enough.
    fn names(&self, has_waited: bool) -> Vec<Name> {
        let clues = &self.call.clues;
        let mut names = clues.names(if has_waited { usize::MAX } else { 1 });
        names.extend(self.tools.iter().flat_map(Draft::names));
        if clues.source == CaseSource::Random && TurnId::parse(&clues.own_case).is_some() {
            names.push(Name::Subject(clues.own_case.clone()));
        }
        names
    }

    /// Whether the call needs no wait of its own, but an earlier call of its case or trace waits.
    fn must_stay_behind(&self, journaled: Micros, waiting_cases: &HashMap<String, Micros>) -> bool {
        let clues = &self.call.clues;
        let is_independent = match clues.source {
            CaseSource::Explicit => !clues.has_results(),
            CaseSource::Trace => clues.steps.is_empty(),
            CaseSource::Random | CaseSource::Session(_) => false,
        };
        let first = waiting_cases.get(&self.call.summary.case);
        is_independent && clues.fetches.is_none() && first.is_some_and(|first| *first < journaled)
    }
}

impl<C: DeserializeOwned> Draft<C> {
    fn parse(position: usize, record: &JournaledRecord) -> Option<Self> {
        if !record.fields().contains_key(PENDING_FIELD) {
            return None;
        }

        let mut fields = record.fields().clone();
        Some(Self {
            position,
            clues: serde_json::from_value(fields.remove(PENDING_FIELD)?).ok()?,
            summary: Summary::new(record.subject.clone(), &record.kind, Vec::new(), &fields),
            fields,
        })
    }

    /// Returns the subject and the fields, with the changes to the summary.
    fn finish(mut self, client: &Client) -> (String, Map<String, Value>) {
        let summary = self.summary;
        let own = pseudonyms(&self.fields, client);
        let mut persons = stated_persons(&self.fields);
        persons.extend(
            summary
                .persons
                .into_iter()
                .filter(|person| !own.contains(person)),
        );

        self.fields.extend(non_null_fields(record_fields! {
            CANDOR_TURN: summary.marks.seal.is_some().then_some(&summary.marks),
            PARENT_SPAN_ID: summary.parent_span_id,
            PERSON: persons::to_value(persons),
            SPAN_ID: Some(summary.span_id).filter(|id| !id.is_empty()),
            TRACE_ID: Some(summary.trace_id).filter(|id| !id.is_empty()),
        }));
        (subject_text(summary.case), self.fields)
    }
}

impl Draft<Clues> {
    /// Builds the step that links the call to the answer or the file with this key.
    fn link_record(&self, operation: &str, key: &str, span: &str) -> JournaledRecord {
        let call = &self.summary;
        let fields = non_null_fields(record_fields! {
            CALL_ID: key,
            CAPTURE: CaptureMethod::Gateway.name(),
            OCCURRED: self.fields.get(field::OCCURRED.name()),
            OPERATION: operation,
            PARENT_SPAN_ID: call.span_id,
            PERSON: self.fields.get(field::PERSON.name()),
            SPAN_ID: span,
        });
        JournaledRecord::new(
            subject_text(call.case.clone()),
            RecordKind::AgentStep.to_string(),
            fields,
        )
    }
}

impl Draft<ToolClue> {
    /// Returns the names under which another record of the tool call may be.
    fn names(&self) -> Vec<Name> {
        let call_id = self.summary.call_id.iter().filter(|id| is_unique_id(id));
        call_id
            .chain([&self.summary.span_id])
            .cloned()
            .map(Name::Id)
            .collect()
    }

    /// Puts a tool under the call that requested it. Returns `false` if it is not this call's to
    /// record, because an earlier call carried its result, or because it is only an example.
    fn place(&mut self, call: &Draft<Clues>, choice: &Choice) -> bool {
        let tool = &mut self.summary;
        tool.case.clone_from(&call.summary.case);
        tool.persons.clone_from(&call.summary.persons);
        let Some(step) = self.clues.step else {
            return true;
        };

        // Some clients put each of one answer's calls beside its result, as if it were a step.
        let requester = choice.origins.get(step).and_then(Origin::call);
        let is_later_call = |origin: &Origin| match origin {
            Origin::Missing => false,
            Origin::Ambiguous(_) => true,
            Origin::Found(later, _) => {
                requester.is_none_or(|requester| requester.span_id != later.span_id)
            }
        };
        if choice.origins.iter().take(step).any(is_later_call) {
            return false;
        }

        let mut name = None;
        if let Some(requester) = requester {
            // A caller may name a case for each call. A tool is in that of its request.
            let is_proven = matches!(
                choice.origins.get(step),
                Some(Origin::Found(_, Evidence::Id | Evidence::Certain))
            );
            if requester.case != tool.case && !self.clues.is_last && choice.branch.is_some() {
                return false;
            }
            if requester.case == tool.case || is_proven {
                tool.case.clone_from(&requester.case);
                tool.parent_span_id = Some(requester.span_id.clone());
                tool.trace_id.clone_from(&requester.trace_id);
            }

            let index = requester
                .marks
                .calls
                .iter()
                .position(|id| *id == self.clues.id);
            name = index.and_then(|index| requester.requested_tools.get(index));
        }
        self.fields
            .entry(field::TOOL.name())
            .or_insert_with(|| json!(name.map_or("unknown", String::as_str)));

        let mut earlier = choice.origins.iter().skip(step);
        self.clues.is_last || earlier.any(|origin| !matches!(origin, Origin::Missing))
    }
}

/// Whether the semantic cache has made a record.
pub(super) fn is_semantic(record: &JournaledRecord) -> bool {
    record.kind.starts_with("semantic_")
}

/// Returns the ID of a case that may be written as `decision:<id>`.
pub(crate) fn decision_id(text: &str) -> String {
    match candor_records::parse_subject(text) {
        Ok(Subject::Decision(id)) => id,
        _ => text.to_owned(),
    }
}

/// Returns a decision ID as it is, unless it would be read as another subject.
fn subject_text(case: String) -> String {
    match candor_records::parse_subject(&case) {
        Ok(Subject::Decision(id)) if id == case => case,
        _ => Subject::Decision(case).to_string(),
    }
}

fn stated_persons(fields: &Map<String, Value>) -> Vec<String> {
    fields
        .get(field::PERSON.name())
        .and_then(persons::of)
        .unwrap_or_default()
}

fn pseudonyms(fields: &Map<String, Value>, client: &Client) -> Vec<String> {
    stated_persons(fields)
        .iter()
        .map(|person| client.pseudonym(person))
        .collect()
}
