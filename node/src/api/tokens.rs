//! Who is asking: bearer tokens, stored hashed, and client certificates.
//!
//! A line of the token file is
//! `<who> <tenant> <actor> <right>[,<right>...] [until=<time>] [rate=<calls a second>] [bytes=<of a request>]`,
//! where `<who>` is the SHA3-256 hex of a token, or `name:` and a name that a client's certificate has.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use candor_ledger::digest::sha3_256_parts;
use candor_ledger::time::Micros;
use candor_proto::tls::Certificate;
use serde::{Deserialize, Serialize};

use super::principal::{NAME_LEN_MAX, Principal, Quota, Right};
use crate::cluster::events;
use crate::error::{ApiError, ErrorCode};

/// Lines in one file.
pub const TOKENS_MAX: usize = 10_000;
const LABEL: &[u8] = b"candor.token.v1\n";
/// Before the name of a certificate's holder.
const NAMED: &str = "name:";

/// The lines of a token file, for lookups. A clone is another handle on the same.
#[derive(Clone, Debug, Default)]
pub struct Tokens {
    /// Read by every call, written when the file is read again.
    file: Arc<RwLock<TokenFile>>,
}

#[derive(Clone, Debug, Default)]
struct TokenFile {
    grants: BTreeMap<Who, Grant>,
    digest: [u8; 32],
}

/// What one line grants, without its secret.
#[derive(Clone, Debug, Deserialize, PartialEq, Eq, Serialize)]
pub struct Granted {
    /// Whose data it works on.
    pub tenant: String,
    /// Its name on entries.
    pub actor: String,
    /// Its rights, comma-separated.
    pub rights: String,
    /// When it expires.
    pub until: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Who {
    Token([u8; 32]),
    Name(String),
}

#[derive(Clone, Debug)]
struct Grant {
    principal: Principal,
    until: Option<Micros>,
}

/// What a caller shows of itself.
#[derive(Clone, Copy, Debug, Default)]
pub struct Shown<'a> {
    /// The header, as it came.
    pub authorization: Option<&'a str>,
    /// Checked against the authorities already.
    pub certificate: Option<&'a Certificate>,
}

/// A token file that is refused, with the line.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("tokens line {line}: {problem}")]
pub struct TokensError {
    /// Counted from 1.
    pub line: usize,
    /// What is wrong, without the token's hash.
    pub problem: String,
}

impl Tokens {
    /// Reads the file; `#` starts a comment line.
    ///
    /// # Errors
    /// The first bad line: a file is taken whole or not at all.
    pub fn parse(text: &str) -> Result<Self, TokensError> {
        let mut grants = BTreeMap::new();
        for (at, line) in text.lines().enumerate() {
            let line_text = line.trim();
            if line_text.is_empty() || line_text.starts_with('#') {
                continue;
            }
            let refuse = |problem: String| TokensError {
                line: at + 1,
                problem,
            };
            let (who, grant) = parse_line(line_text).map_err(refuse)?;
            if grants.insert(who, grant).is_some() {
                return Err(refuse("this token or name stands twice".to_owned()));
            }
            if grants.len() > TOKENS_MAX {
                return Err(refuse(format!("more than {TOKENS_MAX} tokens")));
            }
        }
        let granted = serde_json::to_vec(&granted(&grants));
        let digest = sha3_256_parts(&[&granted.expect("invariant: texts have a JSON form")]);
        let file = Arc::new(RwLock::new(TokenFile { grants, digest }));
        Ok(Self { file })
    }

    /// What the file grants, by token id.
    pub fn granted(&self) -> BTreeMap<String, Granted> {
        granted(&self.read().grants)
    }

    /// A digest of [`Tokens::granted`]. Comments, order and quotas do not change it.
    pub fn digest(&self) -> [u8; 32] {
        self.read().digest
    }

    /// From now on these count and no others, for every holder of a clone.
    pub fn replace(&self, newer: &Self) {
        let newer = newer.read().clone();
        *self.file.write().unwrap_or_else(PoisonError::into_inner) = newer;
    }

    /// Who a caller is. A token counts before a certificate, and a bad one is not made good by it.
    ///
    /// # Errors
    /// `UNAUTHENTICATED`, saying whether nothing was shown, or something unknown or expired.
    pub fn admit(&self, shown: Shown<'_>, now: Micros) -> Result<Principal, ApiError> {
        let refuse = |problem: String| Err(ApiError::new(ErrorCode::Unauthenticated, problem));
        match (shown.authorization, shown.certificate) {
            (None, None) => {
                return refuse("send a known token as `authorization: Bearer <token>`".to_owned());
            }
            (Some(header), _) if token_of(header).is_none() => {
                return refuse("want `authorization: Bearer <token>`".to_owned());
            }
            _ => {}
        }
        let file = self.read();
        match (file.find(shown), shown.certificate) {
            (Some(Grant { until, .. }), _) if until.is_some_and(|until| until <= now) => {
                let until = until.unwrap_or_default();
                refuse(format!("this expired at {until}"))
            }
            (Some(grant), _) => Ok(grant.principal.clone()),
            (None, Some(certificate)) if shown.authorization.is_none() => {
                let names = certificate.names().join("`, `");
                refuse(format!(
                    "no token was sent, and nobody here is called `{names}`"
                ))
            }
            (None, _) => refuse(
                "this token is not known here: it was revoked, or belongs to another cluster"
                    .to_owned(),
            ),
        }
    }

