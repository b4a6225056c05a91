//! Follows a client's configuration, so that a new token or a change of members needs no restart.
//!
//! Calls look at the files now and then, so an idle client needs no task.

use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

use candor_macros::compiled_once;
use candor_proto::access_v1::GetCallerRequest;
use candor_runtime::locked;
use tokio::time::Instant;

use crate::config::{ConfigError, Connection, read_text};
use crate::error::Error;
use crate::transport::endpoint::{Endpoints, bearer};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after the nodes have not confirmed a token, which they may not have yet.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// The time that one node gets to confirm a token. A call is waiting meanwhile.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// What a client takes over from its configuration when that changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Followed {
    /// Only `endpoints`, for a client that has somebody else's token.
    Endpoints,
    /// Also the contents of `token_file`.
    EndpointsAndToken,
}

pub(crate) struct FollowedConfig {
    /// The configuration that lists the endpoints.
    path: Option<PathBuf>,
    token_file: Option<PathBuf>,
    next_check: Mutex<Instant>,
    /// The addresses that the file listed last. It is locked during a check.
    listed: tokio::sync::Mutex<Vec<String>>,
}

impl FollowedConfig {
    /// Returns `None` if there is no file to follow.
    pub(crate) fn new(
        path: Option<PathBuf>,
        token_file: Option<PathBuf>,
        listed: Vec<String>,
    ) -> Option<Self> {
        (path.is_some() || token_file.is_some()).then(|| Self {
            path,
            token_file,
            // The builder may be much older than the client.
            next_check: Mutex::new(Instant::now()),
            listed: tokio::sync::Mutex::new(listed),
        })
    }

    /// Returns `true` to one caller in each interval.
    pub(crate) fn claim_check(&self) -> bool {
        let now = Instant::now();
        let mut next_check = locked(&self.next_check);
        let is_due = *next_check <= now;
        if is_due {
            *next_check = now + CHECK_INTERVAL;
        }
        is_due
    }

    /// Takes over what has changed. A file that is missing or half written changes nothing.
    #[compiled_once]
    pub(crate) async fn check(&self, endpoints: &Endpoints, tenant: &str) {
        let mut listed = self.listed.lock().await;

        // A directory's server is found through the directory.
        if endpoints.local_ledger().is_none()
            && let Some(path) = &self.path
            && let Ok(connection) = Connection::read(path)
            && connection.endpoints != *listed
        {
            match endpoints.replace(&listed, &connection.endpoints) {
                Ok(()) => tracing::info!("switched to the new `endpoints`"),
                Err(error) => tracing::warn!(problem = %error, "cannot use the new `endpoints`"),
            }
            *listed = connection.endpoints;
        }

        if let Some(file) = &self.token_file
            && let Ok(text) = read_text(file)
            && !text.trim().is_empty()
        {
            match endpoints.adopt_token(text.trim(), tenant).await {
                Ok(true) => tracing::info!("switched to the new token in the token file"),
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(problem = %error, "cannot use the new token yet; the previous one stays in use");
                    *locked(&self.next_check) = Instant::now() + RETRY_DELAY;
                }
            }
        }
    }
}

impl Endpoints {
    /// Switches to a token once a node confirms that it is one of this tenant. Returns `false` if it
    /// is the one in use.
    pub(crate) async fn adopt_token(&self, token: &str, tenant: &str) -> Result<bool, Error> {
        let token = bearer(token)?;
        if self.token().as_ref() == Some(&token) {
            return Ok(false);
        }

        let first = self.preferred();
        let mut index = first;
        let caller = loop {
            let channel = self.channel(index, CONFIRM_TIMEOUT);
            let mut request = channel.request(GetCallerRequest {});
            request
                .metadata_mut()
                .insert("authorization", token.clone());

            index += 1;
            match channel.response(channel.access().get_caller(request)).await {
                Err(_) if index < first + self.len() => {}
                outcome => break outcome?,
            }
        };

        if caller.grant.is_none_or(|grant| grant.tenant != tenant) {
            return Err(ConfigError::setting("token", "belongs to another tenant").into());
        }
        self.set_token(Some(token));
        Ok(true)
    }
}
