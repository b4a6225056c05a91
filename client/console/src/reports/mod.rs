//! Self-contained HTML reports on a case, a person or a period, with embedded evidence.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use askama::Template;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_client::{Client, Story};
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_records::mandate::{Answer, Finding, Judgement, Question};
use clap::Args;
use datafusion::arrow::array::{AsArray as _, RecordBatch};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use futures::{StreamExt as _, TryStreamExt as _};

mod explanations;
pub(crate) mod law;
mod person;
pub(crate) mod table;
pub(crate) mod verdict;

use crate::governance::{Judge, Summary, Tally, findings_table};
use crate::replica::Snapshot;
use crate::reports::table::{COUNTED_MAX, Table};
use crate::reports::verdict::{CaseVerdict, Verdict, governed};
use crate::sql::saved::{self, SavedQuery};
use crate::sql::{Engine, Scope, Tables};
use law::Law;
use person::Person;

/// Selects the cases that a report covers.
const CASES: SavedQuery = SavedQuery {
    name: "report",
    sql: include_str!("cases.sql"),
};

/// The maximum number of cases shown in detail. Each embeds about 50 KB of evidence.
const DETAILED_MAX: usize = 50;

/// The number of cases fetched concurrently.
const CONCURRENT_FETCHES: usize = 8;

/// Lists the cases, newest first. Those with a decision record come before the others.
const CASE_IDS_SQL: &str = "SELECT decision FROM entries WHERE decision IS NOT NULL AND kind IS NOT NULL GROUP BY decision \
     ORDER BY MAX(CASE WHEN kind = 'decision' THEN 1 ELSE 0 END) DESC, \
     MAX(CASE WHEN kind = 'decision' THEN LEAST(occurred, time) END) DESC, MAX(seq) DESC";

const DECISIONS_SQL: &str = "SELECT LEAST(occurred, time) AS occurred, time, time > LEAST(occurred, time) + INTERVAL '1 day' AS late, \
     decision, model, model_version, prediction, policy FROM decisions ORDER BY 1 DESC, seq DESC";

/// The cases to select.
#[derive(Args, Default)]
pub(crate) struct CaseFilter {
    /// Select one case, by its decision ID.
    #[arg(long, value_name = "ID")]
    pub(crate) case: Option<String>,
    /// Select the cases of a person, by the name that was recorded.
    #[arg(long)]
    pub(crate) person: Option<String>,
    /// Select only cases decided on or after this day.
    #[arg(long, value_name = "DATE")]
    pub(crate) since: Option<String>,
    /// Select only cases decided on or before this day.
    #[arg(long, value_name = "DATE")]
    pub(crate) until: Option<String>,
}

/// The scope and options of a report.
#[derive(Args, Default)]
pub(crate) struct ReportArgs {
    #[command(flatten)]
    pub(crate) filter: CaseFilter,
    /// Include contents such as prompts and review reasons. The access is recorded in the ledger.
    #[arg(long)]
    pub(crate) contents: bool,
    /// List the evidence for a law (repeatable): `eu-ai-act`, `gdpr`, `pci-dss`, `soc-2`, or a TOML
    /// file like those in `client/console/laws`.
    #[arg(long, value_name = "NAME|FILE")]
    pub(crate) law: Vec<PathBuf>,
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
    cases_come_first: bool,
}

struct Case {
    name: String,
    article: String,
    verdict: Option<CaseVerdict>,
    /// Whether records about other people are withheld.
    is_shared: bool,
    file: String,
    evidence: String,
    /// The records in whose contents an explanation was found.
    explained: Vec<Seq>,
}

/// The results of judging all cases of a report.
#[derive(Default)]
struct Judged {
    tally: Tally,
    violations: Vec<(String, Finding)>,
    explained: BTreeSet<Seq>,
}

