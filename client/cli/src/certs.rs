//! `candor ops certs`: a minimal certificate authority for clusters that have no PKI.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use candor_admin::ca::IssuingCa;
use candor_admin::certs::{CA_DAYS, CA_NAME, CLIENT_CA_NAME, DAYS, ca_params, certificate_params};
use candor_ledger::escape::escaped;
use candor_storage::file::{self, AtomicWrite};
use clap::Subcommand;
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, KeyPair};

use crate::common::output::Output;
use crate::common::secrets::write_secret;
use crate::common::session::read_text;

const CA_CERTIFICATE: &str = "ca.crt";
const CLIENT_CA_CERTIFICATE: &str = "client-ca.crt";

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Create a certificate authority (CA) and a certificate for each node.
    ///
    /// Writes `ca.crt` and `ca.key`, and one directory per node with `ca.crt`, `node.crt` and
    /// `node.key`. Copy each directory to its machine and set the paths under `[tls]` in the node
    /// configuration. Keep `ca.key` off the nodes: anyone who has it can add members.
    #[command(after_help = "\
Example:
  candor ops certs init node-1.example.com node-2.example.com node-3.example.com")]
    Init {
        /// Output directory.
        #[arg(long, value_name = "DIR", default_value = "certs")]
        folder: PathBuf,
        #[command(flatten)]
        nodes: NodeArgs,
    },
    /// Issue certificates for new nodes, or renew existing ones.
    ///
    /// A running node reloads its certificate files when they change.
    Issue {
        /// Directory that contains `ca.crt` and `ca.key`.
        #[arg(long, value_name = "DIR", default_value = "certs")]
        folder: PathBuf,
        #[command(flatten)]
        nodes: NodeArgs,
    },
    /// Create a separate CA for client certificates.
    ///
    /// Writes `client-ca.crt` and `client-ca.key`. Set `tls.client_ca` to `client-ca.crt` on every
    /// node. The issuer of client certificates then cannot issue node certificates.
    ClientCa {
        /// Output directory.
        #[arg(long, value_name = "DIR", default_value = "certs")]
        folder: PathBuf,
    },
    /// Issue a client certificate, which authenticates a client in place of a token.
    Client {
        /// Directory that contains `ca.crt`. The certificate is signed with `client-ca.key` if
        /// there is a client CA, otherwise with `ca.key`.
        #[arg(long, value_name = "DIR", default_value = "certs")]
        folder: PathBuf,
        /// Validity period in days.
        #[arg(long, default_value_t = DAYS, value_parser = clap::value_parser!(u64).range(1..=CA_DAYS))]
        days: u64,
        /// Client name. It must match a `name:NAME` line in the nodes' token files.
        name: String,
    },
}

#[derive(clap::Args)]
pub(crate) struct NodeArgs {
    /// Validity period in days.
    #[arg(long, default_value_t = DAYS, value_parser = clap::value_parser!(u64).range(1..=CA_DAYS))]
    days: u64,
    /// Host name or IP address of each node, as in its `advertise` setting. For a node with
    /// several, write `node-1=HOST,HOST`.
    #[arg(required = true, value_name = "NODE", value_parser = parse_node)]
    nodes: Vec<NodeHosts>,
}

/// A node's name and the hosts that its certificate covers.
#[derive(Clone, Debug)]
struct NodeHosts {
    name: String,
    hosts: Vec<String>,
}

/// Runs `candor ops certs`.
pub(crate) fn run(command: &Command, output: Output) -> anyhow::Result<ExitCode> {
    match command {
        Command::Init { folder, nodes } => {
            let authority = create_ca(folder, CA_CERTIFICATE, CA_NAME)?;
            issue_all(&authority, folder, nodes)?;
        }
        Command::Issue { folder, nodes } => {
            issue_all(&load_ca_in(folder, CA_CERTIFICATE)?, folder, nodes)?;
        }
        Command::ClientCa { folder } => {
            create_ca(folder, CLIENT_CA_CERTIFICATE, CLIENT_CA_NAME)?;
        }
        Command::Client { folder, days, name } => {
            let has_client_ca = folder.join(CLIENT_CA_CERTIFICATE).exists();
            let file = if has_client_ca {
                CLIENT_CA_CERTIFICATE
            } else {
                CA_CERTIFICATE
            };
            let authority = load_ca_in(folder, file)?;

            let mut certificate_params =
                certificate_params(&[], name, *days, &[ExtendedKeyUsagePurpose::ClientAuth])?;
            // A client's name is not a host name.
            certificate_params.subject_alt_names.clear();

            let destination = folder.join(check_directory_name(name)?);
            issue(
                &authority,
                folder,
                &destination,
                "client",
                &certificate_params,
            )?;
        }
    }

    if output == Output::Table {
        return Ok(ExitCode::SUCCESS);
    }
    let (Command::Init { folder, .. }
    | Command::Issue { folder, .. }
    | Command::ClientCa { folder }
    | Command::Client { folder, .. }) = command;
    output.print(
        serde_json::json!({ "folder": folder.to_string_lossy() }),
        String::new,
    )
}

