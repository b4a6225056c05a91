//! `candor cache supersede-model` and `reinstate-model`: retire a model version, and bring it back.

use std::process::ExitCode;

use anyhow::Context as _;
use candor_client::internal::no_successor;
use candor_client::{Error, Retirement};
use candor_ledger::entry::{Model, Subject};
use candor_ledger::escape::escaped;
use clap::Args;
use serde_json::{Value, json};

use super::changes::ReasonArgs;
use crate::common::entry_status::{recorded_json, recorded_text};
use crate::common::output::Output;

/// The versions that a warning names.
const ALTERNATIVES_MAX: usize = 20;

/// Retire a model version, which ends all its cached results and withdraws its approval.
///
/// Prints how many results that ended. No new result of that version is cached until
/// `candor cache reinstate-model`.
#[derive(Args)]
#[command(after_help = "\
Example:
  candor cache supersede-model credit-risk/4.1 credit-risk/4.2 --reason retired")]
pub(crate) struct SupersedeArgs {
    /// Model version to retire, as `NAME/VERSION`, the way it was approved or cached. Write `/` and
    /// `%` inside a name as `%2F` and `%25`.
    #[arg(value_parser = parse_model)]
    from: Model,
    /// Model version that replaces it, if any does.
    #[arg(value_parser = parse_model)]
    to: Option<Model>,
    #[command(flatten)]
    reason: ReasonArgs,
}

/// Let a retired model version have cached results again, as after a rollback.
///
/// The results that its retirement ended stay ended, and the version needs a new approval.
#[derive(Args)]
#[command(after_help = "\
Example:
  candor cache reinstate-model credit-risk/4.1 --reason rollback
  candor cache supersede-model credit-risk/4.2 credit-risk/4.1 --reason rollback")]
pub(crate) struct ReinstateArgs {
    /// Model version to reinstate, as `NAME/VERSION`.
    #[arg(value_parser = parse_model)]
    model: Model,
    #[command(flatten)]
    reason: ReasonArgs,
}

/// Runs `candor cache supersede-model`.
pub(super) fn supersede(args: &SupersedeArgs, output: Output) -> anyhow::Result<ExitCode> {
    let from = &args.from;
    let to = &args.to.clone().unwrap_or_else(|| no_successor(from));
    args.reason.run_change(async |client, reason, options| {
        let retirement = match client.retire_model(from, to, reason, options).await {
            Ok(retirement) => retirement,
            Err(error) => match explain_refusal(&error, from, to) {
                Some(explanation) => return Err(error).context(explanation),
                None => return Err(error.into()),
            },
        };
        if retirement.ended == Some(0) {
            eprintln!("warning: {}", describe_alternatives(from, &retirement));
        }

        let alternative = |(model, results): &(Model, u64)| json!({ "model": model.to_string(), "results": results });
        let fields = json!({
            "from": from.to_string(),
            "to": to.to_string(),
            "entry": recorded_json(&retirement.recorded),
            "ended": retirement.ended,
            "alternatives": retirement.alternatives.iter().map(alternative).collect::<Vec<_>>(),
        });
        output.print(fields, || {
            let ended = match retirement.ended {
                Some(1) => "1 cached result".to_owned(),
                Some(count) => format!("{count} cached results"),
                None => "its cached results; these nodes or this token cannot count them".to_owned(),
            };
            let successor = match &args.to {
                Some(to) => format!("by               {to}\n"),
                None => String::new(),
            };
            format!(
                "superseded model {from}\n{successor}ended            {ended}\n{}",
                recorded_text(&retirement.recorded)
            )
        })
    })
}

/// Runs `candor cache reinstate-model`.
pub(super) fn reinstate(args: &ReinstateArgs, output: Output) -> anyhow::Result<ExitCode> {
    let model = &args.model;
    args.reason.run_change(async |client, reason, options| {
        let entries = client.reinstate_model(model, reason, options).await?;
        let fields = json!({
            "model": model.to_string(),
            "entries": entries.iter().map(recorded_json).collect::<Vec<Value>>(),
        });
        output.print(fields, || {
            let entries: Vec<_> = entries.iter().map(recorded_text).collect();
            format!(
                "reinstated model {model}: its new results are cached again\n{}\nIts uses need a new approval.",
                entries.join("\n")
            )
        })
    })
}

fn explain_refusal(error: &Error, from: &Model, to: &Model) -> Option<String> {
    let Error::Refused { reason, .. } = error else {
        return None;
    };
    match reason.as_str() {
        "superseded" => Some(format!("{from} is retired already")),
        "successor_circular" => Some(format!(
            "{to} is retired itself: for a rollback, first run `candor cache reinstate-model {to}`"
        )),
        _ => None,
    }
}

/// A retirement that ended nothing may have been meant for another version.
fn describe_alternatives(model: &Model, retirement: &Retirement) -> String {
    let alternatives = &retirement.alternatives;
    if alternatives.is_empty() {
        return format!("{model} had no cached results, and no other model has any");
    }

    let mut lines = vec![format!(
        "{model} had no cached results. These versions have some:"
    )];
    for (other, results) in alternatives.iter().take(ALTERNATIVES_MAX) {
        let other = other.to_string();
        lines.push(format!("  {} ({results})", escaped(&other)));
    }
    if alternatives.len() > ALTERNATIVES_MAX {
        lines.push(format!(
            "  and {} more",
            alternatives.len() - ALTERNATIVES_MAX
        ));
    }
    lines.join("\n")
}

fn parse_model(text: &str) -> Result<Model, String> {
    if let Ok(Subject::Model(model)) = Subject::parse(&format!("model:{text}")) {
        return Ok(model);
    }

    // Accept a name with spaces or non-ASCII characters; the SDK escapes it for the ledger.
    let parts: Vec<&str> = text.split('/').collect();
    let is_plain = text.bytes().all(|byte| byte.is_ascii_graphic());
    let unescape = |part: &str| part.replace("%2F", "/").replace("%25", "%");
    match *parts {
        [name, version] if !(is_plain || name.is_empty() || version.is_empty()) => Ok(Model {
            name: unescape(name),
            version: unescape(version),
        }),
        _ => Err(
            "expected NAME/VERSION, with `/` and `%` inside a part written as `%2F` and `%25`"
                .to_owned(),
        ),
    }
}
