//! Connections to nodes, in plain text or over TLS.

use std::sync::Arc;
use std::time::Duration;

use candor_proto::coalesce::CoalescingStream;
use candor_proto::tls::{Reload, Tls, host_of};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::local::LocalLedger;

/// Timeout for connecting, because a machine that is down sends nothing at all.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Timeout for connecting and the handshake together. The kernel accepts a connection at once, but
/// the handshake waits for a node that may be busy. It ends before an attempt does, so that the
/// caller knows that nothing was sent.
const TLS_TIMEOUT: Duration = Duration::from_secs(4);

/// Creates a plain-text channel that connects on first use.
pub(crate) fn dial_plain(endpoint: &Endpoint) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(async |uri: Uri| {
        let stream = connect(host_and_port(&uri)).await?;
        std::io::Result::Ok(TokioIo::new(CoalescingStream::client(stream)))
    }))
}

/// Creates a TLS channel that connects on first use. Each connection reloads the certificate files.
pub(crate) fn dial_tls(
    tls: &Arc<Tls>,
    endpoint: &Endpoint,
    local_ledger: Option<LocalLedger>,
) -> Channel {
    let tls = Arc::clone(tls);
    let endpoint = endpoint.clone().connect_timeout(TLS_TIMEOUT);
    endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
        let tls = Arc::clone(&tls);
        let local_ledger = local_ledger.clone();
        async move {
            if let Reload::Refused(problem) = tls.refresh() {
                tracing::warn!(%problem, "rejected the new certificates; still using the previous ones");
            }

            let address = match local_ledger {
                Some(ledger) => ledger.address().await?,
                None => host_and_port(&uri).to_owned(),
            };
            let stream = tokio::time::timeout(CONNECT_TIMEOUT, connect(&address)).await??;
            let secured = tls.connect(host_of(&address), stream).await?;
            std::io::Result::Ok(TokioIo::new(CoalescingStream::client(secured)))
        }
    }))
}

fn host_and_port(uri: &Uri) -> &str {
    uri.authority().map_or("", |authority| authority.as_str())
}

async fn connect(address: &str) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
