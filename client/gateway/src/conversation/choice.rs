//! Chooses the earlier call whose case a call joins.
//!
//! The right call may still be in another gateway's journal, while a stranger's equal one is in the
//! ledger. So each choice says for how long a better one could still turn up.

use std::cmp::Reverse;
use std::sync::Arc;
use std::time::Duration;

use candor_client::Error;
use candor_records::record::action::is_unique_id;
use candor_records::record::schema::RecordKind;
use candor_records::record::turn::branch_key;

use super::clues::{CaseSource, ClueMaker, Clues, StepClue};
use super::index::{Index, Name, PAGE_LEN, Summary};
use crate::candidates::prefer;

/// The time within which a working gateway's record is in the ledger, unless it waits too. A turn
/// waits this much longer than the one before it may have.
pub(super) const TRANSIT: Duration = Duration::from_millis(1_500);

/// The number of answers up to which the conversations of strangers are often equal.
const OPENING_DEPTH: u32 = 3;

/// The depth from which the wait for a missing call grows no further.
const WAIT_DEPTH_MAX: u32 = 6;

/// The age in microseconds at which a call counts as abandoned, if another may be meant.
const ABANDONED_MICROS: u64 = 600_000_000;

#[derive(Default)]
pub(super) struct Choice {
    /// The case to join.
    pub(super) case: Option<String>,
    /// The persons whom the call concerns because of that.
    pub(super) persons: Vec<String>,
    /// The call that gave each answer in [`Clues::steps`].
    pub(super) origins: Vec<Origin>,
    pub(super) previous: Option<Previous>,
    /// The key of a recorded answer that the call continues outside that answer's case.
    pub(super) branch: Option<String>,
    /// The time for which the call waits before this choice is final.
    pub(super) timeout: Duration,
    /// True if the call that it refers to may not have arrived yet.
    pub(super) is_missing: bool,
    /// True if the call that started a background response has its result already.
    pub(super) has_result: bool,
    /// True if an earlier call of its session is recorded.
    pub(super) continues_session: bool,
}

/// The turn that a call continues.
pub(super) struct Previous {
    pub(super) call: Arc<Summary>,
    /// True if an ID links the two, and not just equal text.
    pub(super) is_stated: bool,
    /// The mark of the history up to the reply to it, if later turns were not found.
    pub(super) reply: Option<String>,
}

/// The result of the search for the call that gave an answer.
pub(super) enum Origin {
    Missing,
    Ambiguous(Evidence),
    Found(Arc<Summary>, Evidence),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Evidence {
    /// The answer is equal, but the history before it was trimmed or edited.
    Answer,
    /// The whole history is equal.
    History,
    /// An ID that the provider gives only once is equal.
    Id,
    /// And nothing in the history contradicts it.
    Certain,
}

pub(super) struct Chooser<'a> {
    pub(super) call: &'a Summary,
    pub(super) clues: &'a Clues,
    pub(super) maker: &'a ClueMaker<'a>,
    pub(super) index: &'a mut Index,
}

impl Origin {
    fn is_strong(&self) -> bool {
        match self {
            Self::Missing => false,
            Self::Ambiguous(evidence) | Self::Found(_, evidence) => *evidence > Evidence::Answer,
        }
    }

    /// Returns the time within which a better match, or an equal one, may still arrive.
    fn timeout(&self, depth: u32) -> Duration {
        match self {
            Self::Missing => wait_for_missing(depth),
            // A trimmed history never matches better, and the next turn misses this one meanwhile.
            _ if !self.is_strong() => wait_for_missing(depth).saturating_sub(TRANSIT),
            Self::Found(_, Evidence::Certain) => Duration::ZERO,
            _ if depth <= OPENING_DEPTH => TRANSIT * depth,
            _ => Duration::ZERO,
        }
    }

    pub(super) fn call(&self) -> Option<&Arc<Summary>> {
        match self {
            Self::Found(call, _) => Some(call),
            _ => None,
        }
    }
}

