#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "test")]

use candor_ledger::anchoring::OutsideReport;
use candor_ledger::internal::NOT_AUDITED;
use candor_ledger::internal::caveat::Caveat;
use candor_ledger::time::Micros;
use candor_ledger::verify::{Fault, Finding, Outcome};

use super::layout::brief;
use super::verdict::LINES_MAX;
use super::{Age, Basis, Summary};

fn summary(findings: &[Finding], caveats: &[String]) -> Summary {
    let outside = OutsideReport::default();
    let basis = Basis::new(Outcome::of(findings), (findings, caveats), &[], &outside);
    Summary::new("Is it?".into(), "Yes".into(), Age::default(), basis)
}

fn lines(summary: &Summary) -> Vec<String> {
    let lines = summary.lines(Micros(0), "--verbose").into_iter();
    lines
        .map(|(label, text)| format!("{label}|{text}"))
        .collect()
}

#[test]
fn any_number_of_remarks_fits_and_each_is_shown_or_counted() {
    for (count, len) in [(0, 0), (1, 5_000), (2, 150), (3, 150), (7, 30), (2_000, 90)] {
        let items = |tag: &str| vec![tag.to_owned() + &"é".repeat(len); count];
        let mut proved = summary(&[], &items("@"));
        for (at, limit) in items("@").iter().enumerate() {
            proved.limit(&format!("{at}{limit}"));
        }

        let finding = |problem| Finding::new(Fault::PolicyNotMet, "code", "here", problem);
        let findings: Vec<_> = items("@").into_iter().map(finding).collect();
        for summary in [proved, summary(&findings, &items("@"))] {
            let lines = lines(&summary);
            assert!(lines.len() < LINES_MAX, "{lines:?}");
            assert!(lines.iter().all(|line| line.chars().count() < 360));
            let omitted = lines.iter().filter_map(|line| {
                let line = line.strip_suffix(" more (see --verbose)")?;
                line.rsplit(' ').next()?.parse::<usize>().ok()
            });
            let shown = lines.concat().matches('@').count();
            assert_eq!(shown + omitted.sum::<usize>(), 2 * count, "{lines:?}");
        }
    }
}

#[test]
fn an_unknown_caveat_keeps_its_words_and_an_unknown_limit_comes_first() {
    let mut summary = summary(&[], &[NOT_AUDITED.into(), "the rules changed".into()]);
    summary.limit(Caveat::LinkedEvidence.text());
    summary.limit("something new");
    assert_eq!(
        lines(&summary)[6..],
        [
            "not covered|something new; linked evidence files; flaws in the cryptography",
            "note|the rules changed"
        ]
    );
}

#[test]
fn a_failure_says_so_first_and_then_gives_its_gravest_cause() {
    let mut findings = vec![Finding::new(Fault::PolicyNotMet, "mild", "a", "unmet"); 3];
    findings.push(Finding::new(Fault::Tampered, "grave", "b", "x".repeat(999)));
    let lines = lines(&summary(&findings, &[]));
    assert_eq!(lines[0], "genuine|No: it contradicts what was signed");
    assert!(lines[3].starts_with("problem|b: xx") && lines[3].ends_with("[grave]"));
    assert!(!lines.concat().contains("Yes"), "{lines:?}");
}

#[test]
fn hashes_are_abbreviated_and_other_long_words_are_not() {
    let hex = "ab".repeat(32);
    let word = "z".repeat(64);
    let text = format!("`sha3-256:{hex}` or {}=, {word} é", "Q+/".repeat(14) + "Q");
    let expected = format!("`sha3-256:abababababab..` or Q+/Q+/Q+/Q+/.., {word} é");
    assert_eq!(brief(&text), expected);
}
