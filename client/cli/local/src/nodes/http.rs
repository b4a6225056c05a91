//! A minimal HTTP client for probing a node.

use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

/// Sends a GET and returns the response's headers and body. `timeout` applies to each read.
///
/// # Errors
/// Fails if the server is unreachable or a read times out.
pub fn get(address: &str, path: &str, timeout: Duration) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(timeout))?;
    stream.write_all(get_request(path).as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// Formats a GET request for `path`.
pub fn get_request(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: n\r\nConnection: close\r\n\r\n")
}
