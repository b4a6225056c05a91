//! Parses the subject of a record.

use candor_ledger::entry::Subject;
use candor_ledger::escape::escaped;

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
            .or_else(|error| unescaped().ok_or(error))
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
