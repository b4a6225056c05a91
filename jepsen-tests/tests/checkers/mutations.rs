//! Mutations that turn a valid run into an invalid one.

use std::collections::BTreeMap;

use candor_jepsen::history::{
    Event, EventKind, Invocation, Miss, OpError, OpResult, Process, Response,
};
use serde_json::{Value, json};

use crate::scenario::{RunFiles, Scenario};
use crate::world::output;

// Runs.

pub(crate) fn base() -> RunFiles {
    Scenario::base().stored()
}

pub(crate) fn signed() -> RunFiles {
    changed(|run| {
        run.is_signed = true;
        run.prove();
    })
}

pub(crate) fn changed(change: impl FnOnce(&mut RunFiles)) -> RunFiles {
    let mut run = base();
    change(&mut run);
    run
}

pub(crate) fn extended(more: impl FnOnce(&mut Scenario)) -> RunFiles {
    extended_then(more, |_| {})
}

pub(crate) fn extended_then(
    more: impl FnOnce(&mut Scenario),
    change: impl FnOnce(&mut RunFiles),
) -> RunFiles {
    let mut scenario = Scenario::base();
    more(&mut scenario);
    let mut run = scenario.stored();
    change(&mut run);
    run
}

/// Changes a field of the last entry, which nothing links to and no checkpoint covers.
pub(crate) fn last_entry(field: &str, value: Value) -> RunFiles {
    changed(|run| {
        let line = run.chains.get_mut(&1).unwrap().last_mut().unwrap();
        let mut entry: Value = serde_json::from_str(line).unwrap();
        entry[field] = value;
        *line = entry.to_string();
    })
}

pub(crate) fn last_response(run: &mut RunFiles, change: impl FnOnce(&mut Response)) {
    change(responses(run).last().unwrap());
}

/// Changes the third checkpoint, which no receipt depends on.
pub(crate) fn third_note(change: impl FnOnce(&str) -> String) -> RunFiles {
    changed(|run| run.checkpoints[2] = change(&run.checkpoints[2]))
}

pub(crate) fn lookup_under_the_id_of_a_set(entries: &mut Vec<Value>) {
    let set = entries.last().unwrap().clone();
    renamed(entries, "cache.read_miss");
    entries.last_mut().unwrap()["request_id"] = set["request_id"].clone();
}

/// Makes the hit on version 2 refer to the write of version 1.
pub(crate) fn hit_of_another_write() -> RunFiles {
    let is_it = |result: &OpResult| matches!(result, OpResult::Hit { version: 2, .. });
    let mut run = base();
    let seq = responses(&mut run)
        .find(|response| is_it(&response.result))
        .unwrap()
        .seq;
    run.rewrite(|entries| entries[usize::try_from(seq).unwrap()]["body"]["write_seq"] = json!(2));
    change_result(&mut run, is_it, |result| {
        if let OpResult::Hit { write_seq, .. } = result {
            *write_seq = 2;
        }
    });
    run
}

// Mutations of the ledger.

pub(crate) fn unknown_on_some_nodes() -> RunFiles {
    extended_then(
        |scenario| scenario.invoke_unknown(1, &scenario.set("k2", "A", 60_000), true),
        |run| drop(run.second_node().pop()),
    )
}

/// Duplicates an entry at the end, including its ID: a renewal that nobody requested.
pub(crate) fn again(entries: &mut Vec<Value>, op: &str) {
    let last = entries
        .iter()
        .rfind(|entry| entry["op"] == op)
        .unwrap()
        .clone();
    let time = entries.last().unwrap()["time"].clone();
    entries.push(last);
    entries.last_mut().unwrap()["time"] = time;
}

