//! Judges the tool calls of a case against the tools that its mandates list.

use std::collections::BTreeMap;

use candor_ledger::canonical;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use serde::Deserialize;
use serde_json::Value;

use super::approvals::Approvals;
use super::deadline;
use super::judgement::Answer::{No, NotEvidenced, Yes};
use super::judgement::Question::WithinBounds;
use super::judgement::{Answer, Finding};
use super::phrases::join_list;
use super::uses::ModelUse;
use crate::case::copies;
use crate::record::action::{Observer, names_tool};
use crate::record::names;
use crate::record::rules::Rule;
use crate::record::schema::{RecordKind, Status, field};
use crate::record::view::{LATE_HOURS, Record, Revision};

/// The tools that a mandate allows.
#[derive(Clone, Debug)]
pub(super) struct Tools(Vec<AllowedTool>);

/// A tool of any server, a tool of one MCP server, or all tools of that server.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct AllowedTool {
    name: Option<String>,
    server: Option<String>,
}

/// When a case first recorded a tool call: of any tool, and under each name.
struct CalledTools {
    first: Option<Micros>,
    by_name: BTreeMap<String, Micros>,
}

type UsesBySpan<'u, 'a> = BTreeMap<&'a str, Vec<&'u ModelUse<'a>>>;

impl CalledTools {
    fn new(calls: &[Record<'_>], revision: Revision) -> Self {
        let mut by_name = BTreeMap::new();
        for call in calls {
            let Some(name) = call.get(field::TOOL) else {
                continue;
            };

            let time = call.entry.time;
            by_name.entry(name.to_owned()).or_insert(time);
            if let Some(server) = call.get(field::MCP_SERVER)
                && revision >= Revision::V3
            {
                by_name
                    .entry(format!("mcp__{server}__{name}"))
                    .or_insert(time);
            }
        }

        let first = calls.iter().map(|call| call.entry.time).min();
        Self { first, by_name }
    }

    /// Returns whether a tool that a model requested by this name had a record by `end`.
    fn has(&self, requested: &str, end: Micros, revision: Revision) -> bool {
        if revision < Revision::V3 {
            return self
                .by_name
                .iter()
                .any(|(name, time)| *time <= end && is_alias_of(requested, name));
        }
        self.by_name.get(requested).is_some_and(|time| *time <= end)
    }
}

impl Tools {
    pub(super) fn parse(json: &Value) -> Result<Self, String> {
        let items = json.as_array().ok_or("`tools` must be a list")?;
        let parse = |(number, item): (usize, &Value)| {
            AllowedTool::parse(item).map_err(|problem| format!("tool {number}: {problem}"))
        };
        let items = (1..).zip(items).map(parse);
        items.collect::<Result<_, _>>().map(Self)
    }

    pub(super) fn in_words(&self, revision: Revision) -> String {
        let scope = if revision < Revision::V4 {
            ""
        } else {
            " This covers the calls that are observed, not code that an application runs by itself."
        };
        if self.0.is_empty() {
            return format!("No tool may be called.{scope}");
        }

        let tools = self.0.iter().map(|allowed| {
            let tool = match &allowed.name {
                Some(name) => format!("\"{}\"", revision.display(name)),
                None => "any tool".to_owned(),
            };
            match &allowed.server {
                Some(server) => format!("{tool} of the server \"{}\"", revision.display(server)),
                None => tool,
            }
        });
        format!(
            "Only these may be called: {}.{scope}",
            join_list(tools, "and")
        )
    }

