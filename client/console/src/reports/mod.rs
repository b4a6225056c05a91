//! Self-contained HTML reports on a case, a person or a period, with embedded evidence.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use askama::Template;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_client::{Client, Story};
use candor_ledger::entry::Subject;
use candor_ledger::escape::escaped;
use clap::Args;
use datafusion::arrow::array::{AsArray as _, RecordBatch};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use futures::{StreamExt as _, TryStreamExt as _};

mod law;
pub(crate) mod table;
pub(crate) mod verdict;

use crate::replica::Snapshot;
use crate::reports::table::{COUNTED_MAX, Table};
use crate::reports::verdict::{Verdict, governed};
use crate::sql::saved::{self, SavedQuery};
use crate::sql::{Engine, Scope, Tables};
use law::Law;

/// Selects the cases that a report covers.
pub(crate) const CASES: SavedQuery = SavedQuery {
    name: "report",
    sql: include_str!("cases.sql"),
};

/// The maximum number of cases shown in detail. Each embeds about 50 KB of evidence.
const DETAILED_MAX: usize = 50;

/// The number of cases fetched concurrently.
const CONCURRENT_FETCHES: usize = 8;

/// Lists the cases, newest first. Those with a decision record come before the others.
const CASE_IDS_SQL: &str = "SELECT decision FROM entries WHERE decision IS NOT NULL AND kind IS NOT NULL GROUP BY decision \
     ORDER BY MAX(CASE WHEN kind = 'decision' THEN 1 ELSE 0 END) DESC, MAX(seq) DESC";

const DECISIONS_SQL: &str = "SELECT time, decision, model, model_version, prediction, policy FROM decisions ORDER BY seq DESC";

/// The scope and options of a report.
#[derive(Args)]
pub(crate) struct ReportArgs {
    /// Report on one case, by its decision ID.
    #[arg(long, value_name = "ID")]
    case: Option<String>,
    /// Report on all cases of a person, by the name that was recorded.
    #[arg(long)]
    person: Option<String>,
    /// Include only cases with a record on or after this day.
    #[arg(long, value_name = "DATE")]
    since: Option<String>,
    /// Include only cases with a record on or before this day.
    #[arg(long, value_name = "DATE")]
    until: Option<String>,
    /// Include contents such as prompts and review reasons. The access is recorded in the ledger.
    #[arg(long)]
    contents: bool,
    /// Add the requirements in this TOML file to the built-in ones (repeatable). See
    /// `client/console/laws` for examples.
    #[arg(long, value_name = "FILE")]
    law: Vec<PathBuf>,
    /// Also write each case's evidence to this directory, for `candor-audit verify`.
    #[arg(long, value_name = "DIR")]
    evidence: Option<PathBuf>,
}

#[derive(Template)]
#[template(path = "report.html")]
struct ReportPage {
    title: String,
    style: String,
    origin: String,
    as_of: String,
    /// The number of cases, up to the counting limit.
    count: String,
    /// A notice that only some cases are shown in detail.
    notice: Option<String>,
    governed: Verdict,
    tables: Vec<Table>,
    laws: Vec<(Law, Vec<law::DutyResult>)>,
    cases: Vec<Case>,
}

struct Case {
    name: String,
    article: String,
    file: String,
    evidence: String,
}

impl ReportArgs {
    /// Builds the arguments from the fields of a web form.
    pub(crate) fn new([case, person, since, until]: [&str; 4], contents: bool) -> Self {
        let non_empty = |text: &str| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
        Self {
            case: non_empty(case),
            person: non_empty(person),
            since: non_empty(since),
            until: non_empty(until),
            contents,
            law: Vec::new(),
            evidence: None,
        }
    }

