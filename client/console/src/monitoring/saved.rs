//! Saved analyses of fairness, which run by themselves.
//!
//! The definitions are in the settings, or until then in `fairness.toml`. The latest rates of each
//! are a derived file. Like the page,
//! it has no group of fewer than 20 decisions, and no decision's attribute.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{anyhow, ensure};
use candor_client::Client;
use candor_ledger::digest::sha256_parts;
use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use candor_records::judge::findings::FAILED_PREFIX;
use candor_records::judge::settings::{Section, SectionValue, Settings};
use candor_runtime::now;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::task::block_in_place;

use super::Selection;
use super::fairness::{Analysis, Rates};
use crate::legacy;
use crate::replica::Snapshot;
use crate::sql::Engine;

/// The subdirectory of the console's directory with the files that assign decisions to groups.
pub(crate) const GROUPS_DIR: &str = "groups";

/// The default pause after a run that read contents, since reading adds entries to the ledger.
const PAUSE_AFTER_READS: Duration = Duration::from_hours(24);

/// After any other run, the pause is this many times as long as the run.
const PAUSE_FACTOR: u32 = 50;

const PAUSE_MIN: Duration = Duration::from_secs(20);

#[derive(Clone, Default, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedAnalysis {
    pub(crate) name: String,
    pub(crate) positive: Vec<String>,
    pub(crate) positive_truth: Option<Vec<String>>,
    pub(crate) attribute: String,
    /// A file in [`GROUPS_DIR`].
    pub(crate) groups: Option<String>,
    pub(crate) id_column: Option<String>,
    pub(crate) model: Option<String>,
    /// Limits it to the calendar months that the last days touch.
    pub(crate) days: Option<u32>,
    /// The shortest time between two runs.
    pub(crate) every: Option<String>,
}

#[derive(Default, Deserialize, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct SavedAnalyses {
    #[serde(default)]
    pub(crate) analysis: Vec<SavedAnalysis>,
}

/// The result of an analysis.
#[derive(Default, Deserialize, Serialize)]
pub(crate) struct AnalysisResult {
    /// The rates of the last run that succeeded, with their checkpoint and their first day.
    pub(crate) rates: Rates,
    pub(crate) as_of: String,
    pub(crate) since: String,
    /// The error of the last run.
    pub(crate) error: Option<String>,
    /// When the last run started, in microseconds.
    pub(crate) ran: u64,
    /// The pause after the last run, unless `every` sets one.
    default_pause: Duration,
    /// The first entry that the last run did not see.
    end: u64,
    /// The modification time that the file of groups had at the last run.
    groups_changed: Option<SystemTime>,
}

/// Checks a name that becomes part of a file's name and of metrics.
pub(crate) fn check_name(name: &str) -> anyhow::Result<()> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    ensure!(
        (1..=100).contains(&name.len()) && name.bytes().all(is_allowed),
        "invalid name `{}`: use 1 to 100 letters, digits, `-` and `_`",
        escaped(name)
    );
    Ok(())
}

impl SectionValue for SavedAnalyses {
    const SECTION: Section = Section::Fairness;

    fn check(&self) -> Result<(), String> {
        for saved in &self.analysis {
            saved.check().map_err(|error| format!("{error:#}"))?;
            let name = &saved.name;
            let namesakes = self.analysis.iter().filter(|other| other.name == *name);
            if let count @ 2.. = namesakes.count() {
                return Err(format!("{count} analyses have the name `{name}`"));
            }
        }
        Ok(())
    }
}

impl SavedAnalyses {
    pub(crate) fn read_file(folder: &Path) -> anyhow::Result<Self> {
        legacy::read(folder, legacy::FAIRNESS, |text| {
            let analyses: Self = toml::from_str(text)?;
            analyses.check().map_err(anyhow::Error::msg)?;
            Ok(analyses)
        })
    }
}

impl SavedAnalysis {
    pub(crate) fn in_force(settings: &Settings, folder: &Path) -> anyhow::Result<Vec<Self>> {
        match settings.get().map_err(anyhow::Error::msg)? {
            Some(SavedAnalyses { analysis }) => Ok(analysis),
            None => Ok(SavedAnalyses::read_file(folder)?.analysis),
        }
    }

    /// Identifies what it compares, in the records of its failed tests.
    pub(crate) fn digest(&self) -> String {
        let compared = json!([
            self.positive,
            self.attribute,
            self.groups,
            self.id_column,
            self.days
        ]);
        format!(
            "{FAILED_PREFIX}{:.20}",
            hex::encode(sha256_parts(&[compared.to_string().as_bytes()]))
        )
    }

    pub(crate) fn check(&self) -> anyhow::Result<()> {
        let name = &self.name;
        check_name(name)?;
        ensure!(
            !self.positive.is_empty(),
            "the analysis `{name}` needs `positive`"
        );
        ensure!(
            !self.attribute.is_empty(),
            "the analysis `{name}` needs an `attribute`"
        );
        ensure!(
            self.groups
                .iter()
                .all(|file| !file.contains('/') && !file.starts_with('.')),
            "`groups` of the analysis `{name}` must name a file in the directory `{GROUPS_DIR}`"
        );
        self.parse_every().map(drop)
    }

    fn parse_every(&self) -> anyhow::Result<Option<Duration>> {
        let every = self
            .every
            .as_deref()
            .map(candor_runtime::duration::parse_positive);
        every
            .transpose()
            .map_err(|error| anyhow!("invalid `every` of `{}`: {error}", self.name))
    }

