//! Signing in with an identity provider, by OIDC. It says who somebody is; what they may do, the nodes say
//! by the token that the cluster gave them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use askama::Template;
use askama::filters::urlencode_strict;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use candor_ledger::digest::sha256_parts;
use candor_ledger::text;
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use reqwest::Url;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::Shared;
use super::error::{Problem, show};
use super::session::{client, cookie, new_secret};

/// Binds the provider's answer to the browser that asked.
const COOKIE: &str = "candor-console-asked";

/// How long somebody may take to sign in there.
const ASKED_FOR: Duration = Duration::from_mins(15);

/// What a provider may take to answer.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Signatures that only the provider can make.
const ALGORITHMS: [Algorithm; 9] = [
    Algorithm::RS256,
    Algorithm::RS384,
    Algorithm::RS512,
    Algorithm::PS256,
    Algorithm::PS384,
    Algorithm::PS512,
    Algorithm::ES256,
    Algorithm::ES384,
    Algorithm::EdDSA,
];

/// The file for `--oidc`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    issuer: String,
    client_id: String,
    client_secret_file: Option<PathBuf>,
    /// Where people open the console.
    address: String,
    /// A token of the cluster for each person.
    tokens: PathBuf,
    /// What names a person.
    #[serde(default = "email")]
    claim: String,
}

/// An identity provider.
pub(crate) struct Provider {
    settings: Settings,
    address: Url,
    secret: Option<String>,
    http: reqwest::Client,
    asked: Mutex<BTreeMap<String, Asked>>,
}

/// Somebody was sent to the provider.
struct Asked {
    since: Instant,
    nonce: String,
    verifier: String,
}

