//! Maps the requirements of laws and standards to evidence in the records. Each law is a TOML file
//! with one SQL query per duty.

use std::path::Path;

use anyhow::Context as _;
use candor_ledger::text;
use candor_report::{Remark, Table, Topic};
use serde::Deserialize;

use crate::sql::{Tables, number};

/// The built-in laws, by the name that selects them.
const LAWS: [(&str, &str); 7] = [
    ("eu-ai-act", include_str!("../../laws/eu-ai-act.toml")),
    ("gdpr", include_str!("../../laws/gdpr.toml")),
    ("colorado", include_str!("../../laws/colorado.toml")),
    ("california", include_str!("../../laws/california.toml")),
    ("iso-42001", include_str!("../../laws/iso-42001.toml")),
    ("pci-dss", include_str!("../../laws/pci-dss.toml")),
    ("soc-2", include_str!("../../laws/soc-2.toml")),
];

/// The number of duties that a summary names for each answer.
const NAMED_MAX: usize = 8;

/// A law, a standard or an internal policy.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Law {
    name: String,
    /// The edition of the text that the duties are based on.
    source: String,
    /// The version of this file.
    version: String,
    duty: Vec<Duty>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Duty {
    /// The article or section that states the duty.
    #[serde(alias = "at")]
    section: String,
    /// The date from which the duty applies, if it is in the future.
    since: Option<String>,
    /// The duty in a few words, for a report's first pages.
    topic: Option<String>,
    /// A summary of the duty.
    #[serde(alias = "asks")]
    requirement: String,
    /// A query that returns one row with the counts `found` (evidence) and `lacking` (gaps).
    /// If the duty has a text for `stated`, it returns that count too.
    sql: String,
    /// The text for a nonzero `found`, with `{}` for the count.
    found: String,
    /// The text for a nonzero `stated`: the evidence that was only stated afterwards.
    stated: Option<String>,
    /// The text for a nonzero `lacking`, with `{}` for the count.
    lacking: Option<String>,
    /// The text to show if `found` and `stated` are zero.
    none: Option<String>,
    /// The part of the duty that no record can evidence.
    limit: Option<String>,
}

/// How far the records evidence a duty.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Coverage {
    Full,
    Partial,
    Absent,
}

impl Law {
    /// Lists the built-in laws: the name that selects each, and its title.
    pub(crate) fn built_in() -> anyhow::Result<Vec<(&'static str, String)>> {
        let title = |(name, text)| Ok((name, toml::from_str::<Self>(text)?.name));
        LAWS.into_iter().map(title).collect()
    }

    /// Loads a built-in law by its name, or else a file.
    pub(crate) fn load(name: &Path) -> anyhow::Result<Self> {
        if let Some((_, text)) = LAWS.iter().find(|(other, _)| name == Path::new(other)) {
            return Ok(toml::from_str(text)?);
        }

        let bytes = std::fs::read(name).with_context(|| {
            let name = name.display();
            let names = LAWS.map(|(name, _)| name).join(", ");
            format!("cannot read the law `{name}`: expected a TOML file, or one of {names}")
        })?;

        let parse = || anyhow::Ok(toml::from_str(&text::read(&bytes)?)?);
        parse().with_context(|| format!("`{}`", name.display()))
    }

    /// Runs the query of each duty. Returns the table, and its summary.
    pub(crate) async fn evaluate(&self, tables: &Tables) -> anyhow::Result<(Table, Remark)> {
        let mut table = Table::default();
        table.title.clone_from(&self.name);
        table.remark = format!(
            "This table covers logging alone. {}. Mapping version {}.",
            self.source, self.version
        );
        if tables.is_pruned() {
            table.remark += " The counts lack the entries that were pruned from the replica.";
        }

        table.columns = ["Section", "Requirement", "Evidence"]
            .map(str::to_owned)
            .into();
        let mut answers = Vec::new();
        for duty in &self.duty {
            let result = duty.evaluate(tables).await;
            let (row, coverage) =
                result.with_context(|| format!("{}, {}", self.name, duty.section))?;
            table.rows.push(row);
            answers.push((duty.topic.as_deref().unwrap_or(&duty.section), coverage));
        }
        Ok((table, self.summary(&answers)))
    }

    /// Returns a remark that lists the duties by their coverage, worst first.
    fn summary(&self, answers: &[(&str, Coverage)]) -> Remark {
        let labels = [
            (Coverage::Absent, "Not evidenced"),
            (
                Coverage::Partial,
                "Evidenced in part, or only as stated afterwards",
            ),
            (Coverage::Full, "Evidenced"),
        ];

        let lines = labels.into_iter().filter_map(|(coverage, label)| {
            let topics: Vec<_> = answers
                .iter()
                .filter(|(_, actual)| *actual == coverage)
                .map(|(topic, _)| *topic)
                .collect();
            let named = topics.chunks(NAMED_MAX).next()?.join("; ");
            Some(match topics.len().saturating_sub(NAMED_MAX) {
                0 => format!("{label}: {named}."),
                more => format!("{label}: {named}; and {more} more."),
            })
        });

        let text = lines.collect::<Vec<_>>().join("\n");
        let is_met = answers
            .iter()
            .all(|(_, coverage)| *coverage == Coverage::Full);
        Remark::new(Topic::Law, self.name.clone(), text, is_met.then_some(true))
    }
}

impl Duty {
    /// Returns the duty's row in the report.
    async fn evaluate(&self, tables: &Tables) -> anyhow::Result<(Vec<String>, Coverage)> {
        let batches = tables.query(&self.sql, Vec::new(), None).await?;
        let number = |name| anyhow::Ok(number(&batches, name)?.unwrap_or(0));
        let found = number("found")?;
        let stated = if self.stated.is_some() {
            number("stated")?
        } else {
            0
        };
        let lacking = number("lacking")?;

        let caveat = match (found > 0, stated > 0) {
            (false, false) => Some(self.none.as_deref().unwrap_or("Not evidenced.")),
            _ if lacking > 0 || tables.is_pruned() => Some("Not evidenced for all."),
            (false, true) => Some("As stated afterwards."),
            (true, true) => Some("In part as stated afterwards."),
            (true, false) => None,
        };

        let counts = [
            (found, Some(&self.found)),
            (stated, self.stated.as_ref()),
            (lacking, self.lacking.as_ref()),
        ];
        let mut evidence = Vec::from_iter(caveat.map(str::to_owned));
        for (count, text) in counts {
            if count > 0
                && let Some(text) = text
            {
                evidence.push(text.replace("{}", &count.to_string()));
            }
        }
        evidence.extend(self.limit.clone());

        let section = match &self.since {
            Some(since) => format!("{}, applicable from {since}", self.section),
            None => self.section.clone(),
        };
        let coverage = match caveat {
            None => Coverage::Full,
            Some(_) if found > 0 || stated > 0 => Coverage::Partial,
            Some(_) => Coverage::Absent,
        };
        let row = vec![section, self.requirement.clone(), evidence.join(" ")];
        Ok((row, coverage))
    }
}
