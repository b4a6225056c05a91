//! A report about a case, a person or a period: one file that explains itself, and brings its evidence.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use askama::Template;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_client::{Client, Story};
use candor_ledger::entry::Subject;
use candor_ledger::shown::shown;
use clap::Args;
use datafusion::arrow::array::{AsArray as _, RecordBatch};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use futures::{StreamExt as _, TryStreamExt as _};

mod law;
pub(crate) mod table;
pub(crate) mod verdict;

use crate::replica::Seen;
use crate::reports::table::{COUNTED_MAX, Table};
use crate::reports::verdict::{Verdict, governed};
use crate::sql::saved::{self, Search};
use crate::sql::{Engine, Part, Tables};
use law::Law;

/// Which cases a report is about.
pub(crate) const CASES: Search = Search {
    name: "report",
    sql: include_str!("cases.sql"),
};

/// Cases that are told one by one, each with its evidence of some 50 KB.
const TOLD_MAX: usize = 50;

/// Cases that are read from the nodes at once.
const AT_ONCE: usize = 8;

/// Those that something was decided in come first.
const NEWEST: &str = "SELECT decision FROM entries WHERE decision IS NOT NULL AND kind IS NOT NULL GROUP BY decision \
     ORDER BY MAX(CASE WHEN kind = 'decision' THEN 1 ELSE 0 END) DESC, MAX(seq) DESC";

const DECIDED: &str = "SELECT time, decision, model, model_version, prediction, policy FROM decisions ORDER BY seq DESC";

/// What a report is to be about.
#[derive(Args)]
pub(crate) struct Question {
    /// One case, by its id.
    #[arg(long, value_name = "ID")]
    case: Option<String>,
    /// All cases of a person, by the name that was recorded.
    #[arg(long)]
    person: Option<String>,
    /// Cases of which something was recorded from this day on.
    #[arg(long, value_name = "DAY")]
    since: Option<String>,
    /// And up to this day.
    #[arg(long, value_name = "DAY")]
    until: Option<String>,
    /// Put texts such as prompts and reasons into it. That they were read is recorded.
    #[arg(long)]
    contents: bool,
    /// A file like those in `client/console/laws`, beside them; repeatable.
    #[arg(long, value_name = "FILE")]
    law: Vec<PathBuf>,
    /// Also write the evidence of each case into this folder, as a file for `candor-audit verify`.
    #[arg(long, value_name = "FOLDER")]
    evidence: Option<PathBuf>,
}

#[derive(Template)]
#[template(path = "report.html")]
struct Page {
    title: String,
    style: String,
    origin: String,
    as_of: String,
    /// How many cases there are, as far as they were counted.
    count: String,
    /// How many of them are told one by one, if not all.
    told: Option<String>,
    governed: Verdict,
    tables: Vec<Table>,
    laws: Vec<(Law, Vec<law::Shown>)>,
    cases: Vec<Case>,
}

struct Case {
    name: String,
    article: String,
    file: String,
    evidence: String,
}

impl Question {
    /// As a form gives it.
    pub(crate) fn new([case, person, since, until]: [&str; 4], contents: bool) -> Self {
        let given = |text: &str| Some(text.trim().to_owned()).filter(|text| !text.is_empty());
        Self {
            case: given(case),
            person: given(person),
            since: given(since),
            until: given(until),
            contents,
            law: Vec::new(),
            evidence: None,
        }
    }

    /// The report, as a page of its own.
    pub(crate) async fn report(
        &self,
        client: &Client,
        engine: &Engine,
        seen: &Seen,
    ) -> anyhow::Result<String> {
        let laws = Law::all(&self.law)?;
        let part = Part {
            condition: format!("decision IN ({})", CASES.sql),
            with: CASES.fill(client, &self.given())?,
        };
        let tables = engine
            .tables(seen, Some(client.tenant()), Some(part))
            .await?;
        // Each gets its evidence, if that is wanted.
        let most = self.evidence.is_none().then_some(COUNTED_MAX);
        let found = cases(&tables.ask(NEWEST, Vec::new(), most).await?)?;
        ensure!(
            !found.is_empty(),
            "this copy has no records of {}: is each name spelled as it was recorded, and is the tenant's key the same?",
            self.about()
        );
        let count = found.len();
        let read = if most.is_none() { count } else { TOLD_MAX };
        let read = futures::stream::iter(found.into_iter().take(read).enumerate());
        let read = read.map(|(at, id)| self.case(client, id, at < TOLD_MAX));
        let cases = read.buffered(AT_ONCE).try_filter_map(async |case| Ok(case));
        let cases: Vec<_> = cases.try_collect().await?;
        let told = (count > cases.len()).then(|| {
            let told = cases.len();
            format!("The newest {told} are told below. For the others, ask for a shorter time or for each case.")
        });
        let mut shown = Vec::new();
        for law in laws {
            let duties = law.shown(&tables).await?;
            shown.push((law, duties));
        }
        let page = Page {
            title: shown_text(&self.about()),
            style: [include_str!("../../templates/console.css"), Story::STYLE].concat(),
            origin: client.origin().to_owned(),
            as_of: seen.as_of(),
            count: match count {
                1 => "One case".to_owned(),
                COUNTED_MAX if most.is_some() => "1,000 cases or more".to_owned(),
                count => format!("{count} cases"),
            },
            told,
            governed: governed(&tables).await?,
            tables: figures(&tables).await?,
            laws: shown,
            cases,
        };
        Ok(page.render()?)
    }

