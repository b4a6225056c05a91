//! The index as `candor ops anchor` runs it: the builder, and the service that hands out proofs.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use candor_client::Client;
use prometheus_client::registry::Registry;
use serde::Deserialize;
use tokio::task::JoinSet;

mod follower;
mod kept;
mod listener;
mod sending;
mod service;
mod tenants;

use follower::{Freshness, Indexer};

/// The keys of the table `[index]`.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct Settings {
    /// The address on which clients get proofs. Any but a loopback address requires TLS.
    listen: Option<SocketAddr>,
    /// The host name or IP address by which clients reach the service over TLS.
    host: Option<String>,
    /// The certificate of the CA that signed `certificate_file`.
    ca_file: Option<PathBuf>,
    /// The service's certificate.
    certificate_file: Option<PathBuf>,
    /// The private key of `certificate_file`.
    key_file: Option<PathBuf>,
}

impl Settings {
    /// Makes the paths relative to the directory of the configuration file.
    pub(crate) fn resolve_paths(&mut self, dir: &Path) {
        let paths = [
            &mut self.ca_file,
            &mut self.certificate_file,
            &mut self.key_file,
        ];
        for path in paths.into_iter().flatten() {
            *path = dir.join(&*path);
        }
    }
}

/// Keeps the index up to date. The service stops when this is dropped.
pub(crate) struct Builder {
    indexer: Arc<Indexer>,
    _service: JoinSet<()>,
}

impl Builder {
    /// Opens the index in a directory that the caller has locked, and starts the service. Must be
    /// called within a Tokio runtime.
    pub(crate) fn open(
        client: Client,
        dir: &Path,
        settings: &Settings,
        registry: &mut Registry,
    ) -> anyhow::Result<Self> {
        let indexer = Arc::new(Indexer::open(client, dir, registry)?);
        let mut service = JoinSet::new();
        if let Some(address) = settings.listen {
            let incoming = listener::bind(address, settings)?;
            service.spawn(service::serve(Arc::clone(&indexer), incoming));
            tracing::info!(%address, "serving index proofs");
        }

        Ok(Self {
            indexer,
            _service: service,
        })
    }

    /// Returns a future that updates the index as a request for a proof does.
    pub(crate) fn cover_newest(&self) -> impl Future<Output = anyhow::Result<()>> + use<> {
        let indexer = Arc::clone(&self.indexer);
        async move {
            let size = indexer.client.checkpoint(None).await?.size();
            indexer.refresh(Freshness::Request(size)).await.map(drop)
        }
    }

    /// Indexes up to the newest checkpoint. It adds no entry if there is nothing new.
    pub(crate) async fn step(&mut self) -> anyhow::Result<()> {
        self.indexer.refresh(Freshness::NewEntries).await.map(drop)
    }
}
