//! Chooses the configuration of a command.
//!
//! Whoever owns a ledger's directory has all of its tokens. So a command takes the one that it needs,
//! unless the user has named a file or a token. The SDK never does: a program states its ledger.

use std::env::var_os;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use candor_ledger::rules::roles::{NOW, Role};

use crate::config::given::token_variable;
use crate::config::variable;
use crate::local::directory::LedgerDirectory;
use crate::{CONFIG_VARIABLE, Client, ConfigError, Connection, Error};

/// The directory that commands use if nothing else is configured.
pub const DEFAULT_DIRECTORY: &str = "ledger";

/// The configuration for roles, settings and the tenant's tokens.
pub const ADMINISTRATOR: &str = "administrator.toml";

/// The configuration for backups and tenants.
pub const OPERATOR: &str = "operator.toml";

/// The console's directory within a ledger's.
pub const CONSOLE_DATA: &str = "data/console";

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Like [`crate::find_config`], with `./ledger` as the last choice.
///
/// # Errors
/// Also fails if that exists beside the cluster of a `candor dev` that has stopped. Either may be meant.
pub fn find_config(given: Option<&Path>) -> Result<PathBuf, ConfigError> {
    let default = Path::new(DEFAULT_DIRECTORY);
    let is_chosen = given.is_some() || variable(CONFIG_VARIABLE).is_some();
    let found = crate::find_config(given);
    if is_chosen || !LedgerDirectory::exists(default) {
        return found;
    }

    match found {
        Err(ConfigError::NotFound) => crate::find_config(Some(default)),
        Ok(dev) if !is_running(&dev) => Err(ConfigError::setting(
            "--config",
            format!(
                "is needed, because there are two ledgers here: `./{DEFAULT_DIRECTORY}`, and \
                 `.candor-dev`, which is not running. Pass `--config {DEFAULT_DIRECTORY}`, start \
                 `candor dev`, or delete `.candor-dev`"
            ),
        )),
        found => found,
    }
}

/// Returns whether a node of a development cluster accepts connections.
fn is_running(config: &Path) -> bool {
    let endpoints = Connection::read(config).map(|connection| connection.endpoints);
    endpoints.unwrap_or_default().iter().any(|endpoint| {
        let address = endpoint.split_once("://").map(|(_, address)| address.parse());
        matches!(address, Some(Ok(address)) if TcpStream::connect_timeout(&address, PROBE_TIMEOUT).is_ok())
    })
}

/// Returns this configuration of the ledger's directory, if the user has left the choice open.
pub fn other_config(given: Option<&Path>, name: &str) -> Option<PathBuf> {
    let variable = var_os(CONFIG_VARIABLE).map(PathBuf::from);
    let names_file = given
        .or(variable.as_deref())
        .is_some_and(|path| !path.is_dir() && path != "");
    let names_token = !matches!(token_variable(), Ok(None));
    if names_file || names_token {
        return None;
    }

    let file = find_config(given).ok()?.with_file_name(name);
    (LedgerDirectory::exists_beside(&file) && file.is_file()).then_some(file)
}

/// Returns the administrator's configuration, if the client's actor has none of these roles. One
/// that has goes on acting under its own name, so that it can be the second administrator.
pub async fn administrator_config(
    given: Option<&Path>,
    client: &Client,
    roles: &[Role],
) -> Result<Option<PathBuf>, Error> {
    let Some(file) = other_config(given, ADMINISTRATOR) else {
        return Ok(None);
    };
    if has_role(client, roles).await? {
        return Ok(None);
    }
    Ok(Some(file))
}

/// Returns whether the client's actor holds one of these roles.
pub async fn has_role(client: &Client, roles: &[Role]) -> Result<bool, Error> {
    let actor = client.whoami().await?.actor;
    let granted = client.roles().await?;
    Ok(roles.iter().any(|role| granted.holds(&actor, *role, NOW)))
}
