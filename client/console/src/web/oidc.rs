//! Single sign-on with OIDC. The provider establishes the user's identity; the cluster token issued
//! to that user determines their rights.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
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
use parking_lot::Mutex;
use reqwest::Url;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::Shared;
use super::error::PageError;
use super::origin::{cookie, secure_attribute_at};
use super::return_to;
use super::session::{caller, client, new_secret};

/// The cookie that binds the provider's callback to the browser that started the sign-in.
const COOKIE: &str = "candor-console-asked";

/// The time allowed for signing in at the provider.
const SIGN_IN_TIMEOUT: Duration = Duration::from_mins(15);

/// The timeout of requests to the provider.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The length of the part of a provider's response that an error quotes.
const ERROR_BODY_CHARS_MAX: usize = 200;

/// The accepted algorithms. All are asymmetric, so only the provider can sign.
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

/// The contents of the `--oidc` file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OidcSettings {
    issuer: String,
    client_id: String,
    client_secret_file: Option<PathBuf>,
    /// The console's public URL.
    address: String,
    /// The directory with one cluster token per user.
    tokens: PathBuf,
    /// The claim that identifies a user.
    #[serde(default = "email")]
    claim: String,
    /// Whether to accept an email address if the provider omits `email_verified`.
    #[serde(default)]
    assume_email_verified: bool,
}

/// An identity provider.
pub(crate) struct Provider {
    settings: OidcSettings,
    address: Url,
    secret: Option<String>,
    http: reqwest::Client,
    pending: Mutex<BTreeMap<String, PendingSignIn>>,
}

/// A sign-in that is waiting for the provider's callback.
struct PendingSignIn {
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
pub(super) struct CallbackParams {
    state: Option<String>,
    code: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

fn email() -> String {
    "email".to_owned()
}

/// Redirects the browser to the provider.
pub(super) async fn start(State(console): Shared) -> Result<Response, PageError> {
    let provider = console
        .provider
        .as_ref()
        .context("single sign-on is not configured: start the console with `--oidc`")?;
    let discovery = provider.discover().await?;

    let state = new_secret();
    let nonce = new_secret();
    let verifier = [new_secret(), new_secret()].concat();
    let challenge = URL_SAFE_NO_PAD.encode(sha256_parts(&[verifier.as_bytes()]));

    let mut authorization_url = Url::parse(&discovery.authorization_endpoint)?;
    authorization_url
        .query_pairs_mut()
        .append_pair("response_type", "code")
        .append_pair("client_id", &provider.settings.client_id)
        .append_pair("redirect_uri", &provider.redirect_uri())
        .append_pair("scope", "openid email profile")
        .append_pair("state", &state)
        .append_pair("nonce", &nonce)
        .append_pair("code_challenge", &challenge)
        .append_pair("code_challenge_method", "S256");

    let mut pending = provider.pending.lock();
    pending.retain(|_, sign_in| sign_in.since.elapsed() < SIGN_IN_TIMEOUT);
    pending.insert(
        state.clone(),
        PendingSignIn {
            since: Instant::now(),
            nonce,
            verifier,
        },
    );
    drop(pending);

    // `Lax`, because the browser returns from another site.
    let secure = secure_attribute_at(&provider.settings.address);
    let cookie = format!("{COOKIE}={state}; HttpOnly; SameSite=Lax; Path=/sign-in{secure}");
    Ok((
        [(header::SET_COOKIE, cookie)],
        Redirect::to(authorization_url.as_str()),
    )
        .into_response())
}

/// Handles the provider's callback and starts a session.
pub(super) async fn callback(
    State(console): Shared,
    headers: HeaderMap,
    Query(params): Query<CallbackParams>,
) -> Result<Response, PageError> {
    let provider = console
        .provider
        .as_ref()
        .context("single sign-on is not configured: start the console with `--oidc`")?;

    let state = params
        .state
        .clone()
        .filter(|state| cookie(&headers, COOKIE).as_ref() == Some(state));
    let pending = state
        .and_then(|state| provider.pending.lock().remove(&state))
        .filter(|pending| pending.since.elapsed() < SIGN_IN_TIMEOUT)
        .context("the sign-in expired or was not started in this browser: try again")?;

    let person = provider.authenticate(params, &pending).await?;
    let token = provider.read_cluster_token(&person)?;
    let secure = secure_attribute_at(&provider.settings.address);
    let client = client(&console, token.trim()).await?;
    let caller = caller(&client).await;
    let session = console.sessions.open(client, caller, person, secure);
    Ok((session, Redirect::to(&return_to::page(&headers))).into_response())
}

impl Provider {
    pub(crate) fn read(path: &Path) -> anyhow::Result<Self> {
        let folder = path.parent().unwrap_or(Path::new(""));
        let read = || {
            let mut settings: OidcSettings = toml::from_str(&text::read(&std::fs::read(path)?)?)?;
            let secret = settings.client_secret_file.take().map(|file| {
                let file = folder.join(file);
                std::fs::read(&file)
                    .map_err(anyhow::Error::from)
                    .and_then(|secret| Ok(text::read(&secret)?.trim().to_owned()))
                    .with_context(|| format!("`{}`", file.display()))
            });
            settings.tokens = folder.join(&settings.tokens);

            let address = Url::parse(&settings.address).context("`address`")?;
            let http = candor_runtime::client::builder().timeout(TIMEOUT);
            anyhow::Ok(Self {
                settings,
                address,
                secret: secret.transpose()?,
                http: http.build()?,
                pending: Mutex::default(),
            })
        };
        read().with_context(|| format!("`{}`", path.display()))
    }

