//! `/livez`, `/readyz`, and the metrics that say whether calls are recorded.
//!
//! A gateway is unready only for a fault of its own, which another gateway may not have. A fault of
//! the cluster hits all alike, and their journals absorb it.

use std::fmt::Write as _;
use std::sync::Arc;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::IntoResponse;
use candor_journal::{Health, Problem};
use candor_ledger::time::Micros;

use crate::gateway::Gateway;

/// The time before its token expires from which the gateway warns.
const TOKEN_NOTICE_MS: u64 = 7 * 24 * 3_600_000;

/// The header leads `candor doctor` on, because a gateway that is alive may record nothing.
pub(crate) async fn live() -> impl IntoResponse {
    ([("x-candor-readiness", "/readyz")], "ok\n")
}

/// Needs no token, so its lines are fixed texts.
pub(crate) async fn ready(State(gateway): State<Arc<Gateway>>) -> (StatusCode, String) {
    let health = gateway.recorder.health().await;
    let is_ready = is_ready(&health);
    let mut text = String::from(if is_ready { "ok\n" } else { "" });
    let mut add = |severity: &str, line: &str| {
        writeln!(text, "{severity}: {line}").expect("invariant: writing to a string cannot fail");
    };

    for problem in &health.problems {
        let severity = if is_absorbed(*problem) {
            "delayed"
        } else {
            "failed"
        };
        add(severity, describe(*problem));
    }

    let notice = candor_runtime::now().plus_millis(TOKEN_NOTICE_MS);
    if health.token_expires.is_some_and(|time| time < notice) {
        let line = "its token expires within a week: write a new one to its token file";
        add("warning", line);
    }
    if gateway.journal.dead_letter_count() > 0 {
        let line = "the ledger has rejected records: see `candor gateway dead-letters`";
        add("warning", line);
    }
    for choice in gateway.config.open_choices() {
        add("warning", &choice);
    }

    if is_ready {
        (StatusCode::OK, text)
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, text)
    }
}

pub(crate) async fn update_metrics(gateway: &Gateway) {
    let health = gateway.recorder.health().await;
    let metrics = &gateway.metrics;
    metrics.ready.set(is_ready(&health).into());
    metrics
        .token_expiry
        .set(health.token_expires.map_or(0, Micros::as_seconds));

    for problem in Problem::ALL {
        let labels = [("cause", label(*problem).to_owned())];
        let is_present = health.problems.contains(problem);
        metrics
            .not_recording
            .get_or_create(&labels)
            .set(is_present.into());
    }
}

fn is_ready(health: &Health) -> bool {
    health.problems.iter().copied().all(is_absorbed)
}

fn is_absorbed(problem: Problem) -> bool {
    matches!(problem, Problem::Outage | Problem::Quota)
}

fn label(problem: Problem) -> &'static str {
    match problem {
        Problem::Token => "token",
        Problem::TenantKey => "tenant_key",
        Problem::Verification => "verification",
        Problem::JournalFull => "journal_full",
        Problem::JournalDisk => "journal_disk",
        Problem::Quota => "quota",
        Problem::Outage => "outage",
    }
}

/// Returns the cause and, after a colon, the remedy.
fn describe(problem: Problem) -> &'static str {
    match problem {
        Problem::Token => {
            "its token is unknown, expired or revoked, or lacks a right: write one with \
             `read,write` to its token file"
        }
        Problem::TenantKey => {
            "its tenant key is missing, retired or not registered: give it the current key ring, \
             and restart it"
        }
        Problem::Verification => {
            "the ledger does not match its trust policy or its stored checkpoint: read its log, \
             and after a recovery see docs/operate/recovery.md"
        }
        Problem::JournalFull => {
            "its journal is full: remove the cause of the backlog, or raise `max_journal_bytes`"
        }
        Problem::JournalDisk => "it cannot write to its journal: check the disk and its free space",
        Problem::Quota => "its tenant's quota is used up: raise it with `candor ops tenant quota`",
        Problem::Outage => {
            "the nodes take no records from it: check the nodes, the network, and its log"
        }
    }
}
