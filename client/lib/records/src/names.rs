//! One spelling for each name. Writing, searching, erasing and proving all go through this module,
//! from what a person types to the name in the ledger.

use candor_ledger::digest::TaggedDigest;
use icu_normalizer::ComposingNormalizerBorrowed;

use crate::privacy::encode_name;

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

/// Returns the names to search for: [`name`], and the spelling as it was typed, which earlier
/// releases stored.
pub fn spellings(typed: &str) -> Vec<String> {
    distinct([name(typed), encode_name(typed)])
}

/// Returns the text from which a person's pseudonym is computed. `fold_case` is the tenant's
/// setting.
pub fn person(typed: &str, fold_case: bool) -> String {
    let text = normalise(typed);
    if fold_case { fold(&text) } else { text }
}

/// Returns the texts to search for: [`person`] under each setting that the tenant has had, and the
/// spelling as it was typed, which earlier releases hashed.
pub fn person_spellings(typed: &str, ever_folded: bool) -> Vec<String> {
    let folded = person(typed, ever_folded);
    let exact = person(typed, false);
    distinct([folded, exact, typed.to_owned()])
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
            assert_eq!(person(left, true), person(right, true));
            assert_ne!(person(left, false), person(right, false));
            assert_eq!(person(&person(left, true), true), person(left, true));
        }
        assert_eq!(person_spellings("Kim ", true), ["kim", "Kim", "Kim "]);
        assert_eq!(person_spellings("Kim", false), ["Kim"]);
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