    fn allows(&self, name: Option<&str>, server: Option<&str>) -> Answer {
        let matches = |listed: Option<&str>, recorded: Option<&str>| match (listed, recorded) {
            (Some(_), None) => NotEvidenced,
            (Some(listed), Some(recorded)) if listed != recorded => No,
            _ => Yes,
        };

        // Answers are ordered from best to worst: both parts of an entry must match, and any entry
        // will do.
        let answers = self.0.iter().map(|allowed| {
            matches(allowed.name.as_deref(), name).max(matches(allowed.server.as_deref(), server))
        });
        answers.min().unwrap_or(No)
    }
}

impl AllowedTool {
    fn parse(json: &Value) -> Result<Self, String> {
        let expected = "expected a name, or an object with `name`, `server` or both";
        let Self { name, server } = match json {
            Value::String(name) => Self {
                name: Some(name.clone()),
                server: None,
            },
            // A null, such as a template's unset variable, must not widen the entry.
            Value::Object(members)
                if !members.is_empty() && members.values().all(Value::is_string) =>
            {
                Self::deserialize(json).map_err(|error| error.to_string())?
            }
            _ => return Err(expected.to_owned()),
        };

        Ok(Self {
            name: name.as_deref().map(names::name),
            server: server.as_deref().map(names::name),
        })
    }
}

/// Returns whether a model may know the tool `name` as `alias`. Agents put the server's name before
/// it, as in `mcp__files__read`, and replace characters that providers reject. This is a guess,
/// on which only the verdicts of revisions 1 and 2 rest.
pub fn is_alias_of(alias: &str, name: &str) -> bool {
    let plain = |text: &str| text.replace(|char: char| !char.is_ascii_alphanumeric(), "_");
    let alias = plain(alias);
    let prefix = alias.strip_suffix(&plain(name));
    !name.is_empty() && prefix.is_some_and(|prefix| prefix.is_empty() || prefix.ends_with('_'))
}

/// Returns the findings about tools that are not allowed, or not known to be.
pub(super) fn objections(
    records: &[Record<'_>],
    uses: &[ModelUse<'_>],
    approvals: &Approvals,
    revision: Revision,
) -> Vec<Finding> {
    let tools_by_approval: BTreeMap<_, _> = uses.iter().filter_map(allowed_tools).collect();
    let calls: Vec<_> = records
        .iter()
        .copied()
        .filter(|record| record.is_a(RecordKind::Tool))
        .collect();
    if tools_by_approval.is_empty() && calls.is_empty() {
        return Vec::new();
    }

    let uses_by_span = index_by_span(uses);

    let possible_lists = possible_lists(records, approvals, revision);

    let requester_terms = |call| requester(call, &uses_by_span).and_then(ModelUse::terms);
    let approval_of = |call| requester_terms(call).map(|(approval, _)| approval);
    let has_one_list = tools_by_approval.len() == 1 && possible_lists.is_empty();
    let only_list = tools_by_approval.keys().copied().find(|_| has_one_list);
    let fuller = fuller_records(&calls, revision);
    let of_decisions = lists_of_decisions(uses, revision);

    let mut findings = Vec::new();
    for call in &calls {
        if is_output_schema(*call, revision) {
            continue;
        }

        // A call that was refused did not run. But the proxy knows that only from the result's text.
        let is_inferred = revision >= Revision::V3
            && Observer::from_fields(&call.body.record) == Some(Observer::Proxy);
        if call.get(field::STATUS) == Some(Status::Refused) && !is_inferred {
            continue;
        }

        // A copy is left to the fuller record, unless that is held to fewer lists.
        if let Some(fuller) = fuller.get(&call.entry.seq)
            && approval_of(*fuller)
                .is_none_or(|approval| approval_of(*call).or(only_list) == Some(approval))
        {
            continue;
        }

        // Without a known requester, every list of the case applies.
        let requester_terms = requester_terms(*call);
        for (approval, tools) in &tools_by_approval {
            if requester_terms.is_none_or(|(seq, _)| seq == *approval) {
                findings.extend(judge_call(*call, *approval, tools, revision));
            }
        }

        if requester_terms.is_some_and(|(_, terms)| terms.tools.is_none()) {
            findings.extend(judge_delegated_call(*call, &of_decisions, revision));
        }

        // What no version of a model may do is a violation, whichever one answered.
        let forbids = |(_, tools): &(Seq, &Tools)| {
            tools.allows(call.get(field::TOOL), call.get(field::MCP_SERVER)) == No
        };
        for lists in possible_lists.values() {
            if requester_terms.is_none()
                && let Some((approval, tools)) = lists.last()
                && lists.iter().all(forbids)
            {
                findings.extend(judge_call(*call, *approval, tools, revision));
            }
        }
    }

    let called = CalledTools::new(&calls, revision);
    for model_use in uses {
        if let Some((approval, tools)) = allowed_tools(model_use) {
            let not_evidenced = |reason| {
                Finding::new(
                    WithinBounds,
                    NotEvidenced,
                    model_use.record,
                    &[approval],
                    reason,
                )
            };
            findings.extend(
                describe_gaps(model_use, tools, &called, revision)
                    .into_iter()
                    .map(not_evidenced),
            );
        }
    }
    findings
}

fn lists_of_decisions<'a>(uses: &[ModelUse<'a>], revision: Revision) -> BTreeMap<Seq, &'a Tools> {
    if !revision.has(Rule::DecisionListsTools) {
        return BTreeMap::new();
    }
    uses.iter()
        .filter(|model_use| model_use.record.is_a(RecordKind::Decision))
        .filter_map(allowed_tools)
        .collect()
}

