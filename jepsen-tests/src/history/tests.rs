#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use candor_client::Error;
use candor_node::error::ErrorCode;
use candor_proto::Effect;

use super::*;

fn event(index: u64, process: Process, kind: EventKind) -> Event {
    Event {
        index,
        time_ns: index * 1_000,
        process,
        node: index.is_multiple_of(2).then_some(index % 3 + 1),
        kind,
    }
}

fn key() -> String {
    "acme/9f".to_owned()
}

/// Returns one invocation of every function.
fn invocations() -> Vec<Invocation> {
    let output = || "51".to_owned();
    vec![
        Invocation::Attest { key: key() },
        Invocation::Get { key: key() },
        Invocation::Receipt { seq: 7 },
        Invocation::Reinstate {
            key: key(),
            output: output(),
        },
        Invocation::Revoke {
            key: key(),
            output: output(),
        },
        Invocation::Set {
            key: key(),
            output: output(),
            ttl_ms: 60_000,
        },
        Invocation::Supersede {
            key: key(),
            successor: "acme/\"odd\"\n\u{1}\u{e4}".to_owned(),
        },
    ]
}

/// Returns one result of every kind.
fn responses() -> Vec<OpResult> {
    let output = || "51".to_owned();
    vec![
        OpResult::Attested,
        OpResult::Conflict { held: output() },
        OpResult::Hit {
            output: output(),
            version: 2,
            write_seq: 4,
        },
        OpResult::Missed(Miss::Absent),
        OpResult::Missed(Miss::Erased),
        OpResult::Missed(Miss::Expired),
        OpResult::Missed(Miss::Revoked),
        OpResult::Missed(Miss::Superseded("acme/0a".to_owned())),
        OpResult::Proved,
        OpResult::Refused {
            reason: "superseded".to_owned(),
            successor: Some("acme/0a".to_owned()),
        },
        OpResult::Reinstated { version: 1 },
        OpResult::Revoked { version: 1 },
        OpResult::Superseded,
        OpResult::Written {
            version: 3,
            renewed: true,
            expires_us: 1_778_752_800_000_000,
        },
    ]
}

/// Returns a history with every kind of event.
fn everything() -> History {
    let failure = |request: Option<&str>| OpError {
        f: F::Set,
        error: "OUTCOME_UNKNOWN".to_owned(),
        request: request.map(str::to_owned),
    };
    let ok_event = |(at, result): (usize, OpResult)| EventKind::Ok {
        f: F::Get,
        response: Response {
            seq: 9,
            time_us: at.is_multiple_of(2).then_some(17),
            request: at.is_multiple_of(3).then(|| "018f".to_owned()),
            replayed: at % 2 == 1,
            size: at.is_multiple_of(4).then_some(12),
            result,
        },
    };
    let mut kinds: Vec<EventKind> = invocations().into_iter().map(EventKind::Invoke).collect();
    kinds.extend(responses().into_iter().enumerate().map(ok_event));
    kinds.push(EventKind::Fail(failure(None)));
    kinds.push(EventKind::Info(failure(Some("018f"))));

    let mut events: Vec<Event> = (0..)
        .zip(kinds)
        .map(|(at, kind)| event(at, Process::Client(3), kind))
        .collect();
    for step in [Step::Start, Step::Stop] {
        let fault = Fault {
            name: "partition".to_owned(),
            step,
            nodes: vec![1, 3],
        };
        let at = u64::try_from(events.len()).unwrap();
        events.push(event(at, Process::Nemesis, EventKind::Fault(fault)));
    }
    History { events }
}

#[test]
fn a_history_reads_back_as_it_was_written_in_both_forms() {
    let history = everything();
    assert_eq!(History::parse_edn(&history.to_edn()).unwrap(), history);
    assert_eq!(History::parse_jsonl(&history.to_jsonl()).unwrap(), history);
    let first = history.to_edn();
    assert_eq!(
        first.lines().next().unwrap(),
        "{:index 0, :time 0, :process 3, :type :invoke, :f :attest, :value {:key \"acme/9f\"}, :node 1}"
    );
}

