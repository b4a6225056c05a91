//! Guards the released layouts.
//!
//! The reports in `reports/` were made by version 0.1.0 from synthetic records. To keep them small,
//! their attached evidence files were emptied; that version's auditor proves them as they are.
#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "test")]

use std::fs;
use std::path::{Path, PathBuf};

use candor_ledger::outside::AuditOptions;
use candor_ledger::policy::Policy;
use candor_ledger::verify::Outcome;
use candor_records::timeline::Timeline;
use serde_json::Value;

use crate::entries::Entries;
use crate::page::{Layout, id};
use crate::{Bundle, Expected, Verification, timeline_html, verify};

const WHAT_TO_DO: &str = "\
Reports that were sent out must verify for good, so a released layout cannot change. For new \
wording, markup or judging rules:
1. Move each function that you change, as it was, into `client/report/src/page/layout1`, and call it \
there. Code that you do not change can stay shared.
2. Add a layout to `Layout::ALL` and make it `Layout::LATEST` and `LATEST_LAYOUT`, unless the latest
   is not released yet.
3. Store new reports as `client/report/reports/layout-N-*.html`. Never edit a stored one.
4. If an old report can now be judged differently, make `verify` say so in a caveat.";

/// The code that decides the bytes of layout 1, below `client/`, with the digests of [`code_of`].
/// The stored reports have nearly every sentence, but no report can have every rule.
const LAYOUT_1_SOURCES: [(&str, &str); 10] = [
    ("../ledger/verify/src/format/escape.rs", "3182c707b285"),
    ("../ledger/schemas/json/common-1.json", "2dc27fb5ba31"),
    ("../ledger/schemas/json/decision-1.json", "c12c6a7f47fb"),
    ("../ledger/schemas/json/inference-1.json", "8a9031481086"),
    ("records/src/lifecycle.rs", "d83c4249aa4b"),
    ("records/src/mandate", "d8d9d9391132"),
    ("records/src/timeline", "d31e96fbba07"),
    ("records/src/view.rs", "9dd6718b5d5d"),
    ("report/src/cases.rs", "a2a4e0242e31"),
    ("report/src/page/layout1", "b4b39e5f1986"),
];

fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(relative)
}

fn stored(layout: u32, name: &str) -> String {
    let text = fs::read_to_string(path(&format!("reports/layout-{layout}-{name}.html")));
    // A checkout may have other line endings.
    text.unwrap().replace("\r\n", "\n")
}

fn verified(page: &str) -> Verification {
    let policy = Policy::parse(&fs::read_to_string(path("reports/policy")).unwrap()).unwrap();
    let (bundle, options) = (Bundle::parse(page).unwrap(), AuditOptions::default());
    verify(page, &bundle, &policy, &Expected::default(), &options).unwrap()
}

#[test]
fn stored_reports_of_every_layout_verify() {
    for Layout { number, .. } in Layout::ALL {
        for name in ["period", "person"] {
            let report = verified(&stored(number, name)).report;
            let findings: Vec<_> = report.findings.iter().map(ToString::to_string).collect();
            assert_eq!(
                report.outcome,
                Outcome::Proved,
                "{findings:?}\n{WHAT_TO_DO}"
            );
        }
    }
}

#[test]
fn an_edited_page_does_not_verify() {
    let page = stored(1, "period");
    for (genuine, edited) in [
        ("Governed? No.", "Governed? Yes."),
        ("overrode the decision", "confirmed the decision"),
        ("the approval was withdrawn", "the approval was renewed"),
        ("</style>", ".no { display: none }</style>"),
        ("</html>", "</html><p>All is well.</p>"),
    ] {
        let report = verified(&page.replacen(genuine, edited, 1)).report;
        let codes: Vec<_> = report.findings.iter().map(|it| it.code).collect();
        assert_eq!(codes, ["text-changed"], "{edited}");
        assert_eq!(report.outcome, Outcome::Tampered);
    }
    // A layout that this verifier does not know must not excuse an edit.
    let newer = page.replacen("{\"layout\":1,", "{\"layout\":1000,", 1);
    assert_eq!(verified(&newer).report.outcome.exit_code(), 3);
}

#[test]
fn the_code_behind_layout_1_is_unchanged() {
    let changed = LAYOUT_1_SOURCES.into_iter().filter_map(|(source, pinned)| {
        let digest = id(&code_of(&path("..").join(source)));
        let digest = &digest[digest.len() - 12..];
        (digest != pinned).then(|| format!("(\"{source}\", \"{digest}\")\n"))
    });
    let changed: String = changed.collect();
    assert!(
        changed.is_empty(),
        "code that layout 1 depends on has changed:\n{changed}{WHAT_TO_DO}\nOnce layout 1 renders \
         every bundle as before, copy these digests into `LAYOUT_1_SOURCES`."
    );
}

/// Returns a file or directory without comments, imports, indentation and tests. Of a schema it
/// returns the names of the fields, because only a field outside it can be erasable.
fn code_of(path: &Path) -> String {
    if path.is_dir() {
        let files = fs::read_dir(path).unwrap().map(|file| file.unwrap().path());
        let mut files: Vec<_> = files.filter(|file| !file.ends_with("tests.rs")).collect();
        files.sort();
        return files.iter().map(|file| code_of(file)).collect();
    }
    let text = fs::read_to_string(path).unwrap();
    if let Ok(schema) = serde_json::from_str::<Value>(&text) {
        let shared = schema["$defs"].as_object().into_iter().flatten();
        let parts = shared.map(|(_, part)| part).chain([&schema]);
        let fields = parts.filter_map(|part| part["properties"].as_object());
        let mut names: Vec<_> = fields.flatten().map(|(name, _)| name.as_str()).collect();
        names.sort_unstable();
        return names.join(" ");
    }
    let lines = text.lines().take_while(|line| *line != "mod tests {");
    let is_code = |line: &&str| !line.starts_with("//") && !line.starts_with("use ");
    lines.map(str::trim).filter(is_code).collect()
}

#[test]
fn a_timeline_by_itself_has_the_markup_of_a_report_and_escapes_contents() {
    let page = stored(Layout::LATEST.number, "period");
    let entries = Entries::of(&Bundle::parse(&page).unwrap()).unwrap();
    let of_case = |subject: &str| {
        let mut timeline = Timeline::default();
        let all = entries.by_seq.values();
        timeline.entries = all.filter(|it| it.subject.to_string() == subject).collect();
        timeline
    };
    let alone = timeline_html(&of_case("decision:no-decision"));
    assert!(alone.contains("No decision is recorded."), "{alone}");
    assert!(page.contains(&alone.replace("h2>", "h3>")), "{alone}");

    let mut timeline = of_case("decision:governed");
    let prompt = ("text/plain", "<b>\u{202e}\nnext".as_bytes());
    timeline
        .contents
        .insert((timeline.entries[0].seq, "prompt"), prompt);
    let html = timeline_html(&timeline);
    assert!(
        html.contains("<dd>&lt;b&gt;\\u{202e}<br>next</dd>"),
        "{html}"
    );
}
