//! Pages for people who look into cases. They work without scripts, and whoever opens them acts with the rights of
//! their own token.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::map_response;
use axum::response::{IntoResponse as _, Response};
use axum::routing::{get, post};
use candor_client::Story;
use candor_ledger::time::Micros;
use tokio::net::TcpListener;

mod case;
mod checks;
mod error;
mod oidc;
mod overview;
mod queries;
mod report;
mod retention;
mod session;

use crate::bucket::Bucket;
use crate::replica::{Checked, Copy, LOOK_EVERY, now};
use crate::sql::{Engine, Limits};
use error::Problem;
pub(crate) use oidc::Provider;
use session::{Sessions, Visitor};

/// Nothing but what these pages bring themselves.
const HEADERS: [(HeaderName, &str); 5] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; style-src 'self'; form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::REFERRER_POLICY, "same-origin"),
    (header::CACHE_CONTROL, "no-store"),
    (header::X_FRAME_OPTIONS, "DENY"),
];

/// What a page may take of the machine.
const LIMITS: Limits = Limits {
    memory_bytes: 1 << 30,
    time: Duration::from_secs(30),
};

/// The whole copy is held against the ledger this often.
const CHECK_EVERY: Duration = Duration::from_mins(10);

/// Whether its entries keep the ledger's rules is looked at less often, for it takes longer.
const AUDIT_EVERY: Duration = Duration::from_hours(24);

/// What all pages share.
struct Console {
    copy: Copy,
    engine: Engine,
    /// Where the copy lies, with the rules of retention.
    folder: PathBuf,
    config: PathBuf,
    sessions: Sessions,
    /// Who says who people are, beside their tokens.
    provider: Option<Provider>,
    health: Mutex<Health>,
    /// Forms that were sent, so that a second click records nothing.
    sent: tokio::sync::Mutex<BTreeSet<String>>,
}

/// How the copy is.
#[derive(Clone, Default)]
struct Health {
    /// When it was last held against the ledger, and what came out.
    checked: Option<(Micros, Checked)>,
    /// Why it does not follow the ledger.
    behind: Option<String>,
    /// Why the bucket lacks something.
    unsent: Option<String>,
}

/// What the pages stand on.
pub(crate) struct Ground {
    pub(crate) copy: Copy,
    /// Where the copy lies, with the rules of retention.
    pub(crate) folder: PathBuf,
    /// The `client.toml` of the cluster.
    pub(crate) config: PathBuf,
    pub(crate) bucket: Option<Bucket>,
    pub(crate) provider: Option<Provider>,
}

/// Serves until Ctrl-C.
pub(crate) async fn serve(ground: Ground, listener: TcpListener, link: bool) -> anyhow::Result<()> {
    let Ground {
        copy,
        folder,
        config,
        bucket,
        provider,
    } = ground;
    copy.refresh().await?;
    let address = listener.local_addr()?;
    let sessions = Sessions::new(link);
    match sessions.link() {
        Some(code) => eprintln!("console     open http://{address}/sign-in?code={code}"),
        None => eprintln!("console     open http://{address}/, and sign in with a token"),
    }
    let console = Arc::new(Console {
        copy,
        engine: Engine::new(LIMITS)?,
        folder,
        config,
        sessions,
        provider,
        health: Mutex::default(),
        sent: tokio::sync::Mutex::default(),
    });
    let served = axum::serve(listener, app(&console));
    let follow = Arc::clone(&console);
    tokio::spawn(async move { follow.follow().await });
    if let Some(bucket) = bucket {
        let send = Arc::clone(&console);
        tokio::spawn(async move { send.send(&bucket).await });
    }
    tokio::spawn(async move { console.check().await });
    tokio::select! {
        served = served.into_future() => served.context("cannot serve"),
        asked = tokio::signal::ctrl_c() => Ok(asked?),
    }
}

fn app(console: &Arc<Console>) -> Router {
    Router::new()
        .route("/", get(overview::today))
        .route("/sign-in", get(session::ask).post(session::sign_in))
        .route("/sign-in/provider", get(oidc::ask))
        .route("/sign-in/back", get(oidc::back))
        .route("/sign-out", post(session::sign_out))
        .route("/cases", get(queries::cases))
        .route("/case", get(case::show_story).post(case::review))
        .route("/case/evidence", get(case::evidence))
        .route("/case/page", get(case::page))
        .route("/questions", get(queries::list))
        .route("/questions/{name}", get(queries::question))
        .route("/sheets/{name}", get(queries::sheet))
        .route("/sql", get(queries::sql))
        .route("/reports", get(report::ask))
        .route("/report", get(report::report))
        .route("/retention", get(retention::page).post(retention::hold))
        .route("/checks", get(checks::checks))
        .route("/drill", get(checks::drill))
        .route("/style.css", get(style))
        .fallback(not_found)
        .layer(map_response(guarded))
        .with_state(Arc::clone(console))
}

async fn not_found(_: Visitor) -> Problem {
    Problem::Told(StatusCode::NOT_FOUND, "There is no such page.".to_owned())
}

async fn style() -> Response {
    let style = [include_str!("../../templates/console.css"), Story::STYLE].concat();
    let kind = [(header::CONTENT_TYPE, "text/css; charset=utf-8")];
    (kind, style).into_response()
}

async fn guarded(mut response: Response) -> Response {
    for (name, value) in HEADERS {
        let value = HeaderValue::from_static(value);
        response.headers_mut().entry(name).or_insert(value);
    }
    response
}

impl Console {
    fn health(&self) -> Health {
        self.health
            .lock()
            .map(|health| health.clone())
            .unwrap_or_default()
    }

    async fn follow(&self) {
        loop {
            let behind = self.copy.refresh().await.err();
            if let Ok(mut health) = self.health.lock() {
                health.behind = behind.map(|problem| format!("{problem:#}"));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Apart from the above: a bucket may take its time.
    async fn send(&self, bucket: &Bucket) {
        loop {
            let unsent = bucket.send(&self.copy).await.err();
            if let Ok(mut health) = self.health.lock() {
                health.unsent = unsent.map(|problem| format!("{problem:#}"));
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    async fn check(&self) {
        let mut audited: Option<Instant> = None;
        loop {
            let mut checked = self.copy.check().await;
            let is_due = audited.is_none_or(|at| at.elapsed() > AUDIT_EVERY);
            if is_due && matches!(checked, Ok(Checked::Same(_))) {
                match self.copy.audit().await {
                    Ok(Checked::Same(_)) => audited = Some(Instant::now()),
                    Ok(differs) => checked = Ok(differs),
                    Err(_) => {}
                }
            }
            // Whether the ledger can be asked is told by `behind`.
            if let Ok(checked) = checked
                && let Ok(mut health) = self.health.lock()
            {
                health.checked = Some((now(), checked));
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }
}

type Shared = State<Arc<Console>>;
