//! Authentication by bearer tokens, which are stored hashed, and by client certificates.
//!
//! Each line of the token file has the form `<credential> <tenant> <actor> <right>[,<right>...]
//! [until=<time>] [rate=<calls/s>] [bytes=<n>] [records-from=<time>] [records-to=<time>]`.
//! The credential is a token's SHA3-256 hash in hex, or `name:` followed by a name in a client
//! certificate. `bytes` limits the size of a request.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use candor_ledger::digest::sha3_256_parts;
use candor_ledger::entry::reserved;
use candor_ledger::time::{Micros, TimeError};
use candor_proto::tls::Certificate;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};

use super::principal::{NAME_LEN_MAX, Principal, Quota, Right};
use crate::cluster::events;
use crate::error::{ApiError, ErrorCode};

/// Maximum number of credentials in one file.
pub const TOKENS_MAX: usize = 10_000;
/// The number of hex digits in a token's ID.
pub(super) const TOKEN_ID_LEN: usize = 16;
const LABEL: &[u8] = b"candor.token.v1\n";
const TOKEN_PREFIX: &str = "candor_";
/// The prefix of a certificate name.
const NAME_PREFIX: &str = "name:";

/// The parsed token file. Clones share the same data.
#[derive(Clone, Debug, Default)]
pub struct Tokens {
    /// Read by every call, and written when the file is reloaded.
    file: Arc<RwLock<TokenFile>>,
}

#[derive(Clone, Debug, Default)]
struct TokenFile {
    grants: BTreeMap<CredentialKey, Principal>,
    digest: [u8; 32],
}

/// The access that one line grants, without its secret.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct GrantSummary {
    /// The tenant whose data it accesses.
    pub tenant: String,
    /// The name recorded in entries.
    pub actor: String,
    /// Its rights, comma-separated.
    pub rights: String,
    /// When it expires.
    pub until: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CredentialKey {
    Token([u8; 32]),
    Name(String),
}

/// The credentials that a caller presents.
#[derive(Clone, Copy, Debug, Default)]
pub struct Credentials<'a> {
    /// The `authorization` header, unmodified.
    pub authorization: Option<&'a str>,
    /// The client certificate, already verified against the CAs.
    pub certificate: Option<&'a Certificate>,
}

/// An invalid line in a token file.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("tokens line {line}: {problem}")]
pub struct TokensError {
    /// The line number, starting at 1.
    pub line: usize,
    /// The reason, which never includes the token's hash.
    pub problem: String,
}

impl Tokens {
    /// Parses a token file. Lines that start with `#` are comments.
    ///
    /// # Errors
    /// The first invalid line. A file is accepted completely or not at all.
    pub fn parse(text: &str) -> Result<Self, TokensError> {
        let mut grants = BTreeMap::new();
        for (index, line) in text.lines().enumerate() {
            let line_text = line.trim();
            if line_text.is_empty() || line_text.starts_with('#') {
                continue;
            }

            let reject = |message: String| TokensError {
                line: index + 1,
                problem: message,
            };
            let (credential, grant) = parse_line(line_text).map_err(reject)?;
            if grants.insert(credential, grant).is_some() {
                return Err(reject("duplicate token or certificate name".to_owned()));
            }
            if grants.len() > TOKENS_MAX {
                return Err(reject(format!("more than {TOKENS_MAX} tokens")));
            }
        }

        let granted = serde_json::to_vec(&granted(&grants));
        let digest = sha3_256_parts(&[&granted.expect("invariant: strings serialize to JSON")]);
        let file = Arc::new(RwLock::new(TokenFile { grants, digest }));
        Ok(Self { file })
    }

    /// Parses tokens from the ledger. A line that this release cannot read grants nothing, and
    /// does not affect the others.
    pub(super) fn from_lines(lines: impl Iterator<Item = String>) -> Self {
        let grants = lines.filter_map(|line| parse_line(&line).ok()).collect();
        let digest = [0; 32];
        let file = Arc::new(RwLock::new(TokenFile { grants, digest }));
        Self { file }
    }

    /// Returns the principals of all credentials, even expired ones.
    pub(super) fn principals(&self) -> Vec<Principal> {
        self.file.read().grants.values().cloned().collect()
    }

    /// Returns the grants by token ID.
    pub fn granted(&self) -> BTreeMap<String, GrantSummary> {
        granted(&self.file.read().grants)
    }

    /// Returns a digest of [`Tokens::granted`]. Comments, order and quotas do not affect it.
    pub fn digest(&self) -> [u8; 32] {
        self.file.read().digest
    }

