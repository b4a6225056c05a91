//! Verifies stored reports, and forgeries that are rendered again so that their text fits their data.
//!
//! `tests/reports` has reports that the console made from synthetic records, and their policy.

use std::fs;
use std::process::Command;

use candor_ledger::export::hidden_line;
use candor_ledger::tree::leaf_hash;
use candor_report::Bundle;
use serde_json::{Value, json};

const DIRECTORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/reports");

fn stored(name: &str) -> String {
    fs::read_to_string(format!("{DIRECTORY}/{name}.html")).unwrap()
}

fn data(name: &str) -> Value {
    serde_json::to_value(Bundle::parse(&stored(name)).unwrap()).unwrap()
}

/// Returns the exit status, and the codes of the findings.
fn audit(page: &str, options: &[&str]) -> (i32, Vec<String>) {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, page).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_candor-audit"))
        .args(["verify", "--output=json", "--trust"])
        .arg(format!("{DIRECTORY}/policy"))
        .arg(file.path())
        .args(options)
        .output()
        .unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    let findings = report["findings"].as_array().unwrap().iter();
    let codes = findings.map(|finding| finding["code"].as_str().unwrap().to_owned());
    (output.status.code().unwrap(), codes.collect())
}

fn forge(name: &str, change: impl FnOnce(&mut Value)) -> String {
    let mut data = data(name);
    change(&mut data);
    let bundle: Bundle = serde_json::from_value(data).unwrap();
    bundle.render().unwrap()
}

/// Replaces the entries that have a word by their true hashes, so that every path still holds.
fn hide(data: &mut Value, word: &str) {
    let spans = data["spans"].as_array_mut().unwrap().iter_mut();
    let lines = spans.flat_map(|span| span["lines"].as_array_mut().unwrap());
    let mut hidden = 0;
    for line in lines.filter(|line| line.as_str().unwrap().contains(word)) {
        *line = hidden_line(leaf_hash(line.as_str().unwrap().as_bytes())).into();
        hidden += 1;
    }
    assert!(hidden > 0, "no entry has `{word}`");
}

/// Reports that were sent out must stay verifiable. If this fails, see `ledger/report/src/tests.rs`.
#[test]
fn reports_of_this_layout_still_verify() {
    for name in ["period", "person"] {
        assert_eq!(audit(&stored(name), &[]), (0, vec![]), "{name}");
    }
    let newer = forge("period", |data| data["layout"] = json!(1_000));
    let codes = ["layout-unknown", "not-complete", "not-issued"].map(str::to_owned);
    assert_eq!(audit(&newer, &[]), (3, codes.to_vec()));
}

#[test]
fn a_forged_report_is_refused_although_its_text_fits_its_data() {
    type Forgery = (&'static str, i32, &'static str, fn(&mut Value));
    let forgeries: [Forgery; 14] = [
        ("period", 1, "entry-hidden", |data| {
            hide(data, "decision:loan-2");
        }),
        // Without its date, nothing shows that this case is outside the period.
        ("period", 1, "entry-hidden", |data| {
            hide(data, "decision:loan-4");
        }),
        ("period", 1, "entry-hidden", |data| {
            hide(data, "second-approval");
        }),
        ("period", 1, "index-gap", |data| {
            hide(data, "decision:loan-2");
            data["completeness"]["index"]["before"] = data["last"].clone();
        }),
        ("period", 1, "index-gap", |data| {
            data["completeness"]["index"]["runs"] = json!([]);
        }),
        ("period", 4, "not-complete", |data| {
            hide(data, "decision:loan-2");
            data["completeness"] = json!({ "missing": "no_index" });
        }),
        ("period", 1, "entry-hidden", |data| {
            data["withheld"]["cases"] = json!(["loan-2"]);
        }),
        ("period", 1, "entry-unrelated", |data| {
            data["scope"]["person"] = json!("ann");
        }),
        ("person", 1, "entry-hidden", |data| {
            hide(data, "decision:loan-3");
        }),
        ("person", 4, "entries-missing", |data| {
            hide(data, "first-approval");
        }),
        ("period", 1, "entry-unrelated", |data| {
            data["scope"]["case"] = json!("loan-1");
            data["completeness"] = json!({ "missing": "no_index" });
        }),
        // An earlier end would drop the newest cases.
        ("period", 1, "index-gap", |data| {
            data["last"] = data["spans"][0]["from"].clone();
        }),
        ("person", 1, "index-not-enclosed", |data| {
            data["scope"]["pseudonym"] = json!(format!("hmac-sha3-256:{}", "0".repeat(64)));
        }),
        ("person", 1, "index-not-enclosed", |data| {
            data["scope"]["pseudonym"] = Value::Null;
        }),
    ];
    for (at, (name, status, code, change)) in forgeries.into_iter().enumerate() {
        let (found, codes) = audit(&forge(name, change), &[]);
        let is_refused = found != 0 && codes.iter().any(|found| found == code);
        assert!(
            is_refused && found == status,
            "forgery {at}: {found} {codes:?}"
        );
    }
}

#[test]
fn a_genuine_report_on_something_else_is_refused() {
    let year = "--subject=period:2001-01-01..2001-12-31";
    let shorter = |data: &mut Value| data["scope"]["until"] = json!("2001-03-31");
    let period = stored("period");
    let person = stored("person");
    assert_eq!(audit(&period, &[year, "--approver=service-a"]).0, 0);
    for (page, option, code) in [
        (
            &forge("period", |data| {
                data["scope"]["since"] = json!("2001-02-01");
            }),
            year,
            "other-scope",
        ),
        (&period, "--decision=loan-1", "other-scope"),
        (&period, "--tenant=other", "other-tenant"),
        (&period, "--approver=model-risk", "other-approver"),
        (&period, "--until=2200-01-01", "range-not-covered"),
        (&person, "--require=complete", "not-complete"),
        (&person, "--person=bob", "other-scope"),
        (&person, "--person=ann", "keyed-pseudonym-unknown"),
        (&forge("person", shorter), "--person=ann", "other-scope"),
    ] {
        assert_eq!(
            audit(page, &[option]),
            (4, vec![code.to_owned()]),
            "{option}"
        );
    }
}
