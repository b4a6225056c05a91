//! Who a report is from, and the time zone of its dates.

use candor_ledger::time::Micros;
use candor_records::value::zone::Zone;
use serde::{Deserialize, Serialize};

/// The name under which a ledger on one machine records. It means nothing to an outsider.
pub(crate) const DEFAULT_ACTOR: &str = "owner";

const SECOND: u64 = 1_000_000;
pub(crate) const DAY: u64 = 86_400 * SECOND;

/// The producer's statement of where a report comes from.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Issuer {
    /// The organisation's name.
    pub organisation: Option<String>,
    /// Where readers can ask.
    pub contact: Option<String>,
    /// The actor who requested the report.
    pub author: Option<String>,
    /// The time zone of the dates on the first pages. The default is UTC.
    pub zone: Option<LocalZone>,
}

/// A time zone with all of its offsets. A page must be rendered alike for good, so it cannot depend
/// on a verifier's database of zones.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LocalZone {
    pub(crate) name: String,
    /// In order: the second since 1970 from which an offset applies, and the seconds east of UTC.
    offsets: Vec<(u64, i32)>,
}

impl LocalZone {
    /// Lists a zone's offsets up to a time.
    pub fn new(name: &str, zone: &Zone, until: Micros) -> Self {
        let offset_at = |second: u64| {
            let wall = zone.wall_time(Micros(second * SECOND)).as_seconds();
            i32::try_from(i128::from(wall) - i128::from(second)).unwrap_or_default()
        };

        // No zone changes its offset twice in a day. The first day is skipped, because it has wall
        // times before 1970.
        let day = DAY / SECOND;
        let mut offsets = vec![(0, offset_at(day))];
        for start in (1..=until.0 / DAY).map(|days| days * day) {
            let before = offset_at(start);
            let mut low = start;
            let mut high = start + day;
            if offset_at(high) == before {
                continue;
            }

            while high - low > 1 {
                let middle = low.midpoint(high);
                if offset_at(middle) == before {
                    low = middle;
                } else {
                    high = middle;
                }
            }
            offsets.push((high, offset_at(high)));
        }

        Self {
            name: name.to_owned(),
            offsets,
        }
    }

    /// Returns the wall time of an instant. It is never more than a day away.
    pub(crate) fn wall_time(&self, time: Micros) -> Micros {
        let mut applicable = self.offsets.iter();
        let offset = applicable.rfind(|(from, _)| *from <= time.as_seconds());
        let seconds = offset.map_or(0, |(_, seconds)| *seconds);
        let micros = i64::from(seconds.clamp(-86_400, 86_400)) * 1_000_000;
        Micros(time.0.saturating_add_signed(micros)).min(Micros::MAX)
    }
}