    /// Replaces all tokens, in every clone.
    pub fn replace(&self, newer: &Self) {
        let newer = newer.file.read().clone();
        *self.file.write() = newer;
    }

    /// Authenticates a caller. A token takes precedence over a certificate, and a valid certificate
    /// does not make up for an invalid token.
    ///
    /// # Errors
    /// `UNAUTHENTICATED` if the credential is missing, unknown or expired.
    pub fn authenticate(
        &self,
        credentials: Credentials<'_>,
        now: Micros,
    ) -> Result<Principal, ApiError> {
        let reject = |message: String| Err(ApiError::new(ErrorCode::Unauthenticated, message));
        match (credentials.authorization, credentials.certificate) {
            (None, None) => {
                return reject(
                    "missing credentials: send `authorization: Bearer <token>`".to_owned(),
                );
            }
            (Some(header), _) if bearer_token(header).is_none() => {
                return reject("expected `authorization: Bearer <token>`".to_owned());
            }
            _ => {}
        }

        let file = self.file.read();
        match (file.find(credentials), credentials.certificate) {
            (Some(principal), _) => match principal.until {
                Some(until) if until <= now => reject(format!("the credential expired at {until}")),
                _ => Ok(principal.clone()),
            },
            (None, Some(certificate)) if credentials.authorization.is_none() => {
                let names = certificate.names().join("`, `");
                reject(format!(
                    "no token was sent, and the certificate name `{names}` is not in the token file"
                ))
            }
            (None, _) => {
                let causes = "it was revoked, belongs to another cluster, or is only seconds old";
                reject(format!("unknown token: {causes}"))
            }
        }
    }

    /// Returns the principal of a token, even an expired one. The map is keyed by the token's hash,
    /// so the timing of a lookup does not help to guess a token.
    pub fn principal(&self, token: &str) -> Option<Principal> {
        let file = self.file.read();
        let grant = file.grants.get(&CredentialKey::Token(token_hash(token)));
        grant.cloned()
    }

    /// Returns the principal of the presented credential, even an expired one.
    pub fn holder(&self, credentials: Credentials<'_>) -> Option<Principal> {
        self.file.read().find(credentials).cloned()
    }
}

impl TokenFile {
    fn find(&self, credentials: Credentials<'_>) -> Option<&Principal> {
        if let Some(header) = credentials.authorization {
            return self
                .grants
                .get(&CredentialKey::Token(token_hash(bearer_token(header)?)));
        }
        let mut names = credentials.certificate?.names().iter();
        names.find_map(|name| self.grants.get(&CredentialKey::Name(name.clone())))
    }
}

impl CredentialKey {
    /// Returns the first 16 hex digits of the token's hash, or of the hash of the certificate name.
    fn id(&self) -> String {
        let hash = match self {
            Self::Token(hash) => *hash,
            Self::Name(name) => sha3_256_parts(&[NAME_PREFIX.as_bytes(), name.as_bytes()]),
        };
        hex::encode(hash).chars().take(TOKEN_ID_LEN).collect()
    }
}

/// Returns the ID under which a token appears in logs and in the access trail.
pub fn token_id(token: &str) -> String {
    CredentialKey::Token(token_hash(token)).id()
}

fn granted(grants: &BTreeMap<CredentialKey, Principal>) -> BTreeMap<String, GrantSummary> {
    grants
        .iter()
        .map(|(credential, principal)| (credential.id(), summary(principal)))
        .collect()
}

fn summary(principal: &Principal) -> GrantSummary {
    GrantSummary {
        tenant: principal.tenant.clone(),
        actor: principal.actor.clone(),
        rights: principal.scopes().join(","),
        until: principal.until.map(|time| time.to_string()),
    }
}

/// Formats a token file line for a bearer token.
pub fn token_line(token: &str, tenant: &str, actor: &str, rights: &[Right]) -> String {
    let credential = hex::encode(token_hash(token));
    line_for(&credential, tenant, actor, rights)
}

/// Formats a token file line for a certificate name.
pub fn name_line(name: &str, tenant: &str, actor: &str, rights: &[Right]) -> String {
    line_for(&format!("{NAME_PREFIX}{name}"), tenant, actor, rights)
}

fn line_for(credential: &str, tenant: &str, actor: &str, rights: &[Right]) -> String {
    let rights: Vec<&str> = rights.iter().map(|right| right.as_str()).collect();
    format!("{credential} {tenant} {actor} {}\n", rights.join(","))
}

/// Creates a token from 32 random bytes. Its prefix lets secret scanners find leaked tokens.
pub fn new_token(random: [u8; 32]) -> String {
    format!("{TOKEN_PREFIX}{}", hex::encode(random))
}

