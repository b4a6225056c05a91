//! Reads the checkpoint that a node serves over HTTP.

use anyhow::{Context as _, ensure};

/// The checkpoint's URL path.
pub const PATH: &str = "/checkpoint";

/// Extracts the note from a raw HTTP response.
///
/// # Errors
/// Fails if the response is incomplete or its status is not 200.
pub fn note_of(response: &str) -> anyhow::Result<String> {
    let (head, note) = response
        .split_once("\r\n\r\n")
        .context("incomplete HTTP response")?;
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let length: usize = length.context("missing content length")?.parse()?;
    ensure!(head.starts_with("HTTP/1.1 200") && note.len() == length);
    Ok(note.to_owned())
}

/// Formats a request for the simulated network, on which no HTTP library runs.
pub fn get_request(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: n\r\nConnection: close\r\n\r\n")
}
