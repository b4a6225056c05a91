//! `candor dev --console`: pages about what the cluster records, by a program of their own.

use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context as _, bail};
use tokio::process::Command;

use super::directory::DevFolder;
use super::programs;

const NAME: &str = "candor-console";

/// Its port follows the cluster's first by so many.
const PORT: u16 = 90;

/// Finds it, or builds it.
pub(super) fn find() -> anyhow::Result<PathBuf> {
    programs::find(NAME)
}

/// Runs until it is dropped. It prints the address that signs in.
pub(super) async fn run(program: PathBuf, folder: &DevFolder) -> anyhow::Result<()> {
    let listen = format!("127.0.0.1:{}", folder.base_port().saturating_add(PORT));
    let ended = Command::new(&program)
        .args(["serve", "--link", "--listen", &listen, "--config"])
        .arg(folder.path("client.toml"))
        .arg("--folder")
        .arg(folder.path("console"))
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .status()
        .await;
    let ended = ended.with_context(|| format!("cannot run `{}`", program.display()))?;
    bail!("`{NAME}` ended ({ended})")
}