    /// The principal of a token, expired or not. The map is keyed by the token's hash, so a lookup's
    /// timing tells nothing that helps to guess a token.
    pub fn principal(&self, token: &str) -> Option<Principal> {
        let file = self.read();
        let grant = file.grants.get(&Who::Token(token_hash(token)));
        grant.map(|grant| grant.principal.clone())
    }

    /// Whose credential a caller showed, expired or not.
    pub fn holder(&self, shown: Shown<'_>) -> Option<Principal> {
        self.read().find(shown).map(|grant| grant.principal.clone())
    }

    fn read(&self) -> std::sync::RwLockReadGuard<'_, TokenFile> {
        self.file.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl TokenFile {
    fn find(&self, shown: Shown<'_>) -> Option<&Grant> {
        if let Some(header) = shown.authorization {
            return self.grants.get(&Who::Token(token_hash(token_of(header)?)));
        }
        let mut names = shown.certificate?.names().iter();
        names.find_map(|name| self.grants.get(&Who::Name(name.clone())))
    }
}

impl Who {
    /// The first 16 digits of a token's line, or as many of the hash of a certificate's name.
    fn id(&self) -> String {
        let hash = match self {
            Self::Token(hash) => *hash,
            Self::Name(name) => sha3_256_parts(&[NAMED.as_bytes(), name.as_bytes()]),
        };
        hex::encode(hash).chars().take(16).collect()
    }
}

/// How logs and the access trail name a token.
pub fn token_id(token: &str) -> String {
    Who::Token(token_hash(token)).id()
}

fn granted(grants: &BTreeMap<Who, Grant>) -> BTreeMap<String, Granted> {
    let describe = |(who, Grant { principal, until }): (&Who, &Grant)| {
        let rights = Right::ALL.into_iter().filter(|right| principal.may(*right));
        let granted = Granted {
            tenant: principal.tenant.clone(),
            actor: principal.actor.clone(),
            rights: rights.map(Right::as_str).collect::<Vec<_>>().join(","),
            until: until.map(|time| time.to_string()),
        };
        (who.id(), granted)
    };
    grants.iter().map(describe).collect()
}

/// A line for the token file.
pub fn token_line(token: &str, tenant: &str, actor: &str, rights: &[Right]) -> String {
    let who = hex::encode(token_hash(token));
    line_for(&who, tenant, actor, rights)
}

/// A line for whoever shows a certificate with this name.
pub fn name_line(name: &str, tenant: &str, actor: &str, rights: &[Right]) -> String {
    line_for(&format!("{NAMED}{name}"), tenant, actor, rights)
}

fn line_for(who: &str, tenant: &str, actor: &str, rights: &[Right]) -> String {
    let rights: Vec<&str> = rights.iter().map(|right| right.as_str()).collect();
    format!("{who} {tenant} {actor} {}\n", rights.join(","))
}

/// A new token from 32 random bytes; its prefix lets scanners find leaked ones.
pub fn new_token(random: [u8; 32]) -> String {
    format!("candor_{}", hex::encode(random))
}

/// Whether a line of a token file is this token's.
pub fn is_line_of(line: &str, token: &str) -> bool {
    let who = line.split_ascii_whitespace().next().unwrap_or_default();
    who.eq_ignore_ascii_case(&hex::encode(token_hash(token)))
}

/// The token of an `authorization` header; its scheme may be written in any case (RFC 9110, section
/// 11.1).
fn token_of(header: &str) -> Option<&str> {
    let (scheme, token) = header.split_once(' ')?;
    let is_bearer = scheme.eq_ignore_ascii_case("bearer");
    is_bearer.then(|| token.trim_start_matches(' '))
}

fn token_hash(token: &str) -> [u8; 32] {
    sha3_256_parts(&[LABEL, token.as_bytes()])
}

fn parse_line(line: &str) -> Result<(Who, Grant), String> {
    let mut words = line.split_ascii_whitespace();
    let (Some(who), Some(tenant), Some(actor), Some(rights)) =
        (words.next(), words.next(), words.next(), words.next())
    else {
        return Err("want `<hash> <tenant> <actor> <rights>`".to_owned());
    };
    let who = parse_who(who)?;
    for (what, name) in [("tenant", tenant), ("actor", actor)] {
        if name.len() > NAME_LEN_MAX || !name.bytes().all(|b| b.is_ascii_graphic()) {
            return Err(format!(
                "{what} must be 1 to {NAME_LEN_MAX} printable ASCII characters"
            ));
        }
    }
    if actor == "log" {
        return Err("actor `log` is the ledger's own".to_owned());
    }
    let rights = rights
        .split(',')
        .map(|word| Right::parse(word).ok_or_else(|| format!("`{word}` is no right")))
        .collect::<Result<Vec<_>, _>>()?;
    if tenant == events::TENANT && rights.iter().any(|right| *right != Right::Read) {
        return Err(format!(
            "tenant `{tenant}` holds the access trail: its tokens can only have the right `read`"
        ));
    }
    let (mut until, mut quota) = (None, Quota::default());
    for word in words {
        let wrong = |want: &str| format!("`{word}`: want {want}");
        match word.split_once('=') {
            Some(("until", time)) => {
                let time = Micros::parse_typed(time).map_err(|error| wrong(&error.to_string()))?;
                until = Some(time);
            }
            Some(("rate", number)) => {
                let number = number
                    .parse()
                    .map_err(|_| wrong("calls a second, 1 or more"))?;
                quota.rate = Some(number);
            }
            Some(("bytes", number)) => {
                quota.bytes = Some(number.parse().map_err(|_| wrong("a number of bytes"))?);
            }
            _ => return Err(wrong("`until=`, `rate=` or `bytes=` after the rights")),
        }
    }
    let principal = Principal::new(tenant.to_owned(), actor.to_owned(), rights, quota);
    let principal = principal.with_token_id(&who.id());
    Ok((who, Grant { principal, until }))
}

fn parse_who(word: &str) -> Result<Who, String> {
    if let Some(name) = word.strip_prefix(NAMED) {
        let is_name = !name.is_empty();
        let name = is_name.then(|| Who::Name(name.to_owned()));
        return name.ok_or_else(|| "want a certificate's name after `name:`".to_owned());
    }
    let mut bytes = [0; 32];
    hex::decode_to_slice(word, &mut bytes)
        .map_err(|_| "the first word is not 64 hex digits".to_owned())?;
    Ok(Who::Token(bytes))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    fn sent(header: &str) -> Shown<'_> {
        let authorization = Some(header);
        Shown {
            authorization,
            certificate: None,
        }
    }

