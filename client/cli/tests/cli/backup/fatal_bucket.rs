//! An S3 server over a directory, which kills its client at a chosen write, hides its versions, or
//! denies all writes.

use std::fmt::Write as _;
use std::fs;
use std::io::{BufRead as _, BufReader, ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::common::KillOnDrop;

/// Runs a command with `root` as `s3://bucket`, and kills it once it has changed the bucket `step`
/// times. Returns whether it got that far.
pub(super) fn kill_at(step: usize, mut command: Command, root: &Path) -> bool {
    command.stdout(Stdio::null());
    let (listener, mut child) = start(command);
    let mut changes = 0;
    while let Some(stream) = accept(&listener, &mut child.0) {
        let request = Request::read(&stream);
        let (status, body) = request.apply(root);
        changes += usize::from(request.method != "GET");
        if changes == step {
            drop(child);
            return true;
        }
        respond(&stream, status, "", &body);
    }

    assert!(child.0.wait().unwrap().success());
    false
}

/// Runs a command with `root` as a bucket that gives every upload a version, and has one answer to
/// every request for the list of them. Returns whether the command succeeded, and its errors.
pub(super) fn run_with_versions(
    listing: (u16, &str),
    mut command: Command,
    root: &Path,
) -> (bool, String) {
    const NO_LOCK: &str = "<Error><Code>ObjectLockConfigurationNotFoundError</Code></Error>";

    let errors = root.join("errors.log");
    command.stdout(Stdio::null());
    command.stderr(fs::File::create(&errors).unwrap());
    let (listener, mut child) = start(command);
    while let Some(stream) = accept(&listener, &mut child.0) {
        let request = Request::read(&stream);
        let (status, body) = if request.target.contains("versions") {
            (listing.0, listing.1.as_bytes().to_vec())
        } else if request.target.contains("object-lock") {
            (404, NO_LOCK.as_bytes().to_vec())
        } else {
            request.apply(root)
        };
        respond(&stream, status, "x-amz-version-id: 1\r\n", &body);
    }

    let has_succeeded = child.0.wait().unwrap().success();
    (has_succeeded, fs::read_to_string(errors).unwrap())
}

/// Runs a command with `root` as a bucket that it may only read. Returns its exit status and output.
#[cfg(all(feature = "s3", feature = "server"))]
pub(crate) fn run_read_only(mut command: Command, root: &Path) -> (Option<i32>, String) {
    let path = root.join("read-only.log");
    let log = fs::File::create(&path).unwrap();
    command.stdout(log.try_clone().unwrap()).stderr(log);
    let (listener, mut child) = start(command);
    while let Some(stream) = accept(&listener, &mut child.0) {
        let request = Request::read(&stream);
        let (status, body) = if request.method == "GET" {
            request.apply(root)
        } else {
            (403, Vec::new())
        };
        respond(&stream, status, "", &body);
    }

    let status = child.0.wait().unwrap();
    (status.code(), fs::read_to_string(path).unwrap())
}

fn start(mut command: Command) -> (TcpListener, KillOnDrop) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let endpoint = format!("http://{}", listener.local_addr().unwrap());
    command.env_clear().envs([
        ("AWS_ACCESS_KEY_ID", "test"),
        ("AWS_SECRET_ACCESS_KEY", "test"),
        ("AWS_ENDPOINT_URL", &endpoint),
        ("AWS_ALLOW_HTTP", "true"),
        ("AWS_DISABLE_BULK_DELETE", "true"),
    ]);
    (listener, KillOnDrop(command.spawn().unwrap()))
}

/// Returns the next connection, or `None` once the client has exited.
fn accept(listener: &TcpListener, client: &mut Child) -> Option<TcpStream> {
    while client.try_wait().unwrap().is_none() {
        match listener.accept() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                std::thread::sleep(Duration::from_millis(1));
            }
            accepted => return Some(accepted.unwrap().0),
        }
    }
    None
}

fn respond(mut stream: &TcpStream, status: u16, headers: &str, body: &[u8]) {
    let head = format!(
        "HTTP/1.1 {status} -\r\nconnection: close\r\netag: \"1\"\r\n{headers}content-length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(&[head.as_bytes(), body].concat()).ok();
}

struct Request {
    method: String,
    target: String,
    body: Vec<u8>,
}

impl Request {
    fn read(stream: &TcpStream) -> Self {
        stream.set_nonblocking(false).unwrap();
        let mut reader = BufReader::new(stream);
        let mut head = String::new();
        while reader.read_line(&mut head).unwrap() > "\r\n".len() {}
        let length = |line: &str| line.strip_prefix("content-length: ")?.parse().ok();
        let mut body = vec![0; head.lines().find_map(length).unwrap_or(0)];
        reader.read_exact(&mut body).unwrap();
        let mut words = head.split(' ').map(str::to_owned);
        Self {
            method: words.next().unwrap(),
            target: words.next().unwrap(),
            body,
        }
    }

    fn apply(&self, root: &Path) -> (u16, Vec<u8>) {
        if let Some((_, prefix)) = self.target.split_once("prefix=") {
            return (200, list(root, &prefix.replace("%2F", "/")).into_bytes());
        }

        let path = root.join(self.target.strip_prefix("/bucket/").unwrap());
        match self.method.as_str() {
            "GET" => fs::read(path).map_or((404, Vec::new()), |body| (200, body)),
            "PUT" => {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, &self.body).unwrap();
                (200, Vec::new())
            }
            _ => {
                fs::remove_file(path).ok();
                (204, Vec::new())
            }
        }
    }
}

fn list(root: &Path, prefix: &str) -> String {
    let mut xml = "<ListBucketResult>".to_owned();
    for file in fs::read_dir(root.join(prefix)).into_iter().flatten() {
        let file = file.unwrap();
        write!(
            xml,
            "<Contents><Key>{prefix}{}</Key><Size>{}</Size>\
             <LastModified>2026-01-01T00:00:00Z</LastModified></Contents>",
            file.file_name().display(),
            file.metadata().unwrap().len()
        )
        .unwrap();
    }
    xml + "</ListBucketResult>"
}
