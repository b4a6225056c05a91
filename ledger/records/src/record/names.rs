//! One spelling for each name. Writing, searching, erasing and proving all go through this module,
//! from what a person types to the name in the ledger. Readers compare the stored names, and show
//! them through [`display`].

use std::borrow::Cow;

use candor_ledger::canonical::Object;
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Model, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::internal::name_problem;
use icu_normalizer::ComposingNormalizerBorrowed;
use serde_json::{Map, Value};

use crate::record::fields::{self, FieldType};
use crate::value::json;

/// Fields that name who or what is accountable. They are permanent even as e-mail addresses.
pub(crate) const ACCOUNTABLE: [&str; 10] = [
    "actor",
    "approved_by",
    "approver",
    "gateway_caller",
    "model",
    "model_version",
    "reader",
    "reviewer",
    "second_reviewer",
    "tool",
];

/// The tags in front of a digest's hex digits, longest first.
const TAGS: [&str; 4] = [
    "fingerprint:sha3-256:",
    "hmac-sha3-256:",
    "sha3-256:",
    "sha256:",
];

/// Returns a text without outer white space, in NFC, and in lower case if it is a tagged digest.
pub fn normalise(typed: &str) -> String {
    // Spreadsheets and web pages leave zero-width characters around what is copied from them.
    let is_blank = |char: char| char.is_whitespace() || matches!(char, '\u{200b}' | '\u{feff}');
    let text = typed.trim_matches(is_blank);

    let lower = text.to_ascii_lowercase();
    let digits = TAGS.iter().find_map(|tag| lower.strip_prefix(tag));
    if digits.is_some_and(|digits| !digits.contains(':') && TaggedDigest::parse(digits).is_ok()) {
        return lower;
    }
    nfc(text)
}

/// Returns a digest or fingerprint, tagged or not, as the ledger stores it.
pub fn digest(typed: &str) -> String {
    normalise(typed).to_ascii_lowercase()
}

/// Returns the id of a decision or trace, or a model's name or version, as the ledger stores it.
pub fn name(typed: &str) -> String {
    encode_name(&normalise(typed))
}

/// Encodes a name for the ledger, which allows only printable ASCII without spaces. Any other name
/// is percent-encoded: `my model` becomes `my%20model`.
pub fn encode_name(name: &str) -> String {
    candor_ledger::internal::expiry::encode_name(name)
}

/// Checks that the ledger can store a name or a reason, and that it reads back as typed.
///
/// # Errors
/// The message continues a sentence that begins with the name.
pub fn check(typed: &str) -> Result<(), String> {
    if !is_printable(&normalise(typed)) {
        return Err("contains a line break or an invisible character".to_owned());
    }

    let stored = name(typed);
    match name_problem(&stored) {
        None => Ok(()),
        Some(problem) if stored.len() > typed.len() => Err(format!(
            "{problem}: a space, and each byte outside ASCII, counts as three"
        )),
        Some(problem) => Err(problem),
    }
}

/// Returns a stored name as it was typed: `my%20model` becomes `my model`. [`name`] turns the result
/// back into `stored`, so two names never look alike.
pub fn display(stored: &str) -> Cow<'_, str> {
    // The escapes in a URL are its own.
    if !stored.contains('%') || stored.contains("://") {
        return stored.into();
    }

    match percent_decode(stored) {
        Some(typed) if is_printable(&typed) && name(&typed) == stored => typed.into(),
        _ => stored.into(),
    }
}

/// Returns a subject with a model's name and version as they were typed.
pub fn display_subject(subject: &Subject) -> String {
    let Subject::Model(model) = subject else {
        return subject.to_string();
    };

    let typed = Model {
        name: display(&model.name).into_owned(),
        version: display(&model.version).into_owned(),
    };
    Subject::Model(typed).to_string()
}

/// Returns a record's permanent fields, with the names as they were typed.
pub fn display_fields(kind: &str, stored: &Object) -> Map<String, Value> {
    let mut fields = json::from_canonical(stored);
    for (field, value) in &mut fields {
        // Other systems issue ids and paths, and look them up with the escapes that they have.
        let is_opaque = field.ends_with("_id") || field == "operation";
        if is_opaque || !(is_encoded(kind, field) || field == "requested_tools") {
            continue;
        }

        let names = match value {
            Value::Array(items) => items.as_mut_slice(),
            single => std::slice::from_mut(single),
        };
        for name in names {
            if let Value::String(text) = name {
                *text = display(text).into_owned();
            }
        }
    }
    fields
}

/// Whether a field's text is stored through [`encode_name`].
pub(crate) fn is_encoded(kind: &str, field: &str) -> bool {
    ACCOUNTABLE.contains(&field) || fields::type_of(kind, field) == Some(&FieldType::Name)
}

/// Returns the names to search for: [`name`], and the spelling as it was typed, which earlier
/// releases stored.
pub fn spellings(typed: &str) -> Vec<String> {
    distinct([name(typed), encode_name(typed)])
}

/// The persons' IDs in which letter case does not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Folding {
    /// None, which only describes what 0.6.0 and earlier may have stored.
    Nothing,
    /// E-mail addresses. Generated IDs may differ in nothing but their case.
    Addresses,
    /// All, in a tenant that has `fold_case`.
    Everything,
}

impl Folding {
    /// Returns what writers do under the tenant's setting.
    pub fn of(fold_case: bool) -> Self {
        if fold_case {
            Self::Everything
        } else {
            Self::Addresses
        }
    }
}

/// Returns the text from which a person's pseudonym is computed.
pub fn person(typed: &str, folding: Folding) -> String {
    let text = normalise(typed);
    match folding {
        Folding::Everything => fold(&text),
        Folding::Addresses if is_address(&text) => fold(&text),
        _ => text,
    }
}

