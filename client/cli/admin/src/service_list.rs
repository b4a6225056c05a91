//! `services.toml`, beside the operator's client configuration: the processes that should run.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use candor_services::files::read_text;
use serde::{Deserialize, Serialize};

pub const FILE: &str = "services.toml";

/// A process beside the nodes.
#[derive(Clone, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Service {
    pub role: String,
    pub host: String,
    /// Its health route.
    pub url: Option<String>,
    /// A bearer token with which that route names causes. It need not exist.
    pub token_file: Option<PathBuf>,
    /// For a process without a port: the actor under which it follows the ledger.
    pub actor: Option<String>,
}

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct List {
    service: Vec<Service>,
}

impl Service {
    pub fn new(role: &str, host: &str) -> Self {
        Self {
            role: role.to_owned(),
            host: host.to_owned(),
            url: None,
            token_file: None,
            actor: None,
        }
    }
}

pub fn to_text(services: &[Service]) -> anyhow::Result<String> {
    let service = services.to_vec();
    let text = toml::to_string(&List { service })?;
    Ok(format!(
        "# The processes that `candor doctor` checks.\n\n{text}"
    ))
}

/// Reads the list beside a client configuration, if there is one.
pub fn read_beside(config: &Path) -> anyhow::Result<Option<Vec<Service>>> {
    let path = config.with_file_name(FILE);
    let invalid = || format!("cannot use `{}`", path.display());
    if !path.try_exists().with_context(invalid)? {
        return Ok(None);
    }

    let mut list: List = toml::from_str(&read_text(&path)?).with_context(invalid)?;
    for service in &mut list.service {
        if let Some(file) = &mut service.token_file {
            *file = config.parent().unwrap_or(Path::new("")).join(&*file);
        }
    }
    Ok(Some(list.service))
}
