//! Invitations: links that hand a colleague their token, once.
//!
//! Until then the token waits in a private file, which is named by the digest of the link's code.
//! So a link outlasts a restart, and of two requests only the one that deletes the file gets it.
//! The file of an expired one stays without its token, to show that nobody has that access.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use askama::Template;
use axum::Form;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use candor_ledger::digest::sha256_parts;
use candor_runtime::now;
use candor_storage::file::{self, AtomicWrite};
use serde::{Deserialize, Serialize};

use crate::retention::DAY_MICROS;
use crate::web::access::session::{self, new_secret};
use crate::web::health::is_token_refused;
use crate::web::page::error::{PageError, render};
use crate::web::page::origin::secure_attribute;
use crate::web::{Console, Shared};

pub(super) const PATH: &str = "/invitation";
pub(super) const LIFETIME_DAYS: u64 = 7;

const DIRECTORY: &str = "invitations";
const DISCARD_INTERVAL: Duration = Duration::from_mins(10);

#[derive(Deserialize, Serialize)]
pub(super) struct Invitation {
    actor: String,
    /// Empty once it has expired.
    token: String,
    pub(super) expires: u64,
}

#[derive(Deserialize)]
pub(super) struct Params {
    #[serde(default)]
    code: String,
}

#[derive(Template)]
#[template(path = "invitation.html")]
struct InvitationPage(Stage);

enum Stage {
    Open { actor: String, code: String },
    Accepted { actor: String, token: String },
    Void,
}

impl Invitation {
    /// Stores an invitation, and returns the code of its link.
    pub(super) fn create(folder: &Path, actor: &str, token: String) -> anyhow::Result<String> {
        let invitation = Self {
            actor: actor.to_owned(),
            token,
            expires: now().0 + LIFETIME_DAYS * DAY_MICROS,
        };
        let code = new_secret();
        let bytes = serde_json::to_vec(&invitation)?;
        file::create_private_directory(&folder.join(DIRECTORY))
            .and_then(|()| file::create_secret(&path(folder, &code), &bytes))
            .context("cannot store the invitation")?;
        Ok(code)
    }

    fn read(path: &Path) -> Option<Self> {
        Self::load(path).filter(|invitation| !invitation.has_expired())
    }

    fn load(path: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(path).ok()?).ok()
    }

    pub(super) fn has_expired(&self) -> bool {
        now().0 >= self.expires || self.token.is_empty()
    }

    /// Returns the invitations that nobody has accepted, by actor.
    pub(super) fn unaccepted(folder: &Path) -> BTreeMap<String, Self> {
        let invitations = files(folder).map(|(_, invitation)| invitation);
        invitations.map(|open| (open.actor.clone(), open)).collect()
    }

    /// Deletes an actor's invitations.
    pub(super) fn withdraw(folder: &Path, actor: &str) -> anyhow::Result<()> {
        for (path, _) in files(folder).filter(|(_, invitation)| invitation.actor == actor) {
            std::fs::remove_file(&path).context("cannot delete the invitation")?;
        }
        Ok(())
    }
}

fn files(folder: &Path) -> impl Iterator<Item = (PathBuf, Invitation)> + use<> {
    let files = std::fs::read_dir(folder.join(DIRECTORY)).into_iter();
    files.flatten().flatten().filter_map(|file| {
        let path = file.path();
        let invitation = Invitation::load(&path)?;
        Some((path, invitation))
    })
}

/// Deletes the token of each invitation that has expired. There is no other copy of it.
pub(in crate::web) async fn discard_expired(console: Arc<Console>) {
    loop {
        for (path, mut invitation) in files(&console.folder) {
            if !invitation.has_expired()
                || invitation.token.is_empty()
                || console.clock_doubt().await.is_some()
            {
                continue;
            }
            invitation.token.clear();
            let bytes = serde_json::to_vec(&invitation).unwrap_or_default();
            if let Err(error) = AtomicWrite::new(&path).private().write(bytes) {
                tracing::warn!("cannot delete the token in `{}`: {error}", path.display());
            }
        }
        tokio::time::sleep(DISCARD_INTERVAL).await;
    }
}

fn path(folder: &Path, code: &str) -> PathBuf {
    folder
        .join(DIRECTORY)
        .join(hex::encode(sha256_parts(&[code.as_bytes()])))
}

/// Only shows a button, because mail programs and chats open links by themselves.
pub(super) async fn page(
    State(console): Shared,
    Query(Params { code }): Query<Params>,
) -> Result<Response, PageError> {
    match Invitation::read(&path(&console.folder, &code)) {
        Some(Invitation { actor, .. }) => {
            Ok(render(&InvitationPage(Stage::Open { actor, code }))?.into_response())
        }
        None => refuse(),
    }
}

pub(super) async fn accept(
    State(console): Shared,
    headers: HeaderMap,
    Form(Params { code }): Form<Params>,
) -> Result<Response, PageError> {
    let path = path(&console.folder, &code);
    let Some(Invitation { actor, token, .. }) = Invitation::read(&path) else {
        return refuse();
    };

    // An outage must not use the link up.
    let client = match session::client(&console, &token).await {
        Err(error) if is_token_refused(&error) => return refuse(),
        client => client?,
    };
    if std::fs::remove_file(&path)
        .and_then(|()| file::sync_parent(&path))
        .is_err()
    {
        return refuse();
    }

    let caller = session::caller(&client).await;
    let secure = secure_attribute(&headers);
    let cookies = console
        .sessions
        .open(client, caller, actor.clone(), None, secure);
    Ok((
        cookies,
        render(&InvitationPage(Stage::Accepted { actor, token }))?,
    )
        .into_response())
}

fn refuse() -> Result<Response, PageError> {
    Ok((StatusCode::GONE, render(&InvitationPage(Stage::Void))?).into_response())
}
