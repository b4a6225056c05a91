//! Sessions based on cluster tokens. Requests to the cluster use the user's own token, so the nodes
//! enforce its rights.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use askama::Template;
use axum::Form;
use axum::extract::{FromRequestParts, Query, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse as _, Redirect, Response};
use candor_client::internal::{ClientExt as _, Followed, following};
use candor_client::{Caller, Client, Config};
use candor_ledger::digest::sha256_parts;
use parking_lot::Mutex;
use serde::Deserialize;

use super::membership::Membership;
use crate::web::health::is_token_refused;
use crate::web::page::error::{PageError, PageResult, render};
use crate::web::page::origin::{cookie, secure_attribute};
use crate::web::page::return_to;
use crate::web::{Console, Shared};

const COOKIE: &str = "candor-console";
pub(in crate::web) const SESSION_LIFETIME: Duration = Duration::from_hours(12);

/// The interval at which a session's token is rechecked. A revoked token works until then.
const RECHECK_INTERVAL: Duration = Duration::from_secs(30);

/// The time to wait for a token's rights.
const CALLER_TIMEOUT: Duration = Duration::from_secs(5);

/// The active sessions, by the secret in their cookie.
#[derive(Default)]
pub(in crate::web) struct Sessions {
    open: Mutex<BTreeMap<String, Session>>,
}

#[derive(Clone)]
struct Session {
    client: Client,
    /// The user's name in the frame.
    name: String,
    /// The token's actor and rights, as of the last access check.
    caller: Option<Caller>,
    /// Set if the user's groups gave the token.
    membership: Option<Arc<Membership>>,
    form_token: String,
    since: Instant,
    /// The time of the last access check.
    checked_at: Instant,
}

/// The signed-in user of a request.
pub(in crate::web) struct User {
    pub(in crate::web) client: Client,
    /// The name under which forms record the user as a reviewer or an approver.
    pub(in crate::web) actor: String,
    /// The session's secret for forms, which other pages cannot read.
    pub(in crate::web) form_token: String,
}

#[derive(Template)]
#[template(path = "sign-in.html")]
struct SignInPage {
    error: Option<String>,
    /// Whether single sign-on is available.
    has_provider: bool,
    /// Whether a form was sent here, because its session had ended.
    is_after_form: bool,
}

#[derive(Deserialize)]
pub(in crate::web) struct LinkParams {
    code: Option<String>,
    unsent: Option<String>,
}

#[derive(Deserialize)]
pub(in crate::web) struct TokenForm {
    token: String,
}

pub(in crate::web) async fn sign_in_page(
    State(console): Shared,
    method: Method,
    headers: HeaderMap,
    Query(params): Query<LinkParams>,
) -> Result<Response, PageError> {
    let link = console.links.get().zip(params.code.as_deref());
    // A program that only checks the link must not use it up.
    if method == Method::GET && link.is_some_and(|(links, code)| links.redeem(code)) {
        let adopted = console.link_client.lock().clone();
        let client = adopted.unwrap_or_else(|| console.replica.client.clone());
        let caller = caller(&client).await;
        let name = caller
            .as_ref()
            .map_or_else(|| own_name(&console), |caller| caller.actor.clone());
        let secure = secure_attribute(&headers);
        return Ok((
            console.sessions.open(client, caller, name, None, secure),
            Redirect::to(&return_to::page(&headers)),
        )
            .into_response());
    }

    // A browser's history leads its signed-in user back to the link.
    if link.is_some() && console.sessions.holder(&headers).is_some() {
        return Ok(Redirect::to("/").into_response());
    }

    let error = params.code.map(|_| {
        "This sign-in link has been used, or has expired. On the console's machine, `candor ops \
         console link` prints another."
            .to_owned()
    });
    let has_provider = console.provider.is_some();
    let page = SignInPage {
        error,
        has_provider,
        is_after_form: params.unsent.is_some(),
    };
    Ok(render(&page)?.into_response())
}

