//! The phrase search, which runs in the background.
//!
//! Only its task has the phrase and the person. A result has positions and no text: each view reads
//! the excerpts anew, so the nodes check the right, record the read and withhold what was erased.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use askama::Template;
use axum::Form;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_client::internal::find::{Hit, PhraseReport, PhraseSearch, RecordFilter};
use candor_ledger::entry::Subject;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_records::record::names;
use candor_records::transcript::role;
use candor_records::value::phrase::{Excerpt, Phrase};
use indicatif::HumanDuration;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::task::block_in_place;

use crate::replica::Snapshot;
use crate::web::Shared;
use crate::web::access::session::{SESSION_LIFETIME, User, new_secret};
use crate::web::page::error::{PageError, render};
use crate::web::page::form::{Fields, InField as _};
use crate::web::page::frame::{Frame, url};
use crate::web::page::range::Range;
use crate::web::page::unit::{display_name, format_time, pluralize};

/// A search ends when it has found this many cases.
const HITS_MAX: usize = 25;

/// The time that a request waits for the search to end before it shows the progress.
const WAIT: Duration = Duration::from_secs(2);

/// The last search of each session, by the session's form token.
#[derive(Default)]
pub(in crate::web) struct PhraseRuns(Mutex<BTreeMap<String, Arc<Run>>>);

struct Run {
    id: String,
    started: Instant,
    /// The form as it is offered again, without the phrase and the person.
    form: PhraseForm,
    /// The filter in words.
    scope: String,
    state: watch::Sender<RunState>,
    stop: Notify,
}

#[derive(Clone, Default)]
struct RunState {
    report: PhraseReport,
    ending: Option<Ending>,
}

#[derive(Clone)]
enum Ending {
    Finished,
    Stopped,
    Failed(String),
}

#[derive(Clone, Template)]
#[template(path = "search/form.html")]
pub(super) struct PhraseForm {
    token: String,
    phrase: String,
    range: Range,
    model: String,

    /// The position at which the last search can be continued.
    before: Option<Seq>,
}

#[derive(Template)]
#[template(path = "search/result.html")]
struct ResultPage {
    scope: String,
    report: PhraseReport,
    ending: Option<Ending>,
    hits: Vec<ShownHit>,
    form: PhraseForm,
}

struct ShownHit {
    name: String,
    url: String,
    time: String,
    role: String,
    /// Reading it adds an entry, so a page that reloads itself has none.
    excerpt: Option<Excerpt>,
}

/// Starts a search, in place of the session's last one.
pub(in crate::web) async fn start(
    State(console): Shared,
    user: User,
    Form(fields): Form<Vec<(String, String)>>,
) -> Result<Redirect, PageError> {
    let fields = Fields::from_iter(fields);
    user.check_form(fields.get("token"))?;
    let phrase = Phrase::parse(fields.get("phrase")).in_field("phrase")?;
    let form = PhraseForm::from_fields(&user, &fields)?;

    let mut filter = RecordFilter::default();
    filter.search.model = fields.optional("model");
    filter.search.person = fields.optional("person");
    filter.from = form.range.since;
    filter.to = form.range.until;
    filter.before = form.before;
    filter.known_kinds = block_in_place(|| kinds(&console.replica.snapshot()?))?;

    let run = Arc::new(Run {
        id: new_secret(),
        started: Instant::now(),
        scope: describe(&filter, &form.range),
        form,
        state: watch::Sender::default(),
        stop: Notify::new(),
    });
    console.searches.replace(&user, Arc::clone(&run));

    tokio::spawn(Arc::clone(&run).execute(phrase, filter, user.client));
    Ok(run.redirect().await)
}

pub(in crate::web) async fn stop(
    State(console): Shared,
    user: User,
    Form(fields): Form<Vec<(String, String)>>,
) -> Result<Redirect, PageError> {
    user.check_form(Fields::from_iter(fields).get("token"))?;
    let run = console.searches.last(&user).ok_or_else(expired)?;
    run.stop.notify_one();
    Ok(run.redirect().await)
}

/// Shows the progress, or reads and shows the excerpts.
pub(in crate::web) async fn page(
    State(console): Shared,
    user: User,
) -> Result<Response, PageError> {
    let run = console.searches.last(&user);
    let run = run
        .filter(|run| run.id == Frame::current().param("contents"))
        .ok_or_else(expired)?;
    let RunState { report, ending } = run.state.borrow().clone();

    let hits = match ending {
        Some(_) => user
            .client
            .read_excerpts(&report.hits)
            .await?
            .into_iter()
            .map(|(hit, excerpt)| ShownHit::new(&hit, Some(excerpt)))
            .collect(),
        None => report
            .hits
            .iter()
            .map(|hit| ShownHit::new(hit, None))
            .collect(),
    };
    let refresh = ending.is_none().then_some([(header::REFRESH, "2")]);
    let page = ResultPage {
        scope: run.scope.clone(),
        hits,
        form: PhraseForm {
            before: report.unsearched_before,
            ..run.form.clone()
        },
        report,
        ending,
    };
    Ok((refresh, render(&page)?).into_response())
}

