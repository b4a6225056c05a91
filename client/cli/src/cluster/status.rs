//! Renders a cluster's status as text and JSON. The status is reported by the nodes and is not
//! verified.

use std::process::ExitCode;

use candor_client::operator::messages::{
    ArchiveStatus, CatchUp, GetStatusResponse, MemberStatus, NodeRole, SettledNode, StorageStatus,
};
use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use comfy_table::Table;
use comfy_table::presets::NOTHING;
use indicatif::DecimalBytes;
use serde_json::{Value, json};

use crate::common::output::{Lines, Output};

/// Renders a node's view of the cluster as text.
pub(crate) fn status_text(status: &GetStatusResponse) -> String {
    let origin = if status.origin.is_empty() {
        "-"
    } else {
        &status.origin
    };

    let mut text = Lines::default();
    text.push(format_args!("ledger   {}", escaped(origin)));
    text.push(format_args!(
        "entries  {} applied, {} sealed; head {}",
        status.ledger_size,
        status.sealed_size,
        hex::encode(&status.head),
    ));
    text.push(format_args!(
        "node     {} is {} in term {}; log {}, committed {}, applied {}",
        status.node_id,
        role(status),
        status.term,
        status.last_log_index,
        status.committed_index,
        status.applied_index,
    ));
    text.push(format_args!(
        "raft log {} bytes; purged up to {}",
        status.raft_log_bytes, status.purged_index,
    ));

    if let Some(storage) = &status.storage {
        push_storage(&mut text, storage);
    }
    if let Some(catch_up) = &status.catch_up {
        text.push(format_args!("catch-up {}", catch_up_text(catch_up)));
    }
    if status.members.len() == 1 {
        text.push(
            "note     a single node has no peers to detect a wrong clock or a lost data directory",
        );
    }

    for alarm in &status.trouble {
        text.push(format_args!("alarm    {}", escaped(alarm)));
    }

    let mut table = Table::new();
    table.load_style(NOTHING);
    table.set_header([
        "node",
        "role",
        "peers",
        "clients",
        "matched index",
        "last contact (ms)",
    ]);
    for member in &status.members {
        let node = member.node.clone().unwrap_or_default();
        let number = |value: Option<u64>| value.map_or("-".to_owned(), |value| value.to_string());
        table.add_row([
            node.node_id.to_string(),
            member_role(status, member).to_owned(),
            escaped(&node.peer_address).to_string(),
            escaped(&node.client_address).to_string(),
            number(member.matched_index),
            number(member.silent_ms),
        ]);
    }
    text.push(table.trim_fmt());
    text.into_text()
}

/// Renders a node's view of the cluster as JSON.
pub(crate) fn status_json(status: &GetStatusResponse) -> Value {
    let members = status.members.iter().map(|member| {
        let node = member.node.clone().unwrap_or_default();
        json!({
            "node_id": node.node_id,
            "part": member_role(status, member),
            "cosigner": member.cosigner,
            "peer_address": node.peer_address,
            "client_address": node.client_address,
            "matched_index": member.matched_index,
            "silent_ms": member.silent_ms,
            "clock_offset_ms": member.clock_offset_ms,
        })
    });

    json!({
        "origin": status.origin,
        "node_id": status.node_id,
        "role": role(status),
        "leader_id": status.leader_id,
        "term": status.term,
        "last_log_index": status.last_log_index,
        "committed_index": status.committed_index,
        "applied_index": status.applied_index,
        "ledger_size": status.ledger_size,
        "sealed_size": status.sealed_size,
        "head": hex::encode(&status.head),
        "raft_log_bytes": status.raft_log_bytes,
        "purged_index": status.purged_index,
        "catch_up": status.catch_up.as_ref().map(catch_up_json),
        "storage": status.storage.as_ref().map(storage_json),
        "queued": status.queued,
        "log_syncs": status.log_syncs,
        "entries_appended": status.entries_appended,
        "checkpoints_applied": status.checkpoints_applied,
        "uptime_s": status.uptime_s,
        "software_version": status.software_version,
        "trouble": status.trouble,
        "members": members.collect::<Vec<_>>(),
    })
}

