//! Cuts parts out of files, as an editor without keys could, and reads what `candor verify` says.

use std::fs;
use std::path::Path;

use candor_client::LocalLedger;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use crate::common::{candor, output_text};

const SEED: u64 = 140;
const REVOKED: &str = "revoked";

/// The lists that a file consists of.
const PARTS: [&str; 7] = [
    "claims", "contents", "entries", "evidence", "notes", "runs", "values",
];

/// What a verdict must say from each time on. Times in this form sort as text.
type History = Vec<(String, String)>;

fn run(folder: &Path, line: &str) -> Value {
    let mut command = candor(folder);
    command.args(line.split(' '));
    let output = command.args(["--config=ledger", "--output=json"]);
    let output = output.output().unwrap();
    assert!(output.status.success(), "{line}: {}", output_text(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn read(folder: &Path, name: &str) -> Value {
    serde_json::from_slice(&fs::read(folder.join(name)).unwrap()).unwrap()
}

/// Returns the verdict if its exit status is 0.
fn verify(folder: &Path, file: &Value) -> Option<Value> {
    fs::write(folder.join("edited.json"), file.to_string()).unwrap();
    let line = "verify edited.json --trust ledger/policy --output json";
    let output = candor(folder).args(line.split(' ')).output().unwrap();
    let verdict = serde_json::from_slice(&output.stdout).unwrap();
    output.status.success().then_some(verdict)
}

fn entry(shown: &Value) -> Value {
    serde_json::from_str(shown["line"].as_str().unwrap()).unwrap()
}

/// Returns the entries of a file, or of each file in a set.
fn entries(file: &Value) -> Vec<Value> {
    match file["evidence"].as_array() {
        Some(files) => files.iter().flat_map(entries).collect(),
        None => file["entries"]
            .as_array()
            .unwrap()
            .iter()
            .map(entry)
            .collect(),
    }
}

/// Returns copies without each part, and without each run of last entries.
fn cuts(file: &Value) -> Vec<Value> {
    let mut cuts = Vec::new();
    for name in PARTS {
        let items = file[name].as_array().map_or(&[][..], Vec::as_slice);
        let mut with = |items: Vec<Value>| {
            let mut copy = file.clone();
            copy[name] = items.into();
            cuts.push(repair(copy));
        };
        for at in 0..items.len() {
            with([&items[..at], &items[at + 1..]].concat());
            if name == "entries" && at + 1 < items.len() {
                with(items[..at].to_vec());
            }
        }
    }

    let files = file["evidence"].as_array().into_iter().flatten();
    for (at, inner) in files.enumerate() {
        for cut in self::cuts(inner) {
            let mut copy = file.clone();
            copy["evidence"][at] = cut;
            cuts.push(copy);
        }
    }
    cuts
}

/// Makes the claims, the contents and the range fit the entries that are left.
fn repair(mut file: Value) -> Value {
    let Some(shown) = file["entries"].as_array() else {
        return file;
    };
    let mut own: Vec<_> = shown.iter().map(entry).collect();
    if file.get("claims").is_none() {
        own.retain(|entry| entry["tenant"] == file["tenant"]);
        file["to"] = own.last().map_or(0.into(), |last| last["seq"].clone());
        return file;
    }

    own.retain(|entry| entry["subject"] == file["subject"]);
    let claim = |entry: &Value| json!({"type": "entry", "args": {"seq": entry["seq"]}});
    file["claims"] = own.iter().map(claim).collect();
    if let Some(contents) = file.get_mut("contents").and_then(Value::as_array_mut) {
        contents.retain(|record| own.iter().any(|entry| entry["seq"] == record["seq"]));
        if contents.is_empty() {
            file.as_object_mut().unwrap().remove("contents");
            file["format"] = "candor.evidence.v2".into();
        }
    }
    file
}

/// Asserts that a verdict is an extract's, or says what was true at the time that it names. Returns
/// whether it states an ending.
fn assert_true(verdict: &Value, history: &History) -> bool {
    let answer = verdict["answer"].as_str().unwrap();
    if verdict["extract"] == true {
        assert!(answer.starts_with("An extract"), "{answer}");
        assert!(!answer.contains("cached until"), "{answer}");
        assert_eq!(verdict["endings"], json!([]));
        return false;
    }

    let as_of = verdict["age"]["as_of"].as_str().unwrap();
    let (_, truth) = history.iter().rfind(|(time, _)| **time <= *as_of).unwrap();
    let said = format!("{answer} {}", verdict["warnings"]);
    assert!(said.contains(truth), "{said} lacks {truth}");

    let later = history.iter().filter(|(time, _)| **time > *as_of);
    for (_, untrue) in later {
        assert!(!said.contains(untrue), "{said} has {untrue}");
    }
    true
}

/// Asserts that for a file and all its cuts, and returns how many cuts state an ending.
fn assert_no_cut_lies(folder: &Path, file: &Value, history: &History) -> usize {
    assert!(assert_true(&verify(folder, file).unwrap(), history));
    let verdicts = cuts(file)
        .into_iter()
        .filter_map(|cut| verify(folder, &cut));
    verdicts
        .filter(|verdict| assert_true(verdict, history))
        .count()
}

fn time_of(file: &Value, is_wanted: impl Fn(&Value) -> bool) -> String {
    let found = entries(file).into_iter().find(is_wanted).unwrap();
    found["time"].as_str().unwrap().to_owned()
}

async fn open(folder: &Path) -> LocalLedger {
    let program = env!("CARGO_BIN_EXE_candor");
    let ledger = folder.join("ledger");
    let opened = LocalLedger::open_with(&ledger, program.as_ref()).await;
    opened.unwrap()
}

#[tokio::test]
async fn no_cut_of_a_cases_file_is_proved_with_another_ending() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let ledger = open(folder).await;
    let mut rng = Rng::seed_from_u64(SEED);

    let results: Vec<_> = (0..3)
        .map(|_| format!("r{}", rng.random::<u32>()))
        .collect();
    let evidence_after = rng.random_range(0..2);
    for (step, result) in results.iter().enumerate() {
        let kind = match step {
            0 => "--field=model=credit --field=prompt=Please".to_owned(),
            _ => format!("--kind=review --field=reviewer=u-{step} --field=action=override"),
        };
        run(
            folder,
            &format!("record add loan {kind} --field=prediction={result}"),
        );
        if step == evidence_after {
            run(folder, "evidence loan --out earlier.json");
        }
    }
    run(folder, "evidence loan --out plain.json");
    run(folder, "evidence loan --contents --out contents.json");
    run(
        folder,
        "record find --decision loan --evidence complete.json",
    );
    run(folder, "evidence renew earlier.json --out renewed.json");

    let plain = read(folder, "plain.json");
    let from = |result: &String| {
        let has_result = |entry: &Value| entry["body"]["record"]["prediction"] == **result;
        (time_of(&plain, has_result), result.clone())
    };
    let history: History = results.iter().map(from).collect();

    // Cut back to the end of the earlier file, they prove what that did.
    assert!(assert_no_cut_lies(folder, &plain, &history) > 0);
    for name in ["contents.json", "complete.json", "renewed.json"] {
        assert_no_cut_lies(folder, &read(folder, name), &history);
    }

    let age = |name| verify(folder, &read(folder, name)).unwrap()["age"].clone();
    assert_eq!(age("renewed.json"), age("earlier.json"));
    ledger.close().await;
}

#[tokio::test]
async fn no_cut_hides_that_an_answer_was_revoked() {
    let folder = tempfile::tempdir().unwrap();
    let folder = folder.path();
    let ledger = open(folder).await;

    fs::write(folder.join("answer"), "Frost is excluded.").unwrap();
    let request = "--model-name helper --model-version 1 --prompt Frost? --temperature 0 --top-p 1";
    let stored = run(
        folder,
        &format!("cache set {request} --hardware-class a100 --ttl 1d --decision claim answer"),
    );
    let result = stored["fingerprint"].as_str().unwrap();
    let digest = result.trim_start_matches("fingerprint:");
    let call = format!("--field=model=helper --field=model_version=1 --field=fingerprint={digest}");
    run(folder, &format!("record add claim --kind=inference {call}"));
    run(folder, &format!("evidence {result} --out earlier.json"));
    run(folder, &format!("cache revoke {result} --reason incorrect"));
    run(folder, &format!("evidence {result} --out plain.json"));
    run(
        folder,
        &format!("evidence {result} --contents --out contents.json"),
    );
    run(folder, "evidence claim --out set.json");

    let plain = read(folder, "plain.json");
    let revoked = time_of(&plain, |entry| entry["op"] == "cache.revoke");
    let history = vec![
        (String::new(), "cached until".to_owned()),
        (revoked, REVOKED.to_owned()),
    ];
    assert!(assert_no_cut_lies(folder, &plain, &history) > 0);
    assert_no_cut_lies(folder, &read(folder, "contents.json"), &history);

    let set = read(folder, "set.json");
    assert_eq!(set["evidence"].as_array().unwrap().len(), 2);
    assert_no_cut_lies(folder, &set, &history[1..].to_vec());
    ledger.close().await;
}
