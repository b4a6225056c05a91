//! Entire ledgers rewritten by their own cluster.

use candor_ledger::canonical;
use candor_ledger::digest::ChainHash;
use candor_ledger::ids::Seq;
use candor_ledger::rules::EvolveError;
use candor_ledger::time::Micros;
use serde_json::{Value, json};

use super::{Scene, TTL_MS};
use crate::rules::support::{exact_of, get, model, replay, set};

/// Changes each entry in turn in a field that the rules determine, and rechains the ledger as its
/// own cluster could. A replay must name that entry.
#[test]
fn a_replay_names_the_falsified_entry_of_a_rewritten_ledger() {
    let mut scene = Scene::new();
    let fingerprint = scene.active.fingerprint();
    scene.world.ask(get(fingerprint));
    scene.world.ask(set(scene.active.clone(), "B", TTL_MS));
    scene.world.tick();
    scene
        .world
        .ask(set(exact_of("new", &model("checkpoint-9")), "N", 1));
    scene.world.ask(get(scene.gone.fingerprint()));
    scene.world.command(&[], true);

    let world = &scene.world;
    let mut forgeries = 0;
    for (at, line) in world.lines.iter().enumerate() {
        let honest: Value = serde_json::from_slice(line).unwrap();
        for forgery in falsifications_of(&honest) {
            let changed = rewritten(&world.lines, at, &forgery);
            let error = replay(&changed).expect_err(&forgery.to_string());
            let seq = Seq(u64::try_from(at).unwrap());
            assert!(
                matches!(error, EvolveError::Broken { seq: found, .. } if found == seq),
                "{error}: {forgery}"
            );
            forgeries += 1;
        }
    }
    assert!(forgeries > 60, "{forgeries}");
}

/// Changes of single fields that no command could have made.
fn falsifications_of(entry: &Value) -> Vec<Value> {
    let mut forgeries = Vec::new();
    let mut forgery = |change: &dyn Fn(&mut Value)| {
        let mut changed = entry.clone();
        change(&mut changed);
        if changed != *entry {
            forgeries.push(changed);
        }
    };
    let other_hash = json!(format!("sha3-256:{}", "5a".repeat(32)));
    forgery(&|e| e["n"] = json!(e["n"].as_u64().unwrap() + 1));
    forgery(&|e| e["seq"] = json!(e["seq"].as_u64().unwrap() + 1));
    forgery(&|e| {
        let by_log = e["actor"] == "log";
        e["actor"] = json!(if by_log { "service-a" } else { "log" });
    });
    if entry["seq"] != 0 {
        let earlier = Micros::parse(entry["time"].as_str().unwrap()).unwrap().0 - TTL_MS * 10_000;
        forgery(&|e| e["time"] = json!(Micros(earlier).to_string()));
    }

    for key in ["version", "write_seq", "prev_seal"] {
        if entry["body"][key].is_number() {
            forgery(&|e| e["body"][key] = json!(e["body"][key].as_u64().unwrap() + 1));
        }
    }

    for key in ["output_hash", "held", "keyset"] {
        if entry["body"][key].is_string() {
            forgery(&|e| e["body"][key] = other_hash.clone());
        }
    }
    forgeries
}

/// Returns the ledger with one entry replaced and every later `prev` recomputed.
fn rewritten(lines: &[Vec<u8>], at: usize, forgery: &Value) -> Vec<Vec<u8>> {
    let mut rewritten = lines[..at].to_vec();
    for (place, line) in lines.iter().enumerate().skip(at) {
        let mut entry: Value = serde_json::from_slice(line).unwrap();
        if place == at {
            entry = forgery.clone();
        }
        if let Some(before) = rewritten.last() {
            entry["prev"] = json!(ChainHash::of(before).to_string());
        }
        let canonical = canonical::parse(entry.to_string().as_bytes()).unwrap();
        rewritten.push(canonical.to_bytes());
    }
    rewritten
}
