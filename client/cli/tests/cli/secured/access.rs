//! Client certificates, revocation, the access trail, and encrypted keys.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::time::{Duration, Instant, SystemTime};

use candor_proto::tls::{Tls, TlsFiles};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::{Cluster, TIMEOUT, start_cluster};

/// Writes `<name>.toml`, a client configuration for one node with the given credential lines.
fn configure_client(cluster: &Cluster, name: &str, node: usize, tenant: &str, credential: &str) {
    let host = cluster.host(node);
    let port = cluster.port;
    let text = format!(
        "endpoints = [\"https://{host}:{port}\"]\ntenant = \"{tenant}\"\npolicy_file = \"policy\"\n\
         ca_file = \"certs/ca.crt\"\n{credential}\n"
    );
    fs::write(cluster.folder().join(format!("{name}.toml")), text).unwrap();
}

fn restart_with(cluster: &mut Cluster, id: usize, from: &str, to: &str) {
    cluster.nodes[id - 1] = None;
    let config = fs::read_to_string(cluster.config(id)).unwrap();
    fs::write(cluster.config(id), config.replace(from, to)).unwrap();
    cluster.start(id);
    cluster.until(&format!("ops health --config node-{id}.toml"), "ready\n");
}

#[test]
fn a_token_is_revoked_on_every_node_and_access_leaves_a_trail() {
    let mut cluster = start_cluster(3, 3);
    cluster.run("ops keys token --file tokens --tenant _cluster --actor officer --rights read --out officer.token");
    configure_client(
        &cluster,
        "officer",
        1,
        "_cluster",
        "token_file = \"officer.token\"",
    );

    let trail = |cluster: &Cluster, expected: &str| {
        cluster.until(
            "record find --kind cluster_event --config officer.toml --output json",
            expected,
        );
    };
    trail(&cluster, "token_added");
    cluster.run("prove range --config client.toml --out export");
    trail(&cluster, "list_range");

    cluster.run("cluster --config client.toml revoke-token --token service.token");
    for node in 1..=3 {
        configure_client(
            &cluster,
            "stolen",
            node,
            "acme",
            "token_file = \"service.token\"",
        );
        cluster.until(
            "prove checkpoint --config stolen.toml",
            "was revoked for the whole cluster",
        );
    }

    trail(&cluster, "token_revoked");
    trail(&cluster, "get_checkpoint");
    let logs = cluster.logs();
    let is_denial = |line: &str| line.contains("denied") && line.contains("actor=\"service\"");
    assert!(logs.lines().any(is_denial), "{logs}");

    let mistyped = cluster.refused("cluster --config client.toml revoke-token --actor servise");
    assert!(mistyped.contains("not in the token file"), "{mistyped}");

    // Change the token file of one node only, and restart that node with it.
    let tokens = fs::read_to_string(cluster.folder().join("tokens")).unwrap();
    let others = tokens
        .split_inclusive('\n')
        .filter(|line| !line.contains(" officer "));
    fs::write(cluster.folder().join("other"), others.collect::<String>()).unwrap();
    restart_with(&mut cluster, 3, "\"tokens\"", "\"other\"");
    trail(&cluster, "token_removed");
    cluster.until(
        "cluster --config client.toml status",
        "the token file of node 3",
    );
}