pub(in crate::web) async fn sign_in(
    State(console): Shared,
    headers: HeaderMap,
    Form(params): Form<TokenForm>,
) -> Result<Response, PageError> {
    let token = params.token.trim();
    let secure = secure_attribute(&headers);
    match client(&console, token).await {
        Ok(client) => {
            let caller = caller(&client).await;
            let actor = caller.as_ref().map(|caller| caller.actor.clone());
            let name = actor.unwrap_or_else(|| token_name(token));
            Ok((
                console.sessions.open(client, caller, name, None, secure),
                Redirect::to(&return_to::page(&headers)),
            )
                .into_response())
        }
        Err(error) => {
            let page: PageResult = render(&SignInPage {
                error: Some(format!("{error:#}")),
                has_provider: console.provider.is_some(),
                is_after_form: false,
            });
            Ok((StatusCode::FORBIDDEN, page?).into_response())
        }
    }
}

pub(in crate::web) async fn sign_out(State(console): Shared, headers: HeaderMap) -> Redirect {
    let session =
        session_secret(&headers).and_then(|secret| console.sessions.open.lock().remove(&secret));
    if let Some(session) = session {
        console.searches.end(&session.form_token);
        console.reports.end(&session.form_token);
    }
    Redirect::to("/sign-in")
}

/// Lets the printed link sign in with this token. One of release 0.3.0 cannot read the records, and
/// one can have been revoked. The link then keeps the console's own actor.
pub(in crate::web) async fn adopt_link_token(console: &Console, path: &Path) -> anyhow::Result<()> {
    let token = std::fs::read_to_string(path)
        .with_context(|| format!("cannot read `{}`", path.display()))?;
    let holder = console.replica.client.caller_as(Some(token.trim())).await;
    match holder.map_err(anyhow::Error::from) {
        Ok(holder) if holder.may("audit") => {
            let client = client(console, token.trim()).await?;
            *console.link_client.lock() = Some(client);
            Ok(())
        }
        Err(error) if !is_token_refused(&error) => Err(error),
        _ => Ok(()),
    }
}

/// Returns a token's actor and rights, if a node responds in time.
pub(in crate::web) async fn caller(client: &Client) -> Option<Caller> {
    tokio::time::timeout(CALLER_TIMEOUT, client.whoami())
        .await
        .ok()?
        .ok()
}

/// Names a token by the start of its line in the token file.
fn token_name(token: &str) -> String {
    let id = hex::encode(candor_client::internal::token_hash(token));
    format!("token {}", id.get(..8).unwrap_or_default())
}

/// Names the console's own token after its file.
fn own_name(console: &Console) -> String {
    let read = || {
        let config = std::fs::read_to_string(&console.config).ok()?;
        let config: toml::Table = toml::from_str(&config).ok()?;
        let file = Path::new(config.get("token_file")?.as_str()?);
        Some(file.file_stem()?.to_string_lossy().into_owned())
    };
    read().unwrap_or_else(|| "the console's token".to_owned())
}

/// Creates a client with the user's token, and checks that it may read the replica's data.
pub(in crate::web) async fn client(console: &Console, token: &str) -> anyhow::Result<Client> {
    let mut config = Config::read(&console.config)?;
    config.token = Some(token.to_owned());
    config.checkpoint_file = None;
    let client = following(config, Followed::Endpoints).build()?;

    let tenant = client.tenant();
    // Another tenant's `audit-all` reads the entries too, but the console would lend it the key to
    // this tenant's persons.
    let is_own = client.whoami().await?.tenant == tenant;
    let can_read = is_own && console.replica.is_readable_by(&client).await?;
    anyhow::ensure!(
        can_read,
        "this token may not read the records of `{tenant}`, or only those of a period"
    );
    Ok(client)
}

impl Sessions {
    /// Starts a session, and returns its cookies. `secure` is their last attribute.
    pub(in crate::web) fn open(
        &self,
        client: Client,
        caller: Option<Caller>,
        name: String,
        membership: Option<Membership>,
        secure: &str,
    ) -> AppendHeaders<[(HeaderName, String); 2]> {
        let secret = new_secret();
        let mut open = self.open.lock();
        open.retain(|_, session| session.since.elapsed() < SESSION_LIFETIME);

        let now = Instant::now();
        let session = Session {
            client,
            name,
            caller,
            membership: membership.map(Arc::new),
            form_token: new_secret(),
            since: now,
            checked_at: now,
        };
        open.insert(secret.clone(), session);
        drop(open);

        // `Lax` lets an alert's link open a page. Requests with an effect must pass `origin` too.
        let cookie = format!("{COOKIE}={secret}; HttpOnly; SameSite=Lax; Path=/{secure}");
        AppendHeaders([cookie, return_to::forget(secure)].map(|value| (header::SET_COOKIE, value)))
    }

