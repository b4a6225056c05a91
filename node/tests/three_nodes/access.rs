//! Makes every call with every credential, over gRPC and HTTP with TLS, and checks the result
//! against the table of rights.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use candor_node::api::access::{CALLS, ENTRY_TILES, METRICS};
use candor_node::api::principal::Right;
use candor_node::api::tokens::{Tokens, name_line, token_line};
use candor_node::config::{Config, EXAMPLE};
use candor_node::env::real::RealEnv;
use candor_proto::tls::{OwnFiles, Tls, TlsFiles};
use hyper_util::rt::TokioIo;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request};
use tonic_prost::ProstCodec;

const HOST: &str = "127.0.0.1";

/// A CA and the certificates that it issued, in a directory.
struct Certificates<'a> {
    folder: &'a Path,
    issuer: Issuer<'static, KeyPair>,
}

impl<'a> Certificates<'a> {
    fn new(folder: &'a Path) -> Self {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let certificate = params.self_signed(&key).unwrap();
        fs::write(folder.join("ca.crt"), certificate.pem()).unwrap();
        let issuer = Issuer::new(params, key);
        Self { folder, issuer }
    }

    fn issue(&self, name: &str, hosts: &[&str]) -> TlsFiles {
        let key = KeyPair::generate().unwrap();
        let hosts: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(hosts).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.not_after = (SystemTime::now() + Duration::from_hours(1)).into();
        let signed = params.signed_by(&key, &self.issuer).unwrap();
        let own = OwnFiles {
            certificate: self.folder.join(format!("{name}.crt")),
            key: self.folder.join(format!("{name}.key")),
        };
        fs::write(&own.certificate, signed.pem()).unwrap();
        fs::write(&own.key, key.serialize_pem()).unwrap();

        let ca = self.folder.join("ca.crt");
        let own = Some(own);
        TlsFiles { ca, own }
    }
}

/// A gRPC and HTTP client of a node.
struct Caller {
    tls: Arc<Tls>,
    grpc: Channel,
    http: String,
}

impl Caller {
    fn new(tls: TlsFiles, port: u16) -> Self {
        let tls = Arc::new(Tls::client(tls).unwrap());
        let dialled = Arc::clone(&tls);
        let address = format!("{HOST}:{port}");
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let grpc = endpoint.connect_with_connector_lazy(tower::service_fn(move |_| {
            let tls = Arc::clone(&dialled);
            let address = address.clone();
            async move {
                let stream = TcpStream::connect(address).await?;
                stream.set_nodelay(true)?;
                tls.connect(HOST, stream).await.map(TokioIo::new)
            }
        }));
        let http = format!("{HOST}:{}", port + 2);
        Self { tls, grpc, http }
    }

