//! What rustls works with, made from the files.

use std::io;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::{ServerName, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};

use super::Door;
use super::certificate::Certificate;
use super::explain::{without_san, words};
use super::files::{Contents, Own, TlsError, TlsFiles};

/// One state of the files, ready for connections.
pub(super) struct Configs {
    pub(super) client: Arc<ClientConfig>,
    pub(super) own: Option<Certificate>,
    /// For clients, HTTP and peers; none without an own certificate.
    servers: Option<[Arc<ServerConfig>; 3]>,
}

impl Configs {
    pub(super) fn new(
        files: &TlsFiles,
        contents: &Contents,
        hosts: &[String],
    ) -> Result<Self, TlsError> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let roots = Arc::new(contents.roots(files)?);
        let own = contents.own(files)?;
        // What rustls still refuses after the files were read: a key that is not the certificate's.
        let refused = |error: rustls::Error| {
            let path = files.own.as_ref().map_or(&files.ca, |own| &own.key);
            TlsError::of(path, words(&error))
        };
        let client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(refused)?
            .with_root_certificates(Arc::clone(&roots));
        let Some(Own { chain, key }) = own else {
            return Ok(Self {
                client: speaking(client.with_no_client_auth()),
                own: None,
                servers: None,
            });
        };
        let client = client.with_client_auth_cert(chain.clone(), key.clone_key());
        let client = speaking(client.map_err(refused)?);
        let own = Own { chain, key };
        let certificate = shown(files, &own)?;
        let servers = if hosts.is_empty() {
            None
        } else {
            check_member(files, &own, &certificate, &roots, &provider, hosts)?;
            let client_roots = contents.client_roots()?.map(Arc::new);
            let client_roots = client_roots.as_ref().unwrap_or(&roots);
            Some(servers(&own, &roots, client_roots, &provider).map_err(refused)?)
        };
        Ok(Self {
            client,
            own: Some(certificate),
            servers,
        })
    }

    pub(super) fn server(&self, door: Door) -> io::Result<Arc<ServerConfig>> {
        let [clients, http, peers] = self.servers.as_ref().ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::Unsupported,
                "there is no certificate to show",
            )
        })?;
        Ok(Arc::clone(match door {
            Door::Clients => clients,
            Door::Http => http,
            Door::Peers => peers,
        }))
    }
}

fn speaking(mut client: ClientConfig) -> Arc<ClientConfig> {
    client.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Arc::new(client)
}

fn shown(files: &TlsFiles, own: &Own) -> Result<Certificate, TlsError> {
    let path = files.own.as_ref().map_or(&files.ca, |own| &own.certificate);
    let first = own.chain.first().and_then(Certificate::read);
    first.ok_or_else(|| TlsError::of(path, "holds no X.509 certificate"))
}

/// What other members will check, so that a mistake shows here and not as a node that nobody reaches.
fn check_member(
    files: &TlsFiles,
    own: &Own,
    certificate: &Certificate,
    roots: &Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
    hosts: &[String],
) -> Result<(), TlsError> {
    let path = files.own.as_ref().map_or(&files.ca, |own| &own.certificate);
    let refuse = |problem: String| TlsError::of(path, problem);
    let Some((first, rest)) = own.chain.split_first() else {
        return Err(refuse("holds no certificate in PEM".to_owned()));
    };
    let now = UnixTime::now();
    let as_client =
        client_verifier(roots, provider, true).map_err(|error| refuse(words(&error)))?;
    as_client
        .verify_client_cert(first, rest, now)
        .map_err(|error| {
            refuse(format!(
                "would be refused by other members: {}",
                words(&error)
            ))
        })?;
    let as_server =
        WebPkiServerVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(provider));
    let as_server = as_server
        .build()
        .map_err(|error| refuse(error.to_string()))?;
    for host in hosts {
        let name = ServerName::try_from(host.as_str())
            .map_err(|_| refuse(format!("cannot be for `{host}`, which is no host name")))?;
        if !certificate.has_alternative_names() {
            return Err(refuse(without_san(host)));
        }
        if !certificate.is_for(host) {
            let names = certificate.names().join("`, `");
            return Err(refuse(format!(
                "is for `{names}`, not for `{host}`, where others reach this node"
            )));
        }
        as_server
            .verify_server_cert(first, rest, &name, &[], now)
            .map_err(|error| refuse(format!("would be refused by clients: {}", words(&error))))?;
    }
    Ok(())
}

fn servers(
    own: &Own,
    node_roots: &Arc<RootCertStore>,
    client_roots: &Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
) -> Result<[Arc<ServerConfig>; 3], rustls::Error> {
    let server = |roots, is_needed: bool, protocol: &[u8]| {
        let builder = ServerConfig::builder_with_provider(Arc::clone(provider));
        let mut config = builder
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(client_verifier(roots, provider, is_needed)?)
            .with_single_cert(own.chain.clone(), own.key.clone_key())?;
        config.alpn_protocols = vec![protocol.to_vec()];
        Ok::<_, rustls::Error>(Arc::new(config))
    };
    Ok([
        server(client_roots, false, b"h2")?,
        server(client_roots, false, b"http/1.1")?,
        server(node_roots, true, b"h2")?,
    ])
}

fn client_verifier(
    roots: &Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
    is_needed: bool,
) -> Result<Arc<dyn ClientCertVerifier>, rustls::Error> {
    let builder =
        WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(provider));
    let builder = if is_needed {
        builder
    } else {
        builder.allow_unauthenticated()
    };
    builder
        .build()
        .map_err(|error| rustls::Error::General(error.to_string()))
}