/// Duplicates an entry at the end, with a new request ID.
pub(crate) fn renamed(entries: &mut Vec<Value>, op: &str) {
    let newest = entries
        .iter()
        .rfind(|entry| entry["op"] == op)
        .unwrap()
        .clone();
    let time = entries.last().unwrap()["time"].clone();
    entries.push(newest);
    let last = entries.last_mut().unwrap();
    let id = last["request_id"].as_str().unwrap().replace("-8", "-9");
    last["request_id"] = json!(id);
    last["time"] = time;
}

pub(crate) fn sent_twice_and_done_twice(scenario: &mut Scenario) {
    let set = scenario.set("k4", "E", 60_000);
    let first = scenario.invoke(0, &set);
    scenario.invoke_with_id(0, &set, first.request.unwrap());
}

pub(crate) fn expires_at_the_end(entries: &mut Vec<Value>) {
    let written = entries.last().unwrap().clone();
    let mut expire = written.clone();
    expire["op"] = json!("cache.expire");
    expire["actor"] = json!("log");
    expire["request_id"] = Value::Null;
    expire["body"] = json!({"write_seq": written["seq"]});
    entries.push(expire);
}

// Mutations of the served results.

pub(crate) fn is_first_hit(result: &OpResult) -> bool {
    matches!(result, OpResult::Hit { version: 1, .. })
}

pub(crate) fn responses(run: &mut RunFiles) -> impl Iterator<Item = &mut Response> {
    run.history
        .events
        .iter_mut()
        .filter_map(|event| match &mut event.kind {
            EventKind::Ok { response, .. } => Some(response),
            _ => None,
        })
}

pub(crate) fn change_result(
    run: &mut RunFiles,
    which: fn(&OpResult) -> bool,
    change: impl FnOnce(&mut OpResult),
) {
    let response = responses(run)
        .find(|response| which(&response.result))
        .unwrap();
    change(&mut response.result);
}

pub(crate) fn set_output(result: &mut OpResult, name: &str) {
    if let OpResult::Hit { output: held, .. } = result {
        *held = output(name);
    }
}

/// Moves an operation to the end of the history, without changing its position in the ledger.
pub(crate) fn move_to_end(run: &mut RunFiles, which: fn(&OpResult) -> bool) {
    let events = &mut run.history.events;
    let is_it = |event: &Event| match &event.kind {
        EventKind::Ok { response, .. } => which(&response.result),
        _ => false,
    };
    let at = events.iter().position(is_it).unwrap();
    let mut moved: Vec<Event> = events.drain(at - 1..=at).collect();
    let last_ns = events.last().unwrap().time_ns;
    for (step, event) in (1..).zip(&mut moved) {
        event.time_ns = last_ns + step * 1_000_000;
        event.process = Process::Client(100);
        if let EventKind::Ok { response, .. } = &mut event.kind {
            response.size = None;
        }
    }

    events.extend(moved);
    // Give it its own session, so that only the order is wrong.
    run.plan["concurrency"] = json!(200);
    number(run);
}

/// Two clients miss one after the other, and their responses are swapped.
pub(crate) fn swapped_lookups(scenario: &mut Scenario) {
    scenario.invoke(0, &scenario.get("k2"));
    scenario.invoke(1, &scenario.get("k2"));
    scenario.swap_last_two_responses();
}

/// Moves the operation that starts `at` events before the end to the end of the history, in its own
/// session, without changing its position in the ledger.
pub(crate) fn last_at(run: &mut RunFiles, at: usize) {
    let events = &mut run.history.events;
    let from = events.len() - at;
    let mut moved: Vec<Event> = events.drain(from..from + 2).collect();
    let last_ns = events.last().unwrap().time_ns;
    for (step, event) in (1..).zip(&mut moved) {
        event.time_ns = last_ns + step * 1_000_000;
        event.process = Process::Client(100);
    }

    events.extend(moved);
    run.plan["concurrency"] = json!(200);
    number(run);
}

