//! Single sign-on with OIDC. The provider establishes the user's identity. Their rights are those
//! of their groups in the settings, unless the console has a file with a token of theirs.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use askama::filters::urlencode_strict;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use candor_client::Client;
use candor_ledger::digest::sha256_parts;
use candor_ledger::escape::escaped;
use candor_ledger::text;
use candor_records::judge::settings::SignIn;
use jsonwebtoken::jwk::JwkSet;
use jsonwebtoken::{Algorithm, DecodingKey, Validation, decode, decode_header};
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::Url;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::membership::{IssuedTokens, Membership, actor_of, update_roles};
use super::session::{caller, client, new_secret};
use crate::web::health::is_token_refused;
use crate::web::page::error::PageError;
use crate::web::page::origin::{cookie, secure_attribute_at};
use crate::web::page::return_to;
use crate::web::{Console, Shared};

const ESCAPED_IN_FILE_NAME: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'@')
    .remove(b'.')
    .remove(b'_')
    .remove(b'+')
    .remove(b'-');

/// The cookie that binds the provider's callback to the browser that started the sign-in.
const COOKIE: &str = "candor-console-asked";

const SCOPES: &str = "openid email profile";

/// The number of times that a new token is tried, until the node that answers has its entry.
const NEW_TOKEN_ATTEMPTS: usize = 20;
const NEW_TOKEN_PAUSE: Duration = Duration::from_millis(250);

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
    /// The directory with the cluster tokens that were issued to single users.
    tokens: Option<PathBuf>,
    /// The claim that identifies a user.
    #[serde(default = "email")]
    claim: String,
    /// Whether to accept an email address if the provider omits `email_verified`.
    #[serde(default)]
    assume_email_verified: bool,
    /// The claim with a user's groups. Dots lead into nested claims.
    #[serde(default = "groups")]
    groups_claim: String,
    /// The scopes to request besides [`SCOPES`].
    #[serde(default)]
    scopes: Vec<String>,
}

/// An identity provider.
pub(crate) struct Provider {
    settings: OidcSettings,
    address: Url,
    secret: Option<String>,
    http: reqwest::Client,
    pending: Mutex<BTreeMap<String, PendingSignIn>>,
    issued: IssuedTokens,
}

/// A user whom the provider has authenticated.
struct Person {
    name: String,
    /// The claims of the ID token.
    claims: Value,
    /// The URL of further claims, and the token for it.
    userinfo: Option<(String, String)>,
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
    #[serde(default)]
    token_endpoint_auth_methods_supported: Vec<String>,
}

#[derive(Deserialize)]
struct Tokens {
    id_token: String,
    access_token: Option<String>,
}

#[derive(Deserialize)]
pub(in crate::web) struct CallbackParams {
    state: Option<String>,
    code: Option<String>,
    error: Option<String>,
    error_description: Option<String>,
}

fn email() -> String {
    "email".to_owned()
}

fn groups() -> String {
    "groups".to_owned()
}

