#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "test")]

use std::fmt::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::http::{HeaderMap, StatusCode};
use candor_ledger::ids::Seq;
use candor_records::judge::findings::{Cause, DECISION, Kind};
use serde_json::{Value, json};

use super::delivery::WebhookSender;
use super::message::Message;
use super::settings::AlertSettings;
use super::strays::Strays;
use super::{Facts, Monitor, cases, causes, collect_measurements, record_failure};
use crate::monitoring::Selection;
use crate::replica::Replica;
use crate::replica::derived::Key;
use crate::sql::Engine;
use crate::testing::{Ledger, SEGMENT_ENTRIES, assert_contains, error_text, with_ledger};

const SECRET: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";

fn approve(ledger: &Ledger) {
    ledger.write("approvers", "risk");
    let mandate = json!({
        "bounds": [
            {"field": "prediction", "one_of": ["yes", "no"]},
            {"field": "risk", "one_of": ["low"], "review_within_hours": 24},
        ],
        "reference": {"data": "sha256:00", "bins": [{"field": "prediction", "labels": ["yes", "no"], "counts": [9, 1]}]},
    });
    ledger.add(json!({"id": "model:m/1", "kind": "model", "by": "risk", "event": "deployment_approved", "mandate": mandate}));
    ledger.advance(Duration::from_mins(1));
}

fn decide(ledger: &Ledger, records: &Value) {
    let common = json!({"model": "m", "model_version": "1", "prediction": "yes", "risk": "low"});
    ledger.add_all(&common, records);
}

/// Starts a console's monitor on the ledger's directory, and runs each of its tasks once.
async fn restart(ledger: &Ledger) -> Monitor {
    let folder = ledger.folder();
    let monitor = Monitor::open(&ledger.replica().await, folder, folder).unwrap();
    update(ledger, &monitor).await;
    monitor
}

async fn update(ledger: &Ledger, monitor: &Monitor) {
    let replica = ledger.replica().await;
    monitor.reload(&replica);
    monitor
        .judge_cases(&replica, &tokio::sync::Mutex::default())
        .await;
    monitor.raise_failures(None);
    monitor.measure(&replica);
    let engine = Engine::new(crate::REPORT_LIMITS).unwrap();
    monitor.analyse(&replica, &engine).await;
    assert_eq!(Vec::from_iter(monitor.problems()), []);
}

/// Lists each finding's kind, case or month, and state.
fn listed(monitor: &Monitor) -> Vec<String> {
    let store = monitor.store();
    let lines = store.all().map(|status| {
        let facts = &status.finding.facts;
        let name = facts
            .case
            .as_ref()
            .or(facts.month.as_ref())
            .map_or("-", String::as_str);
        format!("{} {name} {}", facts.kind.name(), status.state().name())
    });
    let mut lines: Vec<_> = lines.collect();
    lines.sort();
    lines
}

fn violation(monitor: &Monitor, case: &str) -> Facts {
    monitor
        .store()
        .find_by_case(Kind::Violation, case)
        .unwrap()
        .finding
        .facts
        .clone()
}

fn close(ledger: &Ledger, facts: &Facts, step: &str, by: &str) {
    ledger.add(json!({
        "id": facts.case.as_deref().unwrap_or(DECISION), "kind": "finding_step", "by": by, "finding": facts.id,
        "finding_kind": facts.kind.name(), "step": step, "basis": facts.basis,
    }));
}

/// A receiver on loopback that keeps what it accepts, and refuses the bodies with a text.
#[derive(Clone, Default)]
struct Receiver {
    accepted: Arc<Mutex<Vec<(String, String)>>>,
    refuses: Arc<Mutex<Option<String>>>,
    is_down: Arc<AtomicBool>,
}

