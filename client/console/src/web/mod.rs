//! The web console. Pages work without JavaScript, and each user acts with the rights of their own
//! token.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::{from_fn, from_fn_with_state, map_response};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use candor_client::internal::LedgerDirectory;
use candor_client::{Client, Poller, Story};
use candor_ledger::time::Micros;
use candor_runtime::now;
use candor_storage::volume::VolumeMeter;
use parking_lot::Mutex;
use tokio::task::JoinSet;

mod access;
mod cases;
mod findings;
mod health;
mod inbox;
mod models;
mod monitoring;
pub(crate) mod page;
mod people;
mod reports;
mod settings;
mod tasks;
#[cfg(test)]
mod tests;

use self::access::session::{Sessions, User};
use self::page::error::PageError;
use crate::bucket::recent::Uploader;
use crate::findings::Monitor;
use crate::governance::Judge;
use crate::listener::Listener;
use crate::replica::store::ReplicaMismatch;
use crate::replica::{CheckResult, Rechecker, Replica};
use crate::sql::{Engine, Limits};
pub(crate) use access::action::Action;
pub(crate) use access::link;
pub(crate) use access::oidc::Provider;
pub(crate) use page::base_path::BasePath;
pub(crate) use tasks::OutsideArgs;

/// Security headers for every response. Pages load nothing from other origins, and the only script
/// is `detect-zone.html`.
const HEADERS: [(HeaderName, &str); 5] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; style-src 'self'; img-src data:; form-action 'self'; frame-ancestors 'none'; base-uri 'none'; \
         script-src 'sha256-Z0fdmvrI7kc4GLz+3xRF2dBs18nxcHRZXZ0C25xGhhc='",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
    (header::X_FRAME_OPTIONS, "DENY"),
];

/// The resource limits for the queries of a page.
const LIMITS: Limits = Limits {
    memory_bytes: 1 << 30,
    time: Duration::from_secs(30),
};

/// The interval at which one more segment is read again.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The time that the background tasks get to end.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The state that all handlers share.
struct Console {
    replica: Replica,
    engine: Engine,
    /// The directory with the replica and the retention rules.
    folder: PathBuf,
    config: PathBuf,
    sessions: Sessions,
    /// Set once the console listens, if it was started with `--link`.
    links: OnceLock<link::Links>,
    /// The administrator whom the printed link signs in, in place of the console's own actor.
    link_client: Mutex<Option<Client>>,
    /// The OIDC provider, if single sign-on is enabled.
    provider: Option<Provider>,
    health: Mutex<Health>,
    analyses: monitoring::fairness::AnalysisRuns,
    /// Serializes changes of the saved analyses.
    saving_analyses: tokio::sync::Mutex<()>,
    searches: cases::search::phrase::PhraseRuns,
    reports: reports::report_job::ReportJobs,
    volume: VolumeMeter,
    trails: cases::case::Trails,
    reviewers: cases::queue::Reviewers,
    roles: page::roles::KnownRoles,
    monitor: Arc<Monitor>,
    retracted: findings::retracted::RetractedCases,
    scrapers: findings::alerts::Scrapers,
    submissions: access::submission::Submissions,
    base_path: BasePath,
    tasks: tasks::Tasks,
}

/// The status of the background tasks.
#[derive(Clone, Default)]
struct Health {
    /// The time and result of the last verification.
    checked: Option<(Micros, CheckResult)>,
    /// The error of the last refresh, if it failed.
    refresh_error: Option<String>,
    /// Whether that error is about the console's own token.
    is_token_refused: bool,
    /// Whether it says that the replica is not the ledger's.
    is_altered: bool,
    /// The error of the last upload, if it failed.
    upload_error: Option<String>,
}

/// The inputs of the web server.
pub(crate) struct ServerOptions {
    pub(crate) replica: Replica,
    /// The directory with the replica and the retention rules.
    pub(crate) folder: PathBuf,
    /// The path of the cluster's `client.toml`.
    pub(crate) config: PathBuf,
    /// The directory with the webhooks' URLs and secrets.
    pub(crate) secrets: PathBuf,
    pub(crate) bucket: Option<Uploader>,
    pub(crate) provider: Option<Provider>,
    pub(crate) outside: OutsideArgs,
    pub(crate) base_path: BasePath,
}

