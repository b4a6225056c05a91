//! Checks a ledger against daily anchors: the checkpoints that `candor ops anchor` copies to a
//! directory or bucket outside the operator's control.
//!
//! ```text
//! 2026-05-14.checkpoint   a checkpoint sealed on that day, in UTC
//! 2026-05-14.NAME.tst     an RFC 3161 token over that file, by the authority NAME
//! ```

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use candor_ledger::anchoring::{TimestampError, VerifiedTimestamp};
use candor_ledger::checkpoint::Checkpoint;
use candor_ledger::escape::escaped;
use candor_ledger::internal::clock::ahead;
use candor_ledger::note::Note;
use candor_ledger::policy::TimestampAuthority;
use candor_ledger::replay::{LedgerReport, Replay};
use candor_ledger::time::Micros;
use candor_ledger::verify::{Fault, Finding, Outcome};

use self::source::AnchorFile;
use crate::read::ReadError;
use crate::saved_heads::TIMESTAMP_VERIFIER;

mod day;
mod source;

pub use day::Day;
pub use source::{CHECKPOINT_EXTENSION, TOKEN_EXTENSION};

/// How long after the end of its day an anchor may reach the bucket, or the first one may be due.
const GRACE_MS: u64 = 3_600_000;

#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Daily anchors")]
pub(crate) struct AnchorArgs {
    /// A directory or `s3://bucket/prefix` to which `candor ops anchor` writes a checkpoint each day.
    /// The ledger must be consistent with all of them, and no day may be missing.
    #[arg(long = "anchors", value_name = "DIR|BUCKET")]
    location: Option<PathBuf>,

    /// The first day that must have an anchor. Earlier anchors are still checked. Default: the day
    /// of the genesis entry.
    #[arg(long = "anchors-from", id = "anchors_from", value_name = "DATE", value_parser = Day::parse, requires = "location")]
    from: Option<Day>,

    /// The last day whose anchor is checked, for a backup or a closed ledger. Default: all are
    /// checked, and those up to yesterday are required.
    #[arg(long = "anchors-to", id = "anchors_to", value_name = "DATE", value_parser = Day::parse, requires = "location")]
    to: Option<Day>,
}

/// The contents of a directory or bucket of anchors, checked without the ledger.
#[derive(Default)]
pub struct Anchors {
    /// The checkpoints, oldest first, each after the name of its file.
    pub checkpoints: Vec<(String, Checkpoint)>,
    /// The valid tokens: the name of the file, the stamped note, and the result.
    pub timestamps: Vec<(String, Vec<u8>, VerifiedTimestamp)>,
    /// The days that have an anchor.
    pub days: BTreeSet<Day>,
    /// The files that were changed, are misdated or are missing.
    pub findings: Vec<Finding>,
    /// Caveats, such as how far the location protects its files.
    pub remarks: Vec<String>,
    place: String,
    /// The first day that must have an anchor.
    from: Option<Day>,
}

/// The anchors, and the last day that must have one.
pub(crate) struct Coverage {
    anchors: Anchors,
    to: Day,
}

impl AnchorArgs {
    /// Reads the anchors and hands them to a replay that has not begun.
    pub(crate) fn load(
        &self,
        replay: &mut Replay<'_>,
        now: Micros,
    ) -> Result<Option<Coverage>, ReadError> {
        let Some(location) = &self.location else {
            return Ok(None);
        };

        let authorities = replay.policy().timestamp_authorities();
        let mut anchors = Anchors::read(location, authorities, self.from, self.to)?;

        for (place, checkpoint) in &anchors.checkpoints {
            replay.push_anchor(place, checkpoint);
        }
        for (place, note, stamp) in anchors.timestamps.drain(..) {
            replay.push_timestamp(&place, &note, stamp);
        }
        for finding in anchors.findings.drain(..) {
            replay.report(finding);
        }
        for remark in anchors.remarks.drain(..) {
            replay.remark(remark);
        }

        let to = self.to.unwrap_or(Day::of(now).previous());
        Ok(Some(Coverage { anchors, to }))
    }
}

impl Coverage {
    /// Adds a finding for each run of days without an anchor.
    pub(crate) fn finish(&self, report: &mut LedgerReport, genesis_time: Option<Micros>) {
        report
            .findings
            .extend(self.anchors.missing_day_findings(genesis_time, self.to));
        report.outcome = Outcome::of(&report.findings);
    }
}

