//! What all calls share.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use axum::http::StatusCode;
use candor_client::{Client, ConfigError, Error, find_config};
use reqwest::redirect::Policy;
use serde_json::{Map, Value};
use tokio::sync::Semaphore;

use crate::api_error::Refusal;
use crate::cache::Cache;
use crate::config::{Config, Route};
use crate::journal::recorder::Recorder;
use crate::journal::{Journal, Said};
use crate::metrics::Metrics;
use crate::providers::request::Api;
use crate::trace::Links;

/// Why a gateway does not run.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GatewayError {
    /// The settings of the gateway.
    #[error("{0}")]
    Settings(String),
    /// The settings of its client.
    #[error(transparent)]
    Client(#[from] Error),
    /// A file or a port.
    #[error("`{what}`: {problem}")]
    System {
        /// Which.
        what: String,
        /// What is wrong with it.
        problem: io::Error,
    },
}

impl From<ConfigError> for GatewayError {
    fn from(error: ConfigError) -> Self {
        Self::Client(error.into())
    }
}

impl GatewayError {
    /// Of a file or a port.
    pub(crate) fn of(what: &impl ToString) -> impl FnOnce(io::Error) -> Self {
        let what = what.to_string();
        |problem| Self::System { what, problem }
    }
}

pub(crate) struct Gateway {
    pub(crate) config: Config,
    /// Credentials of routes that have their own.
    pub(crate) keys: BTreeMap<String, String>,
    pub(crate) http: reqwest::Client,
    pub(crate) journal: Arc<Journal>,
    pub(crate) recorder: Recorder,
    pub(crate) cache: Cache,
    pub(crate) links: Links,
    pub(crate) metrics: Metrics,
    /// Room for more calls.
    pub(crate) room: Arc<Semaphore>,
}

impl Gateway {
    pub(crate) async fn open(config: Config) -> Result<Self, GatewayError> {
        config.check().map_err(GatewayError::Settings)?;
        let client = Client::from_config(&find_config(config.client.as_deref())?)?;
        let folder = config.folder.display();
        let journal = Journal::open(&config.folder).map_err(GatewayError::of(&folder))?;
        end_lost(&journal)
            .await
            .map_err(GatewayError::of(&folder))?;
        let journal = Arc::new(journal);
        let mut keys = BTreeMap::new();
        for route in &config.routes {
            if let Some(path) = &route.key_file {
                let key = key_in(path).map_err(GatewayError::of(&path.display()))?;
                keys.insert(route.name.clone(), key);
            }
        }
        // A redirect would take the credential to another host, and make a GET of a POST: the caller decides.
        let http = reqwest::Client::builder().redirect(Policy::none()).build();
        let http = http.map_err(|problem| GatewayError::Settings(problem.to_string()))?;
        Ok(Self {
            recorder: Recorder::new(client.clone(), Arc::clone(&journal)),
            cache: Cache::new(client),
            links: Links::default(),
            metrics: Metrics::default(),
            room: Arc::new(Semaphore::new(config.open_calls)),
            keys,
            http,
            journal,
            config,
        })
    }

    /// The route that a path names, and the rest of the path.
    pub(crate) fn route<'p>(&self, path: &'p str) -> Result<(&Route, &'p str), Refusal> {
        let named = path.strip_prefix("/r/").map(|rest| {
            let end = rest.find('/').unwrap_or(rest.len());
            rest.split_at(end)
        });
        let found = match named {
            Some((name, rest)) => {
                let route = self.config.routes.iter().find(|route| route.name == name);
                route.map(|route| (route, rest))
            }
            None => self.config.routes.first().map(|route| (route, path)),
        };
        // Anthropic's client adds `/v1` to its address, and `OpenAI`'s wants it there.
        let found = found.map(|(route, path)| {
            let rest = path
                .strip_prefix("/v1")
                .filter(|rest| rest.starts_with("/v1/"));
            (route, rest.unwrap_or(path))
        });
        found.ok_or_else(|| {
            let message =
                "no route has this name: see `routes` in the gateway's configuration".to_owned();
            Refusal::new(Api::Other, StatusCode::NOT_FOUND, "unknown_route", message)
        })
    }
}

fn key_in(path: &Path) -> io::Result<String> {
    Ok(std::fs::read_to_string(path)?.trim().to_owned())
}

/// Calls of which nobody knows how they ended, because the process ended first.
async fn end_lost(journal: &Journal) -> io::Result<()> {
    for (number, began) in journal.left().open {
        let mut record: Map<String, Value> = serde_json::from_str(&began).unwrap_or_default();
        let decision = record.remove("decision");
        let decision = decision.as_ref().and_then(Value::as_str);
        let subject = decision.unwrap_or("unknown").to_owned();
        // A damaged journal does not say them.
        for (name, value) in [("model", "unknown"), ("source", journal.name())] {
            record.entry(name).or_insert_with(|| value.into());
        }
        record.insert("source_seq".to_owned(), number.into());
        record.insert("status".to_owned(), "incomplete".into());
        record.insert("error_type".to_owned(), "gateway-stopped".into());
        let said = Said {
            subject,
            kind: "inference".to_owned(),
            record: Value::Object(record).to_string(),
            contents: Vec::new(),
        };
        journal.end(number, vec![said]).await?;
    }
    Ok(())
}