impl Receiver {
    async fn start(ledger: &Ledger, settings: &str) -> Self {
        let receiver = Self::default();
        let own = receiver.clone();
        let handle = async move |headers: HeaderMap, body: String| {
            if own.is_down.load(Ordering::Relaxed) {
                return StatusCode::SERVICE_UNAVAILABLE;
            }
            if own
                .refuses
                .lock()
                .unwrap()
                .as_ref()
                .is_some_and(|text| body.contains(text))
            {
                return StatusCode::BAD_REQUEST;
            }

            own.accepted
                .lock()
                .unwrap()
                .push((headers["webhook-id"].to_str().unwrap().to_owned(), body));
            StatusCode::NO_CONTENT
        };
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", socket.local_addr().unwrap());
        tokio::spawn(axum::serve(socket, Router::new().fallback(handle)).into_future());
        ledger.write("secret", SECRET);

        let webhook =
            format!("[[webhook]]\nname = 'w'\nurl = '{url}'\nsecret_file = 'secret'\n{settings}");
        ledger.write("alerts.toml", &webhook);
        receiver
    }

    /// Delivers what is due after a start, and returns the IDs and bodies that were accepted.
    async fn deliver(&self, monitor: &Monitor) -> Vec<(String, String)> {
        let webhook = monitor.settings().webhooks[0].clone();
        let mut sender = WebhookSender::new(monitor, webhook).unwrap();
        while sender.attempt().await {}
        sender.store_cursor().unwrap();
        std::mem::take(&mut self.accepted.lock().unwrap())
    }
}

#[test]
fn the_signature_is_that_of_the_standards_own_test_vector() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(
        folder.path().join("s"),
        format!("\u{feff}{SECRET}\r\n{}\n", super::command::secret()),
    )
    .unwrap();
    let webhook = "[[webhook]]\nname = 'w'\nurl = 'https://example.net'\nsecret_file = 's'";
    std::fs::write(folder.path().join("alerts.toml"), webhook).unwrap();

    let secrets = AlertSettings::read(folder.path())
        .unwrap()
        .webhooks
        .remove(0)
        .secrets;
    let message = Message {
        id: "msg_p5jXN8AQM9LWM0D4loKWxJek".to_owned(),
        body: r#"{"test": 2432232314}"#.to_owned(),
    };
    let signature = message.signature(&secrets, 1_614_265_330);
    assert!(
        signature.starts_with("v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE= v1,"),
        "{signature}"
    );
}

#[test]
fn invalid_settings_are_refused_without_quoting_a_secret() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("short"), "whsec_TOPSECRET000").unwrap();
    let slack = "format = 'slack'\nurl = 'https://example.net/TOPSECRET'";
    for (table, expected) in [
        (
            "url = 'https://example.net/TOPSECRET'",
            "needs a `secret_file`",
        ),
        (
            "url = 'http://example.net/TOPSECRET'",
            "must start with https://",
        ),
        ("url = 'https://example.net/TOPSECRET", "line 3"),
        ("format = 'slack'", "either `url` or `url_file`"),
        (&format!("{slack}\nsecret_file = 'short'"), "invalid secret"),
        (
            &format!("{slack}\nkinds = ['drfit']"),
            "unknown kind `drfit`",
        ),
        (&format!("{slack}\nkind = 'drift'"), "unknown field `kind`"),
        (
            &format!("{slack}\n[[webhook]]\nname = 'w'\n{slack}"),
            "two webhooks",
        ),
        (
            &format!("{slack}\n[[webhook]]\nname = '../w'\n{slack}"),
            "invalid name",
        ),
    ] {
        std::fs::write(
            folder.path().join("alerts.toml"),
            format!("[[webhook]]\nname = 'w'\n{table}"),
        )
        .unwrap();
        let error = error_text(AlertSettings::read(folder.path()));
        assert!(
            error.contains(expected) && !error.contains("TOPSECRET"),
            "{error}"
        );
    }
}

#[test]
fn an_invalid_file_stops_the_start_only_until_the_ledger_has_the_settings() {
    with_ledger(async |ledger| {
        let webhook = "[[webhook]]\nname = 'w'\nurl = 'https://example.net'\nsecret_file = 'moved'";
        ledger.write("alerts.toml", webhook);
        let folder = ledger.folder();
        let key = Key::new(b"secret");
        let replica = Replica::open(ledger.client.clone(), &key, folder, SEGMENT_ENTRIES).unwrap();
        let monitor = Monitor::open(&replica, folder, folder).unwrap();

        ledger.add(json!({"id": "a"}));
        ledger.seal();
        replica.refresh().await.unwrap();
        assert_contains(&error_text(monitor.start(&replica)), "moved");

        ledger.set("alerts", 1, &json!({"resolvers": ["kim"]}));
        ledger.seal();
        replica.refresh().await.unwrap();
        monitor.start(&replica).unwrap();
        assert_eq!(monitor.settings().resolvers, ["kim"]);
    });
}