impl Choice {
    /// Gives a call its case, its persons and its link.
    pub(super) fn apply(&self, call: &mut Summary, clues: &Clues, maker: &ClueMaker<'_>) {
        call.case
            .clone_from(self.case.as_ref().unwrap_or(&clues.own_case));
        for person in &self.persons {
            if !call.persons.contains(person) {
                call.persons.push(person.clone());
            }
        }
        if !call.is_a(RecordKind::Inference) || clues.fetches.is_some() {
            return;
        }

        if let Some(previous) = &self.previous {
            let span = &previous.call.span_id;
            if previous.is_stated {
                call.marks.stated = Some(span.clone());
            } else {
                call.marks.guessed = Some(span.clone());
            }

            if previous.call.case == call.case {
                call.marks.follows = Some(span.clone());
                call.marks.reply.clone_from(&previous.reply);
                // The first call of a run is the parent of all later calls.
                let last_step = clues.steps.first();
                if call.parent_span_id.is_none() && last_step.is_some_and(|step| step.has_results) {
                    let first = previous.call.parent_span_id.as_ref();
                    call.parent_span_id = Some(first.unwrap_or(span).clone());
                }
            }
        }
        if clues.context.is_some() || call.call_id.is_some() {
            call.marks.context.clone_from(&clues.context);
            call.marks.seal = Some(maker.seal(&call.span_id, &call.case));
        }
    }

    fn join(&mut self, call: &Summary) {
        self.case = Some(call.case.clone());
        self.persons.clone_from(&call.persons);
    }
}

impl Clues {
    /// Returns the names under which the calls for this many of the latest answers may be.
    pub(super) fn names(&self, step_count: usize) -> Vec<Name> {
        let mut ids = Vec::from_iter(&self.fetches);
        if let CaseSource::Session(key) = &self.source {
            ids.push(key);
        }
        if self.source != CaseSource::Explicit || self.has_results() {
            ids.extend(&self.remembered);
            for step in self
                .steps
                .iter()
                .chain(&self.former.last_step)
                .take(step_count)
            {
                ids.extend(step.keys.iter().chain(&step.response_id));
            }
        }

        let mut names: Vec<_> = ids.into_iter().cloned().map(Name::Id).collect();
        names.extend(self.earlier_cases.iter().cloned().map(Name::Case));
        if self.source == CaseSource::Trace {
            names.push(Name::Trace(self.own_case.clone()));
        }
        names
    }

    pub(super) fn has_results(&self) -> bool {
        self.steps.iter().any(|step| step.has_results)
    }
}

