//! Chooses the configuration of a command.
//!
//! Whoever owns a ledger's directory has all of its tokens. So a command takes the one that it needs,
//! unless the user has named a file or a token. The SDK never does: a program states its ledger.

use std::env::var_os;
use std::path::{Path, PathBuf};

use candor_ledger::rules::roles::{NOW, Role};

use crate::{CONFIG_VARIABLE, Client, ConfigError, Error, LedgerDirectory, TOKEN_VARIABLE};

/// The directory that commands use if nothing else is configured.
pub const DEFAULT_DIRECTORY: &str = "ledger";

/// The configuration for roles, settings and the tenant's tokens.
pub const ADMINISTRATOR: &str = "administrator.toml";

/// The configuration for backups and tenants.
pub const OPERATOR: &str = "operator.toml";

/// The console's directory within a ledger's.
pub const CONSOLE_DATA: &str = "data/console";

/// Like [`crate::find_config`], with `./ledger` as the last choice.
pub fn find_config(given: Option<&Path>) -> Result<PathBuf, ConfigError> {
    let default = Path::new(DEFAULT_DIRECTORY);
    match crate::find_config(given) {
        Err(ConfigError::NotFound) if LedgerDirectory::exists(default) => {
            crate::find_config(Some(default))
        }
        found => found,
    }
}

/// Returns this configuration of the ledger's directory, if the user has left the choice open.
pub fn other_config(given: Option<&Path>, name: &str) -> Option<PathBuf> {
    let variable = var_os(CONFIG_VARIABLE).map(PathBuf::from);
    let names_file = given
        .or(variable.as_deref())
        .is_some_and(|path| !path.is_dir() && path != "");
    let names_token = var_os(TOKEN_VARIABLE).is_some_and(|token| !token.is_empty());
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
    let actor = client.caller().await?.unwrap_or_default().actor;
    let granted = client.roles().await?;
    Ok(roles.iter().any(|role| granted.holds(&actor, *role, NOW)))
}