    fn redirect_uri(&self) -> String {
        format!(
            "{}/sign-in/back",
            self.settings.address.trim_end_matches('/')
        )
    }

    async fn discover(&self) -> anyhow::Result<Discovery> {
        let issuer = &self.settings.issuer;
        let url = format!(
            "{}/.well-known/openid-configuration",
            issuer.trim_end_matches('/')
        );
        let discovery: Discovery = fetch_json(self.http.get(url))
            .await
            .context("OIDC discovery failed")?;
        ensure!(
            discovery.issuer == *issuer,
            "the identity provider reports the issuer `{}`, which differs from `issuer`",
            discovery.issuer
        );
        Ok(discovery)
    }

    /// Exchanges the authorization code, verifies the ID token, and returns the user's identity.
    async fn authenticate(
        &self,
        params: CallbackParams,
        pending: &PendingSignIn,
    ) -> anyhow::Result<String> {
        if let Some(error) = params.error {
            let description = params.error_description.unwrap_or_default();
            bail!("the identity provider rejected the sign-in: {error} {description}");
        }

        let discovery = self.discover().await?;
        let code = params
            .code
            .context("the identity provider returned no authorization code")?;

        let redirect_uri = self.redirect_uri();
        let client_id = &self.settings.client_id;
        let mut form = vec![
            ("grant_type", "authorization_code"),
            ("code", &code),
            ("redirect_uri", &redirect_uri),
            ("code_verifier", &pending.verifier),
        ];
        let mut request = self.http.post(discovery.token_endpoint);
        match &self.secret {
            Some(secret) => {
                let client_id = urlencode_strict(client_id)?;
                let secret = urlencode_strict(secret)?;
                request = request.basic_auth(client_id, Some(secret));
            }
            None => form.push(("client_id", client_id)),
        }

        // A form's body has the encoding of a query, so any URL can encode it.
        let mut encoder = self.address.clone();
        encoder.query_pairs_mut().clear().extend_pairs(form);
        let request = request
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(encoder.query().unwrap_or_default().to_owned());
        let tokens: Tokens = fetch_json(request)
            .await
            .context("the OIDC token request failed")?;

        let keys: JwkSet = fetch_json(self.http.get(discovery.jwks_uri))
            .await
            .context("cannot fetch the identity provider's keys")?;
        let mut claims = self.verify_id_token(&tokens.id_token, &keys)?;
        ensure!(
            string_claim(&claims, "nonce") == Some(&pending.nonce),
            "the ID token's nonce does not match this sign-in"
        );
        check_authorized_party(&claims, client_id)?;

        let claim = &self.settings.claim;
        let lacks_verification = claim == "email"
            && claims.get("email_verified").is_none()
            && !self.settings.assume_email_verified;

        // Many providers return further claims only from the userinfo endpoint.
        if (claims.get(claim).is_none() || lacks_verification)
            && let (Some(url), Some(token)) = (discovery.userinfo_endpoint, tokens.access_token)
        {
            let userinfo: Value = fetch_json(self.http.get(url).bearer_auth(token)).await?;
            ensure!(
                userinfo.get("sub") == claims.get("sub"),
                "the userinfo response is for a different subject than the ID token"
            );
            claims = userinfo;
        }

        let person = string_claim(&claims, claim)
            .with_context(|| format!("the identity provider did not return the claim `{claim}`"))?;
        if claim != "email" {
            return Ok(person.to_owned());
        }
        check_email_verified(&claims, self.settings.assume_email_verified)?;
        Ok(person.to_lowercase())
    }