#[test]
fn time_and_later_records_raise_and_clear_the_findings_on_cases() {
    with_ledger(async |ledger| {
        approve(&ledger);
        decide(
            &ledger,
            &json!([
                {"id": "good"}, {"id": "bad", "prediction": "maybe"},
                {"id": "reviewed", "risk": "high"}, {"id": "forgotten", "risk": "high"},
            ]),
        );
        ledger.fill_segment();

        let monitor = restart(&ledger).await;
        assert_eq!(listed(&monitor), ["violation bad open"]);

        ledger.advance(Duration::from_hours(21));
        update(&ledger, &monitor).await;
        assert_eq!(
            listed(&monitor),
            [
                "review_due forgotten open",
                "review_due reviewed open",
                "violation bad open"
            ]
        );

        ledger.add(json!({"id": "reviewed", "kind": "review", "action": "confirm"}));
        drop(monitor);
        let monitor = restart(&ledger).await;
        assert_eq!(
            listed(&monitor)[..2],
            ["review_due forgotten open", "review_due reviewed cleared"]
        );
        ledger.advance(Duration::from_hours(4));
        update(&ledger, &monitor).await;

        let expected = [
            "review_due forgotten cleared",
            "review_due reviewed cleared",
            "violation bad open",
            "violation forgotten open",
        ];
        assert_eq!(listed(&monitor), expected);

        // A change that adds no entry to any case.
        for (approvers, state) in [("somebody-else", "open"), ("risk", "cleared")] {
            ledger.write("approvers", approvers);
            update(&ledger, &monitor).await;
            assert!(listed(&monitor).contains(&format!("violation - {state}")));
        }

        ledger.replica().await.remove(Seq(64)).unwrap();
        update(&ledger, &monitor).await;
        assert!(listed(&monitor).iter().all(|line| !line.contains(" bad ")));
    });
}

#[test]
fn a_resolution_covers_only_what_its_author_saw_and_each_opening_is_sent_once() {
    with_ledger(async |ledger| {
        let receiver = Receiver::start(&ledger, "").await;
        approve(&ledger);
        let case = "anna@example.com";
        decide(
            &ledger,
            &json!([{"id": case, "prediction": "Anna is ill", "by": "bo@example.com"}]),
        );
        let monitor = restart(&ledger).await;
        let [(id, body)] = receiver.deliver(&monitor).await.try_into().unwrap();
        assert!(
            body.contains("finding.opened") && !body.contains('@') && !body.contains("Anna"),
            "{body}"
        );

        // Neither a restart nor a step sends anything, and a rebuilt directory repeats the ID.
        drop(monitor);
        assert_eq!(receiver.deliver(&restart(&ledger).await).await, []);
        std::fs::remove_dir_all(ledger.folder().join("findings")).unwrap();
        let monitor = restart(&ledger).await;
        assert_eq!(receiver.deliver(&monitor).await[0].0, id);
        close(&ledger, &violation(&monitor, case), "resolve", "officer");
        update(&ledger, &monitor).await;
        assert_eq!(listed(&monitor), [format!("violation {case} resolved")]);
        assert_eq!(receiver.deliver(&monitor).await, []);

        for messages in [1, 0] {
            decide(&ledger, &json!([{"id": case, "prediction": "other"}]));
            update(&ledger, &monitor).await;
            assert_eq!(listed(&monitor), [format!("violation {case} open")]);
            let sent = receiver.deliver(&monitor).await;
            assert_eq!(sent.len(), messages);
            assert!(
                sent.iter()
                    .all(|(other, body)| *other != id && body.contains("finding.reopened"))
            );
        }

        // A decider's step never counts, and another's only if the list has them.
        ledger.write("alerts.toml", "resolvers = ['officer', 'service']");
        for (by, state) in [
            ("service", "open"),
            ("kim", "open"),
            ("officer", "accepted"),
        ] {
            close(&ledger, &violation(&monitor, case), "accept", by);
            update(&ledger, &monitor).await;
            assert_eq!(listed(&monitor), [format!("violation {case} {state}")]);
        }
    });
}