    #[test]
    fn a_token_gives_its_principal_and_another_gives_nothing() {
        let token = new_token([7; 32]);
        let line = token_line(&token, "acme", "service-a", &[Right::Read, Right::Write]);
        assert!(!line.contains(&token), "the token itself is never written");
        assert!(is_line_of(&line, &token) && !is_line_of(&line, "other"));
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
    fn a_token_counts_until_its_time_or_until_the_file_is_read_without_it() {
        let line = |token| token_line(token, "acme", "a", &[Right::Read]);
        let old = line("old").replace('\n', " until=2026-05-14 rate=5 bytes=100\n");
        let tokens = Tokens::parse(&old).unwrap();
        let held = tokens.clone();
        let [day, later] =
            ["2026-05-13", "2026-05-14"].map(|text| Micros::parse_typed(text).unwrap());
        for header in ["Bearer old", "bearer old", "BEARER  old"] {
            let principal = held.admit(sent(header), day).unwrap();
            assert_eq!(
                principal.quota().rate.map(NonZeroU32::get),
                Some(5),
                "{header}"
            );
        }
        let refused = |header: &str, now| held.admit(sent(header), now).unwrap_err().message;
        assert!(refused("Bearer old", later).contains("expired at 2026-05-14"));
        for header in ["old", "Basic old", "Bearerold", "Bearer ", "Bearer Old"] {
            assert!(held.admit(sent(header), day).is_err(), "{header}");
        }
        tokens.replace(&Tokens::parse(&line("new")).unwrap());
        assert!(refused("Bearer old", day).contains("revoked"));
        assert!(held.admit(sent("Bearer new"), later).is_ok());
        assert!(held.admit(Shown::default(), day).is_err());
    }

    #[test]
    fn refuses_bad_lines_by_number() {
        let good = token_line("t", "acme", "a", &[Right::Read]);
        for (text, line) in [
            (format!("{good}{good}"), 2),
            (format!("{good}xyz acme a read"), 2),
            (good.replace("read", "read,fly"), 1),
            (good.replace(" a ", " log "), 1),
            (good.replace("acme a read", "_cluster a read,write"), 1),
            (good.replace(" a ", " ä "), 1),
            (good.replace(" read", ""), 1),
            (good.replace(" read", " read until=soon"), 1),
            (good.replace(" read", " read rate=0"), 1),
            (good.replace(" read", " read for=ever"), 1),
            (name_line("", "acme", "a", &[Right::Read]), 1),
        ] {
            assert_eq!(Tokens::parse(&text).unwrap_err().line, line, "{text}");
        }
    }

    use std::num::NonZeroU32;
}
