//! Signing in with a token of the cluster. What a person does is done with it, so the nodes decide what they may.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use askama::Template;
use axum::Form;
use axum::extract::{FromRequestParts, Query, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use candor_client::{Client, ClientBuilder, Config, Connection};
use serde::Deserialize;

use super::error::{Problem, Shown, show};
use super::{Console, Shared};

const COOKIE: &str = "candor-console";
const LASTS: Duration = Duration::from_hours(12);

/// A token that was withdrawn is good for so long.
const ALLOWED_FOR: Duration = Duration::from_secs(30);

/// Who is signed in, by the secret in their cookie.
pub(super) struct Sessions {
    open: Mutex<BTreeMap<String, Session>>,
    /// Signs in whoever started the console.
    link: Option<String>,
}

#[derive(Clone)]
struct Session {
    client: Client,
    since: Instant,
    /// When the nodes last said that it may read what the copy shows.
    allowed: Instant,
}

/// Whoever asks for a page.
pub(super) struct Visitor {
    pub(super) client: Client,
}

#[derive(Template)]
#[template(path = "sign-in.html")]
struct Page {
    problem: Option<String>,
    /// Whether people can sign in elsewhere.
    has_provider: bool,
}

#[derive(Deserialize)]
pub(super) struct Code {
    code: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Given {
    token: String,
}

pub(super) async fn ask(
    State(console): Shared,
    Query(given): Query<Code>,
) -> Result<Response, Problem> {
    let is_known = console.sessions.link.is_some() && given.code == console.sessions.link;
    if is_known {
        return Ok(console.sessions.open(console.copy.client.clone()));
    }
    let problem = given
        .code
        .map(|_| "This address is of another start of the console.".to_owned());
    let has_provider = console.provider.is_some();
    let page = Page {
        problem,
        has_provider,
    };
    Ok(show(&page)?.into_response())
}

pub(super) async fn sign_in(
    State(console): Shared,
    Form(given): Form<Given>,
) -> Result<Response, Problem> {
    match client(&console, given.token.trim()).await {
        Ok(client) => Ok(console.sessions.open(client)),
        Err(problem) => {
            let page: Shown = show(&Page {
                problem: Some(format!("{problem:#}")),
                has_provider: console.provider.is_some(),
            });
            Ok((StatusCode::FORBIDDEN, page?).into_response())
        }
    }
}

pub(super) async fn sign_out(State(console): Shared, parts: HeaderMap) -> Redirect {
    if let (Some(secret), Ok(mut open)) = (secret(&parts), console.sessions.open.lock()) {
        open.remove(&secret);
    }
    Redirect::to("/sign-in")
}

/// A client with the person's own token, which may read what the copy holds.
pub(super) async fn client(console: &Console, token: &str) -> anyhow::Result<Client> {
    let config = &console.config;
    let config_of = Config::read(config)?;
    let config_of = Config {
        token: Some(token.to_owned()),
        checkpoint_file: None,
        ..config_of
    };
    let builder = ClientBuilder::from(config_of);
    let client = match Connection::read(config)?.tls {
        Some(files) => builder.tls(files).build()?,
        None => builder.build()?,
    };
    let tenant = client.tenant();
    let is_open = console.copy.is_open_to(&client).await?;
    anyhow::ensure!(is_open, "this token may not read the records of `{tenant}`");
    Ok(client)
}

impl Sessions {
    pub(super) fn new(with_link: bool) -> Self {
        Self {
            open: Mutex::default(),
            link: with_link.then(new_secret),
        }
    }

    pub(super) fn link(&self) -> Option<&str> {
        self.link.as_deref()
    }

    pub(super) fn open(&self, client: Client) -> Response {
        let secret = new_secret();
        if let Ok(mut open) = self.open.lock() {
            open.retain(|_, session| session.since.elapsed() < LASTS);
            let now = Instant::now();
            let session = Session {
                client,
                since: now,
                allowed: now,
            };
            open.insert(secret.clone(), session);
        }
        let cookie = format!("{COOKIE}={secret}; HttpOnly; SameSite=Strict; Path=/");
        ([(header::SET_COOKIE, cookie)], Redirect::to("/")).into_response()
    }

    fn session(&self, secret: &str) -> Option<Session> {
        let session = self.open.lock().ok()?.get(secret).cloned();
        session.filter(|session| session.since.elapsed() < LASTS)
    }

    fn set_allowed(&self, secret: &str, is_allowed: bool) {
        let Ok(mut open) = self.open.lock() else {
            return;
        };
        if !is_allowed {
            open.remove(secret);
        } else if let Some(session) = open.get_mut(secret) {
            session.allowed = Instant::now();
        }
    }
}

impl FromRequestParts<Arc<Console>> for Visitor {
    type Rejection = Problem;

    async fn from_request_parts(
        parts: &mut Parts,
        console: &Arc<Console>,
    ) -> Result<Self, Problem> {
        let secret = secret(&parts.headers).ok_or(Problem::SignIn)?;
        let sessions = &console.sessions;
        let Session {
            client, allowed, ..
        } = sessions.session(&secret).ok_or(Problem::SignIn)?;
        if allowed.elapsed() > ALLOWED_FOR || !console.copy.has_any_of(&client) {
            let is_allowed = match console.copy.is_open_to(&client).await {
                Ok(is_allowed) => is_allowed,
                // Without an answer, what was allowed last counts: pages say that the ledger cannot be asked.
                Err(problem) => !is_refusal(&problem),
            };
            sessions.set_allowed(&secret, is_allowed);
            if !is_allowed {
                return Err(Problem::SignIn);
            }
        }
        Ok(Self { client })
    }
}

fn is_refusal(problem: &anyhow::Error) -> bool {
    let refused = problem.downcast_ref::<candor_client::Error>();
    refused
        .is_some_and(|refused| ["UNAUTHENTICATED", "PERMISSION_DENIED"].contains(&refused.code()))
}

fn secret(headers: &HeaderMap) -> Option<String> {
    cookie(headers, COOKIE)
}

pub(super) fn cookie(headers: &HeaderMap, wanted: &str) -> Option<String> {
    let cookies = headers.get_all(header::COOKIE).iter();
    let cookies = cookies.filter_map(|cookies| cookies.to_str().ok());
    let mut cookies = cookies.flat_map(|cookies| cookies.split(';'));
    cookies.find_map(|cookie| {
        let (name, value) = cookie.trim().split_once('=')?;
        (name == wanted).then(|| value.to_owned())
    })
}

pub(super) fn new_secret() -> String {
    hex::encode(rand::random::<[u8; 16]>())
}