#[test]
fn a_refused_message_waits_aside_and_closing_a_finding_does_not_silence_it() {
    with_ledger(async |ledger| {
        let receiver = Receiver::start(&ledger, "case_ids = true").await;
        approve(&ledger);
        let monitor = restart(&ledger).await;
        assert_eq!(receiver.deliver(&monitor).await, []);
        for id in ["first", "second"] {
            decide(&ledger, &json!([{"id": id, "prediction": "maybe"}]));
            update(&ledger, &monitor).await;
        }

        close(
            &ledger,
            &violation(&monitor, "second"),
            "resolve",
            "service",
        );
        update(&ledger, &monitor).await;
        *receiver.refuses.lock().unwrap() = Some("first".to_owned());

        let mut sent = receiver.deliver(&monitor).await;
        sent.extend(receiver.deliver(&monitor).await);
        assert!(
            sent.len() == 1 && sent[0].1.contains(r#""case":"second""#),
            "{sent:?}"
        );
        assert_contains(&monitor.metrics(), "webhook=\"w\"} 1\n");
        *receiver.refuses.lock().unwrap() = None;

        let sent = receiver.deliver(&monitor).await;
        assert!(sent.len() == 1 && sent[0].1.contains("first"), "{sent:?}");
        assert_eq!(monitor.webhooks()[0].1.pending, 0);
    });
}

#[test]
fn a_retry_records_no_receipt() {
    with_ledger(async |ledger| {
        let receiver = Receiver::start(&ledger, "case_ids = true\nkinds = ['violation']").await;
        *receiver.refuses.lock().unwrap() = Some("first".to_owned());
        approve(&ledger);
        let monitor = restart(&ledger).await;

        // A file's webhook has no receipts, so these first attempts need none.
        for (id, is_down) in [("first", false), ("second", true)] {
            receiver.is_down.store(is_down, Ordering::Relaxed);
            decide(&ledger, &json!([{"id": id, "prediction": "maybe"}]));
            update(&ledger, &monitor).await;
            assert_eq!(receiver.deliver(&monitor).await, []);
        }

        let webhook = json!({"name": "w", "case_ids": true, "kinds": ["violation"]});
        ledger.set("alerts", 1, &json!({"webhook": [webhook]}));
        update(&ledger, &monitor).await;
        assert!(monitor.settings().webhooks[0].is_shared);

        let end = ledger.end();
        let failures = monitor.webhooks()[0].1.failures;
        assert_eq!(receiver.deliver(&monitor).await, []);
        assert!(monitor.webhooks()[0].1.failures >= failures + 2);
        assert_eq!(ledger.end(), end);
        assert_eq!(Vec::from_iter(monitor.problems()), []);
    });
}

/// Lists the state and the summary of each finding that cases share.
fn shared(monitor: &Monitor) -> Vec<String> {
    let store = monitor.store();
    let shared = store
        .all()
        .filter(|status| status.finding.facts.shared.is_some());
    let mut lines: Vec<_> = shared
        .map(|status| {
            format!(
                "{}: {}",
                status.state().name(),
                status.finding.facts.summary
            )
        })
        .collect();
    lines.sort();
    lines
}

fn shared_facts(monitor: &Monitor, case: &str) -> Facts {
    monitor
        .store()
        .find_shared(case)
        .unwrap()
        .finding
        .facts
        .clone()
}

fn close_shared(ledger: &Ledger, facts: &Facts) {
    let case = format!("model:m/{}", facts.version.as_ref().unwrap());
    let facts = Facts {
        case: Some(case),
        ..facts.clone()
    };
    close(ledger, &facts, "resolve", "officer");
}

#[test]
fn an_unapproved_version_is_one_finding_and_a_step_covers_the_cases_before_it() {
    with_ledger(async |ledger| {
        let receiver = Receiver::start(&ledger, "case_ids = true\nkinds = ['violation']").await;
        let unapproved = |id: String| decide(&ledger, &json!([{"id": id, "model_version": "2"}]));
        let finding = |state: &str, cases: &str| {
            format!("{state}: {cases} used a model that was not approved.")
        };
        for id in 0..60 {
            unapproved(format!("c{id}"));
        }

        let monitor = restart(&ledger).await;
        assert_eq!(listed(&monitor), ["violation - open"]);
        assert!(monitor.store().has_no_approval);
        let [(id, body)] = receiver.deliver(&monitor).await.try_into().unwrap();
        for part in [r#""cases":60"#, r#""case":"c0""#, r#""kind":"violation""#] {
            assert_contains(&body, part);
        }

        drop(monitor);
        std::fs::remove_dir_all(ledger.folder().join("findings")).unwrap();
        let monitor = restart(&ledger).await;
        assert_eq!(receiver.deliver(&monitor).await[0].0, id);

        // Approving the version afterwards neither clears the finding nor opens it again.
        close_shared(&ledger, &shared_facts(&monitor, "c7"));
        ledger.add(json!({
            "id": "model:m/2", "kind": "model", "by": "risk", "event": "deployment_approved",
            "mandate": {"category": "loan"},
        }));
        update(&ledger, &monitor).await;
        assert_eq!(shared(&monitor), [finding("resolved", "60 cases")]);
        assert!(!monitor.store().has_no_approval);

        // A step cannot cover cases that are yet to come.
        let mut ahead = shared_facts(&monitor, "c7");
        ahead.basis = Cause::basis(Seq(1_000_000));
        close_shared(&ledger, &ahead);
        ledger.add(json!({"id": "model:m/2", "kind": "model", "by": "risk", "event": "retired"}));
        for (cases, messages) in [(61, 1), (62, 0)] {
            let later =
                json!([{"id": format!("c{cases}"), "model_version": "2", "category": "loan"}]);
            decide(&ledger, &later);
            update(&ledger, &monitor).await;
            assert_eq!(
                shared(&monitor),
                [finding("open", &format!("{cases} cases"))]
            );
            assert_eq!(receiver.deliver(&monitor).await.len(), messages);
        }

        // Another violation is not hidden among them.
        let worse = json!([{"id": "c3", "model_version": "2", "policy": {"outcome": "failed"}}]);
        decide(&ledger, &worse);
        update(&ledger, &monitor).await;
        // Once some cases have a category, those without one are also a gap in reports.
        let expected = ["gap - open", "violation - open", "violation c3 open"];
        assert_eq!(listed(&monitor), expected);
        assert_eq!(shared(&monitor), [finding("open", "61 cases")]);

        for id in 0..causes::MEMBERS_MAX {
            let later = json!([{"id": id.to_string(), "model_version": "2", "category": "loan"}]);
            decide(&ledger, &later);
        }
        update(&ledger, &monitor).await;
        close_shared(&ledger, &shared_facts(&monitor, "c7"));
        update(&ledger, &monitor).await;
        assert_eq!(
            shared(&monitor),
            [finding("resolved", "More than 100 cases")]
        );
    });
}

#[test]
fn a_field_that_a_program_omits_is_one_finding_and_a_missed_deadline_is_not() {
    with_ledger(async |ledger| {
        ledger.write("approvers", "risk");
        let outcome = json!({"kind": "outcome", "within_hours": 1});
        for (version, requires) in [
            (1, json!({"fields": ["confidence"]})),
            (2, json!({"records": [outcome]})),
        ] {
            ledger.add(json!({
                "id": format!("model:m/{version}"), "kind": "model", "by": "risk",
                "event": "deployment_approved", "mandate": {"requires": requires},
            }));
        }
        ledger.advance(Duration::from_mins(1));
        let cases = json!([{"id": "a"}, {"id": "b"}, {"id": "late", "model_version": "2"}]);
        decide(&ledger, &cases);
        ledger.advance(Duration::from_hours(3));

        let monitor = restart(&ledger).await;
        assert_eq!(
            listed(&monitor),
            ["violation - open", "violation late open"]
        );
        assert_eq!(shared(&monitor), ["open: 2 cases lack required data."]);

        let facts = shared_facts(&monitor, "a");
        let refusal = error_text(monitor.store().require_may_close("service", &facts));
        assert_contains(&refusal, "made a decision");
        close_shared(&ledger, &facts);
        update(&ledger, &monitor).await;
        assert_contains(&shared(&monitor).concat(), "resolved");
    });
}

/// Returns every cause of strays, raised or not, with the subject of its steps as its case.
async fn stray_causes(ledger: &Ledger) -> Vec<Facts> {
    let snapshot = ledger.replica().await.snapshot().unwrap();
    let causes = Strays::find(&snapshot).unwrap().causes.into_iter();
    causes.map(|(facts, _)| facts).collect()
}

fn gaps(monitor: &Monitor) -> Vec<String> {
    let mut lines = listed(monitor);
    lines.retain(|line| line.starts_with("gap"));
    lines
}

#[test]
fn no_writer_closes_a_finding_on_strays_and_closing_one_makes_room_for_the_next() {
    with_ledger(async |ledger| {
        approve(&ledger);
        decide(&ledger, &json!([{"id": "good"}]));
        for kind in ["mortgage", "lease", "overdraft", "pension"] {
            let stray = json!([{"id": kind, "kind": kind, "by": "shipper"}]);
            decide(&ledger, &stray);
        }
        let monitor = restart(&ledger).await;
        let oldest = stray_causes(&ledger).await.remove(0);

        for writer in ["shipper", "service"] {
            let refusal = error_text(monitor.store().require_may_close(writer, &oldest));
            assert_contains(&refusal, "has recorded decisions");
            close(&ledger, &oldest, "resolve", writer);
        }
        update(&ledger, &monitor).await;
        assert_eq!(gaps(&monitor), ["gap - open"; 3]);

        close(&ledger, &oldest, "resolve", "officer");
        update(&ledger, &monitor).await;
        let expected = ["gap - open", "gap - open", "gap - open", "gap - resolved"];
        assert_eq!(gaps(&monitor), expected);
    });
}

#[test]
fn strays_of_an_unapproved_history_are_not_raised_but_can_be_closed() {
    with_ledger(async |ledger| {
        let history = json!([
            {"id": "a", "occurred": "2024-01-01"},
            {"id": "b", "occurred": "2024-02-01", "model": "M"},
        ]);
        decide(&ledger, &history);
        let monitor = restart(&ledger).await;
        assert_eq!(gaps(&monitor), [""; 0]);

        // One cause is the delay, and one the spelling.
        for facts in stray_causes(&ledger).await {
            assert!(monitor.store().find(&facts.id).unwrap().is_open());
            close(&ledger, &facts, "resolve", "officer");
        }
        update(&ledger, &monitor).await;
        assert_eq!(gaps(&monitor), ["gap - resolved"; 2]);
    });
}

#[test]
fn a_backdated_withdrawal_opens_a_resolved_cause_again() {
    with_ledger(async |ledger| {
        approve(&ledger);
        decide(&ledger, &json!([{"id": "before"}]));
        ledger.advance(Duration::from_mins(1));
        let retired = json!({"id": "model:m/1", "kind": "model", "by": "risk", "event": "retired"});
        ledger.add(retired.clone());
        decide(&ledger, &json!([{"id": "after"}]));
        let monitor = restart(&ledger).await;
        close_shared(&ledger, &shared_facts(&monitor, "after"));
        update(&ledger, &monitor).await;
        assert_contains(&shared(&monitor).concat(), "resolved: A case used");

        ledger.add_all(&retired, &json!([{"occurred": "2025-05-14T10:00:30Z"}]));
        update(&ledger, &monitor).await;
        assert_contains(&shared(&monitor).concat(), "open: 2 cases used");
    });
}

#[test]
fn the_stored_findings_of_a_release_merge_and_keep_their_steps_and_links() {
    with_ledger(async |ledger| {
        decide(&ledger, &json!([{"id": "a"}, {"id": "b"}, {"id": "c"}]));
        drop(restart(&ledger).await);

        // The release has one finding for each case, and has seen every entry.
        let path = ledger.folder().join("findings/board.json");
        let stored: Value = serde_json::from_slice(&std::fs::read(&path).unwrap()).unwrap();
        let id = |seq: u64| Facts::id_of(Kind::Violation, &[&seq.to_string()]);
        let mut released = json!({"findings": {}, "last_number": 3, "marks": stored["marks"]});
        for (case, seq) in [("a", 3), ("b", 4), ("c", 5)] {
            released["findings"][format!("violation {case}")] = json!({
                "facts": {"kind": "violation", "id": id(seq), "summary": "", "details": [], "case": case, "basis": ""},
                "found": 1, "position": seq, "announcement": {"number": seq - 2, "basis": "", "is_first": true},
            });
        }
        std::fs::write(&path, released.to_string()).unwrap();
        ledger.add(json!({
            "id": "c", "kind": "finding_step", "finding": id(5), "finding_kind": "violation",
            "step": "assign", "assignee": "kim",
        }));

        let monitor = restart(&ledger).await;
        assert_eq!(listed(&monitor), ["violation - open", "violation c open"]);
        let store = monitor.store();
        assert_eq!(store.find(&id(5)).unwrap().lifecycle.owner, Some("kim"));
        let successor = store.find_successor(&id(3)).unwrap();
        assert_eq!(store.cases_of(&successor.finding.facts.id), ["b", "a"]);
    });
}

#[test]
fn a_flood_is_bounded_and_is_one_message_for_slack() {
    with_ledger(async |ledger| {
        let receiver = Receiver::start(&ledger, "format = 'slack'").await;
        for id in 0..cases::OPEN_MAX + 30 {
            let failed = json!({"outcome": "failed"});
            ledger.add(json!({"id": id.to_string(), "model": "`<!channel>&", "policy": failed}));
        }

        let monitor = restart(&ledger).await;
        assert_eq!(listed(&monitor).len(), cases::OPEN_MAX + 1);
        let [(_, body)] = receiver.deliver(&monitor).await.try_into().unwrap();
        let body: Value = serde_json::from_str(&body).unwrap();
        let text = body["text"].as_str().unwrap();
        assert_contains(text, "model `'&lt;!channel&gt;&amp;`): A case ");
        assert_contains(text, "\nAnd 31 more. <");
    });
}

#[test]
fn months_that_are_too_small_are_judged_together_and_chance_raises_no_finding() {
    with_ledger(async |ledger| {
        approve(&ledger);
        let analysis = "[[analysis]]\nname = 'a'\npositive = ['yes']\nattribute = 'band'";
        ledger.write("fairness.toml", analysis);
        for id in 0..504 {
            if id % 252 == 251 {
                ledger.advance(Duration::from_hours(24 * 31));
            }
            // A sixth of one band is selected, and a ninth of the other.
            let (band, step) = [("a", 6), ("b", 9)][id % 2];
            let prediction = if id / 2 % step == 0 { "yes" } else { "no" };
            let decision = json!({"id": id.to_string(), "prediction": prediction, "band": band});
            decide(&ledger, &json!([decision]));
        }

        let monitor = restart(&ledger).await;
        assert_eq!(listed(&monitor), ["drift - open"]);

        let snapshot = ledger.replica().await.snapshot().unwrap();
        let selection = Selection {
            until: "2025-06-30".to_owned(),
            ..Selection::default()
        };
        let all = collect_measurements(&snapshot, ledger.folder(), &selection).unwrap();
        let [drift, fairness @ ..] = &all[..] else {
            panic!("nothing was measured");
        };
        assert_contains(
            &drift.text,
            "From 2025-05 to 2025-06, `prediction` moved away",
        );
        assert!(monitor.store().find(&drift.finding).is_some());
        assert_eq!(fairness.len(), 3);
        for measurement in fairness {
            assert_contains(&measurement.text, "is inconclusive (selection ratio 0.6");
            assert_eq!(measurement.passed, None);
        }
    });
}

#[test]
fn drift_unfairness_gaps_and_failures_become_findings() {
    with_ledger(async |ledger| {
        approve(&ledger);
        let mut groups = "decision,sex\n".to_owned();
        for id in 0..500 {
            let prediction = if id % 4 == 0 { "no" } else { "yes" };
            writeln!(groups, "{id},{}", ["female", "male"][id % 2]).unwrap();
            decide(
                &ledger,
                &json!([{"id": id.to_string(), "prediction": prediction}]),
            );
        }

        std::fs::create_dir(ledger.folder().join("groups")).unwrap();
        ledger.write("groups/all.csv", &groups);
        let analysis =
            "[[analysis]]\nname = 'a'\npositive = ['yes']\nattribute = 'sex'\ngroups = 'all.csv'";
        ledger.write("fairness.toml", analysis);
        let call = |number: u64| json!({"id": "c", "kind": "outcome", "source": "annas-laptop", "source_seq": number});
        ledger.add(call(1));
        ledger.add(call(3));
        ledger.advance(Duration::from_hours(1));
        for kind in [Kind::CheckFailed, Kind::RetentionFailed] {
            record_failure::<()>(ledger.folder(), kind, Err(anyhow::anyhow!("it broke")))
                .unwrap_err();
        }

        let monitor = restart(&ledger).await;
        let expected = [
            "check_failed - open",
            "drift 2025-05 open",
            "fairness 2025-05 open",
            "gap - open",
            "retention_failed - open",
        ];
        assert_eq!(listed(&monitor), expected);

        let summaries: String = monitor
            .store()
            .all()
            .map(|status| status.finding.facts.summary.clone())
            .collect();
        assert_contains(
            &summaries,
            "failed the four-fifths rule (selection ratio 0.50, 95% interval 0.43 to 0.56)",
        );
        assert!(
            !summaries.contains("laptop") && !summaries.contains("male"),
            "{summaries}"
        );

        let snapshot = ledger.replica().await.snapshot().unwrap();
        for (since, failed) in [("2025-05-31", 2), ("2025-06-01", 1)] {
            let selection = Selection {
                since: since.to_owned(),
                ..Selection::default()
            };
            let all = collect_measurements(&snapshot, ledger.folder(), &selection)
                .unwrap()
                .into_iter()
                .filter(|measurement| {
                    measurement.kind == Kind::Fairness && measurement.passed == Some(false)
                });
            assert_eq!(all.count(), failed);
        }

        // The record arrives late, and the console's own check fails.
        ledger.add(call(2));
        update(&ledger, &monitor).await;
        monitor.raise_failures(Some("a segment is corrupt"));
        monitor.raise_failures(None);
        let all = listed(&monitor);
        assert_eq!(
            [&all[0], &all[1], &all[4]],
            [
                "check_failed - open",
                "check_failed - open",
                "gap - cleared"
            ]
        );
    });
}

#[test]
fn the_findings_forget_expired_cases() {
    with_ledger(async |ledger| {
        ledger.allow_expiry(&json!({"rule": [{"name": "r", "days": 0, "category": "trial"}]}));
        approve(&ledger);
        ledger.set("approvers", 1, &json!({"actors": ["risk"]}));
        let records = json!([
            {"id": "gone-1", "category": "trial", "prediction": "maybe"},
            {"id": "gone-2", "category": "trial", "model": "other"},
            {"id": "gone-3", "category": "trial", "model": "third"},
            {"id": "kept", "model": "other"},
        ]);
        decide(&ledger, &records);

        let monitor = restart(&ledger).await;
        let stored = || serde_json::to_string(&*monitor.store()).unwrap();
        for id in ["gone-1", "gone-2", "gone-3"] {
            assert!(stored().contains(id), "{id}");
        }

        ledger.expire(&ledger.replica().await).await;
        update(&ledger, &monitor).await;
        assert!(!stored().contains("gone-"), "{}", stored());
        assert!(stored().contains("kept"));
    });
}

#[test]
fn a_review_under_an_id_that_names_nothing_is_a_finding_until_its_decision_arrives() {
    with_ledger(async |ledger| {
        ledger.add(json!({"id": "loan17", "kind": "review", "by": "anna", "action": "stop"}));
        assert_eq!(listed(&restart(&ledger).await), ["gap loan17 open"]);

        ledger.add(json!({"id": "loan17", "model": "m", "model_version": "1"}));
        let findings = listed(&restart(&ledger).await);
        assert!(
            !findings.iter().any(|finding| finding == "gap loan17 open"),
            "{findings:?}"
        );
    });
}