    fn given(&self) -> Vec<(String, String)> {
        let given = [
            ("case", &self.case),
            ("person", &self.person),
            ("since", &self.since),
            ("until", &self.until),
        ];
        let given = given.into_iter();
        given
            .filter_map(|(name, value)| Some((name.to_owned(), value.clone()?)))
            .collect()
    }

    /// What it is about, in words.
    fn about(&self) -> String {
        let mut about = match (&self.case, &self.person) {
            (Some(case), _) => format!("case {case}"),
            (None, Some(person)) => format!("decisions about {person}"),
            (None, None) => "decisions".to_owned(),
        };
        if self.since.is_some() || self.until.is_some() {
            about.push_str(", cases with records");
        }
        for (word, day) in [(" from ", &self.since), (" up to ", &self.until)] {
            if let Some(day) = day {
                about.push_str(word);
                about.push_str(day);
            }
        }
        about
    }

    /// One case with its evidence, if it is to be told.
    async fn case(
        &self,
        client: &Client,
        id: String,
        is_told: bool,
    ) -> anyhow::Result<Option<Case>> {
        let subject = Subject::Decision(id.clone());
        let story = client.story(&subject, self.contents).await;
        let story = story.with_context(|| format!("case `{id}`"))?;
        let evidence = story.trail.evidence(&[])?.render();
        let plain = |char: char| {
            if char.is_ascii_alphanumeric() {
                char
            } else {
                '-'
            }
        };
        // Two ids may look alike without their other characters; entries never do.
        let seq = story.trail.entries.first().map(|event| event.entry.seq.0);
        let letters: String = id.chars().take(60).map(plain).collect();
        let file = format!("{letters}-{}.json", seq.unwrap_or_default());
        if let Some(folder) = &self.evidence {
            let path = folder.join(&file);
            let write = || {
                std::fs::create_dir_all(folder)?;
                std::fs::write(&path, &evidence)
            };
            write().with_context(|| format!("cannot write `{}`", path.display()))?;
        }
        if !is_told {
            return Ok(None);
        }
        Ok(Some(Case {
            name: shown_text(&id),
            article: story.article()?,
            file,
            evidence: STANDARD.encode(evidence),
        }))
    }
}

fn shown_text(text: &str) -> String {
    shown(text).to_string()
}

/// The figures of a report; those without an answer are left out.
async fn figures(tables: &Tables) -> anyhow::Result<Vec<Table>> {
    let mut all = vec![Table::answer(tables, &saved::find("counts")?).await?];
    let decided = tables.ask(DECIDED, Vec::new(), Some(COUNTED_MAX)).await?;
    all.push(Table::of("What was decided, the newest first", &decided)?);
    for name in ["overrides", "waiting-for-review", "without-approval"] {
        all.push(Table::answer(tables, &saved::find(name)?).await?);
    }
    all.retain(|table| !table.rows.is_empty());
    for cell in all
        .iter_mut()
        .flat_map(|table| table.rows.iter_mut().flatten())
    {
        // A page of its own has no other pages.
        cell.case = None;
    }
    Ok(all)
}

fn cases(batches: &[RecordBatch]) -> anyhow::Result<Vec<String>> {
    let mut cases = Vec::new();
    for column in batches.iter().filter_map(|batch| batch.columns().first()) {
        let texts = cast(column, &DataType::Utf8)?;
        cases.extend(texts.as_string::<i32>().iter().flatten().map(str::to_owned));
    }
    Ok(cases)
}