    /// Returns the error if a call fails authentication or authorization. Any other error means
    /// that access was granted.
    async fn denial(&self, call: &str, token: Option<&str>) -> Option<(Code, String)> {
        let header = token.map(|token| format!("Bearer {token}"));
        let Some(path) = call.strip_prefix("GET ") else {
            return self.grpc_denial(call, header.as_deref()).await;
        };

        let path = if call == ENTRY_TILES {
            "/tile/entries/000"
        } else {
            path
        };
        let stream = TcpStream::connect(&self.http).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let mut stream = self.tls.connect(HOST, stream).await.unwrap();
        let header = header.map_or(String::new(), |header| {
            format!("authorization: {header}\r\n")
        });
        let request =
            format!("GET {path} HTTP/1.1\r\nhost: a\r\nconnection: close\r\n{header}\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();

        let mut reply = String::new();
        // The server may close the connection without a TLS `close_notify` alert.
        let _ = stream.read_to_string(&mut reply).await;
        let code = match reply.split(' ').nth(1).unwrap() {
            "401" => Code::Unauthenticated,
            "403" => Code::PermissionDenied,
            _ => return None,
        };
        Some((code, reply))
    }

    async fn grpc_denial(&self, call: &str, header: Option<&str>) -> Option<(Code, String)> {
        let (service, method) = call.rsplit_once('/').unwrap();
        let words = method
            .split('_')
            .map(|word| word[..1].to_uppercase() + &word[1..]);
        let path = format!("{service}/{}", words.collect::<String>());
        let mut request = Request::new(());
        request.set_timeout(Duration::from_secs(20));
        if let Some(header) = header {
            let header = header.parse().unwrap();
            request.metadata_mut().insert("authorization", header);
        }

        let mut client = tonic::client::Grpc::new(self.grpc.clone());
        client.ready().await.unwrap();
        let codec = ProstCodec::<(), ()>::default();
        let response = client.unary(request, path.parse().unwrap(), codec).await;
        let status = response.err()?;
        assert_ne!(status.code(), Code::Unimplemented, "{path}");
        let is_refusal = [Code::Unauthenticated, Code::PermissionDenied].contains(&status.code());
        is_refusal.then(|| (status.code(), status.message().to_owned()))
    }
}

/// Returns the example configuration with the node's certificate, on three ports starting at `port`.
fn tls_config(folder: &Path, port: u16) -> Config {
    let at = |name: &str| folder.join(name).display().to_string();
    let text = EXAMPLE
        .replace("127.0.0.1:7401", &format!("{HOST}:{port}"))
        .replace("127.0.0.1:7402", &format!("{HOST}:{}", port + 1))
        .replace("127.0.0.1:7403", &format!("{HOST}:{}", port + 2));
    let tls = format!(
        "[tls]\ncertificate = \"{}\"\nkey = \"{}\"\nca = \"{}\"\n",
        at("node.crt"),
        at("node.key"),
        at("ca.crt")
    );
    Config::parse(&format!("{text}{tls}")).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn each_call_requires_its_rights_and_rejects_expired_revoked_or_unknown_credentials() {
    let folder = tempfile::tempdir().unwrap();
    let certificates = Certificates::new(folder.path());
    let node = certificates.issue("node", &[HOST]);
    let port = free_ports();
    let config = tls_config(folder.path(), port);

    let mut lines: String = Right::ALL
        .iter()
        .flat_map(|right| {
            let name = right.as_str();
            let is_reserved = *right == Right::Anchor;
            let tenant = if is_reserved { "_anchor" } else { "acme" };
            [
                token_line(name, tenant, name, &[*right]),
                name_line(name, tenant, name, &[*right]),
            ]
        })
        .collect();
    let mut ordinary = Right::ALL.to_vec();
    ordinary.retain(|right| *right != Right::Anchor);

    let all = token_line("expired", "acme", "a", &ordinary);
    lines += &all.replace('\n', " until=2026-01-01\n");
    let with_revoked = lines.clone() + &token_line("revoked", "acme", "a", &ordinary);
    let tokens = Tokens::parse(&with_revoked).unwrap();
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    let env = RealEnv::open(folder.path().join("node")).unwrap();
    let running = tokio::spawn(candor_node::node::run(env, config, tokens.clone(), async {
        let _ = stopped.await;
    }));

    let anonymous = Caller::new(TlsFiles { own: None, ..node }, port);
    while TcpStream::connect(&anonymous.http).await.is_err() {
        assert!(!running.is_finished(), "the node ended");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    let metrics = METRICS;
    let status = "/candor.cluster.v1.ClusterService/get_status";
    for call in [metrics, status] {
        assert_eq!(anonymous.denial(call, Some("revoked")).await, None);
    }

    tokens.replace(&Tokens::parse(&lines).unwrap());

    for (call, rights) in CALLS {
        for &right in Right::ALL {
            let is_allowed = rights.is_empty() || rights.contains(&right);
            let denial = anonymous.denial(call, Some(right.as_str())).await;
            let code = denial.as_ref().map(|(code, _)| *code);
            let expected = (!is_allowed).then_some(Code::PermissionDenied);
            assert_eq!(code, expected, "{call} with {right:?}: {denial:?}");
        }

        for (token, expected_text) in [
            (None, "missing credentials"),
            (Some("wrong"), "unknown token"),
            (Some("revoked"), "unknown token"),
            (Some("expired"), "expired at 2026-01-01"),
        ] {
            match anonymous.denial(call, token).await {
                None => assert!(rights.is_empty(), "{call} with {token:?}"),
                Some((code, message)) => {
                    assert_eq!(code, Code::Unauthenticated, "{call} with {token:?}");
                    assert!(
                        message.contains(expected_text),
                        "{call} with {token:?}: {message}"
                    );
                }
            }
        }
    }

    for right in [Right::Audit, Right::Operate] {
        let known = Caller::new(certificates.issue(right.as_str(), &[]), port);
        assert_eq!(known.denial(status, None).await, None);
        let denial = known.denial(metrics, None).await.map(|(code, _)| code);
        let expected = (right == Right::Audit).then_some(Code::PermissionDenied);
        assert_eq!(denial, expected, "by the certificate of {right:?}");
    }

    let stranger = Caller::new(certificates.issue("stranger", &[]), port);
    let (_, message) = stranger.denial(status, None).await.unwrap();
    assert!(message.contains("`stranger`"), "{message}");
    drop(stop);
    running.await.unwrap().unwrap();
}

/// Returns the first of three consecutive free ports, below the ephemeral range that starts at
/// 32,768.
fn free_ports() -> u16 {
    let free = |port| std::net::TcpListener::bind((HOST, port)).is_ok();
    let start = 12_000 + u16::try_from(std::process::id() % 10_000).unwrap();
    let first = (start..start + 9_000).find(|port| (*port..port + 3).all(free));
    first.expect("three free ports in a row")
}
