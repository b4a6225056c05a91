//! Builds the rustls configurations from the PEM files.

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

use super::Listener;
use super::certificate::Certificate;
use super::explain::{describe, without_san};
use super::files::{Contents, Identity, TlsError, TlsFiles};

/// The rustls configurations for one version of the files.
pub(super) struct Configs {
    pub(super) client: Arc<ClientConfig>,
    pub(super) own: Option<Certificate>,
    /// `None` for a client.
    servers: Option<ServerConfigs>,
}

/// The configuration of each kind of [`Listener`].
struct ServerConfigs {
    clients: Arc<ServerConfig>,
    http: Arc<ServerConfig>,
    peers: Arc<ServerConfig>,
}

impl Configs {
    pub(super) fn new(
        files: &TlsFiles,
        contents: &Contents,
        hosts: &[String],
        is_member: bool,
    ) -> Result<Self, TlsError> {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let roots = Arc::new(contents.roots(files)?);
        let own = contents.own(files)?;

        // Once the files have parsed, rustls fails only on a key that does not match the
        // certificate.
        let invalid_key = |error: rustls::Error| {
            let path = files.own.as_ref().map_or(&files.ca, |own| &own.key);
            TlsError::new(path, describe(&error))
        };
        let client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .map_err(invalid_key)?
            .with_root_certificates(Arc::clone(&roots));
        let Some(Identity { chain, key }) = own else {
            return Ok(Self {
                client: with_alpn(client.with_no_client_auth()),
                own: None,
                servers: None,
            });
        };

        let client = client
            .with_client_auth_cert(chain.clone(), key.clone_key())
            .map(with_alpn)
            .map_err(invalid_key)?;

        let own = Identity { chain, key };
        let certificate = leaf_certificate(files, &own)?;
        let servers = if hosts.is_empty() {
            None
        } else {
            check_own(
                files,
                &own,
                &certificate,
                &roots,
                &provider,
                hosts,
                is_member,
            )?;
            let client_roots = contents.client_roots()?.map(Arc::new);
            let client_roots = client_roots.as_ref().unwrap_or(&roots);
            Some(servers(&own, &roots, client_roots, &provider).map_err(invalid_key)?)
        };
        Ok(Self {
            client,
            own: Some(certificate),
            servers,
        })
    }

    pub(super) fn server(&self, listener: Listener) -> io::Result<Arc<ServerConfig>> {
        let servers = self.servers.as_ref().ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::Unsupported,
                "no server certificate is configured",
            )
        })?;
        Ok(Arc::clone(match listener {
            Listener::Clients => &servers.clients,
            Listener::Http => &servers.http,
            Listener::Peers => &servers.peers,
        }))
    }
}

fn with_alpn(mut client: ClientConfig) -> Arc<ClientConfig> {
    client.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Arc::new(client)
}

fn leaf_certificate(files: &TlsFiles, own: &Identity) -> Result<Certificate, TlsError> {
    let path = files.own.as_ref().map_or(&files.ca, |own| &own.certificate);
    let first = own.chain.first().and_then(Certificate::read);
    first.ok_or_else(|| TlsError::new(path, "contains no valid X.509 certificate"))
}

/// Runs the checks that other members will run, so that a bad certificate fails at startup instead
/// of leaving the node unreachable.
fn check_own(
    files: &TlsFiles,
    own: &Identity,
    certificate: &Certificate,
    roots: &Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
    hosts: &[String],
    is_member: bool,
) -> Result<(), TlsError> {
    let path = files.own.as_ref().map_or(&files.ca, |own| &own.certificate);
    let invalid = |message: String| TlsError::new(path, message);
    let Some((first, rest)) = own.chain.split_first() else {
        return Err(invalid("contains no PEM certificate".to_owned()));
    };

    let now = UnixTime::now();
    let as_client =
        client_verifier(roots, provider, true).map_err(|error| invalid(describe(&error)))?;
    if is_member && let Err(error) = as_client.verify_client_cert(first, rest, now) {
        let problem = describe(&error);
        return Err(invalid(format!(
            "would be rejected by other members: {problem}"
        )));
    }

    let as_server =
        WebPkiServerVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(provider))
            .build()
            .map_err(|error| invalid(error.to_string()))?;
    for host in hosts {
        let name = ServerName::try_from(host.as_str()).map_err(|_| {
            invalid(format!(
                "cannot be checked against `{host}`: invalid host name"
            ))
        })?;
        if !certificate.has_alternative_names() {
            return Err(invalid(without_san(host)));
        }
        if !certificate.is_for(host) {
            let names = certificate.names().join("`, `");
            return Err(invalid(format!(
                "is for `{names}`, not for this node's advertised host `{host}`"
            )));
        }

        as_server
            .verify_server_cert(first, rest, &name, &[], now)
            .map_err(|error| {
                invalid(format!(
                    "would be rejected by clients: {}",
                    describe(&error)
                ))
            })?;
    }
    Ok(())
}

fn servers(
    own: &Identity,
    node_roots: &Arc<RootCertStore>,
    client_roots: &Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
) -> Result<ServerConfigs, rustls::Error> {
    let server = |roots, requires_certificate: bool, protocol: &[u8]| {
        let mut config = ServerConfig::builder_with_provider(Arc::clone(provider))
            .with_protocol_versions(&[&TLS13])?
            .with_client_cert_verifier(client_verifier(roots, provider, requires_certificate)?)
            .with_single_cert(own.chain.clone(), own.key.clone_key())?;
        config.alpn_protocols = vec![protocol.to_vec()];
        Ok::<_, rustls::Error>(Arc::new(config))
    };

    Ok(ServerConfigs {
        clients: server(client_roots, false, b"h2")?,
        http: server(client_roots, false, b"http/1.1")?,
        peers: server(node_roots, true, b"h2")?,
    })
}

fn client_verifier(
    roots: &Arc<RootCertStore>,
    provider: &Arc<CryptoProvider>,
    requires_certificate: bool,
) -> Result<Arc<dyn ClientCertVerifier>, rustls::Error> {
    let builder =
        WebPkiClientVerifier::builder_with_provider(Arc::clone(roots), Arc::clone(provider));
    let builder = if requires_certificate {
        builder
    } else {
        builder.allow_unauthenticated()
    };
    builder
        .build()
        .map_err(|error| rustls::Error::General(error.to_string()))
}