    /// Returns the latest result of exactly this definition.
    pub(crate) fn stored(&self, snapshot: &Snapshot) -> Option<AnalysisResult> {
        snapshot.derived.read(&self.file_name(), self)
    }

    fn file_name(&self) -> String {
        format!("fairness-{}", self.name)
    }

    /// Returns the comparison that it defines, on other records.
    pub(crate) fn analysis(&self, selection: Selection, folder: &Path) -> Analysis {
        let groups = self.groups.as_ref();
        Analysis {
            positive: self.positive.clone(),
            positive_truth: self.positive_truth.clone().unwrap_or_default(),
            attribute: Some(self.attribute.clone()),
            groups: groups.map(|name| folder.join(GROUPS_DIR).join(name)),
            id_column: self.id_column.clone(),
            selection,
            progress: Arc::default(),
        }
    }

    /// Runs the analysis if it is due, and returns its latest result.
    pub(crate) async fn update(
        &self,
        engine: &Engine,
        snapshot: &Snapshot,
        client: &Client,
        folder: &Path,
    ) -> anyhow::Result<AnalysisResult> {
        let selection = Selection {
            model: self.model.clone().unwrap_or_default(),
            since: self.first_day(snapshot),
            until: String::new(),
        };
        let analysis = self.analysis(selection, folder);
        let changed = analysis
            .groups
            .as_ref()
            .and_then(|path| path.metadata().ok()?.modified().ok());
        let mut stored = match self.stored(snapshot) {
            Some(stored)
                if stored.groups_changed == changed && !self.is_due(&stored, snapshot)? =>
            {
                return Ok(stored);
            }
            stored => stored.unwrap_or_default(),
        };

        // If the result cannot be stored, or the console stops, the reads must not repeat at once.
        let may_read_contents = self.groups.is_none();
        stored.ran = now().0;
        stored.groups_changed = changed;
        stored.default_pause = if may_read_contents {
            PAUSE_AFTER_READS
        } else {
            PAUSE_MIN
        };
        if may_read_contents {
            stored.error = Some("the last run has not finished".to_owned());
            self.store(snapshot, &stored)?;
        }

        let started = Instant::now();
        let tables = engine.tables(snapshot, Some(client.tenant()), None).await?;
        match analysis.run_or_none(&tables, client).await {
            Ok(rates) => {
                stored.rates = rates;
                stored.as_of = snapshot.as_of();
                stored.error = None;
                stored.since = analysis.selection.since;
            }
            Err(error) => stored.error = Some(format!("{error:#}")),
        }

        if analysis.progress.read.load(Ordering::Relaxed) == 0 {
            stored.default_pause = (started.elapsed() * PAUSE_FACTOR).max(PAUSE_MIN);
        }
        stored.end = snapshot.tail.seqs.end;
        self.store(snapshot, &stored)?;
        Ok(stored)
    }

    fn store(&self, snapshot: &Snapshot, stored: &AnalysisResult) -> anyhow::Result<()> {
        snapshot.derived.write(&self.file_name(), self, stored);

        // Writing a derived file reports no error, so read it back.
        let is_stored = self
            .stored(snapshot)
            .is_some_and(|on_disk| on_disk.ran == stored.ran);
        ensure!(
            is_stored,
            "its result cannot be stored in the directory `derived`"
        );
        Ok(())
    }

    /// Returns whether the pause is over, and another run could have a different result.
    fn is_due(&self, stored: &AnalysisResult, snapshot: &Snapshot) -> anyhow::Result<bool> {
        let pause = self.parse_every()?.unwrap_or(stored.default_pause);
        if Duration::from_micros(now().0.abs_diff(stored.ran)) < pause {
            return Ok(false);
        }
        if stored.error.is_some() || stored.since != self.first_day(snapshot) {
            return Ok(true);
        }
        block_in_place(|| has_new_records(snapshot, stored.end))
    }

    /// Returns the first day of the month in which the period starts. It is empty for all time. A
    /// month that the period only cuts would change its verdict from day to day.
    fn first_day(&self, snapshot: &Snapshot) -> String {
        let Some(days) = self.days else {
            return String::new();
        };

        let micros = u64::from(days).saturating_mul(crate::retention::DAY_MICROS);
        let start = Micros(snapshot.checkpoint.sealed().0.saturating_sub(micros));
        let month: String = start.to_string().chars().take("YYYY-MM".len()).collect();
        format!("{month}-01")
    }
}

/// Returns whether a record from the entry `first` on can change any rate.
fn has_new_records(snapshot: &Snapshot, first: u64) -> anyhow::Result<bool> {
    const KINDS: [&str; 4] = [
        "decision",
        "outcome",
        "review",
        candor_records::record::retraction::KIND,
    ];
    for part in snapshot
        .parts()
        .filter(|part| part.seqs.end > first && part.outline.may_have_kind(&KINDS))
    {
        let rows = part.read(&["kind"])?;
        let kinds = rows.texts("kind");
        let mut new = rows
            .seqs()
            .iter()
            .enumerate()
            .filter(|(_, seq)| **seq >= first);
        if new.any(|(row, _)| kinds.get(row).is_some_and(|kind| KINDS.contains(&kind))) {
            return Ok(true);
        }
    }
    Ok(false)
}
