//! The state that all calls share.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use candor_client::{Client, ConfigError, Error, find_config};
use reqwest::redirect::Policy;
use serde_json::{Map, Value};
use tokio::sync::Semaphore;

use crate::api_error::{ApiError, ErrorCode};
use crate::cache::Cache;
use crate::config::{Config, Route};
use crate::journal::{Journal, PendingRecord, Recorder};
use crate::metrics::Metrics;
use crate::providers::request::Api;
use crate::trace::TraceIndex;

/// An error that prevents the gateway from starting or serving.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GatewayError {
    /// The gateway's configuration is invalid.
    #[error("{0}")]
    Settings(String),
    /// The client for the cluster cannot be created.
    #[error(transparent)]
    Client(#[from] Error),
    /// An operation on a file or socket failed.
    #[error("`{what}`: {problem}")]
    System {
        /// The path or address.
        what: String,
        /// The underlying error.
        problem: io::Error,
    },
}

impl From<ConfigError> for GatewayError {
    fn from(error: ConfigError) -> Self {
        Self::Client(error.into())
    }
}

impl GatewayError {
    /// Returns a function that wraps an I/O error on the given path or address.
    pub(crate) fn system(what: &impl ToString) -> impl FnOnce(io::Error) -> Self {
        let what = what.to_string();
        |problem| Self::System { what, problem }
    }
}

pub(crate) struct Gateway {
    pub(crate) config: Config,
    /// The upstream credentials of the routes that have a `key_file`, by route name.
    pub(crate) keys: BTreeMap<String, String>,
    pub(crate) http: reqwest::Client,
    pub(crate) journal: Arc<Journal>,
    pub(crate) recorder: Recorder,
    pub(crate) cache: Cache,
    pub(crate) traces: TraceIndex,
    pub(crate) metrics: Metrics,
    /// One permit for each call that may be in flight.
    pub(crate) permits: Arc<Semaphore>,
}

impl Gateway {
    pub(crate) async fn open(config: Config) -> Result<Self, GatewayError> {
        config.validate().map_err(GatewayError::Settings)?;
        let client = Client::from_config(&find_config(config.client.as_deref())?)?;
        let folder = config.folder.display();
        let journal = Journal::open(&config.folder).map_err(GatewayError::system(&folder))?;
        finish_interrupted_calls(&journal)
            .await
            .map_err(GatewayError::system(&folder))?;
        let journal = Arc::new(journal);
        let mut keys = BTreeMap::new();
        for route in &config.routes {
            if let Some(path) = &route.key_file {
                let key = read_key(path).map_err(GatewayError::system(&path.display()))?;
                keys.insert(route.name.clone(), key);
            }
        }
        // Leave redirects to the caller: following one could send the credential to another host
        // and turn a POST into a GET.
        let http = reqwest::Client::builder().redirect(Policy::none()).build();
        let http = http.map_err(|error| GatewayError::Settings(error.to_string()))?;
        Ok(Self {
            recorder: Recorder::new(client.clone(), Arc::clone(&journal)),
            cache: Cache::new(client),
            traces: TraceIndex::default(),
            metrics: Metrics::default(),
            permits: Arc::new(Semaphore::new(config.open_calls)),
            keys,
            http,
            journal,
            config,
        })
    }

    /// Returns the route that `path` selects, and the rest of the path.
    pub(crate) fn route<'p>(&self, path: &'p str) -> Result<(&Route, &'p str), ApiError> {
        let named = path.strip_prefix("/r/").map(|rest| {
            let end = rest.find('/').unwrap_or(rest.len());
            rest.split_at(end)
        });
        let selected = match named {
            Some((name, rest)) => {
                let route = self.config.routes.iter().find(|route| route.name == name);
                route.map(|route| (route, rest))
            }
            None => self.config.routes.first().map(|route| (route, path)),
        };
        // Anthropic's client appends `/v1` to its base URL, while `OpenAI`'s expects the base URL
        // to include it. Accept a doubled `/v1` so that one URL suits both.
        let selected = selected.map(|(route, path)| {
            let rest = path
                .strip_prefix("/v1")
                .filter(|rest| rest.starts_with("/v1/"));
            (route, rest.unwrap_or(path))
        });
        selected.ok_or_else(|| {
            let message =
                "unknown route: the name after `/r/` must match one of the `routes` in the \
                     gateway's configuration"
                    .to_owned();
            ApiError::new(Api::Other, ErrorCode::UnknownRoute, message)
        })
    }
}

fn read_key(path: &Path) -> io::Result<String> {
    Ok(std::fs::read_to_string(path)?.trim().to_owned())
}

/// Records as incomplete the calls that were in flight when the previous process stopped.
async fn finish_interrupted_calls(journal: &Journal) -> io::Result<()> {
    for (number, initial_fields) in journal.backlog().open {
        let mut record: Map<String, Value> =
            serde_json::from_str(&initial_fields).unwrap_or_default();
        let decision = record.remove("decision");
        let decision = decision.as_ref().and_then(Value::as_str);
        let subject = decision.unwrap_or("unknown").to_owned();
        // These fields are missing if the journal line was damaged.
        for (name, value) in [("model", "unknown"), ("source", journal.name())] {
            record.entry(name).or_insert_with(|| value.into());
        }
        record.insert("source_seq".to_owned(), number.into());
        record.insert("status".to_owned(), "incomplete".into());
        record.insert("error_type".to_owned(), "gateway-stopped".into());
        let pending = PendingRecord {
            subject,
            kind: "inference".to_owned(),
            record: Value::Object(record).to_string(),
            contents: Vec::new(),
        };
        journal.end(number, vec![pending]).await?;
    }
    Ok(())
}