fn expired() -> PageError {
    let message = "This search was replaced, or belongs to another session. Search again.";
    PageError::Status(StatusCode::NOT_FOUND, message.to_owned())
}

/// Lists the kinds of records, which the nodes cannot.
fn kinds(snapshot: &Snapshot) -> anyhow::Result<BTreeSet<String>> {
    let mut kinds = BTreeSet::new();
    for part in snapshot.parts() {
        match part.outline.values("kind") {
            Some(listed) => kinds.extend(listed.iter().cloned()),
            None => kinds.extend(
                part.read(&["kind"])?
                    .texts("kind")
                    .values()
                    .map(str::to_owned),
            ),
        }
    }
    Ok(kinds)
}

fn describe(filter: &RecordFilter, range: &Range) -> String {
    let mut parts = vec![range.label.clone()];
    if let Some(model) = &filter.search.model {
        parts.push(format!("model {}", escaped(model)));
    }
    if filter.search.person.is_some() {
        parts.push("one person".to_owned());
    }
    if let Some(position) = filter.before {
        parts.push(format!("before entry {position}"));
    }
    parts.join(", ")
}

impl PhraseRuns {
    fn last(&self, user: &User) -> Option<Arc<Run>> {
        self.0.lock().get(&user.form_token).cloned()
    }

    /// Stops and forgets the search of a session that ends, so that nothing is read in its name.
    pub(in crate::web) fn end(&self, form_token: &str) {
        if let Some(run) = self.0.lock().remove(form_token) {
            run.stop.notify_one();
        }
    }

    fn replace(&self, user: &User, run: Arc<Run>) {
        let mut runs = self.0.lock();
        runs.retain(|_, run| run.started.elapsed() < SESSION_LIFETIME);
        if let Some(former) = runs.insert(user.form_token.clone(), run) {
            former.stop.notify_one();
        }
    }
}

impl Run {
    async fn execute(self: Arc<Self>, phrase: Phrase, filter: RecordFilter, client: Client) {
        let searching = async {
            let mut search =
                PhraseSearch::start(&client, phrase, &filter, usize::MAX, HITS_MAX).await?;
            loop {
                self.state
                    .send_modify(|state| state.report.clone_from(search.report()));
                if !search.advance().await? {
                    return anyhow::Ok(());
                }
            }
        };
        let ending = tokio::select! {
            result = searching => match result {
                Ok(()) => Ending::Finished,
                Err(error) => Ending::Failed(error.to_string()),
            },
            () = self.stop.notified() => Ending::Stopped,
        };
        self.state.send_modify(|state| state.ending = Some(ending));
    }

    /// Leads to the search's page, once it has ended or has run for a moment.
    async fn redirect(&self) -> Redirect {
        let mut state = self.state.subscribe();
        drop(tokio::time::timeout(WAIT, state.wait_for(|state| state.ending.is_some())).await);

        // Under this name, the parameter keeps other sites from causing the reads.
        Redirect::to(&url("/search/contents", &[("contents", &self.id)]))
    }
}

impl PhraseForm {
    pub(super) fn new(user: &User, phrase: &str) -> Self {
        Self {
            token: user.form_token.clone(),
            phrase: phrase.to_owned(),
            range: Frame::current().range.clone(),
            model: String::new(),

            before: None,
        }
    }

    fn from_fields(user: &User, fields: &Fields) -> anyhow::Result<Self> {
        let zone = &Frame::current().zone;
        let before = fields.optional("before").map(|seq| seq.parse().map(Seq));
        Ok(Self {
            range: Range::requested("", fields.get("since"), fields.get("until"), zone)
                .in_field("until")?,
            model: fields.get("model").to_owned(),
            before: before.transpose().in_field("before")?,
            ..Self::new(user, "")
        })
    }
}

impl ResultPage {
    fn remaining(&self) -> Option<HumanDuration> {
        self.report.remaining.map(HumanDuration)
    }

    /// Lists what was not searched, each with its reason.
    fn gaps(&self) -> Vec<String> {
        let report = &self.report;
        let mut gaps = Vec::new();
        if !matches!(self.ending, Some(Ending::Finished)) {
            gaps.push("the remaining records, because the search did not finish".to_owned());
        } else if report.unsearched_before.is_some() {
            gaps.push(format!("older cases, because {HITS_MAX} were found"));
        }
        for (reason, count) in &report.not_searched {
            gaps.push(format!(
                "{} {}",
                pluralize(*count, "record"),
                reason.description()
            ));
        }
        gaps
    }
}

impl ShownHit {
    fn new(hit: &Hit, excerpt: Option<Excerpt>) -> Self {
        let seq = hit.seq.to_string();
        let (name, url) = match &hit.subject {
            Subject::Decision(id) => {
                let page = url("/case", &[("id", id), ("contents", "1"), ("at", &seq)]);
                (display_name(id), format!("{page}#turn-{seq}"))
            }
            other => (
                escaped(&names::display_subject(other)).to_string(),
                url("/entry", &[("seq", &seq)]),
            ),
        };
        Self {
            name,
            url,
            time: format_time(hit.occurred),
            role: display_name(&role::label(&hit.role)),
            excerpt,
        }
    }
}