#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    authorization_endpoint: String,
    token_endpoint: String,
    jwks_uri: String,
    userinfo_endpoint: Option<String>,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct Answer {
    state: Option<String>,
    code: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

#[derive(Template)]
#[template(path = "signed-in.html")]
struct SignedIn {}

fn email() -> String {
    "email".to_owned()
}

/// Sends somebody to the provider.
pub(super) async fn ask(State(console): Shared) -> Result<Response, Problem> {
    let provider = console.provider.as_ref();
    let provider = provider.context("this console knows no identity provider")?;
    let found = provider.discover().await?;
    let (state, nonce, verifier) = (
        new_secret(),
        new_secret(),
        [new_secret(), new_secret()].concat(),
    );
    let challenge = URL_SAFE_NO_PAD.encode(sha256_parts(&[verifier.as_bytes()]));
    let mut to = Url::parse(&found.authorization_endpoint)?;
    to.query_pairs_mut()
        .append_pair("response_type", "code")
        .append_pair("client_id", &provider.settings.client_id)
        .append_pair("redirect_uri", &provider.back())
        .append_pair("scope", "openid email profile")
        .append_pair("state", &state)
        .append_pair("nonce", &nonce)
        .append_pair("code_challenge", &challenge)
        .append_pair("code_challenge_method", "S256");
    if let Ok(mut asked) = provider.asked.lock() {
        asked.retain(|_, asked| asked.since.elapsed() < ASKED_FOR);
        let since = Instant::now();
        asked.insert(
            state.clone(),
            Asked {
                since,
                nonce,
                verifier,
            },
        );
    }
    // `Lax`: it comes back from another site.
    let cookie = format!("{COOKIE}={state}; HttpOnly; SameSite=Lax; Path=/sign-in");
    Ok(([(header::SET_COOKIE, cookie)], Redirect::to(to.as_str())).into_response())
}

/// Somebody comes back from the provider.
pub(super) async fn back(
    State(console): Shared,
    headers: HeaderMap,
    Query(answer): Query<Answer>,
) -> Result<Response, Problem> {
    let provider = console.provider.as_ref();
    let provider = provider.context("this console knows no identity provider")?;
    let state = answer
        .state
        .clone()
        .filter(|state| cookie(&headers, COOKIE).as_ref() == Some(state));
    let asked = state.and_then(|state| provider.asked.lock().ok()?.remove(&state));
    let asked = asked.filter(|asked| asked.since.elapsed() < ASKED_FOR);
    let asked = asked.context("this browser did not ask to sign in, or long ago: start again")?;
    let person = provider.person(answer, &asked).await?;
    let token = provider.token(&person)?;
    let session = console.sessions.open(client(&console, token.trim()).await?);
    // A redirect would still count as coming from the other site, and lack the cookie.
    let cookies = session.headers().get(header::SET_COOKIE).cloned();
    let mut page = show(&SignedIn {})?.into_response();
    page.headers_mut()
        .extend(cookies.map(|cookie| (header::SET_COOKIE, cookie)));
    Ok(page)
}

impl Provider {
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let folder = path.parent().unwrap_or(Path::new(""));
        let read = || {
            let mut settings: Settings = toml::from_str(&text::read(&std::fs::read(path)?)?)?;
            let secret = settings.client_secret_file.take();
            let secret = secret.map(|file| {
                let file = folder.join(file);
                let secret = std::fs::read(&file).map_err(anyhow::Error::from);
                let secret = secret.and_then(|secret| Ok(text::read(&secret)?.trim().to_owned()));
                secret.with_context(|| format!("`{}`", file.display()))
            });
            settings.tokens = folder.join(&settings.tokens);
            let address = Url::parse(&settings.address).context("`address`")?;
            let http = reqwest::Client::builder().timeout(TIMEOUT);
            let http = http.redirect(reqwest::redirect::Policy::none());
            anyhow::Ok(Self {
                settings,
                address,
                secret: secret.transpose()?,
                http: http.build()?,
                asked: Mutex::default(),
            })
        };
        read().with_context(|| format!("`{}`", path.display()))
    }

    fn back(&self) -> String {
        format!(
            "{}/sign-in/back",
            self.settings.address.trim_end_matches('/')
        )
    }

    async fn discover(&self) -> anyhow::Result<Discovery> {
        let issuer = &self.settings.issuer;
        let place = format!(
            "{}/.well-known/openid-configuration",
            issuer.trim_end_matches('/')
        );
        let found: Discovery = answer(self.http.get(place))
            .await
            .context("the identity provider")?;
        ensure!(
            found.issuer == *issuer,
            "the identity provider calls itself `{}`",
            found.issuer
        );
        Ok(found)
    }

    /// Who came back, as the provider has signed.
    async fn person(&self, given: Answer, asked: &Asked) -> anyhow::Result<String> {
        if let Some(error) = given.error {
            let why = given.error_description.unwrap_or_default();
            bail!("the identity provider refuses: {error} {why}");
        }
        let found = self.discover().await?;
        let (code, back) = (
            given.code.context("the identity provider gave no code")?,
            self.back(),
        );
        let id = &self.settings.client_id;
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", &code),
            ("redirect_uri", &back),
            ("code_verifier", &asked.verifier),
        ];
        let mut request = self.http.post(found.token_endpoint);
        match &self.secret {
            Some(secret) => {
                let (id, secret) = (urlencode_strict(id)?, urlencode_strict(secret)?);
                request = request.basic_auth(id, Some(secret));
            }
            None => form.push(("client_id", id)),
        }
        let mut written = self.address.clone();
        written.query_pairs_mut().clear().extend_pairs(form);
        let request = request
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(written.query().unwrap_or_default().to_owned());
        let tokens: Tokens = answer(request).await.context("the identity provider")?;
        let keys: JwkSet = answer(self.http.get(found.jwks_uri))
            .await
            .context("its keys")?;
        let mut claims = self.verify(&tokens.id_token, &keys)?;
        ensure!(
            text_of(&claims, "nonce") == Some(&asked.nonce),
            "the answer is for another sign-in"
        );
        let claim = &self.settings.claim;
        // Many providers tell the rest only to who asks.
        if claims.get(claim).is_none()
            && let (Some(place), Some(token)) = (found.userinfo_endpoint, tokens.access_token)
        {
            let more: Value = answer(self.http.get(place).bearer_auth(token)).await?;
            ensure!(
                more.get("sub") == claims.get("sub"),
                "the identity provider tells of somebody else"
            );
            claims = more;
        }
        let person = text_of(&claims, claim)
            .with_context(|| format!("the identity provider does not say your `{claim}`"))?;
        if claim != "email" {
            return Ok(person.to_owned());
        }
        ensure!(
            claims.get("email_verified") == Some(&Value::Bool(true)),
            "the identity provider has not verified your e-mail address"
        );
        Ok(person.to_lowercase())
    }

    fn verify(&self, token: &str, keys: &JwkSet) -> anyhow::Result<Value> {
        let header = decode_header(token)?;
        ensure!(
            ALGORITHMS.contains(&header.alg),
            "the provider signs with {:?}",
            header.alg
        );
        let key = match &header.kid {
            Some(kid) => keys.find(kid),
            None => keys.keys.first(),
        };
        let key = key.context("the provider has not published the key with which it signed")?;
        let mut wanted = Validation::new(header.alg);
        wanted.set_audience(&[&self.settings.client_id]);
        wanted.set_issuer(&[&self.settings.issuer]);
        wanted.set_required_spec_claims(&["aud", "exp", "iss"]);
        Ok(decode(token, &DecodingKey::from_jwk(key)?, &wanted)?.claims)
    }

    /// The token that the cluster gave to a person.
    fn token(&self, person: &str) -> anyhow::Result<String> {
        let is_plain = |char: char| char.is_ascii_alphanumeric() || "@._+-".contains(char);
        ensure!(
            person.chars().all(is_plain) && !person.starts_with('.'),
            "`{person}` cannot be the name of a file"
        );
        let path = self.settings.tokens.join(format!("{person}.token"));
        let token = std::fs::read(&path).map_err(anyhow::Error::from);
        let token = token.and_then(|token| Ok(text::read(&token)?));
        token.with_context(|| format!("whoever runs the cluster has given no token to {person}"))
    }
}

fn text_of<'v>(claims: &'v Value, name: &str) -> Option<&'v str> {
    claims.get(name).and_then(Value::as_str)
}

async fn answer<T: DeserializeOwned>(request: reqwest::RequestBuilder) -> anyhow::Result<T> {
    let response = request
        .header(header::ACCEPT, "application/json")
        .send()
        .await?;
    let status = response.status();
    let body = response.bytes().await?;
    ensure!(
        status.is_success(),
        "{status}: {}",
        String::from_utf8_lossy(&body)
            .chars()
            .take(200)
            .collect::<String>()
    );
    Ok(serde_json::from_slice(&body)?)
}
