//! Follows the gateway's own token file, so that a new token needs no restart.

use std::path::PathBuf;
use std::time::Duration;

use candor_client::Client;
use candor_macros::compiled_once;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after the nodes have not confirmed a token, which they may not have yet.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Switches to each new token once the nodes accept it for the same tenant.
#[compiled_once]
pub(crate) async fn follow(client: Client, file: PathBuf) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Ok(text) = tokio::fs::read_to_string(&file).await else {
            continue;
        };

        match client.adopt_token(text.trim()).await {
            Ok(true) => tracing::info!("switched to the new token in the token file"),
            Ok(false) => {}
            Err(error) => {
                tracing::warn!(problem = %error, "cannot use the new token yet; the previous one stays in use");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}
