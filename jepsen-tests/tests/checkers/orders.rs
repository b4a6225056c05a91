//! Compares our linearizability search with the independent porcupine-rs: on the corpus, on random
//! runs, and on the 102 etcd histories with known verdicts that it ships.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::process::Command;

use candor_jepsen::check::orders::{ModelStates, SearchOp, by_key, start, step};
use candor_jepsen::check::{Call, Register, RegisterOp, Search, search};
use candor_jepsen::history::{EventKind, History, Miss, OpResult};
use candor_jepsen::workload;
use porcupine_rs::{Model, check_operations};
use rand::rngs::Xoshiro256PlusPlus as Rng;
use rand::{RngExt as _, SeedableRng as _};

use crate::corpus;
use crate::random::{self, Shape};
use crate::world::output;

/// More than any history here needs.
const STATES_MAX: usize = 1_000_000;

/// The number of random runs. Half of them have one response changed.
const RUNS: u64 = 2_000;

#[derive(Clone)]
struct Product;

impl Model for Product {
    type State = ModelStates;
    type Op = SearchOp;
    type Metadata = ();

    fn init() -> ModelStates {
        start()
    }

    fn step(states: &ModelStates, op: &SearchOp) -> (bool, ModelStates) {
        match step(states, op) {
            Some(next) => (true, next),
            None => (false, states.clone()),
        }
    }
}

#[derive(Clone)]
struct Plain;

type Registers = BTreeSet<Register>;

impl Model for Plain {
    type State = Registers;
    type Op = RegisterOp;
    type Metadata = ();

    fn init() -> Registers {
        Registers::from([None])
    }

    fn step(registers: &Registers, op: &RegisterOp) -> (bool, Registers) {
        let next: Registers = registers.iter().flat_map(|item| op.step(item)).collect();
        (!next.is_empty(), next)
    }
}

/// Runs our search with a porcupine model.
fn ours<M: Model>(calls: &[Call<M::Op>]) -> bool
where
    M::State: Ord,
{
    let step = |state: &M::State, op: &M::Op| match M::step(state, op) {
        (true, next) => Some(next),
        (false, _) => None,
    };
    match search(calls, M::init(), step, STATES_MAX) {
        Search::Linearizable(order) => {
            assert!(
                is_an_order::<M>(calls, &order),
                "the order found is not a valid linearization"
            );
            true
        }
        Search::Violated(_) => false,
        Search::Exhausted => panic!("{} calls exhaust the budget", calls.len()),
    }
}

/// Verifies a linearization by replaying it.
fn is_an_order<M: Model>(calls: &[Call<M::Op>], order: &[usize]) -> bool {
    let mut state = M::init();
    let mut latest = 0;
    for at in order {
        let (possible, next) = M::step(&state, &calls[*at].op);
        let in_time = calls[*at]
            .completed
            .is_none_or(|completed| completed >= latest);
        latest = latest.max(calls[*at].invoked);
        if !possible || !in_time {
            return false;
        }
        state = next;
    }

    let placed: BTreeSet<_> = order.iter().collect();
    let acknowledged = calls
        .iter()
        .enumerate()
        .filter(|(_, call)| call.completed.is_some());
    acknowledged.into_iter().all(|(at, _)| placed.contains(&at))
}

fn theirs<M: Model>(calls: &[Call<M::Op>]) -> bool {
    let operation = |call: &Call<M::Op>| porcupine_rs::Operation::<M> {
        client_id: None,
        call_time: i64::try_from(call.invoked).unwrap(),
        return_time: call
            .completed
            .map_or(i64::MAX, |at| i64::try_from(at).unwrap()),
        op: call.op.clone(),
        metadata: None,
    };
    let operations: Vec<_> = calls.iter().map(operation).collect();
    check_operations(&operations)
}

/// Checks that both searches agree on every key. Returns the verdicts for the result model and the
/// register model.
pub(crate) fn agree(history: &History, of: &str) -> (bool, bool) {
    let Ok(operations) = history.operations() else {
        return (true, true);
    };

    let mut product = true;
    let mut plain = true;
    for (key, calls) in by_key(&operations) {
        let verdict = ours::<Product>(&calls);
        assert_eq!(verdict, theirs::<Product>(&calls), "{of}, key {key}");
        product &= verdict;
    }

    let projected = read_register_ops(&RegisterOp::to_jsonl(&operations));
    for (key, calls) in RegisterOp::by_key(&operations) {
        let theirs_of = &projected[&key];
        let verdict = ours::<Plain>(&calls);
        assert_eq!(
            verdict,
            theirs::<Plain>(theirs_of),
            "register of {of}, key {key}"
        );
        plain &= verdict;
    }

    assert!(
        plain || !product,
        "{of}: linearizable as results, but not as registers"
    );
    (product, plain)
}