fn parse_node(text: &str) -> Result<NodeHosts, String> {
    let (name, hosts) = text.split_once('=').unwrap_or((text, text));
    let hosts: Vec<String> = hosts
        .split(',')
        .map(|host| host.trim().to_owned())
        .collect();

    let is_host = |host: &String| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b".-:*_".contains(&byte);
        !host.is_empty() && host.bytes().all(is_allowed)
    };
    if name.is_empty() || !hosts.iter().all(is_host) {
        return Err("expected a host name or an IP address, without a port".to_owned());
    }

    // An IPv6 address has more than one colon.
    let has_port = |host: &String| {
        host.rsplit_once(':')
            .is_some_and(|(rest, _)| !rest.contains(':'))
    };
    if hosts.iter().any(has_port) {
        return Err("remove the port: a certificate covers all ports of a host".to_owned());
    }

    let name = name.to_owned();
    Ok(NodeHosts { name, hosts })
}

/// Checks that a name is safe to use as a directory name, with no path traversal.
fn check_directory_name(name: &str) -> anyhow::Result<&str> {
    let is_plain = !name.is_empty() && !name.starts_with('.') && !name.contains(['/', '\\', '\0']);
    if !is_plain {
        bail!("`{}` is not a valid directory name", escaped(name));
    }
    Ok(name)
}

/// Creates a CA, and writes its key next to the certificate `file`.
fn create_ca(folder: &Path, file: &str, name: &str) -> anyhow::Result<IssuingCa> {
    std::fs::create_dir_all(folder).with_context(|| cannot("make", folder))?;
    let key = KeyPair::generate()?;
    let params = ca_params(name)?;

    // Write the key first. That fails if it exists, so a CA in use is never overwritten.
    let key_file = folder.join(file).with_extension("key");
    write_secret(&key_file, &key.serialize_pem())?;
    write(&folder.join(file), &params.self_signed(&key)?.pem())?;
    eprintln!(
        "keep `{}` secret, and do not copy it to the nodes",
        key_file.display()
    );
    load_ca_in(folder, file)
}

fn load_ca_in(folder: &Path, file: &str) -> anyhow::Result<IssuingCa> {
    IssuingCa::load(&folder.join(file))
        .context("cannot load the CA (create one with `candor ops certs init`)")
}

fn issue_all(authority: &IssuingCa, folder: &Path, nodes: &NodeArgs) -> anyhow::Result<()> {
    // A member acts as both server and client.
    let usages = [
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    for NodeHosts { name, hosts } in &nodes.nodes {
        let certificate_params = certificate_params(hosts, name, nodes.days, &usages)?;
        issue(
            authority,
            folder,
            &folder.join(check_directory_name(name)?),
            "node",
            &certificate_params,
        )?;
    }
    Ok(())
}

/// Writes a new key and certificate. A node that reloads in between finds a mismatched pair and
/// keeps its previous one.
fn issue(
    authority: &IssuingCa,
    folder: &Path,
    destination: &Path,
    stem: &str,
    params: &CertificateParams,
) -> anyhow::Result<()> {
    std::fs::create_dir_all(destination).with_context(|| cannot("make", destination))?;
    let key = KeyPair::generate()?;
    let certificate = authority.issue(params, &key)?;

    let key_file = destination.join(format!("{stem}.key"));
    AtomicWrite::new(&key_file)
        .private()
        .write(key.serialize_pem())
        .with_context(|| cannot("write", &key_file))?;
    write(&destination.join(format!("{stem}.crt")), &certificate)?;

    let ca_certificate = read_text(&folder.join(CA_CERTIFICATE))?;
    write(&destination.join(CA_CERTIFICATE), &ca_certificate)?;
    eprintln!("wrote `{}`", destination.display());
    Ok(())
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    file::replace(path, text).with_context(|| cannot("write", path))
}

fn cannot(action: &str, path: &Path) -> String {
    format!("cannot {action} `{}`", path.display())
}
