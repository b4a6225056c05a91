//! The report as JSON for the page. All text from the files is escaped, so that invisible and
//! right-to-left characters cannot disguise it.

use candor_report::Ending;
use candor_report::contents::ShownText;
use candor_report::summary::reworded;
use candor_verify::canonical::{Object, Value};
use candor_verify::escape::escaped;
use candor_verify::policy::Policy;
use candor_verify::time::Micros;
use candor_verify::verify::{Finding, Judgement, NoteReport, Outcome, Tests};

use crate::verdict::Verified;

/// Longer lists would stall the page, and nobody reads them there.
const ENTRIES_MAX: usize = 500;

pub(crate) fn to_json(result: &Result<Verified, String>, now: Micros) -> Value {
    match result {
        Ok(verified) => report(verified, now),
        Err(problem) => object([
            ("outcome", Outcome::CouldNotCheck.as_str().into()),
            ("problem", text(problem)),
        ]),
    }
}

fn report(verified: &Verified, now: Micros) -> Value {
    let report = &verified.report;
    let claims = report
        .claims
        .iter()
        .map(|claim| judgement(&claim.statement, &claim.judgement));
    let statements = verified
        .statements
        .iter()
        .map(|(statement, verdict)| judgement(statement, verdict));

    let (id, not_proved) = verified.bundle.clone().unwrap_or_default();
    let entries = verified
        .entries
        .iter()
        .take(ENTRIES_MAX)
        .map(|(seq, line)| object([("seq", number(seq)), ("line", text(line))]));
    let endings = verified.summary.endings().iter().take(ENTRIES_MAX);
    let texts = verified
        .summary
        .contents()
        .into_iter()
        .flat_map(|contents| &contents.texts);
    let summary = verified
        .summary
        .lines(now, "below")
        .into_iter()
        .map(|(label, line)| list([label.to_owned(), line]));

    object([
        ("summary", list(summary)),
        ("warnings", list(verified.summary.all_warnings())),
        ("endings", list(endings.map(Ending::describe))),
        ("outcome", report.outcome.as_str().into()),
        ("texts", list(texts.map(shown_text))),
        ("origin", text(&report.origin)),
        ("tenant", text(&report.tenant)),
        ("subject", text(&report.subject)),
        ("size", number(report.size)),
        ("outside", list(verified.outside.summary())),
        ("claims", list(claims.chain(statements))),
        ("id", id.into()),
        (
            "issued",
            verified
                .summary
                .contents()
                .is_some_and(|contents| contents.is_issued)
                .into(),
        ),
        ("not_proved", list(not_proved)),
        ("tests", tests(&report.tests)),
        ("checkpoints", list(report.notes.iter().map(checkpoint))),
        ("findings", list(report.findings.iter().map(finding))),
        ("caveats", list(report.caveats.clone())),
        ("keysets", keysets(&verified.policy)),
        ("entries", list(entries)),
        ("entry_count", number(verified.entries.len())),
        ("timestamps", number(verified.timestamps)),
    ])
}

fn shown_text(shown: &ShownText) -> Value {
    object([
        ("subject", text(&shown.subject)),
        ("entry", number(shown.entry)),
        ("label", text(&shown.label)),
        ("lines", list(shown.visible_lines())),
        ("base64", shown.base64.clone().unwrap_or_default().into()),
        ("proved", shown.is_proved.into()),
    ])
}

fn tests(tests: &Tests) -> Value {
    list([
        judgement(
            "nothing was changed, removed or reordered",
            &tests.tamper_evident,
        ),
        judgement(
            "the signatures are by keys that you trust",
            &tests.independently_verifiable,
        ),
        judgement("no record is missing", &tests.complete),
    ])
}

fn checkpoint(note: &NoteReport) -> Value {
    let size = note.size.map(|size| format!(" of {size} entries"));
    let sealed = note
        .sealed
        .map(|time| format!(", dated {time} by the operator"));
    let size = size.unwrap_or_default();
    let sealed = sealed.unwrap_or_default();
    judgement(&format!("the checkpoint{size}{sealed}"), &note.judgement)
}

/// The core has already escaped statements, reasons and findings.
fn judgement(statement: &str, judgement: &Judgement) -> Value {
    object([
        ("statement", statement.into()),
        ("verdict", judgement.verdict.in_words().into()),
        (
            "reasons",
            list(
                judgement
                    .reasons
                    .iter()
                    .filter_map(|reason| reworded(reason)),
            ),
        ),
    ])
}

fn finding(finding: &Finding) -> Value {
    object([
        ("code", finding.code.into()),
        ("text", finding.to_string().into()),
    ])
}

fn keysets(policy: &Policy) -> Value {
    list(policy.keysets().iter().map(|keys| {
        let id = hex::encode(keys.id());
        let origin = escaped(keys.origin());
        format!("sha3-256:{id} of {origin}")
    }))
}

fn object<const N: usize>(members: [(&str, Value); N]) -> Value {
    Object::from(members).into()
}

fn list(items: impl IntoIterator<Item = impl Into<Value>>) -> Value {
    Value::Array(items.into_iter().map(Into::into).collect())
}

fn text(untrusted: &str) -> Value {
    escaped(untrusted).to_string().into()
}

/// Numbers travel as text, because a file may state one that JSON cannot hold.
fn number(number: impl std::fmt::Display) -> Value {
    number.to_string().into()
}