/// Replaces a miss with a hit, in both the history and the ledger.
pub(crate) fn served_instead(miss: &Miss, name: &str, version: u64) -> RunFiles {
    let mut run = base();
    let is_it = |response: &&mut Response| response.result == OpResult::Missed(miss.clone());
    let response = responses(&mut run).find(is_it).unwrap().clone();
    hit_instead(run, &response, name, version)
}

pub(crate) fn served_after_supersession() -> RunFiles {
    let mut run = base();
    let is_it = |result: &OpResult| matches!(result, OpResult::Missed(Miss::Superseded(_)));
    let response = responses(&mut run)
        .find(|response| is_it(&response.result))
        .unwrap()
        .clone();
    hit_instead(run, &response, "D", 2)
}

pub(crate) fn hit_instead(
    mut run: RunFiles,
    response: &Response,
    name: &str,
    version: u64,
) -> RunFiles {
    let at = usize::try_from(response.seq).unwrap();
    let digest = format!("sha3-256:{}", output(name));
    let mut write_seq = 0;
    run.rewrite(|entries| {
        let subject = entries[at]["subject"].clone();
        let of_output = |entry: &&Value| {
            entry["subject"] == subject && entry["body"]["output_hash"] == json!(digest)
        };
        let is_write = |entry: &&Value| entry["op"] == "cache.write";
        let write = entries[..at]
            .iter()
            .filter(is_write)
            .rfind(of_output)
            .unwrap();
        write_seq = write["seq"].as_u64().unwrap();
        entries[at]["op"] = json!("cache.read_hit");
        entries[at]["body"] =
            json!({"output_hash": digest, "version": version, "write_seq": write_seq});
    });

    let target = responses(&mut run)
        .find(|item| item.seq == response.seq)
        .unwrap();
    target.result = OpResult::Hit {
        output: output(name),
        version,
        write_seq,
    };
    run
}

pub(crate) fn missed_before_expiry() -> RunFiles {
    miss_instead("k4", &Miss::Expired)
}

/// Appends a lookup with the wrong miss reason, in both the history and the ledger.
pub(crate) fn miss_instead(key: &str, miss: &Miss) -> RunFiles {
    let mut scenario = Scenario::base();
    let response = scenario.invoke(0, &scenario.get(key));
    let mut run = scenario.stored();
    run.rewrite(|entries| {
        let last = entries.last_mut().unwrap();
        last["op"] = json!("cache.read_miss");
        last["body"] = json!({"reason": miss.as_str()});
    });

    let target = responses(&mut run)
        .find(|item| item.seq == response.seq)
        .unwrap();
    target.result = OpResult::Missed(miss.clone());
    run
}

/// Makes a conflicting set overwrite the output, so that the next lookup returns it.
pub(crate) fn conflict_overwrote() -> RunFiles {
    let mut scenario = Scenario::base();
    scenario.invoke(0, &scenario.set("k4", "F", 60_000));
    let response = scenario.invoke(1, &scenario.get("k4"));
    let mut run = scenario.stored();
    run.rewrite(|entries| {
        let body = &mut entries.last_mut().unwrap()["body"];
        body["output_hash"] = json!(format!("sha3-256:{}", output("F")));
    });

    let target = responses(&mut run)
        .find(|item| item.seq == response.seq)
        .unwrap();
    set_output(&mut target.result, "F");
    run
}

// Mutations of the history.

/// Renumbers the events and updates the receipts' indices.
pub(crate) fn number(run: &mut RunFiles) {
    let mut now: BTreeMap<u64, u64> = BTreeMap::new();
    for (index, event) in (0..).zip(&mut run.history.events) {
        now.entry(event.index).or_insert(index);
        event.index = index;
    }
    for (index, _) in &mut run.receipts {
        *index = now[index];
    }
}

pub(crate) fn add(run: &mut RunFiles, process: u64, kinds: Vec<EventKind>) {
    let events = &mut run.history.events;
    for kind in kinds {
        let time_ns = events.last().unwrap().time_ns + 1_000_000;
        events.push(Event {
            index: u64::MAX,
            time_ns,
            process: Process::Client(process),
            node: Some(2),
            kind,
        });
    }
    number(run);
}

