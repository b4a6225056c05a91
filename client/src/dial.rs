//! Connections to nodes, in plain text and under TLS.

use std::sync::Arc;

use candor_proto::gathered::Gathered;
use candor_proto::tls::{News, Tls, host_of};
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint, Uri};

/// A channel that connects when it is first used.
pub(crate) fn dial_plain(endpoint: &Endpoint) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(async |uri: Uri| {
        let stream = connect(address_of(&uri)).await?;
        std::io::Result::Ok(TokioIo::new(Gathered::requests(stream)))
    }))
}

/// The same under TLS, with the files as they are when it connects.
pub(crate) fn dial(tls: &Arc<Tls>, endpoint: &Endpoint) -> Channel {
    let tls = Arc::clone(tls);
    endpoint.connect_with_connector_lazy(tower::service_fn(move |uri: Uri| {
        let tls = Arc::clone(&tls);
        async move {
            if let News::Refused(problem) = tls.refresh() {
                tracing::warn!(%problem, "new certificates are refused: the former ones stay in use");
            }
            let address = address_of(&uri);
            let stream = connect(address).await?;
            let secured = tls.connect(host_of(address), stream).await?;
            std::io::Result::Ok(TokioIo::new(Gathered::requests(secured)))
        }
    }))
}

fn address_of(uri: &Uri) -> &str {
    uri.authority().map_or("", |authority| authority.as_str())
}

async fn connect(address: &str) -> std::io::Result<TcpStream> {
    let stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    Ok(stream)
}