/// Returns the texts to search for: [`person`] as writers compute it or did, and the spelling as it
/// was typed, which earlier releases hashed.
pub fn person_spellings(typed: &str, ever_folded: bool) -> Vec<String> {
    let folded = person(typed, Folding::of(ever_folded));
    distinct([folded, normalise(typed), typed.to_owned()])
}

/// Returns the spellings that may be the same person's, or a stranger's: `anna`, `ANNA` and `Anna`.
pub fn other_spellings(typed: &str) -> Vec<String> {
    let text = normalise(typed);
    let lower = text.to_lowercase();
    let mut letters = lower.chars();
    let initial = letters.next().into_iter().flat_map(char::to_uppercase);
    let capitalised: String = initial.chain(letters).collect();

    let mut spellings = distinct([nfc(&lower), nfc(&text.to_uppercase()), nfc(&capitalised)]);
    spellings.retain(|spelling| normalise(spelling) != text);
    spellings
}

/// Whether an ID has one `@`, with something before it and a dot after it, and no white space.
pub(crate) fn is_address(id: &str) -> bool {
    id.split_once('@').is_some_and(|(mailbox, domain)| {
        !mailbox.is_empty()
            && domain.contains('.')
            && !domain.contains('@')
            && !id.contains(char::is_whitespace)
    })
}

/// Unlike `percent_encoding`, it refuses a stray `%`. Signed reports show such a name as stored.
fn percent_decode(text: &str) -> Option<String> {
    let mut parts = text.split('%');
    let mut bytes = parts.next()?.as_bytes().to_vec();
    for part in parts {
        let (digits, rest) = part.split_at_checked(2)?;
        bytes.push(u8::from_str_radix(digits, 16).ok()?);
        bytes.extend(rest.bytes());
    }
    String::from_utf8(bytes).ok()
}

/// Whether a text has no character that could break a line or disguise its neighbours.
fn is_printable(text: &str) -> bool {
    let unusual = text.replace(|char: char| char.is_ascii_graphic(), "x");
    escaped(&unusual).to_string() == unusual
}

/// Going through upper case makes `ß` equal to `SS`, and the two forms of sigma equal.
fn fold(text: &str) -> String {
    let upper = text.to_lowercase().to_uppercase();
    let lower: String = upper.chars().flat_map(char::to_lowercase).collect();
    nfc(&lower)
}

fn nfc(text: &str) -> String {
    let normaliser = ComposingNormalizerBorrowed::new_nfc();
    normaliser.normalize(text).into_owned()
}

fn distinct<const N: usize>(texts: [String; N]) -> Vec<String> {
    let mut unique = Vec::new();
    for text in texts {
        if !unique.contains(&text) {
            unique.push(text);
        }
    }
    unique
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_one_person_give_one_text_and_case_counts_unless_it_is_folded() {
        for (left, right) in [
            (" Zoe\u{308}@Example.com\u{a0}", "zo\u{eb}@example.com"),
            ("\u{feff}STRASSE", "stra\u{df}e"),
            ("\u{39f}\u{3a3}", "\u{3bf}\u{3c2}"),
        ] {
            let folded = person(left, Folding::Everything);
            assert_eq!(folded, person(right, Folding::Everything));
            assert_eq!(folded, person(&folded, Folding::Everything));
            assert_eq!(
                person(left, Folding::Addresses) == person(right, Folding::Addresses),
                left.contains('@')
            );
        }
        assert_eq!(
            person_spellings("Kim@a.se", false),
            ["kim@a.se", "Kim@a.se"]
        );
        assert_eq!(person_spellings("x7Kq@clients", false), ["x7Kq@clients"]);
        assert_eq!(other_spellings("kim"), ["KIM", "Kim"]);
        assert_eq!(other_spellings("17"), [""; 0]);
        assert_eq!(person_spellings("Kim ", true), ["kim", "Kim", "Kim "]);
        assert_eq!(person_spellings("Kim", false), ["Kim"]);
    }

    #[test]
    fn a_name_reads_back_as_typed_unless_that_would_disguise_it() {
        for typed in [
            "Tuned XGBoost",
            "Zoë O'Hara",
            "top 5% a/b",
            "審査",
            "5%",
            "a%41",
            "s3://a%20b",
        ] {
            assert_eq!(display(&name(typed)), typed);
            assert_eq!(check(typed), Ok(()));
        }
        for stored in ["a%0Ab", "a%E2%80%AEb", "a%20", "a%FF", "a%c3%ab"] {
            assert_eq!(display(stored), stored);
        }
        for typed in [" ", "a\nb", &"a ".repeat(60)] {
            assert!(check(typed).is_err(), "{typed}");
        }

        for typed in ["model:Tuned XGBoost/May 2026", "model:org%2Ftop 5%25/1"] {
            let subject = crate::parse_subject(typed);
            assert_eq!(subject.as_ref().map(display_subject).as_deref(), Ok(typed));
        }
        assert_eq!(
            crate::parse_subject("model:a b/1"),
            crate::parse_subject("model:a%2520b/1")
        );
    }

    #[test]
    fn only_a_digest_loses_its_case() {
        let hex = "AB".repeat(32);
        let lower = format!("sha3-256:{}", hex.to_lowercase());
        assert_eq!(name(&format!(" SHA3-256:{hex}")), lower);
        assert_eq!(name(&hex), hex);
        assert_eq!(digest(&hex), hex.to_lowercase());
        assert_eq!(spellings("My model "), ["My%20model", "My%20model%20"]);
    }
}
