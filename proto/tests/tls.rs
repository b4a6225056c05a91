//! TLS between a server and its clients, configured from PEM files.
#![cfg(feature = "tls")]
#![allow(clippy::unwrap_used, reason = "test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use candor_proto::tls::{Caller, Listener, Reload, Tls, TlsFiles};
use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::transport::server::Connected as _;

/// A certificate authority and the directory for the certificates that it issues.
struct Authority {
    folder: PathBuf,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    fn new(folder: &Path, name: &str) -> Self {
        let folder = folder.join(name);
        fs::create_dir_all(&folder).unwrap();
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        fs::write(
            folder.join("ca.crt"),
            params.self_signed(&key).unwrap().pem(),
        )
        .unwrap();
        let issuer = Issuer::new(params, key);
        Self { folder, issuer }
    }

    /// Issues a certificate for `host` that expires in `seconds`, which may be negative.
    fn issue(&self, name: &str, host: &str, seconds: i64) -> TlsFiles {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec![host.to_owned()]).unwrap();
        let now = SystemTime::now();
        let later = Duration::from_secs(seconds.unsigned_abs());
        params.not_before = (now - Duration::from_hours(2)).into();
        params.not_after = if seconds < 0 {
            now - later
        } else {
            now + later
        }
        .into();

        let certificate = params.signed_by(&key, &self.issuer).unwrap().pem();
        let crt = self.folder.join(format!("{name}.crt"));
        let secret = self.folder.join(format!("{name}.key"));
        fs::write(&crt, certificate).unwrap();
        fs::write(&secret, key.serialize_pem()).unwrap();
        TlsFiles::new(self.folder.join("ca.crt"), Some(crt), Some(secret)).unwrap()
    }
}

/// Connects to `host` on a listener of the given kind. Returns the server's result and the client's
/// error message.
async fn handshake(
    server: &Tls,
    listener: Listener,
    client: &Tls,
    host: &str,
) -> (Result<Caller, String>, String) {
    let (near, far) = tokio::io::duplex(1 << 16);
    let serve = async {
        let mut stream = server
            .accept(listener, far)
            .await
            .map_err(|e| e.to_string())?;
        stream
            .write_all(b"hello")
            .await
            .map_err(|e| e.to_string())?;
        stream.flush().await.map_err(|e| e.to_string())?;
        Ok(stream.connect_info())
    };
    let call = async {
        let mut stream = client
            .connect(host, near)
            .await
            .map_err(|e| e.to_string())?;
        let mut word = [0; 5];
        stream
            .read_exact(&mut word)
            .await
            .map_err(|e| e.to_string())?;
        Ok::<_, String>(())
    };
    let (served, called) = tokio::join!(serve, call);
    (served, called.err().unwrap_or_default())
}

fn member(files: TlsFiles, host: &str) -> Tls {
    Tls::member(files, vec![host.to_owned()]).unwrap()
}

#[tokio::test]
async fn a_handshake_identifies_both_sides_or_explains_the_failure() {
    let folder = tempfile::tempdir().unwrap();
    let ours = Authority::new(folder.path(), "ours");
    let theirs = Authority::new(folder.path(), "theirs");
    let one = member(ours.issue("one", "node-1", 3_600), "node-1");
    let two = member(ours.issue("two", "node-2", 3_600), "node-2");

    let (caller, refused) = handshake(&one, Listener::Peers, &two, "node-1").await;
    let certificate = caller.unwrap().certificate.unwrap();
    assert_eq!(refused, "");
    assert!(certificate.is_for("node-2") && !certificate.is_for("node-1"));
    assert!(certificate.names().contains(&"node-2".to_owned()));

    let (_, refused) = handshake(&one, Listener::Peers, &two, "node-3").await;
    assert!(
        refused.contains("node-1") && refused.contains("`node-3`"),
        "{refused}"
    );

    let anonymous =
        Tls::client(TlsFiles::new(ours.folder.join("ca.crt"), None, None).unwrap()).unwrap();
    let (caller, refused) = handshake(&one, Listener::Clients, &anonymous, "node-1").await;
    assert!(caller.unwrap().certificate.is_none() && refused.is_empty());
    let (caller, _) = handshake(&one, Listener::Peers, &anonymous, "node-1").await;
    assert!(caller.unwrap_err().contains("no certificate was presented"));

    let untrusted = member(theirs.issue("one", "node-1", 3_600), "node-1");
    let (_, refused) = handshake(&untrusted, Listener::Clients, &anonymous, "node-1").await;
    assert!(refused.contains("not signed by a trusted CA"), "{refused}");

    // This client trusts the cluster's CA, but the cluster does not trust the client's.
    let mut files = theirs.issue("two", "node-2", 3_600);
    files.ca = ours.folder.join("ca.crt");
    let untrusted = Tls::client(files).unwrap();
    for listener in [Listener::Peers, Listener::Clients] {
        let (caller, client_error) = handshake(&one, listener, &untrusted, "node-1").await;
        assert!(caller.unwrap_err().contains("not signed by a trusted CA"));
        assert!(client_error.contains("the peer"), "{client_error}");
    }

    let expired = Tls::client(ours.issue("late", "node-4", -60)).unwrap();
    let (caller, _) = handshake(&one, Listener::Peers, &expired, "node-1").await;
    assert!(caller.unwrap_err().contains("expired"));
}

#[tokio::test]
async fn reloaded_files_apply_to_new_connections_and_invalid_ones_are_ignored() {
    let folder = tempfile::tempdir().unwrap();
    let ours = Authority::new(folder.path(), "ours");
    let files = ours.issue("one", "node-1", 3_600);
    let node = member(files.clone(), "node-1");
    let first = node.own().unwrap();
    assert_eq!(node.refresh(), Reload::None);

    // The key is written before its certificate.
    let own = files.own.clone().unwrap();
    let certificate = fs::read(&own.certificate).unwrap();
    ours.issue("one", "node-1", 7_200);
    let renewed = fs::read(&own.certificate).unwrap();
    fs::write(&own.certificate, &certificate).unwrap();
    let Reload::Refused(error) = node.refresh() else {
        panic!("a key that does not match the certificate was accepted")
    };

    assert!(
        error.to_string().contains("does not match the certificate"),
        "{error}"
    );
    assert_eq!(
        (node.refresh(), node.own().unwrap()),
        (Reload::None, first.clone())
    );
    assert!(node.problem().is_some());

    // The file as saved by an editor on Windows.
    let text = String::from_utf8(renewed).unwrap().replace('\n', "\r\n");
    fs::write(&own.certificate, format!("\u{feff}{text}")).unwrap();
    assert_eq!(node.refresh(), Reload::Renewed);
    assert!(node.problem().is_none() && node.own().unwrap().not_after() > first.not_after());

    for (host, seconds, named) in [("node-2", 3_600, "`node-1`"), ("node-1", -60, "expired")] {
        ours.issue("one", host, seconds);
        let Reload::Refused(error) = node.refresh() else {
            panic!("{named}")
        };
        assert!(error.to_string().contains(named), "{error}");
    }

    fs::remove_file(&own.key).unwrap();
    assert!(matches!(node.refresh(), Reload::Refused(_)));
    let (caller, refused) = handshake(&node, Listener::Peers, &node, "node-1").await;
    assert!(caller.is_ok() && refused.is_empty());
}
