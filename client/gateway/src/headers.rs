//! The request headers in which a caller describes a call.

use axum::http::{HeaderMap, HeaderValue};
use candor_records::record::names;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

/// Each of these headers names one person.
const PERSON_HEADER: &str = "x-candor-person";

/// Each of these names several, separated by commas.
const PERSONS_HEADER: &str = "x-candor-persons";

/// Returns the persons whom a request's headers name, or else its end user.
pub(crate) fn parse_persons(headers: &HeaderMap, user: Option<&str>) -> Vec<String> {
    let values = |name| headers.get_all(name).iter().map(HeaderValue::as_bytes);
    let list_items = values(PERSONS_HEADER)
        .flat_map(|list| list.split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii);
    let mut persons: Vec<_> = values(PERSON_HEADER)
        .chain(list_items)
        .filter_map(decode)
        .collect();
    persons.retain(|person| !names::normalise(person).is_empty());

    if persons.is_empty() {
        persons.extend(user.map(str::to_owned));
    }
    persons
}

/// Returns the decision that a request names. An ID is ASCII, so it is encoded as in an import.
pub(crate) fn parse_decision(headers: &HeaderMap) -> Option<String> {
    let value = headers.get("x-candor-decision")?;
    Some(names::name(&decode(value.as_bytes()).unwrap_or_default()))
}

/// Makes the headers name exactly these persons.
pub(crate) fn set_persons(headers: &mut HeaderMap, persons: &[String]) {
    headers.remove(PERSONS_HEADER);
    headers.remove(PERSON_HEADER);
    for person in persons {
        let encoded = format!("UTF-8''{}", utf8_percent_encode(person, NON_ALPHANUMERIC));
        let value = HeaderValue::try_from(encoded).expect("invariant: the value is plain ASCII");
        headers.append(PERSON_HEADER, value);
    }
}

pub(crate) fn header_text(headers: &HeaderMap, name: &str) -> Option<String> {
    decode(headers.get(name)?.as_bytes())
}

/// Decodes a header that may hold any text. HTTP clients send UTF-8 or Latin-1, and those that can
/// send only ASCII use the form `UTF-8''J%C3%B6rg` of RFC 8187.
fn decode(bytes: &[u8]) -> Option<String> {
    let text = match std::str::from_utf8(bytes) {
        Ok(text) => match text.split_once("''") {
            Some((charset, encoded)) if charset.eq_ignore_ascii_case("utf-8") => {
                percent_decode_str(encoded).decode_utf8_lossy().into_owned()
            }
            _ => text.to_owned(),
        },
        // In Latin-1, each byte is the code point of its character.
        Err(_) => bytes.iter().copied().map(char::from).collect(),
    };
    Some(text).filter(|text| !text.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_name_several_persons_and_the_end_user_is_only_the_default() {
        let mut headers = HeaderMap::new();
        assert_eq!(parse_persons(&headers, Some("7")), ["7"]);
        for (name, value) in [
            (PERSON_HEADER, "Doe, Jo"),
            (PERSON_HEADER, "007"),
            (PERSONS_HEADER, "Ann, UTF-8''J%C3%B6rg,"),
        ] {
            headers.append(name, HeaderValue::from_static(value));
        }

        let persons = parse_persons(&headers, Some("7"));
        assert_eq!(persons, ["Doe, Jo", "007", "Ann", "J\u{f6}rg"]);
        set_persons(&mut headers, &persons);
        assert_eq!(parse_persons(&headers, None), persons);
    }
}