impl Anchors {
    /// Reads a directory or bucket, and reports the days missing between its first anchor and
    /// yesterday. The caller must still compare the checkpoints with the ledger. This blocks.
    ///
    /// # Errors
    /// Describes why the location cannot be read.
    pub fn inspect(
        location: &Path,
        authorities: &[TimestampAuthority],
        now: Micros,
    ) -> Result<Self, String> {
        let mut anchors =
            Self::read(location, authorities, None, None).map_err(|error| error.to_string())?;
        let missing = anchors.missing_day_findings(None, Day::of(now).previous());
        anchors.findings.extend(missing);

        // A replay makes this comparison itself.
        let postdated = anchors.timestamps.iter().find_map(|(place, note, stamp)| {
            let checkpoint = Checkpoint::parse(&Note::parse(note).ok()?.text).ok()?;
            let source = format!("time-stamp authority {}", stamp.authority);
            postdated_finding(place, &checkpoint, &source, stamp.time)
        });
        anchors.findings.extend(postdated);
        Ok(anchors)
    }

    /// Reads and checks the anchors up to the day `to`, or all of them. `from` is the first day
    /// that must have one.
    fn read(
        location: &Path,
        authorities: &[TimestampAuthority],
        from: Option<Day>,
        to: Option<Day>,
    ) -> Result<Self, ReadError> {
        let listing = source::read(location, |day| to.is_none_or(|to| day <= to))?;
        let mut check = AnchorCheck {
            authorities,
            anchors: Self {
                place: escaped(location.to_string_lossy().trim_end_matches('/')).to_string(),
                from,
                ..Self::default()
            },
            ignored: BTreeSet::new(),
        };
        for day in listing.files.chunk_by(|left, right| left.day == right.day) {
            check.check_day(day);
        }

        let mut anchors = check.anchors;
        if let Some(first) = anchors.days.first()
            && let Some(last) = anchors.days.last()
        {
            let place = &anchors.place;
            let count = anchors.days.len();
            anchors.remarks.push(format!(
                "daily anchors in {place}: {count}, from {first} to {last}; {}",
                listing.protection
            ));
        }
        Ok(anchors)
    }

    /// Returns a finding for each gap up to `to`. Unless `self.from` is set, the period starts with
    /// the genesis or the first anchor, whichever is earlier.
    fn missing_day_findings(&self, genesis_time: Option<Micros>, to: Day) -> Vec<Finding> {
        let genesis_day = genesis_time.map(|time| Day::of(time.plus_millis(GRACE_MS)));
        let problems = match self.days.first() {
            None => vec!["there is no anchor, so nothing was checked".to_owned()],
            Some(first) => {
                let earliest = genesis_day.unwrap_or(*first).min(*first);
                let from = self.from.unwrap_or(earliest);
                gaps(&self.days, from, to)
                    .into_iter()
                    .map(describe_gap)
                    .collect()
            }
        };

        let finding =
            |problem| Finding::new(Fault::PolicyNotMet, "anchor-missing", &self.place, problem);
        problems.into_iter().map(finding).collect()
    }
}

/// Returns a finding if an anchor is dated after the time at which `source` received it.
fn postdated_finding(
    place: &str,
    anchor: &Checkpoint,
    source: &str,
    received: Micros,
) -> Option<Finding> {
    let mut finding = ahead((anchor.size.last()?, anchor.sealed), source, received)?;
    place.clone_into(&mut finding.place);
    Some(finding)
}

/// Returns the first and last day of each run of days in `from..=to` that is not anchored.
fn gaps(anchored: &BTreeSet<Day>, from: Day, to: Day) -> Vec<(Day, Day)> {
    let mut gaps = Vec::new();
    let mut expected = from;
    let within = anchored
        .iter()
        .copied()
        .filter(|day| (from..=to).contains(day));
    // The day after the range closes a gap at its end.
    for day in within.chain([to.next()]) {
        if expected < day {
            gaps.push((expected, day.previous()));
        }
        expected = day.next();
    }
    gaps
}

fn describe_gap((first, last): (Day, Day)) -> String {
    let days = if first == last {
        first.to_string()
    } else {
        format!("the {} days from {first} to {last}", last.0 - first.0 + 1)
    };
    format!("no anchor for {days}: until the next one, the operator could rewrite new entries")
}

struct AnchorCheck<'a> {
    authorities: &'a [TimestampAuthority],
    anchors: Anchors,
    /// The reasons for which tokens were ignored; each is stated once.
    ignored: BTreeSet<String>,
}

