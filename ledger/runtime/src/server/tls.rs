//! The server's TLS configuration, which follows changes of its files.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

use crate::locked;
use crate::pem::{self, invalid};

/// The shortest time between two reads of the files.
const RELOAD_INTERVAL: Duration = Duration::from_secs(2);

/// A TLS 1.3 server certificate, which is reloaded when its files change.
pub struct Acceptor {
    files: Files,
    state: Mutex<State>,
}

struct Files {
    certificate: PathBuf,
    key: PathBuf,
}

struct State {
    config: Arc<ServerConfig>,
    /// The texts that were last read, whether or not they were usable.
    pem: Result<[String; 2], String>,
    read_at: Instant,
}

impl Acceptor {
    /// Loads a certificate chain and its private key, both in PEM format. The error names the file.
    pub fn open(certificate: &Path, key: &Path) -> Result<Self, String> {
        let files = Files {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
        };
        let pem = read_chain_and_key(&files)?;
        let state = State {
            config: server_config(&files, &pem)?,
            pem: Ok(pem),
            read_at: Instant::now(),
        };
        Ok(Self {
            files,
            state: Mutex::new(state),
        })
    }

    /// Returns an acceptor with the newest usable certificate.
    pub(crate) fn current(&self) -> TlsAcceptor {
        let mut state = locked(&self.state);
        if state.read_at.elapsed() >= RELOAD_INTERVAL {
            state.read_at = Instant::now();
            let pem = read_chain_and_key(&self.files);
            if pem != state.pem {
                match pem.clone().and_then(|pem| server_config(&self.files, &pem)) {
                    Ok(config) => state.config = config,
                    Err(problem) => tracing::warn!(problem, "keeping the previous certificate"),
                }
                state.pem = pem;
            }
        }
        TlsAcceptor::from(Arc::clone(&state.config))
    }
}

/// Offers HTTP/2 too. It comes last, so only a client that speaks nothing else gets it.
pub(super) fn with_http2(acceptor: &TlsAcceptor) -> TlsAcceptor {
    let mut config = ServerConfig::clone(acceptor.config());
    config.alpn_protocols.push(b"h2".to_vec());
    TlsAcceptor::from(Arc::new(config))
}

fn read_chain_and_key(files: &Files) -> Result<[String; 2], String> {
    Ok([pem::read(&files.certificate)?, pem::read(&files.key)?])
}

fn server_config(files: &Files, [chain, key]: &[String; 2]) -> Result<Arc<ServerConfig>, String> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
    let chain = match chain {
        Ok(chain) if !chain.is_empty() => chain,
        _ => return Err(invalid(&files.certificate, &"expected a PEM certificate")),
    };
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes());
    let key = key.map_err(|_| invalid(&files.key, &"expected an unencrypted PEM private key"))?;

    let mut config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
        .map_err(|error| {
            invalid(
                &files.key,
                &format!("cannot be used with the certificate: {error}"),
            )
        })?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}