    /// Verifies an ID token's signature, audience, issuer and expiry, and returns its claims.
    fn verify_id_token(&self, token: &str, keys: &JwkSet) -> anyhow::Result<Value> {
        let header = decode_header(token)?;
        ensure!(
            ALGORITHMS.contains(&header.alg),
            "the ID token uses the unsupported algorithm {:?}",
            header.alg
        );

        let key = match &header.kid {
            Some(kid) => keys.find(kid),
            None => keys.keys.first(),
        };
        let key =
            key.context("the ID token is signed with a key that the provider has not published")?;

        let mut validation = Validation::new(header.alg);
        validation.set_audience(&[&self.settings.client_id]);
        validation.set_issuer(&[&self.settings.issuer]);
        validation.set_required_spec_claims(&["aud", "exp", "iss"]);
        Ok(decode(token, &DecodingKey::from_jwk(key)?, &validation)?.claims)
    }

    /// Reads the cluster token issued to a user.
    fn read_cluster_token(&self, person: &str) -> anyhow::Result<String> {
        let is_allowed = |char: char| char.is_ascii_alphanumeric() || "@._+-".contains(char);
        ensure!(
            person.chars().all(is_allowed) && !person.starts_with('.'),
            "the user name `{person}` cannot be used as a file name"
        );

        let path = self.settings.tokens.join(format!("{person}.token"));
        let token = std::fs::read(&path)
            .map_err(anyhow::Error::from)
            .and_then(|token| Ok(text::read(&token)?));
        token.with_context(|| {
            format!("no cluster token has been issued to {person}: ask the cluster's operator")
        })
    }
}

/// A token that another client requested may also list this console as an audience.
fn check_authorized_party(claims: &Value, client_id: &str) -> anyhow::Result<()> {
    let audiences = claims
        .get("aud")
        .and_then(Value::as_array)
        .map_or(1, Vec::len);
    let is_ours = claims
        .get("azp")
        .map_or(audiences == 1, |party| party == client_id);
    ensure!(
        is_ours,
        "the ID token was issued to another client than `{client_id}` (`azp`)"
    );
    Ok(())
}

fn check_email_verified(claims: &Value, is_assumed: bool) -> anyhow::Result<()> {
    match claims.get("email_verified") {
        // Some providers send the boolean as a string.
        Some(stated) => ensure!(
            *stated == true || stated == "true",
            "the identity provider has not verified your email address"
        ),
        None => ensure!(
            is_assumed,
            "the identity provider does not state whether your email address is verified: if users \
             cannot choose their address there, set `assume_email_verified = true`; otherwise set \
             `claim` to an identifier that they cannot change"
        ),
    }
    Ok(())
}

fn string_claim<'v>(claims: &'v Value, name: &str) -> Option<&'v str> {
    claims.get(name).and_then(Value::as_str)
}

async fn fetch_json<T: DeserializeOwned>(request: reqwest::RequestBuilder) -> anyhow::Result<T> {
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
            .take(ERROR_BODY_CHARS_MAX)
            .collect::<String>()
    );
    Ok(serde_json::from_slice(&body)?)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_token_for_another_client_or_an_unverified_address_is_refused() {
        for (claims, is_accepted) in [
            (json!({"aud": "us"}), true),
            (json!({"aud": ["us", "them"], "azp": "us"}), true),
            (json!({"aud": ["us", "them"]}), false),
            (json!({"aud": "us", "azp": "them"}), false),
        ] {
            assert_eq!(
                check_authorized_party(&claims, "us").is_ok(),
                is_accepted,
                "{claims}"
            );
        }

        for (claims, is_assumed, is_accepted) in [
            (json!({"email_verified": "true"}), false, true),
            (json!({"email_verified": false}), true, false),
            (json!({}), false, false),
            (json!({}), true, true),
        ] {
            assert_eq!(
                check_email_verified(&claims, is_assumed).is_ok(),
                is_accepted,
                "{claims}"
            );
        }
    }
}