    /// Renders the report as a standalone HTML page.
    pub(crate) async fn report(
        &self,
        client: &Client,
        engine: &Engine,
        snapshot: &Snapshot,
    ) -> anyhow::Result<String> {
        let laws = Law::all(&self.law)?;
        let scope = Scope {
            condition: format!("decision IN ({})", CASES.sql),
            params: CASES.bind(client, &self.query_params())?,
        };
        let tables = engine
            .tables(snapshot, Some(client.tenant()), Some(scope))
            .await?;
        // With `--evidence`, every case is needed.
        let max_rows = self.evidence.is_none().then_some(COUNTED_MAX);
        let ids = cases(&tables.query(CASE_IDS_SQL, Vec::new(), max_rows).await?)?;
        ensure!(
            !ids.is_empty(),
            "no records found for {}: check that the names are spelled as recorded and that \
                 the tenant key is the same",
            self.describe()
        );
        let count = ids.len();
        let read = if max_rows.is_none() {
            count
        } else {
            DETAILED_MAX
        };
        let read = futures::stream::iter(ids.into_iter().take(read).enumerate());
        let read = read.map(|(index, id)| self.case(client, id, index < DETAILED_MAX));
        let cases = read
            .buffered(CONCURRENT_FETCHES)
            .try_filter_map(async |case| Ok(case));
        let cases: Vec<_> = cases.try_collect().await?;
        let notice = (count > cases.len()).then(|| {
            let detailed = cases.len();
            format!(
                "The {detailed} most recent cases are detailed below. For the others, request a \
                 shorter period or a report per case."
            )
        });
        let mut evaluated = Vec::new();
        for law in laws {
            let duties = law.evaluate(&tables).await?;
            evaluated.push((law, duties));
        }
        let page = ReportPage {
            title: escape(&self.describe()),
            style: [include_str!("../../templates/console.css"), Story::STYLE].concat(),
            origin: client.origin().to_owned(),
            as_of: snapshot.as_of(),
            count: match count {
                1 => "1 case".to_owned(),
                COUNTED_MAX if max_rows.is_some() => "1,000 or more cases".to_owned(),
                count => format!("{count} cases"),
            },
            notice,
            governed: governed(&tables).await?,
            tables: summary_tables(&tables).await?,
            laws: evaluated,
            cases,
        };
        Ok(page.render()?)
    }

    fn query_params(&self) -> Vec<(String, String)> {
        let params = [
            ("case", &self.case),
            ("person", &self.person),
            ("since", &self.since),
            ("until", &self.until),
        ];
        let params = params.into_iter();
        params
            .filter_map(|(name, value)| Some((name.to_owned(), value.clone()?)))
            .collect()
    }

    /// Describes the report's scope.
    fn describe(&self) -> String {
        let mut scope = match (&self.case, &self.person) {
            (Some(case), _) => format!("case {case}"),
            (None, Some(person)) => format!("decisions about {person}"),
            (None, None) => "decisions".to_owned(),
        };
        if self.since.is_some() || self.until.is_some() {
            scope.push_str(" in cases with records");
        }
        for (word, day) in [(" from ", &self.since), (" through ", &self.until)] {
            if let Some(day) = day {
                scope.push_str(word);
                scope.push_str(day);
            }
        }
        scope
    }

    /// Fetches one case and writes its evidence file if requested. Returns the case only if it is
    /// shown in detail.
    async fn case(
        &self,
        client: &Client,
        id: String,
        is_detailed: bool,
    ) -> anyhow::Result<Option<Case>> {
        let subject = Subject::Decision(id.clone());
        let story = client.story(&subject, self.contents).await;
        let story = story.with_context(|| format!("case `{id}`"))?;
        let evidence = story.trail.evidence(&[])?.render();
        let sanitize = |char: char| {
            if char.is_ascii_alphanumeric() {
                char
            } else {
                '-'
            }
        };
        // Different IDs can sanitize to the same name, so the sequence number is added.
        let seq = story.trail.entries.first().map(|event| event.entry.seq.0);
        let letters: String = id.chars().take(60).map(sanitize).collect();
        let file = format!("{letters}-{}.json", seq.unwrap_or_default());
        if let Some(folder) = &self.evidence {
            let path = folder.join(&file);
            let write = || {
                std::fs::create_dir_all(folder)?;
                std::fs::write(&path, &evidence)
            };
            write().with_context(|| format!("cannot write `{}`", path.display()))?;
        }
        if !is_detailed {
            return Ok(None);
        }
        Ok(Some(Case {
            name: escape(&id),
            article: story.article()?,
            file,
            evidence: STANDARD.encode(evidence),
        }))
    }
}

fn escape(text: &str) -> String {
    escaped(text).to_string()
}

/// Builds the report's tables, omitting empty ones.
async fn summary_tables(tables: &Tables) -> anyhow::Result<Vec<Table>> {
    let mut all = vec![Table::from_saved_query(tables, &saved::find("counts")?).await?];
    let decisions = tables
        .query(DECISIONS_SQL, Vec::new(), Some(COUNTED_MAX))
        .await?;
    all.push(Table::of("Decisions, newest first", &decisions)?);
    for name in ["overrides", "waiting-for-review", "without-approval"] {
        all.push(Table::from_saved_query(tables, &saved::find(name)?).await?);
    }
    all.retain(|table| !table.rows.is_empty());
    for cell in all
        .iter_mut()
        .flat_map(|table| table.rows.iter_mut().flatten())
    {
        // A standalone file cannot link to console pages.
        cell.case = None;
    }
    Ok(all)
}

fn cases(batches: &[RecordBatch]) -> anyhow::Result<Vec<String>> {
    let mut cases = Vec::new();
    for column in batches.iter().filter_map(|batch| batch.columns().first()) {
        let ids = cast(column, &DataType::Utf8)?;
        cases.extend(ids.as_string::<i32>().iter().flatten().map(str::to_owned));
    }
    Ok(cases)
}