impl Chooser<'_> {
    /// Chooses among the calls under [`Clues::names`], as far as the index has fetched them.
    pub(super) async fn choose(mut self) -> Result<Choice, Error> {
        if let Some(id) = &self.clues.fetches {
            return Ok(self.by_response(id));
        }
        if self.clues.source == CaseSource::Explicit && !self.clues.has_results() {
            return Ok(Choice::default());
        }

        let calls = self.callers_calls();
        let mut origins = Vec::new();
        for step in &self.clues.steps {
            origins.push(self.find_origin(step, &calls).await?);
        }
        if let Some(last @ Origin::Missing) = origins.first_mut()
            && let Some(step) = &self.clues.former.last_step
        {
            *last = self.find_origin(step, &calls).await?;
        }

        let mut choice = self.read_history(origins);
        if matches!(self.clues.source, CaseSource::Random | CaseSource::Trace)
            && let Some(previous) = &choice.previous
        {
            let call = Arc::clone(&previous.call);
            if previous.is_stated {
                choice.join(&call);
            } else if self.has_same_person(&call)
                || !(is_collected(&call, &choice.origins) || self.is_fork(previous).await?)
            {
                choice.case = Some(call.case.clone());
            }
        }

        match &self.clues.source {
            CaseSource::Explicit => return Ok(choice),
            CaseSource::Session(key) => self.apply_session(&mut choice, key, &calls),
            // Another call of the trace may have joined a conversation.
            CaseSource::Trace if choice.case.is_none() => {
                let sibling = calls.iter().find(|other| {
                    other.trace_id == self.call.trace_id
                        && other.marks.follows.is_some()
                        && (self.call.persons.is_empty() || other.persons == self.call.persons)
                });
                choice.case = sibling.map(|other| other.case.clone());
            }
            CaseSource::Trace | CaseSource::Random => {}
        }

        if !self.call.persons.is_empty() {
            choice.persons.clear();
        }
        choice.branch = self.find_branch(&choice, &calls);
        Ok(choice)
    }

    /// A stored response concerns the persons of the call that made it, whoever fetches it.
    fn by_response(&self, id: &str) -> Choice {
        let calls = self.index.get(&Name::Id(id.to_owned()));
        let start = calls
            .iter()
            .filter(|call| {
                call.is_a(RecordKind::Inference) && call.response_id.as_deref() == Some(id)
            })
            .max_by_key(|call| call.occurred);

        let mut choice = Choice::default();
        if let Some(start) = start {
            choice.join(start);
            choice.has_result = start.has_tokens;
        } else {
            choice.is_missing = true;
            choice.timeout = wait_for_missing(OPENING_DEPTH);
        }
        if self.clues.source == CaseSource::Explicit {
            choice.case = None;
        }
        choice
    }

    /// Returns the other calls of this caller that the clues lead to, newest first.
    fn callers_calls(&self) -> Vec<Arc<Summary>> {
        let names = self.clues.names(usize::MAX);
        let mut calls: Vec<_> = names.iter().flat_map(|name| self.index.get(name)).collect();
        let former = self.former_maker();
        calls.retain(|call| {
            let has_seal = |maker: &ClueMaker<'_>| {
                call.marks.seal == Some(maker.seal(&call.span_id, &call.case))
            };
            call.span_id != self.call.span_id && (has_seal(self.maker) || has_seal(&former))
        });
        calls.sort_by_key(|call| Reverse(call.occurred));
        calls.dedup_by(|left, right| left.span_id == right.span_id);
        calls
    }

    fn former_maker(&self) -> ClueMaker<'_> {
        ClueMaker {
            secret: self.maker.secret,
            caller: self.clues.former.caller.clone(),
        }
    }

    /// Finds the previous turn, and how long to wait for a better one.
    fn read_history(&self, origins: Vec<Origin>) -> Choice {
        let strong_index = origins.iter().position(Origin::is_strong);
        let strong = strong_index.and_then(|index| origins.get(index)?.call().cloned());
        let mut choice = Choice {
            previous: self.find_previous(&origins),
            ..Choice::default()
        };

        // An equal history is of this conversation once it is past the opening, or if the same person
        // has just had it. Only a tool's record then needs the very last call.
        let strong_step = strong_index.and_then(|index| self.clues.steps.get(index));
        let is_past_opening = strong_step.is_some_and(|step| step.depth > OPENING_DEPTH);
        let is_own_last_call = strong_index == Some(0)
            && !self.call.persons.is_empty()
            && strong.as_ref().is_some_and(|call| self.is_recent(call));
        let previous = choice.previous.as_ref().map(|previous| &previous.call.case);
        let is_settled = !self.clues.has_results()
            && (is_past_opening || is_own_last_call)
            && strong.is_some_and(|call| {
                call.persons == self.call.persons && previous == Some(&call.case)
            });
        if !is_settled && let Some((origin, step)) = origins.first().zip(self.clues.steps.first()) {
            choice.is_missing = origin.call().is_none() && !origin.is_strong();
            choice.timeout = origin.timeout(step.depth);
        }

        choice.origins = origins;
        choice
    }

    fn find_previous(&self, origins: &[Origin]) -> Option<Previous> {
        let is_decisive = |origin: &Origin| origin.call().is_some() || origin.is_strong();
        let index = origins.iter().position(is_decisive)?;
        let Origin::Found(call, evidence) = origins.get(index)? else {
            return None;
        };

        // A prompt's examples can have the IDs of real tool calls too, but it does not end in them.
        let step = self.clues.steps.get(index)?;
        let is_example = index > 0 || (step.has_results && !self.clues.ends_in_result);
        let has_id = step.response_id.is_some() || (*evidence >= Evidence::Id && !is_example);
        let has_same_case = call.case == self.clues.own_case || call.trace_id == self.call.trace_id;

        let next_step = index
            .checked_sub(1)
            .and_then(|next| self.clues.steps.get(next));
        Some(Previous {
            call: Arc::clone(call),
            is_stated: has_id || has_same_case,
            reply: next_step.map(|step| step.context.clone()),
        })
    }

    /// Returns the key under which an erasure of the continued answer finds this call.
    fn find_branch(&self, choice: &Choice, calls: &[Arc<Summary>]) -> Option<String> {
        let case = choice.case.as_ref().unwrap_or(&self.clues.own_case);
        if let Some(Previous { call, .. }) = &choice.previous {
            return (call.case != *case).then(|| branch_key(&call.span_id));
        }

        // Several calls gave the answer, or it was given to another person.
        let step = self.clues.steps.first()?;
        let others = calls.iter().filter(|call| call.case != *case);
        let rated = others.filter_map(|call| Some((self.evidence(step, call)?, call)));
        let (_, call) = rated.max_by_key(|(evidence, _)| *evidence)?;
        call.marks.answer_key()
    }

    /// The session's ID has decided the case. A call that names nobody gets its only person.
    fn apply_session(&self, choice: &mut Choice, key: &str, calls: &[Arc<Summary>]) {
        if !self.clues.has_results() {
            choice.timeout = Duration::ZERO;
        }

        // The session's case has another ID if it began before an upgrade or, under a short ID,
        // with other names for the person.
        let is_unscoped = self.clues.own_case == self.maker.session_case(key, "");
        let former_case = self.former_maker().session_case(key, "");
        let mut session: Vec<_> = calls
            .iter()
            .filter(|call| call.call_id.as_deref() == Some(key))
            .collect();
        session.retain(|call| {
            if is_unscoped {
                return !call.is_about_others(&self.call.persons);
            }
            self.has_same_person(call) || (self.call.persons.is_empty() && call.case == former_case)
        });
        choice.case = only_case(&session).map(|call| call.case.clone());
        choice.continues_session = choice.case.is_some();
        if session.is_empty() {
            let mut earlier = self.clues.earlier_cases.iter();
            choice.case = earlier
                .find(|case| !self.index.get(&Name::Case((*case).clone())).is_empty())
                .cloned();
        }

        let mut named = session.iter().filter(|call| !call.persons.is_empty());
        if let Some(first) = named.next()
            && !named.any(|other| other.is_about_others(&first.persons))
        {
            choice.join(first);
        }
    }

    async fn find_origin(
        &mut self,
        step: &StepClue,
        calls: &[Arc<Summary>],
    ) -> Result<Origin, Error> {
        let mut candidates: Vec<_> = calls
            .iter()
            .filter(|call| !call.is_about_others(&self.call.persons))
            .collect();
        let Some(evidence) = candidates
            .iter()
            .filter_map(|call| self.evidence(step, call))
            .max()
        else {
            return Ok(Origin::Missing);
        };
        candidates.retain(|call| self.evidence(step, call) == Some(evidence));

        // These are preferences, because clocks differ and a person may be named only later.
        prefer(&mut candidates, |call| call.occurred <= self.call.occurred);
        prefer(&mut candidates, |call| call.case == self.clues.own_case);
        if !self.call.persons.is_empty() {
            prefer(&mut candidates, |call| !call.persons.is_empty());
        }

        // A run that is repeated word for word continues the request that is still open.
        if step.has_results && only_case(&candidates).is_none() {
            candidates = self.open_requests(candidates).await?;
        }

        Ok(match only_case(&candidates) {
            Some(call) => Origin::Found(Arc::clone(call), evidence),
            None => Origin::Ambiguous(evidence),
        })
    }

    fn evidence(&self, step: &StepClue, call: &Summary) -> Option<Evidence> {
        let marks = &call.marks;
        if let Some(id) = &step.response_id {
            let evidence = if is_unique_id(id) {
                Evidence::Certain
            } else {
                Evidence::History
            };
            return (call.response_id == step.response_id).then_some(evidence);
        }

        let has_id = marks
            .calls
            .iter()
            .chain(&marks.item)
            .any(|id| step.ids.contains(id));
        let has_history = marks.context.as_ref() == Some(&step.context);
        let has_answer = match step.answer {
            Some(_) => step.answer == marks.answer,
            None => has_id,
        };
        let is_remembered = has_id && self.clues.remembered.as_ref() == Some(&call.span_id);
        let has_key = call.call_id.as_ref().is_some_and(|key| {
            step.keys.contains(key)
                || matches!(&self.clues.source, CaseSource::Session(session) if session == key)
        });

        if has_id && step.has_unique_ids {
            let is_certain = has_history || step.answer.is_none();
            Some(if is_certain {
                Evidence::Certain
            } else {
                Evidence::Id
            })
        } else if has_history && has_answer {
            Some(Evidence::History)
        } else {
            (is_remembered || (has_answer && has_key)).then_some(Evidence::Answer)
        }
    }

    /// Keeps the recent calls that no other call has continued.
    async fn open_requests<'c>(
        &mut self,
        mut calls: Vec<&'c Arc<Summary>>,
    ) -> Result<Vec<&'c Arc<Summary>>, Error> {
        calls.retain(|call| self.is_recent(call));
        let cases: Vec<_> = calls
            .iter()
            .map(|call| Name::Case(call.case.clone()))
            .collect();
        self.index.fetch(cases).await?;

        calls.retain(|call| {
            let turns = self.index.get(&Name::Case(call.case.clone()));
            !turns.iter().any(|turn| self.is_other_reply(turn, call))
        });
        Ok(calls)
    }

    /// Checks whether the previous turn was continued in another way, or by another person.
    async fn is_fork(&mut self, previous: &Previous) -> Result<bool, Error> {
        let call = &previous.call;
        let turns = self.index.find(Name::Case(call.case.clone())).await?;
        if turns
            .iter()
            .any(|turn| turn.is_about_others(&self.call.persons))
        {
            return Ok(true);
        }

        // A full page may hide a reply, or an equal answer to somebody else.
        let is_full = |page: &[Arc<Summary>]| page.len() >= PAGE_LEN.into();
        let is_listed = turns.iter().any(|turn| turn.span_id == call.span_id);
        let alike = self
            .index
            .get(&Name::Id(call.call_id.clone().unwrap_or_default()));
        let is_greeting = self.clues.steps.len() == 1 && !self.clues.has_results();
        if (is_full(&turns) && !is_listed) || (is_full(&alike) && is_greeting) {
            return Ok(true);
        }

        // The answers to a request and to its retries count as one.
        let attempts = turns
            .iter()
            .filter(|turn| turn.marks.context == call.marks.context);
        let own = previous.reply.as_ref().or(self.clues.context.as_ref());
        let mut different = turns.iter().filter(|turn| turn.marks.continuation() != own);
        Ok(different.any(|turn| {
            attempts
                .clone()
                .any(|attempt| self.is_other_reply(turn, attempt))
        }))
    }

    fn has_same_person(&self, call: &Summary) -> bool {
        self.call
            .persons
            .iter()
            .any(|person| call.persons.contains(person))
    }

    fn is_recent(&self, call: &Summary) -> bool {
        let times = call.occurred.zip(self.call.occurred);
        times.is_some_and(|(then, now)| now.0.saturating_sub(then.0) < ABANDONED_MICROS)
    }

    fn is_other_reply(&self, turn: &Summary, call: &Summary) -> bool {
        turn.span_id != self.call.span_id && turn.marks.follows.as_ref() == Some(&call.span_id)
    }
}

/// Whether the history puts a call that began a conversation after the answer of another, as a
/// prompt does that collects earlier answers as its examples.
fn is_collected(call: &Summary, origins: &[Origin]) -> bool {
    let is_first = call.marks.guessed.is_none() && call.marks.stated.is_none();
    let mut found = origins.iter().filter(|origin| origin.call().is_some());
    let has_other_history = found.next().is_some_and(|latest| !latest.is_strong());
    is_first
        && has_other_history
        && found
            .filter_map(Origin::call)
            .any(|other| other.case != call.case)
}

/// Returns the wait for a call that may never come, as for the examples in a prompt.
fn wait_for_missing(depth: u32) -> Duration {
    TRANSIT * (2 + depth.min(WAIT_DEPTH_MAX))
}

/// Returns the first call if all are in its case.
fn only_case<'c>(calls: &[&'c Arc<Summary>]) -> Option<&'c Arc<Summary>> {
    let first = *calls.first()?;
    calls
        .iter()
        .all(|call| call.case == first.case)
        .then_some(first)
}
