//! `candor certs`: a small certificate authority, for clusters that have none yet.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, bail};
use candor_ledger::shown::shown;
use clap::Subcommand;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};

use crate::common::session::text_of;
use crate::keys::{read_secret, write_secret};

const CA_CERTIFICATE: &str = "ca.crt";
const CLIENT_CA_CERTIFICATE: &str = "client-ca.crt";
/// Longer than any cluster should run without a look at its certificates.
const CA_DAYS: u64 = 3_650;
const DAY: Duration = Duration::from_hours(24);
/// Clocks differ: what was made a moment ago already counts on a machine that is late.
const EARLIER: Duration = Duration::from_hours(1);

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Make an authority (`ca.crt`, `ca.key`) and a certificate for each node.
    ///
    /// Each node gets a folder of its own with `ca.crt`, `node.crt` and `node.key`: copy it to that machine,
    /// and name the files in `[tls]` of its configuration. Keep `ca.key` off the nodes: whoever has it can
    /// add members.
    Init {
        /// Where to write it all.
        #[arg(long, value_name = "FOLDER", default_value = "certs")]
        folder: PathBuf,
        #[command(flatten)]
        holders: Holders,
    },
    /// Make certificates for further nodes, or new ones for the same.
    ///
    /// A node takes new files up while it runs.
    Issue {
        /// Where `ca.crt` and `ca.key` lie.
        #[arg(long, value_name = "FOLDER", default_value = "certs")]
        folder: PathBuf,
        #[command(flatten)]
        holders: Holders,
    },
    /// Make a separate CA for client certificates (`client-ca.crt`, `client-ca.key`).
    ///
    /// Name `client-ca.crt` as `tls.client_ca` on every node. Whoever issues client certificates then
    /// cannot make one for a node.
    ClientCa {
        /// Where to write it.
        #[arg(long, value_name = "FOLDER", default_value = "certs")]
        folder: PathBuf,
    },
    /// Make a certificate with which a program shows nodes who it is, in place of a token.
    Client {
        /// Where `ca.crt` lies. `client-ca.key` signs if there is a client CA, else `ca.key`.
        #[arg(long, value_name = "FOLDER", default_value = "certs")]
        folder: PathBuf,
        /// How long it counts.
        #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u64).range(1..=CA_DAYS))]
        days: u64,
        /// The program's name, as a line `name:NAME` of the nodes' token files has it.
        name: String,
    },
}

#[derive(clap::Args)]
pub(crate) struct Holders {
    /// How long they count.
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u64).range(1..=CA_DAYS))]
    days: u64,
    /// A node by its host name or IP address, as `advertise` has it. With several: `node-1=HOST,HOST`.
    #[arg(required = true, value_name = "NODE", value_parser = holder)]
    nodes: Vec<Holder>,
}

/// Who gets a certificate, and for which hosts.
#[derive(Clone, Debug)]
struct Holder {
    name: String,
    hosts: Vec<String>,
}

