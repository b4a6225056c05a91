//! A third-party witness and an S3 server with Object Lock, both on the loopback interface.

use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use crate::bucket::TIMEOUT;
use crate::common::{KillOnDrop, log, output_text};

pub(crate) fn wait_for_port(port: u16) {
    let deadline = Instant::now() + TIMEOUT;
    while TcpStream::connect(("127.0.0.1", port)).is_err() {
        assert!(Instant::now() < deadline, "nothing listens on port {port}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Starts `aics-witness` for the log with this head key, and returns its own verifier key.
pub(crate) fn witness(root: &Path, name: &str, port: u16, head_key: &str) -> (String, KillOnDrop) {
    let folder = root.join(name);
    std::fs::create_dir(&folder).unwrap();
    let command = |arguments: String| {
        let mut command = Command::new("aics-witness");
        command.env("AICS_WITNESS_CONFIG", folder.join("witness.json"));
        command.args(arguments.split(' '));
        command
    };
    let run = |arguments| {
        let output = command(arguments).output();
        let output = output.expect("`aics-witness` is on the path: .ci/install installs it");
        assert!(output.status.success(), "{}", output_text(&output));
        output_text(&output)
    };
    let created = run(format!("init --name {name}.example"));
    let prefix = format!("{name}.example+");
    let key = created
        .split_whitespace()
        .find(|line| line.starts_with(&prefix));
    let (origin, _) = head_key.split_once('+').unwrap();
    run(format!("add-log --origin {origin} --vkey {head_key}"));

    let mut serve = command(format!("serve --listen 127.0.0.1:{port}"));
    let server = serve.stdout(Stdio::null()).stderr(log(&folder, "log"));
    (key.unwrap().to_owned(), KillOnDrop(server.spawn().unwrap()))
}

/// A `MinIO` server.
pub(crate) struct Minio {
    port: u16,
    _server: KillOnDrop,
}

impl Minio {
    const SECRET: &str = "test-secret";

    pub(crate) fn start(root: &Path, port: u16) -> Self {
        let server = Command::new("minio")
            .args(["server", "minio", "--certs-dir", "minio-certs", "--address"])
            .arg(format!("127.0.0.1:{port}"))
            .current_dir(root)
            .envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off")])
            .envs([
                ("MINIO_ROOT_USER", "test"),
                ("MINIO_ROOT_PASSWORD", Self::SECRET),
            ])
            .stdout(Stdio::null())
            .stderr(log(root, "minio.log"))
            .spawn();
        let server = server.expect("`minio` is on the path: .ci/install installs it");
        Self {
            port,
            _server: KillOnDrop(server),
        }
    }

    /// Stops the server. While the result lives, its port accepts connections and answers nothing.
    pub(crate) fn fall_silent(self) -> TcpListener {
        let port = self.port;
        drop(self);
        TcpListener::bind(("127.0.0.1", port)).unwrap()
    }

    /// Points a command at this server, and at no other.
    pub(crate) fn configure(&self, command: &mut Command) {
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("AWS_") {
                command.env_remove(name);
            }
        }

        command
            .env("AWS_ACCESS_KEY_ID", "test")
            .env("AWS_SECRET_ACCESS_KEY", Self::SECRET)
            .env("AWS_DEFAULT_REGION", "us-east-1")
            .env(
                "AWS_ENDPOINT_URL",
                format!("http://127.0.0.1:{}", self.port),
            )
            .env("AWS_ALLOW_HTTP", "true")
            .env("NO_PROXY", "127.0.0.1");
    }

    /// Runs Python statements in which `s3` is a client of this server.
    pub(crate) fn python(&self, statements: &str) {
        wait_for_port(self.port);
        let python = std::env::var("CANDOR_PYTHON").unwrap_or_else(|_| "python3".to_owned());
        let mut command = Command::new(python);
        self.configure(&mut command);

        // The server answers 503 for a moment after it has opened its port.
        let script = format!("import boto3\ns3 = boto3.client('s3')\n{statements}");
        let output = command
            .env("AWS_MAX_ATTEMPTS", "10")
            .args(["-c", &script])
            .output();
        let output = output.unwrap();
        assert!(output.status.success(), "{}", output_text(&output));
    }
}