/// Holds a call that a model without a list requested to the lists of the case's decisions.
///
/// That model may be the one on which the deciding agent runs, or another with tools of its own. No
/// record says which, so a tool outside such a list is no violation.
fn judge_delegated_call(
    call: Record<'_>,
    lists: &BTreeMap<Seq, &Tools>,
    revision: Revision,
) -> Option<Finding> {
    let mut findings = lists
        .iter()
        .filter_map(|(approval, tools)| judge_call(call, *approval, tools, revision));
    let mut finding = findings.next()?;
    if finding.answer == No {
        finding.answer = NotEvidenced;
        finding
            .reason
            .push_str(", for a model whose own mandate has no list of tools");
    }
    Some(finding)
}

/// Returns whether the proxy saw that a record's tool only gives the model's answer its structure.
pub(super) fn is_output_schema(record: Record<'_>, revision: Revision) -> bool {
    revision >= Revision::V4
        && record.get(field::CANDOR_SCHEMA) == Some(true)
        && Observer::from_fields(&record.body.record) == Some(Observer::Proxy)
}

/// Returns, for each copy, the timely record of the same call that states all that the copy does.
fn fuller_records<'a>(calls: &[Record<'a>], revision: Revision) -> BTreeMap<Seq, Record<'a>> {
    if revision < Revision::V3 {
        return BTreeMap::new();
    }

    let by_seq: BTreeMap<_, _> = calls.iter().map(|call| (call.entry.seq, *call)).collect();
    let fuller = |(seq, counted): (Seq, Option<Seq>)| {
        let copy = by_seq.get(&seq)?;
        let counted = *by_seq.get(&counted?)?;
        let server = counted.get(field::MCP_SERVER);

        // Any writer can state a record, so one of another actor must not rename the tool.
        let trusted_server = if counted.entry.actor == copy.entry.actor {
            server
        } else {
            None
        };
        let states_all = names_tool(
            copy.get(field::TOOL)?,
            counted.get(field::TOOL)?,
            trusted_server,
        ) && copy
            .get(field::MCP_SERVER)
            .is_none_or(|name| Some(name) == server)
            && counted.get(field::STATUS) != Some(Status::Refused)
            && counted.entry.time <= deadline(copy.entry.time, LATE_HOURS);
        states_all.then_some((seq, counted))
    };
    copies::find(calls).into_iter().filter_map(fuller).collect()
}

fn index_by_span<'u, 'a>(uses: &'u [ModelUse<'a>]) -> UsesBySpan<'u, 'a> {
    let mut by_span = UsesBySpan::new();
    for model_use in uses.iter().filter(|model_use| model_use.is_answered) {
        if let Some(span) = model_use.record.get(field::SPAN_ID) {
            by_span.entry(span).or_default().push(model_use);
        }
    }
    by_span
}

fn allowed_tools<'a>(model_use: &ModelUse<'a>) -> Option<(Seq, &'a Tools)> {
    let (approval, mandate) = model_use.terms()?;
    Some((approval, mandate.tools.as_ref()?))
}