#[test]
fn with_a_client_ca_only_its_certificates_identify_clients() {
    let mut cluster = start_cluster(4, 1);
    cluster.run("ops certs client before");
    cluster.run("ops certs client-ca");
    cluster.run("ops certs client after");
    for name in ["before", "after"] {
        cluster.run(&format!(
            "ops keys token --file tokens --tenant acme --actor {name} --rights read --certificate-name {name}"
        ));
        let files = format!(
            "certificate_file = \"certs/{name}/client.crt\"\nkey_file = \"certs/{name}/client.key\""
        );
        configure_client(&cluster, name, 1, "acme", &files);
    }

    cluster.until(
        "prove checkpoint --config before.toml",
        "ledger.example.com/audit",
    );
    restart_with(
        &mut cluster,
        1,
        "[tls]\n",
        "[tls]\nclient_ca = \"certs/client-ca.crt\"\n",
    );
    cluster.run("prove checkpoint --config after.toml");
    cluster.refused("prove checkpoint --config before.toml --timeout 1s");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_whose_certificate_has_expired_is_not_ready() {
    let cluster = start_cluster(6, 1);
    let host = cluster.host(1);
    let at = |name: &str| cluster.folder().join(name);
    let read = |name: &str| fs::read_to_string(at(name)).unwrap();

    // Keep this connection open, because a new one would be rejected after the expiry.
    let files = TlsFiles::new(at("certs/ca.crt"), None, None).unwrap();
    let stream = TcpStream::connect((host.as_str(), cluster.port + 2))
        .await
        .unwrap();
    let mut stream = Tls::client(files)
        .unwrap()
        .connect_http(&host, stream)
        .await
        .unwrap();

    let key_of = |name: &str| rcgen::KeyPair::from_pem(&read(name)).unwrap();
    let ca = rcgen::Issuer::from_ca_cert_pem(&read("certs/ca.crt"), key_of("certs/ca.key"));
    let mut params = rcgen::CertificateParams::new([host.clone()]).unwrap();
    let ca = ca.unwrap();
    let key = key_of(&format!("certs/{host}/node.key"));

    let mut replies = String::new();
    let mut lifetime = Duration::from_secs(8);
    let mut issue_at = Instant::now();
    let deadline = Instant::now() + 10 * TIMEOUT;
    while !replies.contains("certificate has expired") {
        assert!(Instant::now() < deadline, "{replies}");

        // A node refuses a certificate that expires before it is loaded, so a slow one gets
        // another that lasts longer.
        if Instant::now() >= issue_at {
            params.not_after = (SystemTime::now() + lifetime).into();
            let signed = params.signed_by(&key, &ca).unwrap();
            fs::write(at(&format!("certs/{host}/node.crt")), signed.pem()).unwrap();
            lifetime *= 2;
            issue_at = Instant::now() + lifetime;
        }

        tokio::time::sleep(Duration::from_millis(500)).await;
        stream
            .write_all(b"GET /readyz HTTP/1.1\r\nhost: a\r\n\r\n")
            .await
            .unwrap();
        let mut bytes = Vec::with_capacity(4_096);
        stream.read_buf(&mut bytes).await.unwrap();
        replies += &String::from_utf8_lossy(&bytes);
    }
    assert!(replies.contains("503 Service Unavailable"), "{replies}");
}

#[test]
fn a_node_signs_with_encrypted_keys_and_leaves_no_plain_copy() {
    let mut cluster = start_cluster(5, 3);
    for (name, text) in [("passphrase", "correct horse\r\n"), ("wrong", "horse\n")] {
        let path = cluster.folder().join(name);
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
    }

    cluster.run("ops keys encrypt log.key --passphrase-file passphrase --out log.age");
    let plain = cluster.folder().join("node-1/keys/log.key");
    fs::remove_file(&plain).unwrap();
    let keys = "[keys]\nlog = \"log.age\"\npassphrase_file = \"passphrase\"\n";
    restart_with(&mut cluster, 1, "[keys]\n", keys);
    cluster.until(
        "cluster --config client.toml transfer 1",
        "node 1 is the leader",
    );
    cluster.run("record add loan-1 --field model=m --field prediction=no --config client.toml");
    assert!(!plain.exists());

    let config = fs::read_to_string(cluster.config(1)).unwrap();
    fs::write(
        cluster.config(1),
        config.replace("\"passphrase\"", "\"wrong\""),
    )
    .unwrap();
    let refused = cluster.refused("ops config check node-1.toml");
    assert!(refused.contains("the passphrase is wrong"), "{refused}");
}
