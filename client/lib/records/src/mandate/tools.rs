//! Judges the tool calls of a case against the tools that its mandates list.

use std::collections::BTreeMap;

use candor_ledger::canonical;
use candor_ledger::ids::Seq;
use serde::Deserialize;
use serde_json::Value;

use super::deadline;
use super::judgement::Answer::{No, NotEvidenced, Yes};
use super::judgement::Question::WithinBounds;
use super::judgement::{Answer, Finding};
use super::phrases::join_list;
use super::uses::ModelUse;
use crate::names;
use crate::schema::{RecordKind, Status, field};
use crate::view::{LATE_HOURS, Record, Revision};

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
        if self.0.is_empty() {
            return "No tool may be called.".to_owned();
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
        format!("Only these may be called: {}.", join_list(tools, "and"))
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
/// it, as in `mcp__files__read`, and replace characters that providers reject.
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
    revision: Revision,
) -> Vec<Finding> {
    let tools_by_approval: BTreeMap<_, _> = uses.iter().filter_map(allowed_tools).collect();
    if tools_by_approval.is_empty() {
        return Vec::new();
    }

    let calls: Vec<_> = records
        .iter()
        .copied()
        .filter(|record| record.is_a(RecordKind::Tool))
        .collect();
    let mut findings = Vec::new();

    for call in &calls {
        // A call that was refused did not run.
        if call.get(field::STATUS) == Some(Status::Refused) {
            continue;
        }

        // Without a known requester, every list of the case applies.
        let requester_terms = requester(*call, uses).and_then(ModelUse::terms);
        for (approval, tools) in &tools_by_approval {
            if requester_terms.is_none_or(|(seq, _)| seq == *approval) {
                findings.extend(judge_call(*call, *approval, tools, revision));
            }
        }
    }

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
                describe_gaps(model_use, tools, &calls, revision)
                    .into_iter()
                    .map(not_evidenced),
            );
        }
    }
    findings
}

fn allowed_tools<'a>(model_use: &ModelUse<'a>) -> Option<(Seq, &'a Tools)> {
    let (approval, mandate) = model_use.terms()?;
    Some((approval, mandate.tools.as_ref()?))
}

/// Returns the model call that requested a tool. One that was recorded after the tool does not
/// count, because it could have been added to bring a laxer mandate.
fn requester<'u, 'a>(call: Record<'_>, uses: &'u [ModelUse<'a>]) -> Option<&'u ModelUse<'a>> {
    let parent = call.get(field::PARENT_SPAN_ID)?;
    uses.iter().find(|model_use| {
        model_use.record.entry.seq < call.entry.seq
            && model_use.record.get(field::SPAN_ID) == Some(parent)
    })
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
    let answer = tools.allows(name, server);
    let tool = name.map_or("an unnamed tool".to_owned(), |name| {
        format!("the tool `{}`", revision.display(name))
    });
    let server_clause = server.map_or(String::new(), |server| {
        format!(" of `{}`", revision.display(server))
    });

    let reason = match answer {
        Yes => return None,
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
    calls: &[Record<'_>],
    revision: Revision,
) -> Vec<String> {
    let record = model_use.record;
    let end = deadline(record.entry.time, LATE_HOURS);
    let timely = || calls.iter().filter(|call| call.entry.time <= end);
    if record.is_a(RecordKind::Decision) && model_use.calls.is_empty() && timely().next().is_none()
    {
        return vec!["neither model calls nor tool calls show which tools were used".to_owned()];
    }

    let is_recorded = |alias: &str| {
        let mut names = timely().filter_map(|call| call.get(field::TOOL));
        names.any(|name| is_alias_of(alias, name))
    };

    let requested = record.get(field::REQUESTED_TOOLS);
    let unrecorded = requested
        .unwrap_or_default()
        .iter()
        .filter_map(canonical::Value::as_str);
    let unrecorded =
        unrecorded.filter(|name| tools.allows(Some(name), None) != Yes && !is_recorded(name));
    let describe = |name| format!("the model requested the tool `{name}`, and no call is recorded");
    let mut gaps: Vec<_> = unrecorded
        .map(|name| describe(revision.display(name)))
        .collect();

    if record.has(field::REQUESTED_TOOL_COUNT) {
        gaps.push("the model requested more tools than its record lists".to_owned());
    }
    gaps
}
