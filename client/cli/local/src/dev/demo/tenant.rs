//! The demo's own tenant, which keeps its records and its violation out of the user's figures.

use candor_admin::files::ClientFile;
use candor_client::{Client, ClientBuilder, Config, TenantKey};
use candor_node::api::principal::Right;
use candor_services::secrets::{fill_random, read_secret, write_secret};
use candor_storage::file;

use super::context::CALL_TIMEOUT;
use crate::dev::directory::DevDirectory;
use crate::provision;

pub(super) const TENANT: &str = "demo";
pub(super) const APPLICATION: &str = "demo-app";
pub(super) const APPROVER: &str = "demo-officer";
pub(super) const CUSTOMER: &str = "Anna";
/// The application's client configuration.
pub(super) const CONFIG_FILE: &str = "demo.toml";

const KEY_FILE: &str = "demo.key";

/// Adds the tenant's tokens, unless they exist. Call this before the nodes start.
pub(crate) fn add_tokens(folder: &DevDirectory) -> anyhow::Result<()> {
    for actor in [APPLICATION, APPROVER] {
        folder.add_token(TENANT, actor, &[Right::Read, Right::Write, Right::Audit])?;
    }
    Ok(())
}

/// Writes the tenant's key and configuration, and returns the application's client.
pub(super) async fn connect(folder: &DevDirectory) -> anyhow::Result<Client> {
    let key_file = folder.path(KEY_FILE);
    if !key_file.exists() {
        let key = TenantKey::generate(TENANT, &mut fill_random)?;
        write_secret(&key_file, &key.to_secret_text())?;
    }

    let endpoints = folder.client_settings(CALL_TIMEOUT)?.endpoints;
    let settings = ClientFile {
        tenant_key_file: Some(KEY_FILE.into()),
        timeout_ms: Some(CALL_TIMEOUT.as_millis().try_into()?),
        ..ClientFile::new(endpoints, TENANT, format!("{APPLICATION}.token"))
    };
    file::replace(&folder.path(CONFIG_FILE), settings.to_text())?;

    let client = Client::from_config(&folder.path(CONFIG_FILE))?;
    provision::register_key(&client).await?;
    Ok(client)
}

pub(super) fn connect_as_approver(folder: &DevDirectory) -> anyhow::Result<Client> {
    let settings = Config::read(&folder.path(CONFIG_FILE))?;
    let token = read_secret(&folder.token_path(APPROVER))?;
    Ok(ClientBuilder::from(settings).token(token.trim()).build()?)
}
