//! Parses the subject of a record.

use candor_ledger::entry::{Model, Subject};
use candor_ledger::escape::escaped;

use crate::record::names;

/// Parses a record's subject: a bare decision id, `decision:<id>` or `model:<name>/<version>`.
///
/// # Errors
/// Returns a message that explains why the subject is invalid.
pub fn parse_subject(text: &str) -> Result<Subject, String> {
    let text = text.trim();
    let has_prefix = |kinds: [&str; 2]| kinds.iter().any(|kind| text.starts_with(kind));
    if has_prefix(["decision:", "model:"]) {
        // The text form escapes `/`, but an id with a plain one is unambiguous.
        let unescaped = || {
            let id = text.strip_prefix("decision:")?;
            Subject::parse(&format!("decision:{}", id.replace('/', "%2F"))).ok()
        };
        return Subject::parse(text)
            .or_else(|error| unescaped().or_else(|| typed_model(text)).ok_or(error))
            .map_err(|error| error.to_string());
    }

    if text.is_empty() || text == "ledger" || has_prefix(["fingerprint:", "sha3-256:"]) {
        let expected = "expected a decision id, `decision:<id>` or `model:<name>/<version>`";
        return Err(format!("invalid subject `{}`: {expected}", escaped(text)));
    }
    let subject = Subject::Decision(text.to_owned());

    // Parse it again to reject characters that an id cannot contain.
    Subject::parse(&subject.to_string()).map_err(|error| error.to_string())
}

/// Parses a model's subject whose name or version has spaces or letters outside ASCII.
fn typed_model(text: &str) -> Option<Subject> {
    let (name, version) = text.strip_prefix("model:")?.split_once('/')?;
    if version.contains('/') {
        return None;
    }

    let stored = |part: &str| {
        let typed = part.replace("%2F", "/").replace("%25", "%");
        names::check(&typed).ok()?;
        Some(names::name(&typed))
    };
    Some(Subject::Model(Model {
        name: stored(name)?,
        version: stored(version)?,
    }))
}

const TOTALS: &str = "total totals grandtotal subtotal sum summe zwischensumme gesamt gesamtergebnis \
    gesamtsumme insgesamt totalrows totalgénéral";

/// Returns whether a cell reads like `Grand Total` or `Sum (12 rows):`. `total-17` is an ID.
pub(crate) fn is_totals_label(cell: &str) -> bool {
    let label = cell
        .split(" (")
        .next()
        .unwrap_or_default()
        .trim_end_matches(':');
    let label = label.to_lowercase().replace(' ', "");
    TOTALS.split(' ').any(|word| word == label)
}
