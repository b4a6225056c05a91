//! How long texts are kept: the rules, what is due by them, and erasing it.

use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Context as _, bail, ensure};
use candor_client::{ChangeOptions, Client, NewRecord};
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_ledger::text;
use candor_ledger::time::Micros;
use datafusion::arrow::array::{AsArray as _, RecordBatch};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::{DataType, UInt64Type};
use futures::StreamExt as _;
use serde::Deserialize;

use crate::replica::{Checked, Copy, now};
use crate::sql::{Tables, number};

/// The rules, in the console's folder.
pub(crate) const FILE: &str = "retention.toml";

/// What is written there to begin with.
pub(crate) const EXAMPLE: &str = include_str!("example.toml");

/// Records whose texts are erased at once.
const AT_ONCE: usize = 16;

/// The case under which the ledger tells what was removed from copies.
const CASE: &str = "retention";

/// What is gone.
const ERASED: &str = "SELECT DISTINCT content FROM entries WHERE op = 'value.erase'";

const DAY_MICROS: u64 = 86_400 * 1_000_000;

/// How long laws want records to be kept.
const PRESETS: [Preset; 7] = [
    Preset::new(
        "eu-ai-act-logs",
        184,
        "EU AI Act, Articles 19(1) and 26(6): six months at least",
    ),
    Preset::new(
        "eu-ai-act-documents",
        3_653,
        "EU AI Act, Article 18: ten years, for documents, from when the system came on the market",
    ),
    Preset::new("pci-dss", 366, "PCI DSS, 10.5.1: twelve months at least"),
    Preset::new(
        "fca",
        1_827,
        "FCA Handbook, SYSC 9.1: five years, for MiFID business",
    ),
    Preset::new(
        "sec-17a-4",
        2_192,
        "SEC Rule 17a-4: six years, for some records three",
    ),
    Preset::new(
        "hipaa",
        2_192,
        "HIPAA, 45 CFR 164.316(b)(2): six years, for documentation, from when it last applied",
    ),
    Preset::new(
        "nhs",
        2_922,
        "NHS Records Management Code: eight years, for most records, from the last treatment",
    ),
];