/// Checks whether an `authorization` header has a token in the form of [`new_token`].
pub(super) fn is_generated(header: &str) -> bool {
    bearer_token(header).is_some_and(|token| token.starts_with(TOKEN_PREFIX))
}

/// Extracts the token from an `authorization` header. The scheme is case-insensitive (RFC 9110,
/// section 11.1).
fn bearer_token(header: &str) -> Option<&str> {
    let (scheme, token) = header.split_once(' ')?;
    let is_bearer = scheme.eq_ignore_ascii_case("bearer");
    is_bearer.then(|| token.trim_start_matches(' '))
}

fn token_hash(token: &str) -> [u8; 32] {
    sha3_256_parts(&[LABEL, token.as_bytes()])
}

fn parse_line(line: &str) -> Result<(CredentialKey, Principal), String> {
    let mut words = line.split_ascii_whitespace();
    let (Some(credential), Some(tenant), Some(actor), Some(rights)) =
        (words.next(), words.next(), words.next(), words.next())
    else {
        return Err("expected `<hash> <tenant> <actor> <rights>`".to_owned());
    };

    let credential = parse_credential(credential)?;
    for (field, name) in [("tenant", tenant), ("actor", actor)] {
        if name.len() > NAME_LEN_MAX || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!(
                "{field} must be 1 to {NAME_LEN_MAX} printable ASCII characters"
            ));
        }
    }
    if actor == "log" {
        return Err("the actor name `log` is reserved for the ledger itself".to_owned());
    }

    let rights = rights
        .split(',')
        .map(|word| Right::parse(word).ok_or_else(|| format!("unknown right `{word}`")))
        .collect::<Result<Vec<_>, _>>()?;
    if tenant == events::TENANT && rights.iter().any(|right| *right != Right::Read) {
        return Err(format!(
            "tenant `{tenant}` holds the access trail: its tokens can only have the right `read`"
        ));
    }
    check_anchor_rights(tenant, &rights)?;

    let mut until = None;
    let mut quota = Quota::default();
    let mut from = None;
    let mut to = None;
    for word in words {
        let invalid = |expected: &str| format!("`{word}`: expected {expected}");
        let not_a_time = |error: TimeError| invalid(&error.to_string());
        match word.split_once('=') {
            Some(("until", time)) => until = Some(Micros::parse_typed(time).map_err(not_a_time)?),
            Some(("records-from", time)) => {
                from = Some(Micros::parse_typed(time).map_err(not_a_time)?);
            }
            Some(("records-to", time)) => {
                to = Some(Micros::parse_typed_end(time).map_err(not_a_time)?);
            }
            Some(("rate", number)) => {
                let number = number
                    .parse()
                    .map_err(|_| invalid("calls per second, 1 or more"))?;
                quota.rate = Some(number);
            }
            Some(("bytes", number)) => {
                quota.bytes = Some(number.parse().map_err(|_| invalid("a number of bytes"))?);
            }
            _ => {
                let keys = "`until=`, `rate=`, `bytes=`, `records-from=` or `records-to=`";
                return Err(invalid(&format!("{keys} after the rights")));
            }
        }
    }

    let period = period(from, to, &rights)?;
    let mut principal = Principal::new(tenant.to_owned(), actor.to_owned(), rights, quota);
    principal.until = until;
    principal.period = period;
    let principal = principal.with_token_id(&credential.id());
    Ok((credential, principal))
}

/// Checks a line of a token file, and returns its principal.
pub(super) fn parse_principal(line: &str) -> Result<Principal, String> {
    parse_line(line).map(|(_, principal)| principal)
}

/// Allows a period only with the rights whose calls enforce it.
fn period(
    from: Option<Micros>,
    to: Option<Micros>,
    rights: &[Right],
) -> Result<Option<RangeInclusive<Micros>>, String> {
    if from.is_none() && to.is_none() {
        return Ok(None);
    }

    let period = from.unwrap_or_default()..=to.unwrap_or(Micros::MAX);
    if period.is_empty() {
        return Err("the period of records ends before it begins".to_owned());
    }
    if !rights
        .iter()
        .all(|right| matches!(right, Right::Audit | Right::Entries))
    {
        return Err(
            "a token with a period of records can only have the rights `audit` and `entries`"
                .to_owned(),
        );
    }
    Ok(Some(period))
}

