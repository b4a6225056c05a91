//! The check for reports.

use std::sync::LazyLock;

use candor_ledger::anchoring::AuditOptions;
use candor_ledger::policy::Policy;
use candor_ledger::time::Micros;
use candor_ledger::verify::Outcome;
use candor_report::{Bundle, Expected, Verification, verify};

static POLICY: LazyLock<Policy> =
    LazyLock::new(|| Policy::parse(include_str!("../../../ledger/report/reports/policy")).unwrap());

/// The seed's bundle, and the verdict on its page.
static GENUINE: LazyLock<(Bundle, Verification)> = LazyLock::new(|| {
    let bundle = Bundle::parse(include_str!("../seeds/report_bundle/period")).unwrap();
    let verified = verify_page(&bundle.render().unwrap(), &bundle, None).unwrap();
    (bundle, verified)
});

/// Checks that no text in a bundle becomes markup, and that an altered bundle is never proved with
/// another meaning, even if its page is rendered again to fit.
pub fn report_bundle(bytes: &[u8]) -> bool {
    let Ok(input) = str::from_utf8(bytes) else {
        return false;
    };
    let Ok(bundle) = Bundle::parse(input) else {
        return false;
    };

    let (original, genuine) = &*GENUINE;
    let until = genuine.as_of.map(|time| Micros(time.0 - 1));
    let rendered = bundle.render();
    if verify_page(input, &bundle, until).is_some() {
        assert_eq!(rendered.as_deref().ok(), Some(input));
    }
    let Ok(page) = rendered else {
        return false;
    };

    assert_eq!(page.matches("<script").count(), 1);
    assert_eq!(Bundle::parse(&page).unwrap().render().unwrap(), page);

    if let Some(verified) = verify_page(&page, &bundle, until) {
        assert_eq!(verified.as_of, genuine.as_of);
        assert_eq!(verified.cases.len(), genuine.cases.len());
        for (case, genuine) in verified.cases.iter().zip(&genuine.cases) {
            assert_eq!((&case.id, &case.entries), (&genuine.id, &genuine.entries));
            // The list of approvers is the producer's statement, which the page shows. Its
            // choice of a layout changes the page's answer, but not that of the current rules.
            assert!(case.rating == genuine.rating || bundle.approvers != original.approvers);
        }
    }
    true
}

/// Verifies a page for an auditor who requested the seed's scope. `None` unless it is proved.
fn verify_page(page: &str, bundle: &Bundle, until: Option<Micros>) -> Option<Verification> {
    let mut expected = Expected::default();
    expected
        .add_subject("period:2001-01-01..2001-12-31")
        .unwrap();
    expected.index.tenant = Some("acme".to_owned());
    expected.index.until = until;

    let verified = verify(page, bundle, &POLICY, &expected, &AuditOptions::default()).ok()?;
    (verified.report.outcome == Outcome::Proved).then_some(verified)
}
