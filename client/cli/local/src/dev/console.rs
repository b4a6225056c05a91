//! `candor dev --console`: runs the web console as a separate process.

use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, bail};
use candor_node::api::principal::Right;
use candor_services::files::read_text;
use candor_storage::file;
use tokio::process::Command;

use super::anchoring::WITNESSED_POLICY;
use super::directory::DevDirectory;
use super::{Reporter, programs};
use crate::Cluster;

const NAME: &str = "candor-console";
pub(super) const ADMINISTRATOR: &str = "administrator";

/// Offset of the console's port from the cluster's base port.
const PORT_OFFSET: u16 = 90;

/// Finds the console executable, building it if necessary.
pub(super) fn find(reporter: &dyn Reporter) -> anyhow::Result<PathBuf> {
    programs::find(NAME, reporter)
}

/// Adds the token of the person whom the console's link signs in.
pub(super) fn add_token(folder: &DevDirectory, cluster: &Cluster) -> anyhow::Result<()> {
    let tenant = &cluster.principal("service-a")?.tenant;
    let rights = [Right::Read, Right::Write, Right::Audit, Right::Admin];
    folder.add_token(tenant, ADMINISTRATOR, &rights)
}

/// Writes the administrator's client configuration.
fn write_administrator_config(folder: &DevDirectory) -> anyhow::Result<()> {
    let client = read_text(&folder.path("client.toml"))?;
    let text = client.replace("service-a.token", &format!("{ADMINISTRATOR}.token"));
    let path = folder.path(format!("{ADMINISTRATOR}.toml"));
    file::replace(&path, text).with_context(|| format!("cannot write `{}`", path.display()))
}

/// Runs the console until the future is dropped. The console prints its sign-in link.
pub(super) async fn run(
    program: &Path,
    folder: &DevDirectory,
    reporter: &dyn Reporter,
) -> anyhow::Result<()> {
    let console_folder = folder.path("console");
    reporter.notice(&format!(
        "the console's directory is {}",
        console_folder.display()
    ));

    write_administrator_config(folder)?;

    let listen = format!(
        "127.0.0.1:{}",
        folder.base_port().saturating_add(PORT_OFFSET)
    );

    let mut command = Command::new(program);
    command
        .args(["serve", "--link", "--listen", &listen, "--config"])
        .arg(folder.path("client.toml"))
        .arg("--link-token-file")
        .arg(folder.token_path(ADMINISTRATOR))
        .arg("--folder")
        .arg(console_folder);

    // A cluster that never ran with an anchor has no such policy.
    let policy = folder.path(WITNESSED_POLICY);
    if policy.exists() {
        command.arg("--auditor-policy").arg(policy);
    }

    let exit = command
        .stdin(Stdio::null())
        .kill_on_drop(true)
        .status()
        .await
        .with_context(|| format!("cannot run `{}`", program.display()))?;
    bail!("`{NAME}` exited ({exit})")
}
