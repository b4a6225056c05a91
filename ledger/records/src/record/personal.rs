//! Recognises personal data by a field's name or value.
//!
//! This is a safety net for fields that a caller names explicitly. A false match costs little: the
//! field is stored as erasable content.

use serde_json::Value;

use crate::record::fields::{PEOPLE, snake_case};
use crate::value::number::is_digits;

/// Words that make any name personal.
const WORDS: [&str; 54] = [
    "address",
    "adresse",
    "anschrift",
    "bic",
    "birth",
    "birthdate",
    "birthday",
    "birthplace",
    "bsn",
    "citizenship",
    "cpf",
    "diagnosis",
    "disability",
    "dob",
    "email",
    "emails",
    "ethnic",
    "ethnicity",
    "firstname",
    "forename",
    "fullname",
    "geburtsdatum",
    "gender",
    "geschlecht",
    "iban",
    "ip",
    "lastname",
    "latitude",
    "longitude",
    "mail",
    "marital",
    "mobile",
    "nachname",
    "nationality",
    "nino",
    "passport",
    "phone",
    "plz",
    "postal",
    "postcode",
    "pregnant",
    "prénom",
    "race",
    "religion",
    "sex",
    "sexual",
    "ssn",
    "street",
    "surname",
    "telefon",
    "telephone",
    "username",
    "vorname",
    "zipcode",
];

/// Names that are personal only by themselves: `cache_age` and `tool_name` are not.
const NAMES: [&str; 9] = [
    "age",
    "age_band",
    "age_group",
    "born",
    "name",
    "nom",
    "tel",
    "zip",
    "zip_code",
];

/// Words that are personal only before one of [`IDENTIFIERS`].
const QUALIFIERS: [&str; 15] = [
    "account",
    "card",
    "client",
    "display",
    "family",
    "first",
    "full",
    "given",
    "insurance",
    "last",
    "maiden",
    "middle",
    "national",
    "security",
    "tax",
];

const IDENTIFIERS: [&str; 7] = ["age", "id", "name", "no", "nr", "num", "number"];

/// Whether a field's name, such as `dateOfBirth`, denotes personal data.
pub(crate) fn is_personal_name(name: &str) -> bool {
    let name = snake_case(name);
    let words: Vec<&str> = name
        .split('_')
        .map(|word| word.trim_end_matches(|char: char| char.is_ascii_digit()))
        .collect();

    let is_identifier = |pair: &[&str]| match pair {
        [first, second] => {
            (PEOPLE.contains(first) || QUALIFIERS.contains(first)) && IDENTIFIERS.contains(second)
        }
        _ => false,
    };

    NAMES.contains(&name.as_str())
        || PEOPLE.contains(&name.as_str())
        || words.iter().any(|word| WORDS.contains(word))
        || words.windows(2).any(is_identifier)
}

/// Whether a text contains an e-mail address, an IBAN, a US social security number or an
/// international phone number.
pub fn is_personal_text(text: &str) -> bool {
    is_phone(text)
        || is_iban(&compact(text))
        || words(text).any(|word| is_email(word) || is_ssn(word) || is_iban(word))
}

/// Like [`is_personal_text`], for a decision ID, which may have a prefix or a counter.
///
/// A false match refuses a record here, and one in 97 IDs such as `LN2026000001234` has an IBAN's
/// checksum. So an IBAN must also have its country's format.
pub fn is_personal_id(id: &str) -> bool {
    let is_account = |part: &str| {
        (15..=34).contains(&part.len()) && part.to_ascii_uppercase().parse::<iban::Iban>().is_ok()
    };
    let is_personal_word = |word: &str| {
        let ssn = word.trim_start_matches(|char: char| "ssnSSN-_".contains(char));
        is_phone(word) || is_email(word) || is_email_with_suffix(word) || is_ssn(ssn)
    };

    is_phone(id)
        || is_account(&compact(id))
        || id
            .split(|char: char| !char.is_alphanumeric())
            .any(is_account)
        || words(id).any(is_personal_word)
}

fn compact(text: &str) -> String {
    text.replace([' ', '-', '(', ')'], "")
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|char: char| char.is_whitespace() || ",;:<>()=/".contains(char))
}

fn is_phone(text: &str) -> bool {
    text.starts_with('+') && {
        let digits = compact(text).replace('+', "");
        is_digits(&digits) && (8..=15).contains(&digits.len())
    }
}

