//! What became of a request's entry.

use candor_client::{Recorded, is_cut_short};
use candor_ledger::shown::shown;
use serde_json::{Value, json};

/// For programs.
pub(crate) fn recorded_json(recorded: &Recorded) -> Value {
    let checkpoint = recorded.sealed.as_ref().map(|sealed| {
        json!({
            "size": sealed.checkpoint.size().0,
            "sealed": sealed.checkpoint.sealed().to_string(),
            "vouched": sealed.checkpoint.vouched().iter().map(|node| node.0).collect::<Vec<_>>(),
        })
    });
    json!({
        "seq": recorded.seq().0,
        "op": recorded.entry.op().as_str(),
        "time": recorded.entry.time.to_string(),
        "request_id": recorded.entry.request_id.map(|id| id.to_string()),
        "state": if checkpoint.is_some() { "sealed" } else { "committed" },
        "replayed": recorded.replayed,
        "checkpoint": checkpoint,
    })
}

/// For people.
pub(crate) fn recorded_text(recorded: &Recorded) -> String {
    let seq = recorded.seq();
    match &recorded.sealed {
        None => format!(
            "entry      {seq}, committed; not sealed yet: `candor receipt {seq}` brings the proof"
        ),
        Some(sealed) => {
            let nodes = sealed.checkpoint.vouched().iter().map(ToString::to_string);
            format!(
                "entry      {seq}, sealed under the checkpoint of size {}; receipt verified, vouched \
                 by node {}",
                sealed.checkpoint.size(),
                nodes.collect::<Vec<_>>().join(", ")
            )
        }
    }
}

/// The provider's word, and what it means where it matters.
pub(crate) fn finish_words(reason: &str) -> String {
    let cut = if is_cut_short(reason) {
        ": the answer was cut short"
    } else {
        ""
    };
    format!("{}{cut}", shown(reason))
}
