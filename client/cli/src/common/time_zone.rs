//! The user's time zone.

use candor_ledger::time::Micros;
use candor_records::value::zone::Zone;

/// Parses the value of a flag, which may be `local`.
pub(crate) fn parse(text: &str) -> Result<Zone, String> {
    if text != "local" {
        return Zone::parse(text);
    }
    local().ok_or_else(|| {
        "the local time zone is unknown: pass a name such as Europe/Berlin".to_owned()
    })
}

/// Returns the zone of `$TZ`, or else the system's.
pub(crate) fn local() -> Option<Zone> {
    match std::env::var("TZ") {
        Ok(value) if value != ":/etc/localtime" => Zone::from_variable(&value),
        _ => Zone::named(&iana_time_zone::get_timezone().ok()?),
    }
}

/// Formats a time in RFC 3339, to the second.
pub(crate) fn format_time(time: Micros, zone: &Zone) -> String {
    zone.rfc3339(Micros(time.0 - time.0 % 1_000_000))
}