/// Prints each node's log position. Returns exit status 1 if the positions differ.
pub(crate) fn print_settled(nodes: &[SettledNode], output: Output) -> anyhow::Result<ExitCode> {
    let settled = candor_client::operator::is_settled(nodes);
    let positions = nodes.iter().map(|node| {
        json!({
            "node_id": node.node_id,
            "applied_index": node.applied_index,
            "ledger_size": node.ledger_size,
            "sealed_size": node.sealed_size,
            "head": hex::encode(&node.head),
            "trouble": node.trouble,
        })
    });
    let fields = json!({ "settled": settled, "nodes": positions.collect::<Vec<_>>() });

    output.print(fields, || {
        let mut text = Lines::default();
        for node in nodes {
            let position = format!(
                "log index {}, {} entries",
                node.applied_index, node.ledger_size
            );
            let state = if node.trouble.is_empty() {
                position
            } else {
                escaped(&node.trouble).to_string()
            };
            text.push(format_args!("node {}: {state}", node.node_id));
        }

        text.push(if settled {
            "settled"
        } else {
            "not settled; try again"
        });
        text.into_text()
    })?;

    Ok(if settled {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn push_storage(text: &mut Lines, storage: &StorageStatus) {
    text.push(format_args!(
        "hot      {} entries on this node in {}; tree {}, values {}",
        storage.local_entries,
        DecimalBytes(storage.local_entry_bytes),
        DecimalBytes(storage.tree_bytes),
        DecimalBytes(storage.value_bytes),
    ));

    let Some(archive) = &storage.archive else {
        return text.push("cold     no archive");
    };

    let until = last_archived_time(archive).map_or(String::new(), |time| format!(", up to {time}"));
    let location = match archive.location.as_str() {
        "" => "an archive that is not configured",
        location => location,
    };
    let lock = match archive.locked {
        Some(true) => "; Object Lock in compliance mode",
        Some(false) => "; not locked",
        None => "",
    };

    text.push(format_args!(
        "cold     {} entries in {}{until}; {} objects in {}{lock}",
        archive.entries,
        DecimalBytes(archive.bytes),
        archive.objects,
        escaped(location),
    ));
}

fn storage_json(storage: &StorageStatus) -> Value {
    let archive = storage.archive.as_ref().map(|archive| {
        json!({
            "location": Some(&archive.location).filter(|location| !location.is_empty()),
            "after_s": archive.after_s,
            "entries": archive.entries,
            "objects": archive.objects,
            "bytes": archive.bytes,
            "index_bytes": archive.index_bytes,
            "last_time": last_archived_time(archive).map(|time| time.to_string()),
            "locked": archive.locked,
            "unavailable": Some(&archive.unavailable).filter(|reason| !reason.is_empty()),
            "damaged": archive.damaged,
        })
    });
    json!({
        "local_entries": storage.local_entries,
        "local_entry_bytes": storage.local_entry_bytes,
        "tree_bytes": storage.tree_bytes,
        "value_bytes": storage.value_bytes,
        "archive": archive,
    })
}

/// Returns the time of the last archived entry, to the second.
fn last_archived_time(archive: &ArchiveStatus) -> Option<Micros> {
    let seconds = u64::try_from(archive.last_time?.seconds).ok()?;
    Some(Micros(seconds.saturating_mul(1_000_000)).min(Micros::MAX))
}

fn catch_up_text(catch_up: &CatchUp) -> String {
    let done = catch_up.entries_done;
    let total = catch_up.entries_total;
    let source = catch_up
        .source_id
        .map_or("no node yet".to_owned(), |id| format!("node {id}"));
    let since = catch_up.since.as_ref().map_or(0, |since| since.seconds);
    let stage = if catch_up.installing {
        "; installing"
    } else {
        ""
    };

    format!(
        "{done} of {total} entries, {} bytes, from {source}, since {since} (Unix time); {} \
             sources rejected{stage}",
        catch_up.bytes, catch_up.refused
    )
}

fn catch_up_json(catch_up: &CatchUp) -> Value {
    json!({
        "source_id": catch_up.source_id,
        "entries_done": catch_up.entries_done,
        "entries_total": catch_up.entries_total,
        "bytes": catch_up.bytes,
        "since_unix": catch_up.since.as_ref().map(|since| since.seconds),
        "installing": catch_up.installing,
        "refused": catch_up.refused,
    })
}

fn role(status: &GetStatusResponse) -> String {
    let role = NodeRole::try_from(status.role).unwrap_or(NodeRole::Unspecified);
    role.as_str_name()
        .trim_start_matches("NODE_ROLE_")
        .to_lowercase()
}

fn member_role(status: &GetStatusResponse, member: &MemberStatus) -> &'static str {
    let id = member.node.as_ref().map(|node| node.node_id);
    if status.leader_id.is_some() && status.leader_id == id {
        "leader"
    } else if member.voter {
        "voter"
    } else {
        "learner"
    }
}