/// Parses `porcupine.jsonl` according to its documentation.
fn read_register_ops(text: &str) -> BTreeMap<String, Vec<Call<RegisterOp>>> {
    let mut keys: BTreeMap<String, Vec<Call<RegisterOp>>> = BTreeMap::new();
    for line in text.lines() {
        let line: serde_json::Value = serde_json::from_str(line).unwrap();
        let value = line["value"].as_str().map(str::to_owned);
        let op = match line["touch"].as_str().unwrap() {
            "is" => RegisterOp::Is(value),
            "maybe" => RegisterOp::Maybe(value),
            "nothing" => RegisterOp::Nothing,
            "start" => RegisterOp::Start(value.unwrap()),
            "write" => RegisterOp::Write(value),
            other => panic!("{other}"),
        };
        let key = line["key"].as_str().unwrap().to_owned();
        keys.entry(key).or_default().push(Call {
            op,
            invoked: line["call"].as_u64().unwrap(),
            completed: line["return"].as_u64(),
        });
    }
    keys
}

#[test]
fn two_searches_agree_on_random_runs_and_on_runs_with_one_response_changed() {
    let seed = workload::seed();
    let mut rng = Rng::seed_from_u64(seed);
    let mut possible = 0;
    let mut impossible = 0;
    let mut by_register = 0;
    for run in 0..RUNS {
        let unknown_one_in = [0, 20, 6][rng.random_range(0..3)];
        let shape = Shape {
            threads: rng.random_range(2..=6),
            keys: rng.random_range(1..=3),
            // Each unknown call doubles the search space of a non-linearizable history.
            operations: rng.random_range(10..=if unknown_one_in == 6 { 20 } else { 40 }),
            unknown_one_in,
        };
        let mut history = random::run(rng.random(), shape).history;
        let changed = run % 2 == 1 && change_one_response(&mut history, &mut rng);
        let (product, plain) = agree(&history, &format!("run {run}"));
        assert!(
            product || changed,
            "run {run}: a correct cluster was reported as invalid"
        );
        possible += u32::from(product);
        impossible += u32::from(!product);
        by_register += u32::from(!plain);
    }

    println!(
        "{RUNS} runs: {possible} linearizable, {impossible} not, {by_register} not even as \
             registers"
    );
    assert!(impossible > 300 && by_register > 100 && possible > 1_000);
}

/// Changes one response to another of the same function. Returns whether anything changed.
fn change_one_response(history: &mut History, rng: &mut Rng) -> bool {
    let mut results: Vec<&mut OpResult> = history
        .events
        .iter_mut()
        .filter_map(|event| match &mut event.kind {
            EventKind::Ok { response, .. } => Some(&mut response.result),
            _ => None,
        })
        .collect();
    if results.is_empty() {
        return false;
    }

    let at = rng.random_range(0..results.len());
    let other = output(["a", "b", "c", "never set"][rng.random_range(0..4)]);
    let was = results[at].clone();
    let now = match was.clone() {
        OpResult::Hit { version, .. } if rng.random() => OpResult::Hit {
            output: other,
            version,
            write_seq: 0,
        },
        OpResult::Hit { .. } => {
            OpResult::Missed([Miss::Absent, Miss::Revoked][rng.random_range(0..2)].clone())
        }
        OpResult::Missed(_) if rng.random() => OpResult::Hit {
            output: other,
            version: 1,
            write_seq: 0,
        },
        OpResult::Missed(Miss::Revoked) => OpResult::Missed(Miss::Absent),
        OpResult::Missed(_) => OpResult::Missed(Miss::Revoked),
        OpResult::Written {
            version,
            renewed,
            expires_us,
        } => OpResult::Written {
            version: version + 1,
            renewed,
            expires_us,
        },
        OpResult::Conflict { .. } => OpResult::Conflict { held: other },
        OpResult::Refused { successor, .. } => OpResult::Refused {
            reason: "revoked".to_owned(),
            successor,
        },
        OpResult::Revoked { version } => OpResult::Revoked {
            version: version + 1,
        },
        OpResult::Reinstated { version } => OpResult::Reinstated {
            version: version + 1,
        },
        same => same,
    };
    let changed = now != was;
    *results[at] = now;
    changed
}

#[test]
fn two_searches_agree_on_the_corpus() {
    let mut impossible = 0;
    for case in corpus::cases() {
        let (product, _) = agree(&case.run.history, &case.name);
        impossible += u32::from(!product);
    }
    assert!(
        impossible >= 5,
        "only {impossible} cases are not linearizable"
    );
}

/// etcd's register: read, write, compare and swap.
#[derive(Clone)]
struct Etcd;

#[derive(Clone, Debug)]
enum EtcdOp {
    Read(Option<u32>),
    Write(u32),
    Cas(u32, u32, bool),
    /// A compare-and-swap with an unknown outcome.
    MayCas(u32, u32),
    Unread,
}

