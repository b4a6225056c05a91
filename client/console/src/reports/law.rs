//! What records show of what laws ask. Each law is a file: its duties, and for each a question about the records.

use std::path::Path;

use anyhow::Context as _;
use candor_ledger::text;
use serde::Deserialize;

use crate::sql::{Tables, number};

/// Those that come with the console.
const LAWS: [&str; 4] = [
    include_str!("../../laws/eu-ai-act.toml"),
    include_str!("../../laws/gdpr.toml"),
    include_str!("../../laws/pci-dss.toml"),
    include_str!("../../laws/soc-2.toml"),
];

/// A law, a standard, or rules of one's own.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Law {
    pub(crate) name: String,
    /// The text that was read for it.
    pub(crate) source: String,
    /// Of this file.
    pub(crate) version: String,
    duty: Vec<Duty>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Duty {
    at: String,
    /// From which day it applies, if that is to come.
    since: Option<String>,
    /// In plain words.
    asks: String,
    /// Gives one row: how often it is shown, `found`, and how often not, `lacking`.
    sql: String,
    /// The sentence for `found`, with `{}` for the number.
    found: String,
    lacking: Option<String>,
    /// The sentence where nothing is found.
    none: Option<String>,
}

/// A duty, and what the records show of it.
pub(crate) struct Shown {
    pub(crate) at: String,
    pub(crate) since: Option<String>,
    pub(crate) asks: String,
    pub(crate) found: String,
    pub(crate) lacking: Option<String>,
}

impl Law {
    /// Those that come with the console, and those in files.
    pub(crate) fn all(files: &[impl AsRef<Path>]) -> anyhow::Result<Vec<Self>> {
        let own = LAWS.into_iter().map(|text| Ok(toml::from_str(text)?));
        let given = files.iter().map(|file| {
            let read = || anyhow::Ok(toml::from_str(&text::read(&std::fs::read(file)?)?)?);
            read().with_context(|| format!("`{}`", file.as_ref().display()))
        });
        own.chain(given).collect()
    }

    /// Answers the question of each duty.
    pub(crate) async fn shown(&self, tables: &Tables) -> anyhow::Result<Vec<Shown>> {
        let mut shown = Vec::new();
        for duty in &self.duty {
            let one = duty.shown(tables).await;
            shown.push(one.with_context(|| format!("{}, {}", self.name, duty.at))?);
        }
        Ok(shown)
    }
}

impl Duty {
    async fn shown(&self, tables: &Tables) -> anyhow::Result<Shown> {
        let answer = tables.ask(&self.sql, Vec::new(), None).await?;
        let number = |name| anyhow::Ok(number(&answer, name)?.unwrap_or(0));
        let (found, lacking) = (number("found")?, number("lacking")?);
        let say = |sentence: &str, number: i64| sentence.replace("{}", &number.to_string());
        let none = || self.none.as_deref().unwrap_or("Not evidenced.").to_owned();
        let lacks = self.lacking.as_deref().filter(|_| lacking > 0);
        Ok(Shown {
            at: self.at.clone(),
            since: self.since.clone(),
            asks: self.asks.clone(),
            found: if found > 0 {
                say(&self.found, found)
            } else {
                none()
            },
            lacking: lacks.map(|sentence| say(sentence, lacking)),
        })
    }
}
