//! The settings of one MCP server behind the gateway.

use std::path::PathBuf;

use reqwest::Url;
use serde::Deserialize;

use super::Recording;

/// An MCP server with the streamable HTTP transport, which the gateway serves at `/mcp/NAME`.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct McpSettings {
    /// The name used in paths, records and mandates.
    pub name: String,
    /// The URL of the server's MCP endpoint.
    pub upstream: String,
    /// A file with the bearer token to send upstream instead of the caller's own.
    pub key_file: Option<PathBuf>,
    /// The actors that may use this server, in place of `auth.callers`.
    pub callers: Option<Vec<String>>,
    /// The policy for calls that cannot be recorded immediately.
    #[serde(default)]
    pub recording: Recording,
    /// Whether to store arguments and results as encrypted contents.
    pub store_content: Option<bool>,
    /// Whether it stored no contents before an upgrade.
    #[serde(skip)]
    pub(super) is_withheld: bool,
    /// The seconds for which a call without a result waits for its client to continue it.
    #[serde(default = "wait_s")]
    pub wait_s: u32,
}

impl McpSettings {
    /// Returns whether arguments and results are stored.
    pub fn stores_content(&self) -> bool {
        self.store_content.unwrap_or(!self.is_withheld)
    }

    /// Parses the upstream URL. The error does not repeat it, because it may contain a key.
    pub(crate) fn upstream_url(&self) -> Result<Url, String> {
        super::parse_http_url(&self.upstream).ok_or_else(|| {
            format!(
                "MCP server `{}` has an invalid `upstream`: expected an HTTP or HTTPS URL, such as \
                 `http://127.0.0.1:3001/mcp`",
                self.name
            )
        })
    }
}

/// Checks the servers of a gateway that does or does not authenticate its callers.
pub(super) fn validate(servers: &[McpSettings], has_auth: bool) -> Result<(), String> {
    for (index, server) in servers.iter().enumerate() {
        let name = &server.name;
        check_server_name(name)?;
        server.upstream_url()?;

        if servers.iter().take(index).any(|other| other.name == *name) {
            return Err(format!("duplicate MCP server name `{name}`"));
        }
        if server.callers.is_some() && !has_auth {
            return Err(format!(
                "MCP server `{name}` lists `callers`, but they are not authenticated: add an \
                 `[auth]` table"
            ));
        }
    }
    Ok(())
}

/// A server's name is part of a URL and of a directory's name.
pub(crate) fn check_server_name(name: &str) -> Result<(), String> {
    if (1..=64).contains(&name.len()) && name.chars().all(is_name_char) {
        return Ok(());
    }
    Err(format!(
        "invalid MCP server name `{}`: expected 1 to 64 letters, digits, `-` or `_`",
        name.escape_debug()
    ))
}

pub(crate) fn is_name_char(char: char) -> bool {
    char.is_ascii_alphanumeric() || "-_".contains(char)
}

pub(crate) fn wait_s() -> u32 {
    600
}