#[test]
fn invalid_text_is_rejected_with_its_line_number() {
    let good = everything().to_edn();
    let second = good.lines().nth(1).unwrap();
    for (from, with, message) in [
        (":f :get", ":f :fetch", "operation `fetch` is unknown"),
        (":type :invoke", ":type :maybe", "type `maybe` is unknown"),
        (":key \"acme/9f\"", "", "`key` is missing"),
        ("\"acme/9f\"", "9", "`key` has the wrong type"),
        (
            ":process 3",
            ":process :someone",
            "process `:someone` is unknown",
        ),
        (
            "\"acme/9f\"",
            "\"acme/9f\", :also 1",
            "has other keys or values",
        ),
        (":index 1", ":index -1", "`-1` is not a valid term"),
        (
            ":index 1",
            ":index 1 :index 2",
            "`:index` is a duplicate key",
        ),
        ("}", "", "expected a keyword"),
    ] {
        let damaged = good.replacen(second, &second.replacen(from, with, 1), 1);
        let error = History::parse_edn(&damaged).unwrap_err();
        assert!(
            error.line == 2 && error.message.contains(message),
            "{from}: {error}"
        );
    }

    let deep = "[".repeat(100_000);
    assert!(
        Term::parse_edn(&deep).is_err(),
        "deep nesting must be an error"
    );
}

#[test]
fn an_impossible_history_is_malformed() {
    let invoke = |at, process| {
        event(
            at,
            Process::Client(process),
            EventKind::Invoke(Invocation::Get { key: key() }),
        )
    };
    let failure = |f| OpError {
        f,
        error: "UNAVAILABLE".to_owned(),
        request: None,
    };
    let unknown = |at, f| event(at, Process::Client(0), EventKind::Info(failure(f)));
    let pair = |events: Vec<Event>| History { events }.operations().map_err(|e| e.message);
    let expect_error = |events, message: &str| {
        let result = pair(events).unwrap_err();
        assert!(result.contains(message), "{result}");
    };
    expect_error(
        vec![invoke(0, 0), unknown(1, F::Get), invoke(2, 0)],
        "continues after `:info`",
    );
    expect_error(vec![invoke(0, 0), invoke(1, 0)], "still waits");
    expect_error(vec![unknown(0, F::Get)], "has no open operation");
    expect_error(vec![invoke(0, 0), unknown(1, F::Set)], "invoked `get`");
    expect_error(vec![invoke(1, 0)], "is at position 0");

    let mut late = invoke(0, 0);
    late.time_ns = 2_000;
    expect_error(
        vec![late, unknown(1, F::Get)],
        "is earlier than the previous event",
    );
    let fine = pair(vec![invoke(0, 0), invoke(1, 1), unknown(2, F::Get)]).unwrap();
    let ends: Vec<_> = fine
        .iter()
        .map(|operation| operation.completed_ns)
        .collect();
    assert_eq!(
        ends,
        [Some(2_000), None],
        "the second operation never completed, so it is unknown"
    );
    assert!(fine.iter().all(Operation::is_unknown));
}

#[test]
fn retries_of_a_change_merge_into_the_best_known_outcome() {
    let failure = || OpError {
        f: F::Set,
        error: "UNAVAILABLE".to_owned(),
        request: Some("018f".to_owned()),
    };
    let written = |expires_us| {
        let version = 1;
        let renewed = false;
        let result = OpResult::Written {
            version,
            renewed,
            expires_us,
        };
        let request = Some("018f".to_owned());
        let response = Response::new(expires_us, result);
        Outcome::Ok(Response {
            request,
            ..response
        })
    };
    let failed = || Outcome::Failed(failure());
    let unknown = || Outcome::Unknown(Some(failure()));
    let of = |at: u64, outcome: &Outcome| Operation {
        index: at,
        process: at,
        node: None,
        invocation: invocations()[5].clone(),
        invoked_ns: at,
        completed_ns: Some(10 - at),
        outcome: outcome.clone(),
    };
    for (first, second, best) in [
        (failed(), unknown(), 2),
        (unknown(), failed(), 1),
        (failed(), written(7), 2),
        (written(7), failed(), 1),
        (unknown(), written(7), 2),
        (written(7), unknown(), 1),
        // The attempt that completed first wins.
        (written(7), written(8), 2),
    ] {
        let once = merge_retries(&[of(1, &first), of(2, &second)]);
        let best = if best == 1 {
            of(1, &first)
        } else {
            of(2, &second)
        };
        let outcomes: Vec<_> = once
            .iter()
            .map(|op| (&op.outcome, op.completed_ns))
            .collect();
        assert_eq!(outcomes, [(&best.outcome, best.completed_ns)]);
        assert_eq!(once.iter().map(|op| op.invoked_ns).collect::<Vec<_>>(), [1]);
    }
}

