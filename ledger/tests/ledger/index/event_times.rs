//! The times that an event can state. They are hashed into runs, so their grammar is format.

use candor_ledger::time::Micros;

/// If people should be able to type more, give `Event::of` a frozen copy of the parser first:
/// otherwise a checker computes other runs for old entries, and calls the index false.
#[test]
fn the_grammar_of_a_stated_time_is_the_one_that_the_format_specifies() {
    let read = |text| Micros::parse_typed(text).ok().map(|time| time.to_string());
    for (text, expected) in [
        ("2026-05-14", "00:00:00.000000"),
        ("\u{a0}2026-05-14t10:00z\n", "10:00:00.000000"),
        ("2026-05-14 10:00:01.5 Z", "10:00:01.500000"),
        ("2026-05-14T10:00.Z", "10:00:00.000000"),
        ("2026-05-14T10:00:00.123456-01:30", "11:30:00.123456"),
        ("2026-05-14T10:00+0130", "08:30:00.000000"),
        ("2026-05-14T10:00+02", "08:00:00.000000"),
        ("2026-05-14T10:00+0:200", "08:00:00.000000"),
        ("2026-05-14T10:00Z02", "08:00:00.000000"),
    ] {
        assert_eq!(
            read(text),
            Some(format!("2026-05-14T{expected}Z")),
            "{text}"
        );
    }

    for text in [
        "2026-05-14T10:00:00",
        "2026-05-14T10Z",
        "2026-05-14T10:00:00.1234567Z",
        "2026-05-14T10:00:00,5Z",
        "2026-05-14T10:00:60Z",
        "2026-05-14T10:00+24",
        "2026-05-14 10:00 UTC",
        "2026-02-30",
        "2026-5-14",
        "2026/05/14",
        "20260514",
        "1778752800",
        "1970-01-01T00:00+01",
    ] {
        assert_eq!(read(text), None, "{text}");
    }
}