/// Keeps the right `anchor` and the reserved tenant together. Every tenant can read that tenant's
/// records, so it must not cache results or add ordinary records.
fn check_anchor_rights(tenant: &str, rights: &[Right]) -> Result<(), String> {
    let is_allowed = |right: &Right| matches!(right, Right::Anchor | Right::AuditAll);
    match tenant {
        reserved::TENANT if !rights.iter().all(is_allowed) => Err(format!(
            "tenant `{tenant}` is reserved: its tokens can only have the rights `anchor` and \
             `audit-all`"
        )),
        reserved::TENANT => Ok(()),
        _ if rights.contains(&Right::Anchor) => Err(format!(
            "the right `anchor` requires the tenant `{}`, not `{tenant}`",
            reserved::TENANT
        )),
        _ => Ok(()),
    }
}

fn parse_credential(word: &str) -> Result<CredentialKey, String> {
    if let Some(name) = word.strip_prefix(NAME_PREFIX) {
        if name.is_empty() {
            return Err("expected a certificate name after `name:`".to_owned());
        }
        return Ok(CredentialKey::Name(name.to_owned()));
    }

    let mut bytes = [0; 32];
    hex::decode_to_slice(word, &mut bytes)
        .map_err(|_| "expected a token hash of 64 hex digits, or `name:<name>`".to_owned())?;
    Ok(CredentialKey::Token(bytes))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use std::num::NonZeroU32;

    use super::*;

    fn with_header(header: &str) -> Credentials<'_> {
        let authorization = Some(header);
        Credentials {
            authorization,
            certificate: None,
        }
    }

    #[test]
    fn only_a_listed_token_has_a_principal() {
        let token = new_token([7; 32]);
        let line = token_line(&token, "acme", "service-a", &[Right::Read, Right::Write]);
        assert!(!line.contains(&token), "the token itself is never written");
        let tokens = Tokens::parse(&format!("# two\n\n{line}")).unwrap();
        let principal = tokens.principal(&token).unwrap();
        assert_eq!(
            (principal.tenant.as_str(), principal.actor.as_str()),
            ("acme", "service-a")
        );
        assert!(principal.may(Right::Write) && !principal.may(Right::Operate));
        assert!(tokens.principal(&new_token([8; 32])).is_none());
        assert!(tokens.principal("").is_none());
    }

    #[test]
    fn a_token_is_valid_until_it_expires_or_is_removed_from_the_file() {
        let line = |token| token_line(token, "acme", "a", &[Right::Read]);
        let old = line("old").replace('\n', " until=2026-05-14 rate=5 bytes=100\n");
        let tokens = Tokens::parse(&old).unwrap();
        let clone = tokens.clone();
        let day = Micros::parse_typed("2026-05-13").unwrap();
        let later = Micros::parse_typed("2026-05-14").unwrap();
        for header in ["Bearer old", "bearer old", "BEARER  old"] {
            let principal = clone.authenticate(with_header(header), day).unwrap();
            assert_eq!(
                principal.quota().rate.map(NonZeroU32::get),
                Some(5),
                "{header}"
            );
        }

        let error_message = |header: &str, now| {
            clone
                .authenticate(with_header(header), now)
                .unwrap_err()
                .message
        };
        assert!(error_message("Bearer old", later).contains("expired at 2026-05-14"));
        for header in ["old", "Basic old", "Bearerold", "Bearer ", "Bearer Old"] {
            assert!(
                clone.authenticate(with_header(header), day).is_err(),
                "{header}"
            );
        }

        tokens.replace(&Tokens::parse(&line("new")).unwrap());
        assert!(error_message("Bearer old", day).contains("revoked"));
        assert!(clone.authenticate(with_header("Bearer new"), later).is_ok());
        assert!(clone.authenticate(Credentials::default(), day).is_err());
    }

    #[test]
    fn invalid_lines_are_reported_with_their_number() {
        let good = token_line("t", "acme", "a", &[Right::Read]);
        for (text, line) in [
            (format!("{good}{good}"), 2),
            (format!("{good}xyz acme a read"), 2),
            (good.replace("read", "read,fly"), 1),
            (good.replace(" a ", " log "), 1),
            (good.replace("acme a read", "_cluster a read,write"), 1),
            (good.replace("acme a read", "_anchor a anchor,write"), 1),
            (good.replace("acme a read", "acme a anchor"), 1),
            (good.replace(" a ", " ä "), 1),
            (good.replace(" read", ""), 1),
            (good.replace(" read", " read until=soon"), 1),
            (good.replace(" read", " read rate=0"), 1),
            (good.replace(" read", " read for=ever"), 1),
            (good.replace(" read", " read records-to=2026-01-01"), 1),
            (
                good.replace(
                    " read",
                    " audit records-from=2026-01-02 records-to=2026-01-01",
                ),
                1,
            ),
            (name_line("", "acme", "a", &[Right::Read]), 1),
        ] {
            assert_eq!(Tokens::parse(&text).unwrap_err().line, line, "{text}");
        }
    }
}