/// Redirects the browser to the provider.
pub(in crate::web) async fn start(State(console): Shared) -> Result<Response, PageError> {
    let provider = console
        .provider
        .as_ref()
        .context("single sign-on is not configured: start the console with `--oidc`")?;
    let discovery = provider.discover().await?;

    let state = new_secret();
    let nonce = new_secret();
    let verifier = [new_secret(), new_secret()].concat();
    let challenge = URL_SAFE_NO_PAD.encode(sha256_parts(&[verifier.as_bytes()]));

    let mut scopes = vec![SCOPES];
    scopes.extend(provider.settings.scopes.iter().map(String::as_str));

    let mut authorization_url = Url::parse(&discovery.authorization_endpoint)?;
    authorization_url
        .query_pairs_mut()
        .append_pair("response_type", "code")
        .append_pair("client_id", &provider.settings.client_id)
        .append_pair("redirect_uri", &provider.redirect_uri())
        .append_pair("scope", &scopes.join(" "))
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
pub(in crate::web) async fn callback(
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
    let (client, membership) = if let Some(token) = provider.read_cluster_token(&person.name)? {
        (client(&console, token.trim()).await?, None)
    } else {
        let (client, membership) = Box::pin(admit_by_groups(&console, provider, &person)).await?;
        (client, Some(membership))
    };

    let secure = secure_attribute_at(&provider.settings.address);
    let caller = caller(&client).await;
    let session = console
        .sessions
        .open(client, caller, person.name, membership, secure);
    Ok((session, Redirect::to(&return_to::page(&headers))).into_response())
}

/// Gives a user the roles of their groups, and returns a client that acts as that user.
async fn admit_by_groups(
    console: &Console,
    provider: &Provider,
    person: &Person,
) -> anyhow::Result<(Client, Membership)> {
    let name = escaped(&person.name);
    console.refresh().await?;
    let mapping = console.replica.settings()?.confirmed::<SignIn>();
    let mapping = mapping.map_err(anyhow::Error::msg)?.with_context(|| {
        format!(
            "no cluster token has been issued to {name}, and the settings name no group that may \
             sign in: ask an administrator"
        )
    })?;

    let own = &console.replica.client;
    let actor = actor_of(&person.name);
    let groups = provider.groups(person).await?;
    let has_groups = !groups.is_empty();
    let membership = Membership::new(&mapping, groups);

    // Somebody who has left all groups also loses their roles.
    update_roles(own, &mapping, &actor, membership.as_ref()).await?;
    let Some(membership) = membership else {
        let claim = &provider.settings.groups_claim;
        ensure!(
            has_groups,
            "the identity provider names no group of {name} in the claim `{claim}`: ask an \
             administrator"
        );
        bail!("{name} is in no group that may sign in: ask an administrator");
    };

    // Pages take the roles from the replica, and the user's first one follows at once.
    console.refresh().await?;

    let token = provider.issued.token(own, &actor, &membership).await?;
    for _ in 1..NEW_TOKEN_ATTEMPTS {
        match client(console, &token).await {
            Err(error) if is_token_refused(&error) => tokio::time::sleep(NEW_TOKEN_PAUSE).await,
            result => return Ok((result?, membership)),
        }
    }
    Ok((client(console, &token).await?, membership))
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
            settings.tokens = settings.tokens.map(|tokens| folder.join(tokens));

            let address = Url::parse(&settings.address).context("`address`")?;
            let http = candor_runtime::client::builder().timeout(TIMEOUT);
            anyhow::Ok(Self {
                settings,
                address,
                secret: secret.transpose()?,
                http: http.build()?,
                pending: Mutex::default(),
                issued: IssuedTokens::default(),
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
    ) -> anyhow::Result<Person> {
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
        let methods = &discovery.token_endpoint_auth_methods_supported;
        let offers = |method: &str| methods.iter().any(|offered| offered == method);
        match &self.secret {
            Some(secret) if offers("client_secret_post") && !offers("client_secret_basic") => {
                form.push(("client_id", client_id));
                form.push(("client_secret", secret));
            }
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
        let claims = self.verify_id_token(&tokens.id_token, &keys)?;
        ensure!(
            string_claim(&claims, "nonce") == Some(&pending.nonce),
            "the ID token's nonce does not match this sign-in"
        );
        check_authorized_party(&claims, client_id)?;

        let mut person = Person {
            name: String::new(),
            claims,
            userinfo: discovery.userinfo_endpoint.zip(tokens.access_token),
        };
        person.name = self.name(&person).await?;
        Ok(person)
    }

    /// Returns the value of the claim that identifies users.
    async fn name(&self, person: &Person) -> anyhow::Result<String> {
        let claim = &self.settings.claim;
        let lacks_verification = claim == "email"
            && person.claims.get("email_verified").is_none()
            && !self.settings.assume_email_verified;

        let mut userinfo = None;
        if person.claims.get(claim).is_none() || lacks_verification {
            userinfo = self.userinfo(person).await?;
        }
        let claims = userinfo.as_ref().unwrap_or(&person.claims);

        let name = string_claim(claims, claim)
            .filter(|name| !name.is_empty())
            .with_context(|| format!("the identity provider did not return the claim `{claim}`"))?;
        if claim != "email" {
            return Ok(name.to_owned());
        }
        check_email_verified(claims, self.settings.assume_email_verified)?;

        // Full case folding would turn the Kelvin sign into somebody else's `k`.
        Ok(name.to_ascii_lowercase())
    }

    async fn groups(&self, person: &Person) -> anyhow::Result<Vec<String>> {
        let claim = &self.settings.groups_claim;
        if let Some(groups) = groups_in(&person.claims, claim)? {
            return Ok(groups);
        }
        let userinfo = self.userinfo(person).await?.unwrap_or_default();
        Ok(groups_in(&userinfo, claim)?.unwrap_or_default())
    }

    /// Fetches further claims, which many providers return only from this endpoint.
    async fn userinfo(&self, person: &Person) -> anyhow::Result<Option<Value>> {
        let Some((url, token)) = &person.userinfo else {
            return Ok(None);
        };
        let userinfo: Value = fetch_json(self.http.get(url).bearer_auth(token)).await?;
        ensure!(
            userinfo.get("sub") == person.claims.get("sub"),
            "the userinfo response is for a different subject than the ID token"
        );
        Ok(Some(userinfo))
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

    /// Reads the cluster token that was issued to a user, if there is one.
    fn read_cluster_token(&self, person: &str) -> anyhow::Result<Option<String>> {
        let Some(directory) = &self.settings.tokens else {
            return Ok(None);
        };

        let mut name = utf8_percent_encode(person, ESCAPED_IN_FILE_NAME).to_string();
        if name.starts_with('.') {
            name.replace_range(..1, "%2E");
        }

        match std::fs::read(directory.join(format!("{name}.token"))) {
            Ok(token) => Ok(Some(text::read(&token)?)),
            Err(error)
                if matches!(
                    error.kind(),
                    ErrorKind::NotFound | ErrorKind::InvalidFilename
                ) =>
            {
                Ok(None)
            }
            Err(error) => Err(error).context("cannot read your token: ask the console's operator"),
        }
    }
}

/// Returns the groups in a claim, or `None` if it is absent. Fails if the provider has left them
/// out, as Entra ID does above 200: that must not pass for having none.
fn groups_in(claims: &Value, claim: &str) -> anyhow::Result<Option<Vec<String>>> {
    // A claim's own name may have dots, as a URL does.
    let nested = || {
        claim
            .split('.')
            .try_fold(claims, |outer, name| outer.get(name))
    };
    match claims.get(claim).or_else(nested) {
        Some(Value::String(group)) => return Ok(Some(vec![group.clone()])),
        Some(Value::Array(groups)) => {
            let names = groups.iter().filter_map(Value::as_str);
            return Ok(Some(names.map(str::to_owned).collect()));
        }
        _ => {}
    }

    let is_elsewhere = claims
        .get("_claim_names")
        .and_then(|names| names.get(claim));
    ensure!(
        is_elsewhere.is_none() && (claim != "groups" || claims.get("hasgroups").is_none()),
        "you are in too many groups for the identity provider to list them: ask its administrator \
         to send only the groups that are assigned to this application, or application roles"
    );
    Ok(None)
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
    fn groups_are_read_as_providers_state_them_and_an_overage_is_not_taken_for_none() {
        let url = "https://example.com/groups";
        for (claims, claim, expected) in [
            (json!({"groups": ["/risk/board"]}), "groups", "/risk/board"),
            (
                json!({"realm_access": {"roles": ["risk"]}}),
                "realm_access.roles",
                "risk",
            ),
            (json!({"hd": "example.com"}), "hd", "example.com"),
            (json!({url: ["risk"]}), url, "risk"),
            (
                json!({"roles": ["risk"], "hasgroups": true}),
                "roles",
                "risk",
            ),
            (json!({}), "groups", "absent"),
            (
                json!({"_claim_names": {"groups": "src1"}}),
                "groups",
                "refused",
            ),
            (json!({"hasgroups": true}), "groups", "refused"),
        ] {
            let found = match groups_in(&claims, claim) {
                Ok(Some(groups)) => groups.concat(),
                Ok(None) => "absent".to_owned(),
                Err(_) => "refused".to_owned(),
            };
            assert_eq!(found, expected, "{claims}");
        }
    }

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
