//! What a verdict says of how a case or a model ended, also if its sender has left entries out.

use std::fs;
use std::sync::LazyLock;

use candor_ledger::canonical;
use candor_ledger::entry::{Body, RecordRead, Subject};
use candor_ledger::evidence::Claim;
use candor_ledger::ids::Seq;
use candor_ledger::internal::{END_SEQ, parts_digest};
use candor_report::{Bundle, Scope, Span};
use candor_test_support::sample::{Sample, TENANT};
use serde_json::{Value, json};

use super::Fixture;

/// The records from entry 2 on.
#[rustfmt::skip]
const RECORDS: [[&str; 3]; 13] = [
    ["decision:loan", "decision", r#"{"model":"m","person":"ann","prediction":"declined"}"#],
    ["decision:loan", "review", r#"{"action":"override","prediction":"approved","reviewer":"kim"}"#],
    ["decision:loan", "outcome", r#"{"action":"paid"}"#],
    ["decision:loan", "outcome", r#"{"action":"repaid","person":"ann"}"#],
    ["decision:wrong", "decision", r#"{"model":"m","prediction":"declined","source_id":"row"}"#],
    ["decision:wrong", "import_retraction", r#"{"retracted_entries":[6]}"#],
    ["decision:stated", "decision", r#"{"human_decision":"approved","model":"m","override":true,"prediction":"declined"}"#],
    ["model:m/1", "model", r#"{"evaluations":[{"metric":"auc","passed":true}],"event":"evaluation_completed"}"#],
    ["model:m/1", "model", r#"{"event":"deployment_approved"}"#],
    ["model:m/1", "model", r#"{"evaluations":[{"metric":"bias","passed":false}],"event":"evaluation_completed"}"#],
    ["model:m/1", "model", r#"{"event":"retired"}"#],
    ["model:m/1", "model", r#"{"evaluations":[{"metric":"bias","passed":true}],"event":"evaluation_completed"}"#],
    ["model:m/1", "model", r#"{"event":"deployed"}"#],
];

static LEDGER: LazyLock<Sample> = LazyLock::new(|| {
    let mut sample = recorded_up_to(14);
    sample.seal();
    sample
});

fn recorded_up_to(last: u64) -> Sample {
    let mut sample = Sample::new("endings");
    for ([subject, kind, fields], _) in RECORDS.into_iter().zip(2..=last) {
        let fields = canonical::parse(fields.as_bytes()).unwrap();
        sample.record_of(TENANT, subject, kind, fields.as_object().unwrap().clone());
    }
    sample
}

/// Verifies evidence with these entries and one claim. Returns the verdict as JSON and as text.
fn verify(subject: &str, seqs: &[u64], claim: Claim) -> (Value, String) {
    verify_in(&LEDGER, subject, seqs, claim)
}

fn verify_in(
    ledger: &'static Sample,
    subject: &str,
    seqs: &[u64],
    claim: Claim,
) -> (Value, String) {
    let seqs: Vec<_> = seqs.iter().copied().map(Seq).collect();
    let evidence = ledger.evidence(TENANT, subject, &seqs).claim(claim);
    let fixture = Fixture::with(ledger);
    fs::write(
        fixture.path("evidence.json"),
        evidence.finish().unwrap().render(),
    )
    .unwrap();

    let text = fixture
        .run(&["verify", "evidence.json", "--trust", "policy"])
        .stdout;
    (fixture.verify(&[]), String::from_utf8(text).unwrap())
}

fn events(from_n: u64, to_n: u64) -> Claim {
    Claim::SubjectLifecycle { from_n, to_n }
}

#[test]
fn a_verdict_names_an_override_a_retraction_and_a_models_failure() {
    let expected: [(&str, &[u64], &str); 5] = [
        (
            "decision:loan",
            &[2, 3, 4],
            "declined, then overridden to approved",
        ),
        ("decision:wrong", &[6, 7], "declined, then retracted"),
        (
            "decision:stated",
            &[8],
            "declined, then overridden to approved (as the decision states)",
        ),
        (
            "model:m/1",
            &[9, 10, 11, 12],
            "retired; failed the evaluation of bias",
        ),
        (
            "model:m/1",
            &[9, 10, 11, 12, 13, 14],
            "retired, then deployed; failed the evaluation of bias, then passed it",
        ),
    ];
    for (subject, seqs, ending) in expected {
        let mut ledger = recorded_up_to(*seqs.last().unwrap());
        let end = RecordRead {
            seq: END_SEQ,
            role: "end".to_owned(),
            digest: parts_digest(&[Seq(seqs[0])].into()),
        };
        let end = ledger.push(
            TENANT,
            Subject::parse(subject).unwrap(),
            Body::RecordRead(Box::new(end)),
        );
        ledger.seal();
        let ledger = Box::leak(Box::new(ledger));

        let (json, text) = verify_in(ledger, subject, &[seqs, &[end.0]].concat(), events(1, 1));
        assert_eq!(json["endings"][0]["ending"], ending, "{text}");
        assert!(text.contains(&format!("Z: {ending}")), "{text}");
    }
}

#[test]
fn evidence_with_an_entry_cut_from_its_middle_is_not_proved() {
    let cuts: [(&str, &[u64], Claim); 4] = [
        ("decision:loan", &[2, 4], events(1, 1)),
        ("decision:loan", &[2, 4], Claim::Entry { seq: Seq(2) }),
        ("decision:loan", &[2, 5], events(4, 4)),
        ("model:m/1", &[9, 10, 14], events(1, 2)),
    ];
    for (subject, seqs, claim) in cuts {
        let (json, text) = verify(subject, seqs, claim);
        assert_eq!(json["exit_code"], 4, "{text}");
        assert_eq!(json["findings"][0]["code"], "entries-missing");
        assert_eq!(json["endings"], json!([]));
    }
}

#[test]
fn a_part_of_a_case_does_not_pass_for_all_of_it() {
    let (json, text) = verify("decision:loan", &[2], events(1, 1));
    assert_eq!(json["extract"], true, "{text}");

    let without_start = verify("decision:loan", &[3, 4], events(2, 3));
    let persons_extract = verify("decision:loan", &[2, 5], Claim::Entry { seq: Seq(2) });
    for ((json, text), missing) in [(without_start, 1), (persons_extract, 2)] {
        assert_eq!(json["endings"], json!([]), "{text}");
        assert!(
            text.contains("answer        An extract, which does not show how it ended"),
            "{text}"
        );
        assert!(
            json["warnings"]
                .to_string()
                .contains(&format!("missing before the last one shown: {missing}")),
            "{text}"
        );
    }
}

#[test]
fn the_verdict_warns_where_a_released_layout_denies_an_override() {
    let size = LEDGER.sealed();
    let note = LEDGER.notes[&size.0].clone();
    let lines = LEDGER
        .lines
        .iter()
        .map(|line| String::from_utf8(line.clone()).unwrap());
    let mut bundle = Bundle::new(TENANT, Scope::default(), size.last().unwrap(), note);
    bundle
        .spans
        .push(Span::new(Seq(0), lines.collect(), &[], &[]));
    let mut data = serde_json::to_value(bundle).unwrap();
    let fixture = Fixture::with(&LEDGER);

    for layout in 1..=3 {
        data["layout"] = json!(layout);
        let bundle: Bundle = serde_json::from_value(data.clone()).unwrap();
        let page = bundle.render().unwrap();
        fs::write(fixture.path("report.html"), &page).unwrap();

        let warnings =
            fixture.json(&["verify", "report.html", "--trust", "policy"])["warnings"].to_string();
        assert_eq!(
            warnings.contains("omits a recorded human override in 1 case"),
            layout < 3,
            "{warnings}"
        );
        assert_eq!(
            page.contains("In 2, the reviewer changed or stopped the result."),
            layout == 3
        );
    }
}

#[test]
fn an_extract_is_no_answer_for_somebody_who_asks_about_its_case() {
    let extract = LEDGER
        .evidence(TENANT, "decision:loan", &[Seq(2), Seq(5)])
        .claim(Claim::Entry { seq: Seq(2) });
    let fixture = Fixture::with(&LEDGER);
    fs::write(
        fixture.path("evidence.json"),
        extract.finish().unwrap().render(),
    )
    .unwrap();

    assert_eq!(fixture.verify(&[])["exit_code"], 0);
    let verdict = fixture.verify(&["--subject", "decision:loan"]);
    assert_eq!(verdict["exit_code"], 4);
    assert_eq!(verdict["findings"][0]["code"], "entries-missing");
}