struct Preset {
    name: &'static str,
    days: u32,
    why: &'static str,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Rules {
    #[serde(default)]
    rule: Vec<Rule>,
    /// After how many days files of the copy go.
    copy_days: Option<u32>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Rule {
    preset: Option<String>,
    name: Option<String>,
    days: Option<u32>,
    #[serde(default)]
    at_most: bool,
    #[serde(rename = "where")]
    condition: Option<String>,
}

/// A record whose texts are due.
struct Due {
    subject: Subject,
    seq: Seq,
    rule: String,
}

/// What was done about them.
#[derive(Default)]
pub(crate) struct Done {
    pub(crate) records: usize,
    pub(crate) held: usize,
    pub(crate) failed: usize,
}

impl Preset {
    const fn new(name: &'static str, days: u32, why: &'static str) -> Self {
        Self { name, days, why }
    }
}

/// The presets, a line each.
pub(crate) fn presets() -> String {
    let lines = PRESETS
        .iter()
        .map(|Preset { name, days, why }| format!("{name:20} {days:5} days  {why}"));
    lines.collect::<Vec<_>>().join("\n")
}

impl Rules {
    /// Those in the console's folder; without a file there are none, and nothing is ever due.
    pub(crate) fn read(folder: &Path) -> anyhow::Result<Self> {
        let path = folder.join(FILE);
        let read = || {
            let bytes = match std::fs::read(&path) {
                Err(problem) if problem.kind() == std::io::ErrorKind::NotFound => {
                    return Ok(Self::default());
                }
                bytes => bytes?,
            };
            let rules: Self = toml::from_str(&text::read(&bytes)?)?;
            rules
                .rule
                .iter()
                .try_for_each(|rule| rule.days().map(drop))?;
            anyhow::Ok(rules)
        };
        read().with_context(|| format!("`{}`", path.display()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rule.is_empty() && self.copy_days.is_none()
    }

    /// The records whose texts are due by a time, with the rule that won, the first to go first.
    pub(crate) async fn due(
        &self,
        tables: &Tables,
        by: Micros,
        most: Option<usize>,
    ) -> anyhow::Result<Vec<RecordBatch>> {
        let columns = "k.until, k.rule, r.decision, r.kind, r.time, h.approver AS held_by";
        self.ask(tables, columns, by, most).await
    }

    async fn ask(
        &self,
        tables: &Tables,
        columns: &str,
        by: Micros,
        most: Option<usize>,
    ) -> anyhow::Result<Vec<RecordBatch>> {
        let rules = self
            .rule
            .iter()
            .map(Rule::sql)
            .collect::<anyhow::Result<Vec<_>>>()?;
        if rules.is_empty() {
            return Ok(Vec::new());
        }
        let rules = rules.join("\nUNION ALL\n");
        // Of those that say when texts must go, the first counts; of all others and it, the last.
        let sql = format!(
            "SELECT {columns} FROM (
               SELECT *, ROW_NUMBER() OVER (PARTITION BY seq ORDER BY until DESC) AS place
               FROM (
                 SELECT *, ROW_NUMBER() OVER (
                   PARTITION BY seq, at_most ORDER BY CASE WHEN at_most THEN days ELSE -days END
                 ) AS own_place
                 FROM ({rules}) AS matched
               ) AS each_kind
               WHERE own_place = 1
             ) AS k
             JOIN entries AS r ON r.seq = k.seq
             LEFT JOIN ({ERASED}) AS e ON e.content = r.content
             LEFT JOIN (
               SELECT subject, action, approver, ROW_NUMBER() OVER (PARTITION BY subject ORDER BY seq DESC) AS place
               FROM holds
             ) AS h ON h.subject = r.subject AND h.place = 1 AND h.action = 'set'
             WHERE k.place = 1 AND e.content IS NULL AND k.until <= CAST($by AS TIMESTAMPTZ)
             ORDER BY k.until, r.seq"
        );
        let by = vec![("by".to_owned(), by.to_string())];
        tables.ask(&sql, by, most).await
    }

    /// Erases from every node what is due. Killed at any moment, it goes on where it was.
    pub(crate) async fn erase(
        &self,
        tables: &Tables,
        client: &Client,
        approver: &str,
    ) -> anyhow::Result<Done> {
        let columns = "r.subject, r.seq, k.rule";
        let due = read(&self.ask(tables, columns, now(), None).await?)?;
        let (all, tried) = (due.len(), AtomicUsize::new(0));
        if all > 0 {
            // Its reply also says how new an answer must be, so no node leaves out a hold.
            note_removal(client, approver, "texts", all.try_into()?).await?;
        }
        let erased = futures::stream::iter(due).map(async |due: Due| {
            let is_erased = due.erase(client, approver).await;
            let tried = tried.fetch_add(1, Ordering::Relaxed) + 1;
            if tried.is_multiple_of(1_000) {
                eprintln!("{tried} of {all} records");
            }
            is_erased.with_context(|| format!("the texts of entry {}", due.seq))
        });
        let mut done = Done::default();
        let mut erased = erased.buffer_unordered(AT_ONCE);
        while let Some(is_erased) = erased.next().await {
            match is_erased {
                Ok(true) => done.records += 1,
                Ok(false) => done.held += 1,
                Err(problem) => {
                    done.failed += 1;
                    eprintln!("not erased: {problem:#}");
                }
            }
        }
        Ok(done)
    }

    /// Removes the files of the copy that are too old, after the ledger has a record of it. What is still needed stays:
    /// records whose texts are not erased yet, and the life of models that decide.
    pub(crate) async fn cut(
        &self,
        copy: &Copy,
        tables: &Tables,
        approver: &str,
    ) -> anyhow::Result<Option<Seq>> {
        let Some(days) = self.copy_days else {
            return Ok(None);
        };
        let before = Micros(now().0.saturating_sub(u64::from(days) * DAY_MICROS));
        let before = vec![("before".to_owned(), before.to_string())];
        let mut end = number(&tables.ask(&needed_from(), before, None).await?, "seq")?.unwrap_or(0);
        // Where decisions stay, so does the life of their models, and what lies after it.
        loop {
            let lives = format!(
                "SELECT MIN(l.seq) AS seq FROM lifecycle AS l
                 JOIN (SELECT DISTINCT model FROM decisions WHERE seq >= {end}) AS d ON d.model = l.model"
            );
            let lives = number(&tables.ask(&lives, Vec::new(), None).await?, "seq")?;
            match lives.filter(|lives| *lives < end) {
                Some(lives) => end = lives,
                None => break,
            }
        }
        let Some(until) = copy.whole_files_before(Seq(end.try_into()?)) else {
            return Ok(None);
        };
        // What is left is held against the ledger by what was there.
        if let Checked::Differs(problem) = copy.check().await? {
            bail!(problem);
        }
        note_removal(&copy.client, approver, "copy", until.0).await?;
        copy.remove(until)?;
        Ok(Some(until))
    }
}

/// The first entry that is young, or of a case with texts that are not erased: rules look at the whole case.
fn needed_from() -> String {
    format!(
        "SELECT MIN(seq) AS seq FROM (
           SELECT COALESCE(MAX(seq) + 1, 0) AS seq FROM entries WHERE time <= CAST($before AS TIMESTAMPTZ)
           UNION ALL
           SELECT MIN(seq) FROM entries WHERE subject IN (
             SELECT r.subject FROM entries AS r LEFT JOIN ({ERASED}) AS e ON e.content = r.content
             WHERE r.op = 'record.add' AND r.content IS NOT NULL AND e.content IS NULL
           )
         ) AS needed"
    )
}

/// Writes into the ledger what is about to be removed.
async fn note_removal(
    client: &Client,
    approver: &str,
    what: &str,
    entries: u64,
) -> anyhow::Result<()> {
    let said = serde_json::json!({
        "approver": approver, "entries": entries, "occurred": now().to_string(), "what": what,
    });
    let subject = Subject::Decision(CASE.to_owned());
    let schema = candor_records::schema_of("removal");
    let record = NewRecord::new(subject, "removal", &schema, &said.to_string())?;
    client.add_record(record, ChangeOptions::default()).await?;
    Ok(())
}

impl Rule {
    fn preset(&self) -> anyhow::Result<Option<&'static Preset>> {
        let Some(name) = &self.preset else {
            return Ok(None);
        };
        let preset = PRESETS.iter().find(|preset| preset.name == name);
        let preset = preset
            .with_context(|| format!("there is no preset `{name}`; there are:\n{}", presets()))?;
        Ok(Some(preset))
    }