#[test]
fn only_errors_that_certainly_appended_no_entry_are_failures() {
    let rejected = |code: &str| Error::Rejected {
        code: code.to_owned(),
        message: String::new(),
        field: None,
        endpoint: String::new(),
    };
    let set = |error: &Error| class_of(error, F::Set, Tries::Many);
    assert_eq!(set(&rejected("INVALID_FIELD")), Class::Fail);
    assert_eq!(
        set(&rejected("STORAGE_DAMAGED")),
        Class::Info,
        "the entry may be committed"
    );
    assert_eq!(set(&rejected("CODE_OF_A_NEWER_NODE")), Class::Info);

    let lookup = |tries| class_of(&rejected("INVALID_FIELD"), F::Get, tries);
    assert_eq!(
        (lookup(Tries::One), lookup(Tries::Many)),
        (Class::Fail, Class::Info)
    );

    let unavailable = Error::Unavailable {
        last: "NO_LEADER".to_owned(),
    };
    assert_eq!(set(&unavailable), Class::Info);
    let uncertain = |code: &&ErrorCode| class_of_code(**code) == Class::Info;
    let uncertain: Vec<_> = ErrorCode::ALL
        .iter()
        .filter(uncertain)
        .map(|c| c.as_str())
        .collect();
    assert_eq!(
        uncertain,
        [
            "ARCHIVE_DAMAGED",
            "ARCHIVE_UNAVAILABLE",
            "BEHIND",
            "INTERNAL",
            "NOT_SEALED",
            "OUTCOME_UNKNOWN",
            "STORAGE_DAMAGED"
        ]
    );
}

/// `Error` and `ErrorCode` are non-exhaustive, so the compiler does not check these lists.
#[test]
fn every_error_and_code_is_classified_in_the_code_and_in_the_document() {
    let document = include_str!("operations.rs");
    let (none, in_doubt) = include_str!("../../../docs/reference/errors.md")
        .split_once("## It may have been recorded")
        .unwrap();
    let (in_doubt, _) = in_doubt.split_once("\n## ").unwrap();
    let code = include_str!("classify.rs");
    let source = include_str!("../../../client/src/error.rs");
    let (_, source) = source.split_once("pub enum Error {").unwrap();
    let (source, _) = source.split_once("\n}\n").unwrap();
    let variants: Vec<&str> = source
        .lines()
        .filter_map(|line| line.strip_prefix("    "))
        .filter(|line| line.starts_with(|first: char| first.is_ascii_uppercase()))
        .map(|line| line.split([' ', '(', ',']).next().unwrap())
        .collect();
    assert!(variants.len() >= 15, "found only {variants:?}");
    for variant in variants {
        assert!(
            code.contains(&format!("Error::{variant}")),
            "{variant} in the code"
        );
        assert!(
            document.contains(&format!("`{variant}`")),
            "{variant} in operations.rs"
        );
    }

    let word = |rest: &'static str| rest.split(|c: char| !c.is_alphanumeric()).next();
    let named: Vec<&str> = code.split("ErrorCode::").filter_map(word).collect();
    for known in ErrorCode::ALL {
        assert!(
            named.contains(&&*format!("{known:?}")),
            "{known} in the code"
        );
        let is_in_doubt = class_of_code(*known) == Class::Info;
        let by_the_sdk = known.effect() == Effect::Unknown;
        assert_eq!(
            is_in_doubt, by_the_sdk,
            "{known}: the class must match the effect that the SDK uses"
        );

        let section = if is_in_doubt { in_doubt } else { none };
        let row = format!("`{known}`");
        assert!(
            section.contains(&row),
            "docs/reference/errors.md lacks {row} there"
        );
    }
}