pub(crate) fn get_of(run: &RunFiles) -> Invocation {
    let invocation = run
        .history
        .events
        .iter()
        .find_map(|event| match &event.kind {
            EventKind::Invoke(invocation @ Invocation::Get { .. }) => Some(invocation.clone()),
            _ => None,
        });
    invocation.unwrap()
}

/// Records a timeout as a success.
pub(crate) fn unknown_as_success(run: &mut RunFiles) {
    let get = get_of(run);
    let key = get.key().unwrap().to_owned();
    let invocation = Invocation::Set {
        key,
        output: output("B"),
        ttl_ms: 60_000,
    };
    let response = Response {
        seq: 700,
        time_us: None,
        request: Some("019e2600-0000-7000-8000-0000000000ff".to_owned()),
        replayed: false,
        size: None,
        result: OpResult::Written {
            version: 2,
            renewed: true,
            expires_us: 1_778_752_900_000_000,
        },
    };
    let f = invocation.f();
    add(
        run,
        90,
        vec![EventKind::Invoke(invocation), EventKind::Ok { f, response }],
    );
}

pub(crate) fn unknown_as_failure(run: &mut RunFiles) {
    for event in &mut run.history.events {
        if let EventKind::Info(failure) = &event.kind
            && failure.request.is_some()
        {
            event.kind = EventKind::Fail(failure.clone());
        }
    }
}

/// Records the first set as a failure.
pub(crate) fn failure_was_served() -> RunFiles {
    changed(|run| {
        let event = &mut run.history.events[1];
        let EventKind::Ok { f, response } = &event.kind else {
            panic!("the second event must be the first response")
        };
        event.kind = EventKind::Fail(OpError {
            f: *f,
            error: "DEADLINE_PASSED".to_owned(),
            request: response.request.clone(),
        });
        run.receipts.remove(0);
    })
}

pub(crate) fn session_went_back(run: &mut RunFiles) {
    let last = responses(run).last().unwrap();
    last.size = Some(2);
}

pub(crate) fn error(run: &mut RunFiles, code: &str) {
    let get = get_of(run);
    let failure = OpError {
        f: get.f(),
        error: code.to_owned(),
        request: None,
    };
    add(
        run,
        90,
        vec![EventKind::Invoke(get), EventKind::Info(failure)],
    );
}

pub(crate) fn continues_after_info(run: &mut RunFiles) {
    error(run, "UNAVAILABLE");
    let get = get_of(run);
    add(run, 90, vec![EventKind::Invoke(get)]);
}

pub(crate) fn never_completed(run: &mut RunFiles) {
    let get = get_of(run);
    add(run, 90, vec![EventKind::Invoke(get)]);
}

// Mutations of the signed data.

pub(crate) fn with_other_root(note: &str) -> String {
    let root = note.lines().nth(2).unwrap();
    note.replace(root, "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=")
}

pub(crate) fn of_size(note: &str, size: u64) -> String {
    let old = note.lines().nth(1).unwrap();
    note.replacen(&format!("\n{old}\n"), &format!("\n{size}\n"), 1)
}

/// Keeps the old receipts and checkpoints with a rewritten ledger.
pub(crate) fn receipt_outlived() -> RunFiles {
    let mut before = base();
    let mut after = before.clone();
    after.rewrite(|entries| entries[2]["body"]["media_type"] = json!("text/plane"));
    before.chains = after.chains;
    before
}

pub(crate) fn signature_missing() -> RunFiles {
    let mut run = signed();
    let note = run.checkpoints.last_mut().unwrap();
    let line = note
        .lines()
        .filter(|line| line.starts_with('\u{2014}'))
        .nth(1)
        .unwrap();
    *note = note.replace(&format!("{line}\n"), "");
    run
}