impl Model for Etcd {
    type State = Option<u32>;
    type Op = EtcdOp;
    type Metadata = ();

    fn init() -> Option<u32> {
        None
    }

    fn step(held: &Option<u32>, op: &EtcdOp) -> (bool, Option<u32>) {
        match *op {
            EtcdOp::Read(value) => (value == *held, *held),
            EtcdOp::Write(value) => (true, Some(value)),
            EtcdOp::Cas(from, to, true) => (*held == Some(from), Some(to)),
            EtcdOp::Cas(from, _, false) => (*held != Some(from), *held),
            EtcdOp::MayCas(from, to) if *held == Some(from) => (true, Some(to)),
            EtcdOp::MayCas(..) | EtcdOp::Unread => (true, *held),
        }
    }
}

#[test]
fn the_search_finds_the_known_verdicts_on_102_histories_of_etcd() {
    let shipped = porcupine_folder();
    let verdicts = std::fs::read_to_string(shipped.join("tests/etcd_jepsen.rs")).unwrap();
    let mut judged = 0;
    for line in verdicts.lines() {
        let case = line
            .strip_prefix("etcd_test!(")
            .and_then(|rest| rest.strip_suffix(");"));
        let Some((number, expected)) = case.and_then(|case| case.split_once(", ")) else {
            continue;
        };

        let log = format!(
            "test_data/jepsen/etcd_{:03}.log",
            number.parse::<u32>().unwrap()
        );
        let log = std::fs::read_to_string(shipped.join(&log)).unwrap();
        let calls = etcd_calls(&log);
        assert_eq!(
            ours::<Etcd>(&calls).to_string(),
            expected,
            "history {number}"
        );
        judged += 1;
    }
    assert_eq!(judged, 102);
}

fn etcd_calls(log: &str) -> Vec<Call<EtcdOp>> {
    let mut calls: Vec<Call<EtcdOp>> = Vec::new();
    let mut open: BTreeMap<u32, (usize, String)> = BTreeMap::new();
    for (time, line) in (0..).zip(log.lines()) {
        let Some((_, event)) = line.split_once("jepsen.util - ") else {
            continue;
        };

        let mut words = event.split_whitespace();
        let Some(process) = words.next().and_then(|word| word.parse().ok()) else {
            continue;
        };
        let (Some(kind), Some(f)) = (words.next(), words.next()) else {
            continue;
        };

        let value: String = words.collect::<Vec<_>>().join(" ");
        if kind == ":invoke" {
            open.insert(process, (calls.len(), value.clone()));
            let op = etcd_op(f, &value, &value, ":info");
            calls.push(Call {
                op,
                invoked: time,
                completed: None,
            });
            continue;
        }

        let Some((at, argument)) = open.remove(&process) else {
            continue;
        };
        calls[at].op = etcd_op(f, &argument, &value, kind);
        let is_read = f == ":read";
        calls[at].completed = (kind != ":info" && !(is_read && kind == ":fail")).then_some(time);
    }
    calls
}

fn etcd_op(f: &str, argument: &str, value: &str, kind: &str) -> EtcdOp {
    let number = |text: &str| text.trim_matches(['[', ']']).parse::<u32>().ok();
    match (f, kind) {
        (":read", ":ok") => EtcdOp::Read(number(value)),
        (":read", _) => EtcdOp::Unread,
        (":write", _) => EtcdOp::Write(number(argument).unwrap()),
        _ => {
            let (from, to) = argument.split_once(' ').unwrap();
            let from = number(from).unwrap();
            let to = number(to).unwrap();
            match kind {
                ":ok" => EtcdOp::Cas(from, to, true),
                ":fail" => EtcdOp::Cas(from, to, false),
                _ => EtcdOp::MayCas(from, to),
            }
        }
    }
}

/// Returns the package's source directory, which includes its test data.
fn porcupine_folder() -> PathBuf {
    let cargo = |arguments: &[&str]| {
        let output = Command::new(env!("CARGO"))
            .args(arguments)
            .output()
            .unwrap();
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        String::from_utf8(output.stdout).unwrap()
    };

    // Restrict to this platform, since other platforms' dependencies are not downloaded.
    let version = cargo(&["-vV"]);
    let host = version
        .lines()
        .find_map(|line| line.strip_prefix("host: "))
        .unwrap();
    let metadata = cargo(&[
        "metadata",
        "--format-version",
        "1",
        "--offline",
        "--filter-platform",
        host,
    ]);
    let metadata: serde_json::Value = serde_json::from_str(&metadata).unwrap();
    let packages = metadata["packages"].as_array().unwrap();
    let package_info = packages
        .iter()
        .find(|package| package["name"] == "porcupine-rs")
        .unwrap();
    let manifest = PathBuf::from(package_info["manifest_path"].as_str().unwrap());
    manifest.parent().unwrap().to_path_buf()
}
