//! Probes a node, also from code that is not asynchronous.

use std::time::Duration;

use anyhow::ensure;

/// Returns the body of a page.
///
/// # Errors
/// Fails if the server is unreachable or too slow, or the status is not 200.
pub fn get(address: &str, path: &str, timeout: Duration) -> anyhow::Result<String> {
    let request = minreq::get(format!("http://{address}{path}"));
    let response = request.with_timeout(timeout.as_secs().max(1)).send()?;
    let status = response.status_code;
    let body = response.as_str()?;
    ensure!(status == 200, "status {status}: {body}");
    Ok(body.to_owned())
}