    /// Returns the name and the rights of the user whose session cookie a request has.
    pub(in crate::web) fn holder(&self, headers: &HeaderMap) -> Option<(String, Option<Caller>)> {
        let session = self.find_unexpired(&session_secret(headers)?)?;
        Some((session.name, session.caller))
    }

    fn find_unexpired(&self, secret: &str) -> Option<Session> {
        let session = self.open.lock().get(secret).cloned();
        session.filter(|session| session.since.elapsed() < SESSION_LIFETIME)
    }

    /// Ends an actor's sessions at once. Other consoles notice at their next check.
    pub(in crate::web) fn end_all_of(&self, actor: &str) {
        self.open.lock().retain(|_, session| {
            session
                .caller
                .as_ref()
                .is_none_or(|caller| caller.actor != actor)
        });
    }

    /// Lets an actor's sessions go on with other rights, or with another token.
    pub(in crate::web) fn update_all_of(
        &self,
        actor: &str,
        holder: &Caller,
        client: Option<&Client>,
    ) {
        for session in self.open.lock().values_mut() {
            if session
                .caller
                .as_ref()
                .is_some_and(|caller| caller.actor == actor)
            {
                session.name.clone_from(&holder.actor);
                session.caller = Some(holder.clone());
                session.client = client.unwrap_or(&session.client).clone();
            }
        }
    }

    /// Makes every session older.
    #[cfg(test)]
    pub(in crate::web) fn age(&self, by: Duration) {
        let mut open = self.open.lock();
        for session in open.values_mut() {
            session.since -= by;
            session.checked_at -= by;
        }
    }

    /// Ends a session that is no longer allowed, or else notes the check. Without a `caller`, the
    /// session keeps its known rights.
    fn record_access_check(&self, secret: &str, is_allowed: bool, caller: Option<Caller>) {
        let mut open = self.open.lock();
        if !is_allowed {
            open.remove(secret);
        } else if let Some(session) = open.get_mut(secret) {
            session.checked_at = Instant::now();
            session.caller = caller.or(session.caller.take());
        }
    }
}

impl User {
    /// Checks that a form was issued to this session.
    pub(in crate::web) fn check_form(&self, token: &str) -> Result<(), PageError> {
        // Comparing digests takes no time that depends on the secret.
        if sha256_parts(&[token.as_bytes()]) == sha256_parts(&[self.form_token.as_bytes()]) {
            return Ok(());
        }
        let error = "Nothing was recorded, because this form is from another session. Reload the page, and send it again.";
        Err(PageError::Status(StatusCode::FORBIDDEN, error.to_owned()))
    }
}

impl FromRequestParts<Arc<Console>> for User {
    type Rejection = PageError;

    async fn from_request_parts(
        parts: &mut Parts,
        console: &Arc<Console>,
    ) -> Result<Self, PageError> {
        let secret = session_secret(&parts.headers).ok_or(PageError::SignIn)?;
        let sessions = &console.sessions;
        let Session {
            client,
            form_token,
            checked_at,
            membership,
            name,
            caller: known,
            ..
        } = sessions.find_unexpired(&secret).ok_or(PageError::SignIn)?;

        if let Some(membership) = membership
            && !membership.is_current(&*console.replica.settings()?)
        {
            sessions.record_access_check(&secret, false, None);
            return Err(PageError::SignIn);
        }

        // Access cannot be tested until the tenant has an entry, so no result is kept until then.
        if checked_at.elapsed() > RECHECK_INTERVAL || !console.replica.has_own_entries() {
            let (is_allowed, caller) = match console.replica.is_readable_by(&client).await {
                Ok(is_allowed) => (is_allowed, caller(&client).await),
                // If the cluster is unreachable, the last decision stands. The overview page
                // reports the outage.
                Err(error) => (!is_token_refused(&error), None),
            };
            sessions.record_access_check(&secret, is_allowed, caller);
            if !is_allowed {
                return Err(PageError::SignIn);
            }
        }

        console.replica.keep_fresh().await;
        Ok(Self {
            client,
            actor: known.map_or(name, |caller| caller.actor),
            form_token,
        })
    }
}

fn session_secret(headers: &HeaderMap) -> Option<String> {
    cookie(headers, COOKIE)
}

pub(in crate::web) fn new_secret() -> String {
    hex::encode(rand::random::<[u8; 16]>())
}
