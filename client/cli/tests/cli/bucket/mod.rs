//! `candor backup`, `candor ops anchor` and archives against third-party programs: S3-compatible servers, a
//! witness and OpenSSL.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::common::{KillOnDrop, auditor, candor, free_ports, log, output_text};
use candor_client::{FieldsWithParameters, HARDWARE_UNDISCLOSED};
use candor_local::Setup;
use candor_node::api::principal::Right;
use object_store::aws::AmazonS3Builder;
use object_store::signer::Signer as _;

mod anchor;
mod archive;

const TIMEOUT: Duration = Duration::from_mins(1);
/// The access key ID and the secret key for the mock server.
const KEY: &str = "test";

/// The Python package `moto`, with one empty bucket.
struct Store {
    address: String,
    _server: KillOnDrop,
}

impl Store {
    fn start(folder: &Path) -> Self {
        let port = free_ports(1) + 1;
        let python = std::env::var("CANDOR_PYTHON").unwrap_or_else(|_| "python3".to_owned());
        let server = Command::new(python)
            .args([
                "-m",
                "moto.server",
                "-H",
                "127.0.0.1",
                "-p",
                &port.to_string(),
            ])
            .stdout(Stdio::null())
            .stderr(log(folder, "moto.log"))
            .spawn();
        let store = Self {
            address: format!("127.0.0.1:{port}"),
            _server: KillOnDrop(server.unwrap()),
        };
        let deadline = Instant::now() + TIMEOUT;
        while store.request("PUT", "/backups", b"").is_none() {
            let server_log = fs::read_to_string(folder.join("moto.log")).unwrap();
            assert!(
                Instant::now() < deadline,
                "the S3 server did not start: {server_log}"
            );
            std::thread::sleep(Duration::from_millis(100));
        }
        store
    }

    /// Sends a presigned request for a file in the bucket.
    async fn signed_request(&self, method: &str, file: &str, body: &[u8]) -> Vec<u8> {
        let endpoint = format!("http://{}", self.address);
        let bucket = AmazonS3Builder::new()
            .with_bucket_name("backups")
            .with_region("us-east-1")
            .with_access_key_id(KEY)
            .with_secret_access_key(KEY)
            .with_endpoint(&endpoint)
            .with_allow_http(true)
            .build()
            .unwrap();
        let verb = method.parse().unwrap();
        let file = file.into();
        let signed = bucket.signed_url(verb, &file, TIMEOUT).await;
        let signed = signed.unwrap().to_string();
        let path = signed.strip_prefix(&endpoint).unwrap();
        self.request(method, path, body).unwrap()
    }

    /// Sends a request and returns the raw response, or `None` if the server is not listening yet.
    fn request(&self, method: &str, path: &str, body: &[u8]) -> Option<Vec<u8>> {
        let mut stream = TcpStream::connect(&self.address).ok()?;
        let host = &self.address;
        let length = body.len();
        let head = format!(
            "{method} {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n"
        );
        stream.write_all(&[head.as_bytes(), body].concat()).unwrap();
        let mut response = Vec::new();
        stream.read_to_end(&mut response).unwrap();

        let status = String::from_utf8_lossy(&response[..12]).into_owned();
        assert_eq!(status, "HTTP/1.1 200", "{method} {path}");
        Some(response)
    }

    /// Runs `candor` against this server, with all inherited AWS and proxy settings removed.
    fn candor(&self, folder: &Path, arguments: &str) -> std::process::Output {
        let mut command = candor(folder);
        for (name, _) in std::env::vars_os() {
            let upper = name.to_string_lossy().to_uppercase();
            if upper.starts_with("AWS_") || upper.ends_with("_PROXY") {
                command.env_remove(name);
            }
        }

        command
            .env("AWS_ACCESS_KEY_ID", KEY)
            .env("AWS_SECRET_ACCESS_KEY", KEY)
            .env("AWS_REGION", "us-east-1")
            .env("AWS_ENDPOINT_URL", format!("http://{}", self.address))
            .env("AWS_ALLOW_HTTP", "true")
            .args(arguments.split(' '))
            .output()
            .unwrap()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_in_a_bucket_is_created_restored_and_checked_for_corruption() {
    let program = env!("CARGO_BIN_EXE_candor");
    let setup = Setup::new(program)
        .nodes(1)
        .principal("ops", "backup", &[Right::Backup]);
    let cluster = setup.bootstrap().await.unwrap();
    let root = cluster.root();
    let client = fs::read_to_string(root.join("client.toml")).unwrap();
    let client = client.replace("service-a.token", "backup.token");
    fs::write(root.join("backup.toml"), client).unwrap();
    let request = r#"{"model": "m", "messages": []}"#;
    let fields = FieldsWithParameters::of_request(request, "1", HARDWARE_UNDISCLOSED).unwrap();
    let service = cluster.client("service-a").unwrap();
    let output = "output".to_owned();
    let set = service.set_attested(&fields, &output, Duration::from_hours(1));
    set.await.unwrap();

    let store = Store::start(root);
    let run = |arguments: &str| {
        let output = store.candor(root, arguments);
        assert!(
            output.status.success(),
            "{arguments}: {}",
            output_text(&output)
        );
    };
    let verify = "backup verify s3://backups/candor --trust policy";
    tokio::task::block_in_place(|| run("backup create s3://backups/candor --config backup.toml"));
    run(verify);
    run("backup restore --from s3://backups/candor --folder restored --trust policy");

    let audit = auditor(root)
        .args(["ledger", "restored", "--trust", "policy"])
        .output()
        .unwrap();
    assert!(audit.status.success(), "{}", output_text(&audit));

    let manifest = store.signed_request("GET", "candor/manifest", b"").await;
    let manifest = String::from_utf8(manifest).unwrap();
    let name = manifest
        .split('"')
        .find(|part| part.starts_with("entries/"));
    let file = &format!("candor/{}", name.unwrap());
    let response = store.signed_request("GET", file, b"").await;
    let body = response
        .windows(4)
        .position(|end| end == b"\r\n\r\n")
        .unwrap()
        + 4;
    let mut changed = response[body..].to_vec();
    changed[100] ^= 1;
    store.signed_request("PUT", file, &changed).await;

    let refused = store.candor(root, verify);
    let text = output_text(&refused);
    assert!(
        !refused.status.success() && text.contains(&format!("{file}` is corrupt")),
        "{text}"
    );
}