/// Makes certificates.
pub(crate) fn run(command: &Command) -> anyhow::Result<ExitCode> {
    match command {
        Command::Init { folder, holders } => {
            let authority = found(folder, CA_CERTIFICATE, "Candor cluster authority")?;
            issue_all(&authority, folder, holders)?;
        }
        Command::Issue { folder, holders } => {
            issue_all(&load(folder, CA_CERTIFICATE)?, folder, holders)?;
        }
        Command::ClientCa { folder } => {
            found(folder, CLIENT_CA_CERTIFICATE, "Candor client authority")?;
        }
        Command::Client { folder, days, name } => {
            let is_separate = folder.join(CLIENT_CA_CERTIFICATE).exists();
            let file = if is_separate {
                CLIENT_CA_CERTIFICATE
            } else {
                CA_CERTIFICATE
            };
            let authority = load(folder, file)?;
            let mut wanted = wanted(&[], name, *days, &[ExtendedKeyUsagePurpose::ClientAuth])?;
            // Its name is no host's.
            wanted.subject_alt_names.clear();
            let to = folder.join(file_name(name)?);
            issue(&authority, folder, &to, "client", &wanted)?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn holder(text: &str) -> Result<Holder, String> {
    let (name, hosts) = text.split_once('=').unwrap_or((text, text));
    let hosts: Vec<String> = hosts
        .split(',')
        .map(|host| host.trim().to_owned())
        .collect();
    let is_host = |host: &String| {
        let letters = |b: u8| b.is_ascii_alphanumeric() || b".-:*_".contains(&b);
        !host.is_empty() && host.bytes().all(letters)
    };
    if name.is_empty() || !hosts.iter().all(is_host) {
        return Err("want a host name or an IP address, without a port".to_owned());
    }
    let is_port = |host: &String| {
        host.rsplit_once(':')
            .is_some_and(|(rest, _)| !rest.contains(':'))
    };
    if hosts.iter().any(is_port) {
        return Err("a certificate is for a host, whatever the port: leave it out".to_owned());
    }
    let name = name.to_owned();
    Ok(Holder { name, hosts })
}

/// A name becomes a folder's, and no way out of it.
fn file_name(name: &str) -> anyhow::Result<&str> {
    let is_plain = !name.is_empty() && !name.starts_with('.') && !name.contains(['/', '\\', '\0']);
    if !is_plain {
        bail!("`{}` cannot name a folder", shown(name));
    }
    Ok(name)
}

/// Makes a CA; its key lies beside its certificate `file`.
fn found(folder: &Path, file: &str, name: &str) -> anyhow::Result<Issuer<'static, KeyPair>> {
    std::fs::create_dir_all(folder).with_context(|| cannot("make", folder))?;
    let key = KeyPair::generate()?;
    let mut params = CertificateParams::new(Vec::new())?;
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.distinguished_name.push(DnType::CommonName, name);
    live(&mut params, CA_DAYS);
    // The key first: it must not exist, so that no authority in use is lost.
    let key_file = folder.join(file).with_extension("key");
    write_secret(&key_file, &key.serialize_pem())?;
    let certificate = params.self_signed(&key)?;
    write(&folder.join(file), &certificate.pem())?;
    eprintln!("keep `{}` secret, and off the nodes", key_file.display());
    Ok(Issuer::new(params, key))
}

fn load(folder: &Path, file: &str) -> anyhow::Result<Issuer<'static, KeyPair>> {
    let certificate = folder.join(file);
    let key = certificate.with_extension("key");
    let pem = read_secret(&key).context("`candor certs init` makes an authority")?;
    let pair = KeyPair::from_pem(&pem).with_context(|| cannot("use", &key))?;
    Issuer::from_ca_cert_pem(&text_of(&certificate)?, pair)
        .with_context(|| cannot("use", &certificate))
}

fn issue_all(
    authority: &Issuer<'static, KeyPair>,
    folder: &Path,
    holders: &Holders,
) -> anyhow::Result<()> {
    // A member calls the others, and is called.
    let uses = [
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    for Holder { name, hosts } in &holders.nodes {
        let wanted = wanted(hosts, name, holders.days, &uses)?;
        issue(
            authority,
            folder,
            &folder.join(file_name(name)?),
            "node",
            &wanted,
        )?;
    }
    Ok(())
}

fn wanted(
    hosts: &[String],
    name: &str,
    days: u64,
    uses: &[ExtendedKeyUsagePurpose],
) -> anyhow::Result<CertificateParams> {
    let mut params = CertificateParams::new(hosts)?;
    params.distinguished_name.push(DnType::CommonName, name);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = uses.to_vec();
    params.use_authority_key_identifier_extension = true;
    live(&mut params, days);
    Ok(params)
}

fn live(params: &mut CertificateParams, days: u64) {
    let now = SystemTime::now();
    let days = u32::try_from(days).unwrap_or(u32::MAX);
    params.not_before = (now - EARLIER).into();
    params.not_after = (now + DAY.saturating_mul(days)).into();
}

/// Writes a new key and its certificate; where a node reads them, it sees a pair or goes on with its former one.
fn issue(
    authority: &Issuer<'static, KeyPair>,
    folder: &Path,
    to: &Path,
    what: &str,
    wanted: &CertificateParams,
) -> anyhow::Result<()> {
    std::fs::create_dir_all(to).with_context(|| cannot("make", to))?;
    let key = KeyPair::generate()?;
    let certificate = wanted.signed_by(&key, authority)?;
    let (key_file, new_key) = (
        to.join(format!("{what}.key")),
        to.join(format!("{what}.key.new")),
    );
    let _ = std::fs::remove_file(&new_key);
    write_secret(&new_key, &key.serialize_pem())?;
    std::fs::rename(&new_key, &key_file).with_context(|| cannot("write", &key_file))?;
    write(&to.join(format!("{what}.crt")), &certificate.pem())?;
    let authority = text_of(&folder.join(CA_CERTIFICATE))?;
    write(&to.join(CA_CERTIFICATE), &authority)?;
    eprintln!("wrote `{}`", to.display());
    Ok(())
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    std::fs::write(path, text).with_context(|| cannot("write", path))
}

fn cannot(what: &str, path: &Path) -> String {
    format!("cannot {what} `{}`", path.display())
}