    /// Its name and how long it keeps texts.
    fn days(&self) -> anyhow::Result<(&str, u32)> {
        let preset = self.preset()?;
        let name = self.name.as_deref().or(preset.map(|preset| preset.name));
        let name = name.context("a rule needs a `name` or a `preset`")?;
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        ensure!(
            !name.is_empty() && name.len() <= 100 && name.bytes().all(is_plain),
            "the name of a rule has letters, digits and `-`: it stands in the ledger as the reason"
        );
        let days = self.days.or(preset.map(|preset| preset.days));
        let days = days.with_context(|| format!("the rule `{name}` needs `days`"))?;
        Ok((name, days))
    }

    /// The records of the cases that it is for.
    fn sql(&self) -> anyhow::Result<String> {
        let (name, days) = self.days()?;
        let (condition, at_most) = (self.condition.as_deref().unwrap_or("TRUE"), self.at_most);
        Ok(format!(
            "SELECT seq, time + INTERVAL '{days} days' AS until, '{name}' AS rule, {days} AS days, {at_most} AS at_most
             FROM entries
             WHERE op = 'record.add' AND content IS NOT NULL
               AND subject IN (SELECT subject FROM entries WHERE {condition}\n)"
        ))
    }
}

impl Due {
    /// Whether it was erased; what is on hold is not.
    async fn erase(&self, client: &Client, approver: &str) -> anyhow::Result<bool> {
        let trail = client.auditlog(&self.subject.to_string()).await?;
        if trail.hold().is_some() {
            return Ok(false);
        }
        let reason = format!("retention:{}", self.rule);
        for digest in trail.contents_left(self.seq) {
            let options = ChangeOptions::default();
            client
                .erase(&self.subject, digest, &reason, approver, options)
                .await?;
        }
        Ok(true)
    }
}

fn read(batches: &[RecordBatch]) -> anyhow::Result<Vec<Due>> {
    let mut due = Vec::new();
    for batch in batches {
        let [subjects, seqs, rules] = batch.columns() else {
            bail!("the answer has other columns");
        };
        let (subjects, rules) = (
            cast(subjects, &DataType::Utf8)?,
            cast(rules, &DataType::Utf8)?,
        );
        let rows = subjects
            .as_string::<i32>()
            .iter()
            .zip(seqs.as_primitive::<UInt64Type>());
        for ((subject, seq), rule) in rows.zip(rules.as_string::<i32>()) {
            if let (Some(subject), Some(seq), Some(rule)) = (subject, seq, rule) {
                due.push(Due {
                    subject: Subject::parse(subject)?,
                    seq: Seq(seq),
                    rule: rule.to_owned(),
                });
            }
        }
    }
    Ok(due)
}
