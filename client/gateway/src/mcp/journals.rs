//! The journals of `candor mcp`.
//!
//! A client may start the same server several times, and a journal has one writer. So each process
//! takes the first free one of a numbered series, and sends what ended processes left in the others.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use candor_client::Client;
use candor_ledger::digest::sha3_256;
use candor_macros::compiled_once;
use tokio_util::sync::CancellationToken;

use crate::copies::CopyResolver;
use crate::gateway::GatewayError;
use crate::journal::{Journal, Recorder};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The journal directories of one server, for one ledger and tenant.
pub(super) struct Journals {
    folder: PathBuf,
    stem: String,
}

impl Journals {
    pub(super) fn new(folder: &Path, server: &str, client: &Client) -> Self {
        let destination = format!("{}\n{}", client.origin(), client.tenant());
        let destination = hex::encode(sha3_256(destination.as_bytes()));
        Self {
            folder: folder.to_owned(),
            stem: format!("{server}-{destination:.8}"),
        }
    }

    /// Opens the first journal that no other process has.
    pub(super) async fn claim(&self) -> Result<Arc<Journal>, GatewayError> {
        let mut number = 0;
        loop {
            let path = self.path(number);
            match open_and_end_interrupted_calls(&path).await {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => number += 1,
                journal => return journal.map_err(GatewayError::system(&path.display())),
            }
        }
    }

    /// Sends the records of the journals that no process has.
    #[compiled_once]
    pub(super) async fn send_abandoned(self, client: Client, exiting: CancellationToken) {
        let paths = (0..u32::MAX).map(|number| self.path(number));
        for path in paths.take_while(|path| path.exists()) {
            let backlog = Journal::read_backlog(&path).unwrap_or_default();
            if backlog.open.is_empty() && backlog.waiting == 0 {
                continue;
            }

            match open_and_end_interrupted_calls(&path).await {
                Ok(journal) => {
                    let resolver = CopyResolver::new(client.clone(), exiting.clone());
                    let recorder =
                        Recorder::new(client.clone(), Arc::clone(&journal)).with_resolver(resolver);
                    let emptied = async {
                        drained(&journal).await;
                        recorder.wait_for_backup().await;
                    };
                    tokio::select! { () = recorder.run() => {}, () = emptied => {} }
                }
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {}
                Err(error) => {
                    tracing::warn!(folder = %path.display(), problem = %error, "failed to open the journal of an earlier process");
                }
            }
        }
    }

    pub(super) fn path(&self, number: u32) -> PathBuf {
        self.folder.join(format!("{}-{number}", self.stem))
    }
}

async fn open_and_end_interrupted_calls(path: &Path) -> io::Result<Arc<Journal>> {
    let journal = Journal::open(path)?;
    journal.end_interrupted_calls().await;
    Ok(Arc::new(journal))
}

/// Waits until the ledger has all finished calls.
pub(super) async fn drained(journal: &Journal) {
    while journal.pending_count() > 0 {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
