//! Formats operations and states for findings, so that a reader can locate them in the history.

use super::model::{ResultModel, Status};
use crate::history::{Invocation, Miss, OpResult, Operation, Outcome};

/// Abbreviates a key or digest to a distinguishing prefix.
pub(super) fn brief(text: &str) -> String {
    const PREFIX_LEN: usize = 8;
    match text.split_once('/') {
        Some((tenant, digest)) => format!("{tenant}/{}", brief(digest)),
        None => text.chars().take(PREFIX_LEN).collect(),
    }
}

/// Formats an operation: `[12] process 3 at node 2, 1.203-1.904 ms: get acme/9f3c -> hit 51ab v2`.
pub(super) fn operation(operation: &Operation) -> String {
    let node = operation.node.map(|node| format!(" at node {node}"));
    let completed = operation
        .completed_ns
        .map_or_else(|| "?".to_owned(), millis);
    format!(
        "[{}] process {}{}, {}-{completed} ms: {} -> {}",
        operation.index,
        operation.process,
        node.unwrap_or_default(),
        millis(operation.invoked_ns),
        format_invocation(&operation.invocation),
        outcome(&operation.outcome)
    )
}

/// Formats nanoseconds as milliseconds with three decimals.
pub(super) fn millis(ns: u64) -> String {
    let us = ns / 1_000;
    format!("{}.{:03}", us / 1_000, us % 1_000)
}

fn format_invocation(invocation: &Invocation) -> String {
    let f = invocation.f().as_str();
    let key = invocation.key().map(brief).unwrap_or_default();
    match invocation {
        Invocation::Attest { .. }
        | Invocation::Get { .. }
        | Invocation::ReinstateModel { .. }
        | Invocation::RetireModel { .. } => format!("{f} {key}"),
        Invocation::Receipt { seq } => format!("{f} {seq}"),
        Invocation::Set { output, .. }
        | Invocation::Reinstate { output, .. }
        | Invocation::Revoke { output, .. } => format!("{f} {key} {}", brief(output)),
        Invocation::Supersede { successor, .. } => format!("{f} {key} by {}", brief(successor)),
    }
}

fn outcome(outcome: &Outcome) -> String {
    match outcome {
        Outcome::Ok(response) => op_result(&response.result),
        Outcome::Failed(failure) => format!("failed: {}", failure.error),
        Outcome::Unknown(Some(failure)) => format!("unknown: {}", failure.error),
        Outcome::Unknown(None) => "unknown: never completed".to_owned(),
    }
}

/// Formats a result.
pub(super) fn op_result(result: &OpResult) -> String {
    match result {
        OpResult::Attested => "attested".to_owned(),
        OpResult::Conflict { held } => format!("conflict with {}", brief(held)),
        OpResult::Hit {
            output, version, ..
        } => format!("hit {} v{version}", brief(output)),
        OpResult::Missed(Miss::Superseded(by)) => format!("miss superseded by {}", brief(by)),
        OpResult::Missed(miss) => format!("miss {}", miss.as_str()),
        OpResult::Proved => "proved".to_owned(),
        OpResult::Refused { reason, .. } => format!("refused {reason}"),
        OpResult::Reinstated { version } => format!("reinstated v{version}"),
        OpResult::Revoked { version } => format!("revoked v{version}"),
        OpResult::Superseded => "superseded".to_owned(),
        OpResult::Written {
            version, renewed, ..
        } => format!(
            "{} v{version}",
            if *renewed { "renewed" } else { "written" }
        ),
    }
}

impl ResultModel {
    pub(super) fn describe(&self) -> String {
        let output = format!("({} v{})", brief(&self.output), self.version);
        match &self.visible_status() {
            Status::Absent => "ABSENT".to_owned(),
            Status::Active => format!("ACTIVE {output}"),
            Status::Expired => format!("EXPIRED {output}"),
            Status::Revoked => format!("REVOKED {output}"),
            Status::Superseded(by) => format!("SUPERSEDED by {}", brief(by)),
        }
    }
}