impl CaseFilter {
    /// Returns a query for the IDs of the selected cases, and its parameters.
    pub(crate) fn query(
        &self,
        client: &Client,
    ) -> anyhow::Result<(&'static str, Vec<(String, String)>)> {
        let params = [
            ("case", &self.case),
            ("person", &self.person),
            ("since", &self.since),
            ("until", &self.until),
        ];
        let params = params.into_iter();
        let params = params.filter_map(|(name, value)| Some((name.to_owned(), value.clone()?)));
        let mut params = CASES.bind(client, &params.collect::<Vec<_>>())?;
        let unkeyed = self.person(client).map(|person| person.unkeyed);
        params.push(("unkeyed".to_owned(), unkeyed.unwrap_or_default()));
        Ok((CASES.sql, params))
    }

    fn person(&self, client: &Client) -> Option<Person> {
        self.person.as_ref().map(|name| Person::new(client, name))
    }

    /// Returns the entries of a case that are not about the selected person.
    fn withheld(&self, client: &Client, case: &[&Entry]) -> BTreeSet<Seq> {
        let withheld = self.person(client).map(|person| person.withheld(case));
        withheld.unwrap_or_default()
    }

    fn scope(&self, client: &Client) -> anyhow::Result<Scope> {
        let (cases, params) = self.query(client)?;
        let disclosed = self
            .person
            .as_ref()
            .map_or("TRUE", |_| person::DISCLOSED_SQL);
        let condition = format!("decision IN ({cases}) AND {disclosed}");
        Ok(Scope { condition, params })
    }

    fn describe(&self) -> String {
        let mut scope = match (&self.case, &self.person) {
            (Some(case), _) => format!("case {case}"),
            (None, Some(person)) => format!("decisions about {person}"),
            (None, None) => "decisions".to_owned(),
        };
        for (word, day) in [(" from ", &self.since), (" through ", &self.until)] {
            if let Some(day) = day {
                scope.push_str(word);
                scope.push_str(day);
            }
        }
        scope
    }
}

impl ReportArgs {
    /// Renders the report as a standalone HTML page. `folder` is the console's directory.
    pub(crate) async fn report(
        &self,
        client: &Client,
        engine: &Engine,
        snapshot: &Snapshot,
        folder: &Path,
    ) -> anyhow::Result<String> {
        let laws = self.law.iter().map(|name| Law::load(name));
        let laws = laws.collect::<anyhow::Result<Vec<_>>>()?;
        let scope = Some(self.filter.scope(client)?);
        let tables = engine
            .tables(snapshot, Some(client.tenant()), scope)
            .await?;
        let judge = Judge::load(&tables, snapshot, folder).await?;
        // With `--evidence`, every case is needed.
        let max_rows = self.evidence.is_none().then_some(COUNTED_MAX);
        let ids = cases(&tables.query(CASE_IDS_SQL, Vec::new(), max_rows).await?)?;
        ensure!(
            !ids.is_empty(),
            "no records found for {}: check that the names are spelled as recorded and that \
                 the tenant key is the same",
            self.filter.describe()
        );
        let count = ids.len();
        let read = if max_rows.is_none() {
            count
        } else {
            DETAILED_MAX
        };
        let read = futures::stream::iter(ids.into_iter().take(read).enumerate());
        let read = read.map(|(index, id)| self.case(client, &judge, id, index < DETAILED_MAX));
        let cases = read
            .buffered(CONCURRENT_FETCHES)
            .try_filter_map(async |case| Ok(case));
        let cases: Vec<_> = cases.try_collect().await?;
        let notice = (count > cases.len()).then(|| {
            let detailed = cases.len();
            format!(
                "The {detailed} most recent cases are shown in detail. For the others, request a \
                 shorter period or a report per case."
            )
        });
        let mut judged = self.judge(client, &judge, &tables).await?;
        judged
            .explained
            .extend(cases.iter().flat_map(|case| &case.explained));
        tables.register("explained", explanations::to_table(judged.explained)?)?;
        tables.register("verdicts", judged.tally.to_table()?)?;
        let violations = Table::of("Violations", &[findings_table(&judged.violations)?])?;
        let mut evaluated = Vec::new();
        for law in laws {
            let duties = law.evaluate(&tables).await?;
            evaluated.push((law, duties));
        }
        let page = ReportPage {
            title: escape(&self.filter.describe()),
            style: [include_str!("../../templates/console.css"), Story::STYLE].concat(),
            origin: client.origin().to_owned(),
            as_of: snapshot.as_of(),
            count: match count {
                1 => "1 case".to_owned(),
                COUNTED_MAX if max_rows.is_some() => "1,000 or more cases".to_owned(),
                count => format!("{count} cases"),
            },
            notice,
            governed: governed(&judged.tally),
            tables: summary_tables(&tables, violations).await?,
            laws: evaluated,
            cases,
            cases_come_first: self.filter.case.is_some() || self.filter.person.is_some(),
        };
        Ok(page.render()?)
    }

