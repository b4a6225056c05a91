//! The erasures that a legal hold has blocked, and that nobody has repeated since.

use std::sync::Arc;

use candor_client::internal::{BlockedErasure, blocked_erasures};
use candor_ledger::entry::Subject;
use candor_ledger::rules::erasure_request;
use candor_records::schema::RecordKind;

use crate::web::Console;
use crate::web::page::frame::{Frame, url};
use crate::web::page::row::InboxRow;
use crate::web::page::unit::{display_name, format_time};
use crate::web::page::view::View;

/// Returns those that can be repeated first.
pub(in crate::web) async fn rows(
    console: &Arc<Console>,
    view: &View,
) -> anyhow::Result<Vec<InboxRow>> {
    let has_kind = |kind| {
        view.snapshot
            .parts()
            .any(|part| part.outline.may_have_kind(&[kind]))
    };
    if !Frame::current().may_erase()
        || !has_kind(RecordKind::Hold.name())
        || !has_kind(erasure_request::KIND)
    {
        return Ok(Vec::new());
    }

    let client = console.replica.client.clone();
    let find = async move { Ok(blocked_erasures(&client).await?) };
    let found = console.tasks.blocked.get(String::new(), find).await?;
    let mut blocked: Vec<_> = found.value.iter().collect();
    blocked.sort_by_key(|blocked| blocked.is_held);
    Ok(blocked.into_iter().filter_map(row).collect())
}

fn row(blocked: &BlockedErasure) -> Option<InboxRow> {
    let Subject::Decision(id) = &blocked.subject else {
        return None;
    };
    let requested = format_time(blocked.erasure.time);
    let (class, state) = if blocked.is_held {
        ("neutral", "A legal hold still blocks it.")
    } else {
        ("bad", "The hold is lifted, so it must be repeated.")
    };
    let (action, url) = if blocked.is_held || blocked.erasure.person.is_none() {
        ("Open the case", url("/case", &[("id", id)]))
    } else {
        ("Erase again", "/erase".to_owned())
    };

    Some(InboxRow {
        kind: "Erasure",
        class,
        text: format!("An erasure has not reached the case {}", display_name(id)),
        detail: format!("Requested on {requested}. {state}"),
        action,
        url,
    })
}
