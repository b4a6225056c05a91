//! Reports whose cases are in a file beside the page.

use candor_ledger::ids::Seq;
use serde_json::json;

use super::periods::{Ledger, loans};
use crate::case_file::{CasePart, CaseTally};

#[test]
fn a_case_file_gives_the_figures_of_one_page_and_no_case_can_go_missing_or_count_twice() {
    let mut ledger = Ledger::new();
    let good = ledger.decide("good", &json!({}));
    let bad = ledger.decide("bad", &json!({"prediction": "declined"}));
    let review = ledger.add(
        "desk",
        "decision:good",
        "review",
        &json!({"action": "override", "reviewer": "kim"}),
    );
    ledger.finish();

    // A sender who hides entries can also make the page agree with the rest.
    let send = |hidden_by_part: &[&[Seq]], hidden_on_page: &[Seq]| {
        let mut page = ledger.report(&loans(), hidden_on_page);
        let mut tally = CaseTally::new(&page);
        for hidden in hidden_by_part {
            let bundle = ledger.report(&loans(), hidden);
            let part = CasePart {
                spans: bundle.spans,
                completeness: bundle.completeness,
            };
            drop(tally.add(serde_json::to_vec(&part).unwrap()));
        }
        page.figures = Some(tally.figures().clone());
        (page, tally)
    };
    let first_code = |(page, tally)| {
        ledger
            .verify_with(&page, Some(&tally))
            .report
            .findings
            .first()
            .map(|finding| finding.code)
    };
    let honest: &[&[Seq]] = &[&[bad], &[good, review]];

    assert_eq!(first_code(send(honest, &[])), None);
    assert_eq!(first_code(send(&[&[bad]], &[bad])), Some("entry-hidden"));
    assert_eq!(
        first_code(send(&[&[bad], &[bad]], &[bad])),
        Some("counts-wrong")
    );
    assert_eq!(
        first_code(send(&[&[bad, review], &[good, review]], &[])),
        Some("entry-hidden")
    );
    assert_eq!(first_code(send(honest, &[bad])), Some("counts-wrong"));

    let (mut page, tally) = send(honest, &[]);
    let front = |html: String| {
        html.split("How to check this file")
            .next()
            .unwrap()
            .to_owned()
    };
    assert_eq!(
        front(page.render().unwrap()),
        front(ledger.report(&loans(), &[]).render().unwrap())
    );
    assert_eq!(
        ledger.verify(&page).report.findings[0].code,
        "case-file-missing"
    );

    page.figures.as_mut().unwrap().violations.open = 0;
    assert_eq!(first_code((page, tally)), Some("counts-wrong"));
}