    async fn judge(
        &self,
        client: &Client,
        judge: &Judge,
        tables: &Tables,
    ) -> anyhow::Result<Judged> {
        let mut judged = Judged::default();
        let add = |id: &str, case: &[&Entry], mut judgement: Judgement| {
            restrict(&mut judgement, &self.filter.withheld(client, case));
            if judgement.findings.is_empty() {
                return;
            }
            judged.tally.add(Summary::of(&judgement));
            judged.explained.extend(explanations::visible(case));
            let findings = judgement.findings.into_iter();
            let violations =
                findings.filter(|one| one.answer == Answer::No && one.question.is_binding());
            let room = COUNTED_MAX - judged.violations.len();
            judged
                .violations
                .extend(violations.take(room).map(|one| (id.to_owned(), one)));
        };
        judge
            .each_case(tables, self.filter.query(client)?, add)
            .await?;
        Ok(judged)
    }

    /// Fetches a case's timeline and judgement, and returns whether records were withheld.
    async fn story(
        &self,
        client: &Client,
        judge: &Judge,
        id: &str,
    ) -> anyhow::Result<(Story, Judgement, bool)> {
        let subject = Subject::Decision(id.to_owned());
        // Contents about other people must not even be read.
        let reads_all = self.contents && self.filter.person.is_none();
        let mut story = client.story(&subject, reads_all).await?;
        let mut judgement = story.judge(&judge.approvers);
        let entries: Vec<_> = story.trail.entries.iter().map(|one| &one.entry).collect();
        let withheld = self.filter.withheld(client, &entries);
        if !withheld.is_empty() {
            restrict(&mut judgement, &withheld);
            person::withhold(&mut story, &withheld);
        }
        if self.filter.person.is_some() {
            person::omit_mandates(&mut story);
        }
        if self.contents && !reads_all {
            person::read_contents(client, &mut story).await?;
        }
        Ok((story, judgement, !withheld.is_empty()))
    }

    /// Fetches one case and writes its evidence file if requested. Returns the case only if it is
    /// shown in detail.
    async fn case(
        &self,
        client: &Client,
        judge: &Judge,
        id: String,
        is_detailed: bool,
    ) -> anyhow::Result<Option<Case>> {
        let story = self.story(client, judge, &id).await;
        let (story, judgement, is_shared) = story.with_context(|| format!("case `{id}`"))?;
        let evidence = if is_shared {
            person::evidence(&story)?.render()
        } else {
            story.trail.evidence(&[])?.render()
        };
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
            verdict: CaseVerdict::of(&judgement),
            is_shared,
            explained: explanations::read(&story).collect(),
            file,
            evidence: STANDARD.encode(evidence),
        }))
    }
}

/// Removes the findings that could rest on withheld records. Their questions become "not evidenced".
fn restrict(judgement: &mut Judgement, withheld: &BTreeSet<Seq>) {
    if !withheld.is_empty() {
        let is_own =
            |one: &Finding| one.question == Question::Approved && !withheld.contains(&one.entry);
        judgement.findings.retain(is_own);
    }
}

fn escape(text: &str) -> String {
    escaped(text).to_string()
}

/// Builds the report's tables, omitting empty ones.
async fn summary_tables(tables: &Tables, violations: Table) -> anyhow::Result<Vec<Table>> {
    let counts = Table::from_saved_query(tables, &saved::find("counts")?).await?;
    let mut all = vec![violations, counts];
    let decisions = tables
        .query(DECISIONS_SQL, Vec::new(), Some(COUNTED_MAX))
        .await?;
    all.push(Table::of("Decisions, newest first", &decisions)?);
    for name in ["overrides", "waiting-for-review"] {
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
