//! The integrity page: the console's own check, the evidence from outside, storage and the drill.

use std::sync::Arc;

use askama::Template;
use axum::extract::State;

use super::drill::Drill;
use super::readiness::replica_item;
use super::storage::Storage;
use super::witnesses::{self, OutsideEvidence};
use crate::replica::Snapshot;
use crate::web::Shared;
use crate::web::access::session::User;
use crate::web::page::error::{PageResult, describe_error, render};
use crate::web::page::status::ChecklistItem;
use crate::web::page::unit::{format_thousands, format_time};

#[derive(Template)]
#[template(path = "tasks/integrity.html")]
struct IntegrityPage {
    replica: ChecklistItem,
    origin: String,
    /// `None` if the replica is damaged, which `replica` then says.
    checkpoint: Option<Checkpoint>,
    outside: Result<Arc<OutsideEvidence>, String>,
    earlier: Option<String>,
    storage: Option<Storage>,
    drill: Drill,
    as_of: String,
}

/// The checkpoint that the replica was verified against, which every page cites.
struct Checkpoint {
    size: String,
    sealed: String,
    root: String,
    nodes: String,
    note: String,
}

pub(super) async fn page(State(console): Shared, user: User) -> PageResult {
    let snapshot = console.replica.snapshot().ok();
    let storage = async { Some(Storage::load(snapshot.as_ref()?, &user.client).await) };
    let (outside, storage, drill) = tokio::join!(
        witnesses::check(&console),
        storage,
        Drill::run(&console, &user)
    );

    let earlier = outside
        .as_ref()
        .ok()
        .and_then(super::cached::Dated::earlier);
    let outside = outside.map(|outside| outside.value);
    render(&IntegrityPage {
        replica: replica_item(&console),
        origin: user.client.origin().to_owned(),
        checkpoint: snapshot.as_ref().map(Checkpoint::from_snapshot),
        outside: outside.map_err(|error| describe_error(&error)),
        earlier: earlier.map(format_time),
        storage,
        drill,
        as_of: snapshot.as_ref().map(Snapshot::as_of).unwrap_or_default(),
    })
}

impl Checkpoint {
    fn from_snapshot(snapshot: &Snapshot) -> Self {
        let checkpoint = &snapshot.checkpoint;
        let nodes: Vec<_> = checkpoint
            .vouched()
            .iter()
            .map(ToString::to_string)
            .collect();
        Self {
            size: format_thousands(&checkpoint.size().to_string()),
            sealed: format_time(checkpoint.sealed()),
            root: hex::encode(checkpoint.checkpoint().root.0),
            nodes: nodes.join(", "),
            note: checkpoint.note().encode(),
        }
    }
}