impl AnchorCheck<'_> {
    /// Checks all versions of one day's files.
    fn check_day(&mut self, files: &[AnchorFile]) {
        let mut notes = Vec::new();
        let mut tokens = Vec::new();
        for versions in files.chunk_by(|left, right| left.name == right.name) {
            for (file, bytes) in self.distinct_versions(versions) {
                if file.is_token {
                    tokens.push((file, bytes));
                } else if self.add_checkpoint(file, bytes) {
                    notes.push(bytes);
                }
            }
        }

        for (file, token) in tokens {
            self.add_token(file, token, notes.first().copied());
        }
    }

    /// Returns the different contents that a name has had, and reports any change.
    fn distinct_versions<'f>(
        &mut self,
        versions: &'f [AnchorFile],
    ) -> Vec<(&'f AnchorFile, &'f [u8])> {
        let mut distinct: Vec<(_, &[u8])> = Vec::new();
        for file in versions {
            let at_time = match file.uploaded {
                Some(time) => format!(" at {time}"),
                None => String::new(),
            };
            let Some(bytes) = &file.bytes else {
                let problem = format!("the anchor was hidden by a delete marker{at_time}");
                self.report(Fault::Tampered, "anchor-hidden", file, problem);
                continue;
            };

            // A retried upload stores the same bytes again.
            if distinct.iter().any(|(_, earlier)| earlier == bytes) {
                continue;
            }
            if !distinct.is_empty() {
                let problem = format!("the anchor was overwritten with other bytes{at_time}");
                self.report(Fault::Tampered, "anchor-overwritten", file, problem);
            }
            distinct.push((file, bytes));
        }
        distinct
    }

    /// Adds a day's checkpoint. Returns `false` if the file is not one.
    fn add_checkpoint(&mut self, file: &AnchorFile, bytes: &[u8]) -> bool {
        let note = Note::parse(bytes).ok();
        let Some(checkpoint) = note.and_then(|note| Checkpoint::parse(&note.text).ok()) else {
            let problem = "the file is not a checkpoint".to_owned();
            self.report(Fault::NotUnderstood, "anchor-malformed", file, problem);
            return false;
        };

        let place = self.file_location(file);
        self.anchors.checkpoints.push((place, checkpoint.clone()));

        // Without these checks, missing days could be filled in later, or with an old checkpoint.
        let is_on_time = |uploaded: Micros| {
            file.day.start() <= uploaded.plus_millis(GRACE_MS)
                && uploaded < file.day.next().start().plus_millis(GRACE_MS)
        };
        let problem = if Day::of(checkpoint.sealed) != file.day {
            format!(
                "its checkpoint was sealed on another day, at {}",
                checkpoint.sealed
            )
        } else if let Some(uploaded) = file.uploaded
            && !is_on_time(uploaded)
        {
            format!("the bucket received it on another day, at {uploaded}")
        } else {
            self.anchors.days.insert(file.day);
            let place = self.file_location(file);
            if let Some(uploaded) = file.uploaded
                && let Some(finding) =
                    postdated_finding(&place, &checkpoint, "the bucket", uploaded)
            {
                self.anchors.findings.push(finding);
            }
            return true;
        };

        if self.anchors.from.is_none_or(|from| from <= file.day) {
            self.report(Fault::PolicyNotMet, "anchor-misdated", file, problem);
        }
        true
    }

    /// Verifies a token over `note`, which is the day's checkpoint if it has one.
    fn add_token(&mut self, file: &AnchorFile, token: &[u8], note: Option<&[u8]>) {
        let Some(note) = note else {
            let problem = "the checkpoint that this token stamps is missing".to_owned();
            return self.report(Fault::PolicyNotMet, "anchor-missing", file, problem);
        };

        let place = self.file_location(file);
        let verdict = TIMESTAMP_VERIFIER.map(|verify| verify(token, note, self.authorities));
        let reason = match verdict {
            Some(Ok(stamp)) => return self.anchors.timestamps.push((place, note.to_vec(), stamp)),
            Some(Err(TimestampError::Invalid(problem))) => {
                return self.report(Fault::Tampered, "timestamp-invalid", file, problem);
            }
            Some(Err(other)) => other.to_string(),
            None => "this program was built without the `timestamps` feature".to_owned(),
        };

        if self.ignored.insert(reason.clone()) {
            self.anchors
                .remarks
                .push(format!("ignored time stamps such as {place}: {reason}"));
        }
    }

    fn report(&mut self, fault: Fault, code: &'static str, file: &AnchorFile, problem: String) {
        let finding = Finding::new(fault, code, self.file_location(file), problem);
        self.anchors.findings.push(finding);
    }

    fn file_location(&self, file: &AnchorFile) -> String {
        format!("{}/{}", self.anchors.place, escaped(&file.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_run_of_missing_days_is_found() {
        let anchored = BTreeSet::from([1, 4, 5, 8, 20].map(Day));
        let found = |from, to| {
            let gaps = gaps(&anchored, Day(from), Day(to)).into_iter();
            gaps.map(|(first, last)| (first.0, last.0))
                .collect::<Vec<_>>()
        };
        assert_eq!(found(0, 9), [(0, 0), (2, 3), (6, 7), (9, 9)]);
        assert_eq!(found(3, 8), [(3, 3), (6, 7)]);
        assert_eq!(found(4, 5), []);
        assert_eq!(found(30, 29), []);
    }
}
