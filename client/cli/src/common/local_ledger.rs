//! Keeps a directory's ledger served while a command uses one of its configurations.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use candor_client::internal::LedgerDirectory;
use candor_client::{Environment, LocalLedger};
use candor_storage::file::parent;

/// The ledger that this command has opened. A command has one configuration.
static OPENED: OnceLock<LocalLedger> = OnceLock::new();

/// Opens the ledger in the directory of a client configuration, if there is one.
pub(crate) fn open_beside(config: &Path) -> anyhow::Result<()> {
    if OPENED.get().is_some() || !LedgerDirectory::exists_beside(config) {
        return Ok(());
    }

    let program = if cfg!(feature = "server") {
        std::env::current_exe()?
    } else {
        PathBuf::from("candor")
    };
    let ledger = wait_for(LocalLedger::open_with(parent(config), &program))??;
    OPENED.get_or_init(|| ledger);
    Ok(())
}

/// Returns the environment for this command's clients.
pub(crate) fn environment() -> Environment {
    match OPENED.get() {
        Some(ledger) => Environment::real().with_local_ledger(ledger.clone()),
        None => Environment::real(),
    }
}

/// Waits for a server that only this command needed, so that the next one can copy the directory.
pub(crate) fn close() {
    if let Some(ledger) = OPENED.get() {
        // The server also ends without this.
        let _ = wait_for(ledger.close());
    }
}

/// Returns the path of a configuration as it is served. A read-only directory is served from a copy.
pub(crate) fn served_path(config: PathBuf) -> PathBuf {
    let Some(served) = OPENED.get().map(LocalLedger::config_file) else {
        return config;
    };

    let is_copy = served.with_file_name(LedgerDirectory::READ_ONLY).exists();
    match config.file_name() {
        Some(name) if is_copy && LedgerDirectory::exists_beside(&config) => {
            served.with_file_name(name)
        }
        _ => config,
    }
}

/// Uses a thread of its own, because the caller may or may not be inside a runtime.
fn wait_for<T: Send>(future: impl Future<Output = T> + Send) -> std::io::Result<T> {
    let run = || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()?;
        Ok(runtime.block_on(future))
    };
    std::thread::scope(|scope| scope.spawn(run).join())
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