/// Serves until SIGTERM or Ctrl-C, and then lets the requests in flight finish.
pub(crate) async fn serve(
    mut options: ServerOptions,
    listener: Listener,
    with_sign_in_link: bool,
    link_token_file: Option<PathBuf>,
) -> anyhow::Result<()> {
    let bucket = options.bucket.take();
    let console = Arc::new(Console::new(options)?);
    let mut stop = std::pin::pin!(candor_runtime::stop_signal()?);

    // The first refresh can take hours. It writes files atomically, so it can stop at any point.
    tokio::select! {
        refreshed = console.replica.refresh() => refreshed?,
        () = &mut stop => return Ok(()),
    }

    console.monitor.start(&console.replica)?;
    if let Some(path) = &link_token_file {
        access::session::adopt_link_token(&console, path).await?;
        let named = console.folder.join(people::NAMED_TOKEN);
        if named.exists() {
            let unnamed = console.link_client.lock().clone();
            access::session::adopt_link_token(&console, &named).await?;
            let named = console.link_client.lock().clone();
            if let Some((unnamed, named)) = unnamed.zip(named)
                && let Err(error) = people::mark_taken_name(&unnamed, &named).await
            {
                tracing::warn!("cannot record that the administrator has two names: {error:#}");
            }
        }
    }

    Box::pin(console.import_settings()).await?;

    let url = listener.url()?;
    console.monitor.listener.get_or_init(|| url.clone());
    // Scripts wait for this line, so no log filter may hide it.
    if with_sign_in_link {
        let mut addresses = vec![url, console.monitor.console_url()];
        addresses.dedup();
        let links = console.take_links(&addresses)?;
        eprintln!("console     open {}", links.join("\n            or "));
        eprintln!(
            "            the link works once, within an hour: `candor ops console link` prints another"
        );
    } else {
        eprintln!("console     open {url}/ and sign in with a token");
    }

    let mut background = start_background(&console, bucket);
    listener.serve(app(&console), stop).await;
    // A long read cannot be cancelled, and all writes are atomic.
    drop(tokio::time::timeout(STOP_TIMEOUT, background.shutdown()).await);
    Ok(())
}

fn start_background(console: &Arc<Console>, bucket: Option<Uploader>) -> JoinSet<()> {
    let mut background = JoinSet::new();
    background.spawn(tasks::follow_schedule(Arc::clone(console)));
    background.spawn(Arc::clone(console).follow());
    background.spawn(people::invitation::discard_expired(Arc::clone(console)));
    if let Some(bucket) = bucket {
        background.spawn(Arc::clone(console).upload(bucket));
    }

    let preparing = Arc::clone(console);
    background.spawn(async move { preparing.prepare().await });
    background.spawn(Arc::clone(console).recheck_forever());
    findings::alerts::start(console, &mut background);
    background
}

fn app(console: &Arc<Console>) -> Router {
    let base_path = console.base_path.clone();
    Router::new()
        .fallback_service(pages(console))
        .layer(from_fn(page::refusal::show_on_page))
        .layer(from_fn_with_state(base_path, page::base_path::apply))
}

fn pages(console: &Arc<Console>) -> Router {
    Router::new()
        .route("/", get(inbox::page))
        .route("/fairness/saved", post(settings::analyses::change))
        .route("/settings", get(settings::page))
        .route("/settings/{part}", post(settings::forms::change))
        .merge(access::routes())
        .merge(cases::routes())
        .merge(findings::routes())
        .merge(monitoring::routes())
        .merge(reports::routes())
        .merge(models::routes())
        .merge(people::routes())
        .merge(tasks::routes())
        .route("/style.css", get(style))
        .fallback(not_found)
        .layer(from_fn(page::origin::refuse_foreign))
        .layer(from_fn(page::return_to::remember))
        .layer(from_fn_with_state(
            Arc::clone(console),
            page::frame::provide,
        ))
        // Probes use any host name, and have no session.
        .merge(health::routes())
        .route("/metrics", get(findings::alerts::metrics))
        .layer(map_response(add_security_headers))
        .with_state(Arc::clone(console))
}

async fn not_found(_: User) -> PageError {
    PageError::Status(StatusCode::NOT_FOUND, "Page not found.".to_owned())
}

async fn style() -> Response {
    let style = [
        include_str!("../../templates/console.css"),
        include_str!("../../templates/tasks/tasks.css"),
        Story::STYLE,
        candor_report::TRANSCRIPT_STYLE,
    ]
    .concat();
    let headers = [(header::CONTENT_TYPE, "text/css; charset=utf-8")];
    (headers, style).into_response()
}