/// Matches `ann@example.org-17`. Only the usual domains count, because `model@v1.beta-3` is alike.
fn is_email_with_suffix(word: &str) -> bool {
    let Some((_, rest)) = word.split_once('@') else {
        return false;
    };

    let is_name = |label: &str| label.ends_with(char::is_alphabetic);
    let is_top_level = |label: &str| {
        let label = label.split(['-', '_', '#', '|']).next().unwrap_or_default();
        let is_country = label.len() == 2 && label.chars().all(char::is_alphabetic);
        is_country || ["com", "edu", "gov", "net", "org"].contains(&label)
    };
    let mut pairs = rest.split('.').zip(rest.split('.').skip(1));
    pairs.any(|(name, next)| is_name(name) && is_top_level(next))
}

/// Whether a value of a field that no schema describes is personal. This also matches card numbers
/// and IP addresses, which an id or a version can resemble.
pub(crate) fn is_personal_value(value: &Value) -> bool {
    match value {
        Value::String(text) => {
            is_personal_text(text) || is_card(text) || text.parse::<std::net::IpAddr>().is_ok()
        }
        Value::Number(number) => is_card(&number.to_string()),
        Value::Array(items) => items.iter().any(is_personal_value),
        Value::Object(members) => members.iter().any(|(name, value)| {
            is_personal_name(name) || is_personal_text(name) || is_personal_value(value)
        }),
        Value::Null | Value::Bool(_) => false,
    }
}

fn is_email(word: &str) -> bool {
    let domain = word.split_once('@').filter(|(user, _)| !user.is_empty());
    let top_level = domain.and_then(|(_, domain)| domain.trim_end_matches('.').rsplit_once('.'));
    top_level.is_some_and(|(_, top_level)| {
        top_level.len() >= 2 && top_level.chars().all(char::is_alphabetic)
    })
}

fn is_ssn(word: &str) -> bool {
    word.split('-').all(is_digits) && word.split('-').map(str::len).eq([3, 2, 4])
}

/// Checks the shape and the ISO 7064 checksum.
fn is_iban(word: &str) -> bool {
    let Some((head, account)) = word.split_at_checked(4) else {
        return false;
    };

    let is_shaped = matches!(
        head.as_bytes(),
        [b'A'..=b'Z', b'A'..=b'Z', b'0'..=b'9', b'0'..=b'9']
    ) && (11..=30).contains(&account.len());

    // A letter counts as a number from 10 to 35, and so as two decimal digits.
    let step = |remainder: u32, char: char| {
        let digit = char.to_digit(36)?;
        Some((remainder * if digit < 10 { 10 } else { 100 } + digit) % 97)
    };
    is_shaped && account.chars().chain(head.chars()).try_fold(0, step) == Some(1)
}

/// Checks the length, the issuer's first digit and the Luhn checksum.
fn is_card(text: &str) -> bool {
    let digits = text.replace([' ', '-'], "");
    // Every second digit from the right is doubled, and the digits of the product are added.
    let weigh = |(position, digit): (usize, u8)| match (u32::from(digit - b'0'), position % 2) {
        (digit, 0) => digit,
        (digit, _) => digit * 2 % 10 + digit / 5,
    };

    is_digits(&digits)
        && matches!(digits.len(), 15 | 16)
        && digits.starts_with(['3', '4', '5', '6'])
        && digits.bytes().rev().enumerate().map(weigh).sum::<u32>() % 10 == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_personal_also_with_a_prefix_or_a_counter_but_not_by_its_checksum_alone() {
        for id in [
            "ann@example.org-17",
            "ann@example.co.uk_2027",
            "whatsapp:+14155552671",
            "ssn-123-45-6789",
            "loan-DE89370400440532013000",
            "de89 3704 0044 0532 0130 00",
        ] {
            assert!(is_personal_id(id), "{id}");
        }

        let loans = (0..200).map(|number| format!("LN2026{number:09}"));
        assert!(loans.clone().any(|id| is_personal_text(&id)));
        let others = ["model@v1.beta-3", "model@v2.rc-1", "order-100-26-0001"];
        for id in loans.chain(others.map(str::to_owned)) {
            assert!(!is_personal_id(&id), "{id}");
        }
    }
}