/// Returns the lists that can apply to each model, as of its first use whose version is unknown.
fn possible_lists<'r, 'a>(
    records: &[Record<'r>],
    approvals: &'a Approvals,
    revision: Revision,
) -> BTreeMap<Option<&'r str>, Vec<(Seq, &'a Tools)>> {
    let mut possible = BTreeMap::new();
    if revision < Revision::V3 {
        return possible;
    }

    let mut uses: Vec<_> = records
        .iter()
        .filter(|record| record.is_model_use())
        .collect();
    // A failed attempt names no version, but can carry a tool's result. Any answer says more.
    if revision >= Revision::V4 && uses.iter().any(|record| !record.is_unanswered()) {
        uses.retain(|record| !record.is_unanswered());
    }

    for record in uses {
        if let Some(lists) = lists_of_any_version(*record, approvals) {
            possible.entry(record.get(field::MODEL)).or_insert(lists);
        }
    }
    possible
}

/// For a use whose version is unknown, returns the list of each approval of its model. Returns
/// `None` if there is no approval, or if one allows any tool.
fn lists_of_any_version<'a>(
    record: Record<'_>,
    approvals: &'a Approvals,
) -> Option<Vec<(Seq, &'a Tools)>> {
    let possible = approvals.of_any_version(record);
    if possible.is_empty() {
        return None;
    }

    possible
        .into_iter()
        .map(|approval| Some((approval.seq, approval.terms()?.tools.as_ref()?)))
        .collect()
}

/// Returns the model call that requested a tool. One that was recorded after the tool does not
/// count, because it could have been added to bring a laxer mandate.
fn requester<'u, 'a>(call: Record<'_>, uses: &UsesBySpan<'u, 'a>) -> Option<&'u ModelUse<'a>> {
    let candidates = uses.get(call.get(field::PARENT_SPAN_ID)?)?;
    candidates
        .iter()
        .copied()
        .find(|model_use| model_use.record.entry.seq < call.entry.seq)
}

/// Returns a finding, unless the call is known to be allowed.
fn judge_call(
    call: Record<'_>,
    approval: Seq,
    tools: &Tools,
    revision: Revision,
) -> Option<Finding> {
    let name = call.get(field::TOOL);
    let server = call.get(field::MCP_SERVER);
    let mut answer = tools.allows(name, server);
    let tool = name.map_or("an unnamed tool".to_owned(), |name| {
        format!("the tool `{}`", revision.display(name))
    });
    let server_clause = server.map_or(String::new(), |server| {
        format!(" of `{}`", revision.display(server))
    });

    let reason = match answer {
        Yes => return None,
        _ if call.get(field::STATUS) == Some(Status::Refused) => {
            answer = NotEvidenced;
            format!("the model requested {tool}, and only its result says that it did not run")
        }
        No => format!("{tool}{server_clause} was called, which the mandate does not allow"),
        NotEvidenced if name.is_some() => format!("the call of {tool} names no MCP server"),
        NotEvidenced => "the tool's name is not recorded".to_owned(),
    };
    let finding = Finding::new(WithinBounds, answer, call, &[approval], reason);
    Some(finding)
}

/// Describes why the records may not show all tools that a use led to.
fn describe_gaps(
    model_use: &ModelUse<'_>,
    tools: &Tools,
    called: &CalledTools,
    revision: Revision,
) -> Vec<String> {
    let record = model_use.record;
    if is_output_schema(record, revision) {
        return Vec::new();
    }

    let end = deadline(record.entry.time, LATE_HOURS);
    let has_tool_calls = called.first.is_some_and(|time| time <= end);
    if record.is_a(RecordKind::Decision) && model_use.calls.is_empty() && !has_tool_calls {
        return vec!["neither model calls nor tool calls show which tools were used".to_owned()];
    }

    let requested = record.get(field::REQUESTED_TOOLS);
    let unrecorded = requested
        .unwrap_or_default()
        .iter()
        .filter_map(canonical::Value::as_str);
    let unrecorded = unrecorded
        .filter(|name| tools.allows(Some(name), None) != Yes && !called.has(name, end, revision));
    let describe = |name| format!("the model requested the tool `{name}`, and no call is recorded");
    let mut gaps: Vec<_> = unrecorded
        .map(|name| describe(revision.display(name)))
        .collect();

    if record.has(field::REQUESTED_TOOL_COUNT) {
        gaps.push("the model requested more tools than its record lists".to_owned());
    }
    gaps
}