async fn add_security_headers(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        let value = HeaderValue::from_static(value);
        response.headers_mut().entry(name).or_insert(value);
    }
    response
}

impl Console {
    fn new(options: ServerOptions) -> anyhow::Result<Self> {
        let monitor = Monitor::open(&options.replica, &options.folder, &options.secrets)?;
        Ok(Self {
            tasks: tasks::Tasks::new(options.outside, &options.config)?,
            monitor: Arc::new(monitor),
            retracted: findings::retracted::RetractedCases::default(),
            replica: options.replica,
            engine: Engine::new(LIMITS)?,
            volume: VolumeMeter::new(options.folder.clone()),
            folder: options.folder,
            config: options.config,
            sessions: Sessions::default(),
            links: OnceLock::new(),
            link_client: Mutex::default(),
            provider: options.provider,
            health: Mutex::default(),
            analyses: monitoring::fairness::AnalysisRuns::default(),
            saving_analyses: tokio::sync::Mutex::default(),
            searches: cases::search::phrase::PhraseRuns::default(),
            reports: reports::report_job::ReportJobs::default(),
            trails: cases::case::Trails::default(),
            reviewers: cases::queue::Reviewers::default(),
            roles: page::roles::KnownRoles::default(),
            scrapers: findings::alerts::Scrapers::default(),
            submissions: access::submission::Submissions::default(),
            base_path: options.base_path,
        })
    }

    /// Lets links sign the administrator in from now on, and returns the first.
    fn take_links(&self, addresses: &[String]) -> anyhow::Result<Vec<String>> {
        let links = link::Links::open(&self.folder, addresses)?;
        self.links.get_or_init(|| links);
        link::create(&self.folder)
    }

    /// Returns the approvers of the settings, or else of the file.
    fn approvers(&self) -> anyhow::Result<Vec<String>> {
        crate::governance::approvers(&*self.replica.settings()?, &self.folder)
    }

    /// Returns the judge of the replica as it is now.
    fn judge(&self) -> anyhow::Result<Judge> {
        Judge::load(&self.replica.snapshot()?, &self.folder)
    }

    /// Returns why nothing may be destroyed on a schedule now, if the clock is in doubt.
    async fn clock_doubt(&self) -> Option<String> {
        // The server of a directory hides a step of the clock from its node for a while.
        let directory = candor_storage::file::parent(&self.config);
        let step = std::fs::read_to_string(directory.join(LedgerDirectory::CLOCK_UNCONFIRMED));
        if let Ok(doubt) = step {
            return Some(doubt);
        }

        match candor_client::internal::clock_doubt(&self.replica.client).await {
            Ok(doubt) => doubt,
            Err(error) => Some(format!("no node says whether the clock is right: {error}")),
        }
    }

    fn health(&self) -> Health {
        self.health.lock().clone()
    }

    async fn follow(self: Arc<Self>) {
        let mut poller = Poller::default();
        loop {
            let report = |error| tracing::warn!("cannot update the replica, retrying: {error:#}");
            poller.wait(self.refresh().await, report).await;
        }
    }

    /// Refreshes the replica, and records the result in [`Health`].
    async fn refresh(&self) -> anyhow::Result<()> {
        let result = self.replica.refresh().await;

        let mut health = self.health.lock();
        health.refresh_error = result.as_ref().err().map(|error| format!("{error:#}"));
        health.is_altered = result
            .as_ref()
            .is_err_and(anyhow::Error::is::<ReplicaMismatch>);
        health.is_token_refused = result.as_ref().is_err_and(health::is_token_refused);
        result
    }

    /// Uploads in a task of its own, so that a slow bucket does not delay replication.
    async fn upload(self: Arc<Self>, mut bucket: Uploader) {
        let mut poller = Poller::default();
        loop {
            let result = bucket.upload(&self.replica).await;
            self.health.lock().upload_error =
                result.as_ref().err().map(|error| format!("{error:#}"));
            poller.wait(result, drop).await;
        }
    }

    async fn recheck_forever(self: Arc<Self>) {
        let mut rechecker = Rechecker::new(&self.replica);
        loop {
            if let Ok(result) = rechecker.step(&self.replica).await {
                self.health.lock().checked = Some((now(), result));
            }
            tokio::time::sleep(RECHECK_INTERVAL).await;
        }
    }
}

type Shared = State<Arc<Console>>;
