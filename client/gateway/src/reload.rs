//! Replaces the settings of a running gateway.
//!
//! A reload builds all routes anew, and then switches to them at once or not at all. Calls in flight
//! finish with the settings that they began with.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use candor_client::internal::ClientExt as _;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tower::ServiceExt as _;

use crate::config::{CacheMode, Settings, grace_s};
use crate::gateway::Gateway;
use crate::json_api::IdempotencyKeys;
use crate::mcp::McpRoutes;
use crate::router;
use crate::semantic::{self, Matcher};

/// The owner of the routes and tasks that depend on the settings.
pub(crate) struct Reloader {
    gateway: watch::Sender<Arc<Gateway>>,
    router: watch::Sender<Router>,
    mcp: Arc<McpRoutes>,
    idempotency_keys: Arc<IdempotencyKeys>,
    /// Each semantic index, with the task that feeds it from the ledger.
    followers: Vec<(Arc<Matcher>, AbortOnDropHandle<()>)>,
    rights_check: Option<AbortOnDropHandle<()>>,
}

impl Reloader {
    /// `stopping` ends the streams on which MCP clients only listen.
    pub(crate) fn start(
        gateway: &Arc<Gateway>,
        stopping: CancellationToken,
    ) -> Result<Self, String> {
        let mcp = McpRoutes::open(gateway, stopping)?;
        let idempotency_keys = Arc::default();

        let mut reloader = Self {
            gateway: watch::Sender::new(Arc::clone(gateway)),
            router: watch::Sender::new(router::build(gateway, &mcp, &idempotency_keys)),
            mcp,
            idempotency_keys,
            followers: Vec::new(),
            rights_check: None,
        };
        reloader.update_tasks(gateway);
        Ok(reloader)
    }

    /// Returns the gateway with the latest settings.
    pub(crate) fn gateway(&self) -> Arc<Gateway> {
        Arc::clone(&self.gateway.borrow())
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<Gateway>> {
        self.gateway.subscribe()
    }

    /// Returns a router that uses the latest routes for each request, even on an older connection.
    pub(crate) fn router(&self) -> Router {
        let latest = self.router.subscribe();
        let dispatch = move |request: Request| latest.borrow().clone().oneshot(request);
        Router::new().fallback_service(tower::service_fn(dispatch))
    }

    /// Applies the settings if they could be read, and logs the result.
    pub(crate) fn reload(&mut self, settings: Result<Settings, String>) {
        let running = self.gateway();
        let result = settings.and_then(|settings| self.apply(&running, settings));

        running.metrics.reload_failed.set(result.is_err().into());
        match result {
            Ok(()) => tracing::info!(
                "reloaded the configuration and its key files; `client.toml`, with the tenant \
                 keys, is read only at startup"
            ),
            Err(problem) => {
                tracing::error!(%problem, "failed to reload; the previous configuration stays in use");
            }
        }
    }

    fn apply(&mut self, running: &Gateway, mut settings: Settings) -> Result<(), String> {
        let postponed = keep_startup_settings(&mut settings, &running.config);
        if !postponed.is_empty() {
            let names = postponed.join("`, `");
            tracing::warn!("a change of `{names}` needs a restart, and is not applied");
        }

        let gateway = Arc::new(running.with_settings(settings)?);
        self.mcp = self.mcp.reopen(&gateway)?;

        // Nothing can fail from here on.
        self.update_tasks(&gateway);
        let router = router::build(&gateway, &self.mcp, &self.idempotency_keys);
        drop(self.router.send_replace(router));
        self.gateway.send_replace(gateway);
        Ok(())
    }

    /// Starts the tasks that these settings need, and ends the others.
    fn update_tasks(&mut self, gateway: &Arc<Gateway>) {
        let mut previous = std::mem::take(&mut self.followers);
        for matcher in gateway
            .routes
            .iter()
            .filter_map(|route| route.matcher.clone())
        {
            let running = previous
                .iter()
                .position(|(other, _)| Arc::ptr_eq(other, &matcher));
            if let Some(index) = running {
                self.followers.push(previous.swap_remove(index));
                continue;
            }

            let source = gateway.journal.name().to_owned();
            let task = tokio::spawn(semantic::follow(
                Arc::clone(&matcher),
                gateway.client.clone(),
                source,
            ));
            self.followers.push((matcher, AbortOnDropHandle::new(task)));
        }
        gateway.metrics.clear_route_gauges();

        let task = tokio::spawn(warn_of_missing_right(Arc::clone(gateway)));
        self.rights_check = Some(AbortOnDropHandle::new(task));
    }
}

/// Undoes the changes that only a restart can apply, and returns their keys.
fn keep_startup_settings(new: &mut Settings, running: &Settings) -> Vec<&'static str> {
    let mut postponed = Vec::new();
    macro_rules! keep {
        ($($key:ident),+) => {$(
            if new.$key != running.$key {
                new.$key.clone_from(&running.$key);
                postponed.push(stringify!($key));
            }
        )+};
    }
    keep!(listen, tls, folder, client);
    keep!(
        max_in_flight,
        max_body_bytes,
        max_buffered_bytes,
        max_journal_bytes
    );

    // A file that is only half written must not open the gateway to everybody.
    if new.auth.is_none() && running.auth.is_some() {
        new.auth.clone_from(&running.auth);
        postponed.push("auth");
    }

    let running_grace_s = running
        .auth
        .as_ref()
        .map_or_else(grace_s, |auth| auth.grace_s);
    if let Some(auth) = &mut new.auth
        && auth.grace_s != running_grace_s
    {
        auth.grace_s = running_grace_s;
        postponed.push("auth.grace_s");
    }
    postponed
}

/// An older token of `candor ops init` cannot invalidate, which matters only once a route caches.
async fn warn_of_missing_right(gateway: Arc<Gateway>) {
    let mut modes = gateway.routes.iter().map(|route| route.settings.cache);
    if modes.any(|mode| mode != CacheMode::Off)
        && let Ok(token_holder) = gateway.client.whoami().await
        && !token_holder.may("invalidate")
        && !token_holder.may("write")
    {
        tracing::warn!(
            "a route caches, but the gateway's token lacks the right `invalidate`: a response stays \
             cached after `no-cache`, and after the provider has changed the model's version"
        );
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn a_reload_names_what_needs_a_restart_and_never_drops_authentication() {
        let running: Settings = toml::from_str("[auth]\ncallers = ['ann']").unwrap();
        for (text, postponed, caller) in [
            ("[auth]\ncallers = ['bob']", "", "bob"),
            (
                "[auth]\ncallers = ['bob']\ngrace_s = 1",
                "auth.grace_s",
                "bob",
            ),
            (
                "folder = 'b'\nmax_in_flight = 1",
                "folder max_in_flight auth",
                "ann",
            ),
        ] {
            let mut new = toml::from_str(text).unwrap();
            assert_eq!(
                keep_startup_settings(&mut new, &running).join(" "),
                postponed
            );
            assert!(keep_startup_settings(&mut new, &running).is_empty());
            assert_eq!(new.auth.unwrap().callers, [caller]);
        }
    }
}
