//! `candor dev --gateway`: runs a gateway in front of the cluster, with a mock model as its
//! upstream.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use candor_gateway::{CacheMode, Settings, serve};
use candor_mock_upstream::MockResponse;

use super::directory::DevDirectory;
use super::{Options, Reporter};
use crate::replay::trace;

/// Offset of the gateway's port from the cluster's base port. The mock model uses the next port.
const PORT_OFFSET: u16 = 80;

/// Serves until `stop` resolves.
pub(super) async fn run(
    folder: &DevDirectory,
    options: &Options,
    stop: impl Future<Output = ()> + Send + 'static,
    reporter: &dyn Reporter,
) -> anyhow::Result<()> {
    let localhost = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let port = folder.base_port().saturating_add(PORT_OFFSET);
    let mock_address = localhost(port.saturating_add(1));
    let upstream = options
        .upstream
        .clone()
        .unwrap_or_else(|| format!("http://{mock_address}/v1"));
    let is_mock = upstream.contains(&mock_address.to_string());
    // The mock is there to show the cache.
    let cache = options
        .cache
        .or(is_mock.then_some(CacheMode::All))
        .unwrap_or_default();

    let mut config = Settings::for_upstream(&upstream, cache);
    config.share_sessions("default");
    config.listen = localhost(port);
    config.folder = folder.path("gateway");
    config.client = Some(folder.path("client.toml"));
    if let Some(is_stored) = options.store_content {
        config.override_contents(is_stored);
    }

    let on_ready = move |address| {
        let description = if is_mock {
            "a mock model that replays recorded responses"
        } else {
            &upstream
        };
        reporter.notice(&format!(
            "gateway     set `base_url` to http://{address}/v1; the upstream is {description}"
        ));
    };
    let gateway = serve(config, stop, on_ready);
    if !is_mock {
        return Ok(gateway.await?);
    }

    let responses = trace::embedded()?.into_iter().map(|request| MockResponse {
        prompt: request.prompt,
        output: request.output,
        model: request.model_name,
        latency: Duration::from_millis(request.latency_ms),
        tokens: (request.prompt_tokens, request.completion_tokens),
    });
    tokio::select! {
        result = gateway => Ok(result?),
        result = candor_mock_upstream::serve(mock_address, responses.collect()) => Ok(result?),
    }
}
