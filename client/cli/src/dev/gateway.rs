//! `candor dev --gateway`: the cluster with a gateway before it, and a model behind that.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use candor_gateway::{CacheMode, Config, Repeated, repeat, serve};

use super::directory::DevFolder;
use crate::replay::trace;

/// Its port follows the cluster's first by so many; the model has the next.
const PORT: u16 = 80;

/// Serves until `stop` resolves.
pub(super) async fn run(
    folder: &DevFolder,
    upstream: Option<&str>,
    stop: impl Future<Output = ()> + Send + 'static,
) -> anyhow::Result<()> {
    let at = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let port = folder.base_port().saturating_add(PORT);
    let model = at(port.saturating_add(1));
    let upstream = upstream.map_or_else(|| format!("http://{model}/v1"), str::to_owned);
    let config = Config {
        listen: at(port),
        folder: folder.path("gateway"),
        client: Some(folder.path("client.toml")),
        ..Config::of_upstream(upstream.clone(), CacheMode::All)
    };
    let is_own = upstream.contains(&model.to_string());
    let ready = move |address| {
        let behind = if is_own {
            "a model that repeats recorded answers"
        } else {
            &upstream
        };
        eprintln!("gateway     set `base_url` to http://{address}/v1; behind it is {behind}");
    };
    let served = serve(config, stop, ready);
    if !is_own {
        return Ok(served.await?);
    }
    let answers = trace::embedded()?.into_iter().map(|request| Repeated {
        prompt: request.prompt,
        output: request.output,
        model: request.model_name,
        latency: Duration::from_millis(request.latency_ms),
        tokens: (request.prompt_tokens, request.completion_tokens),
    });
    tokio::select! {
        served = served => Ok(served?),
        repeated = repeat(model, answers.collect()) => Ok(repeated?),
    }
}
