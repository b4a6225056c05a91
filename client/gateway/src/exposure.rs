//! Finds the settings that give a caller more than it brings, which matters without `[auth]`.

use reqwest::Url;

use crate::config::{CacheMode, CacheScope, RouteSettings, Settings};
use crate::credentials::parameter_credential;

impl Settings {
    /// Describes a setting by which a caller without a token could use a stored key, or get the
    /// response to a request that it does not know.
    pub fn find_exposure(&self) -> Option<String> {
        if self.auth.is_some() {
            return None;
        }

        for route in &self.routes {
            if let Some(exposure) = exposure_of(route) {
                return Some(format!("route `{}` {exposure}", route.name));
            }
        }

        let mut servers = self.mcp.iter();
        let server =
            servers.find(|server| server.key_file.is_some() || has_key(&server.upstream))?;
        Some(format!("MCP server `{}` has a stored key", server.name))
    }
}

fn exposure_of(route: &RouteSettings) -> Option<&'static str> {
    if route.key_file.is_some() || route.identity.is_some() || has_key(&route.upstream) {
        return Some("has a stored key");
    }
    if route.semantic.is_some() {
        return Some("serves the responses to similar prompts");
    }
    if route.cache != CacheMode::Off && route.cache_scope == CacheScope::Route {
        return Some("serves cached responses to any key");
    }
    None
}

fn has_key(upstream: &str) -> bool {
    let Ok(url) = Url::parse(upstream) else {
        return false;
    };

    let mut parameters = url.query().unwrap_or_default().split('&');
    let has_user = !url.username().is_empty() || url.password().is_some();
    has_user || parameters.any(|pair| parameter_credential(pair).is_some())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn stored_keys_and_shared_responses_are_exposed_without_auth() {
        let semantic = "cache = 'all'\n[routes.semantic]\nencoder_url = 'http://localhost'\n\
                        encoder_model = 'm'\nencoder_revision = '1'";
        for (table, upstream, more, is_exposed) in [
            (
                "routes",
                "localhost/v1?api-version=1",
                "cache = 'all'",
                false,
            ),
            ("routes", "localhost", "key_file = 'key'", true),
            ("routes", "localhost", "identity = 'aws'", true),
            ("routes", "ann:secret@localhost", "", true),
            ("routes", "localhost/v1?a=1&key=secret", "", true),
            (
                "routes",
                "localhost",
                "cache = 'all'\ncache_scope = 'route'",
                true,
            ),
            ("routes", "localhost", semantic, true),
            ("mcp", "localhost", "", false),
            ("mcp", "localhost", "key_file = 'key'", true),
        ] {
            let text = format!("[[{table}]]\nname = 'a'\nupstream = 'http://{upstream}'\n{more}\n");
            let open: Settings = toml::from_str(&text).unwrap();
            assert_eq!(open.find_exposure().is_some(), is_exposed, "{text}");

            let guarded: Settings = toml::from_str(&format!("{text}[auth]")).unwrap();
            assert_eq!(guarded.find_exposure(), None);
        }
    }
}
