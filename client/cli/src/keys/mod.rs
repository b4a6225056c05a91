//! `candor ops keys`: manages keys and tokens. Secrets are written to files with mode 0600 and never
//! printed, except for a new token when `--out` is not given.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Context as _;
use candor_client::TenantKey;
use candor_ledger::signature::{AttestKey, SigningKeys};
use clap::{Subcommand, ValueEnum};

use crate::common::error::Usage;
use crate::common::output::{Output, write_line};
use crate::common::secrets::{fill_random, read_secret, write_secret};

#[cfg(feature = "server")]
mod install;
mod ring_file;
#[cfg(feature = "server")]
mod rotate;
mod tenant;
#[cfg(feature = "server")]
mod tokens;
mod wrapping;

#[cfg(feature = "server")]
use install::install;

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Generate a key file for the log, an auditor or a tenant.
    #[command(after_help = "\
Examples:
  candor ops keys generate --origin ledger.example.com/audit --out log.key
  candor ops keys generate --purpose tenant --tenant acme --out tenant.key")]
    Generate {
        /// Kind of key to generate.
        #[arg(long, value_enum, default_value = "log")]
        purpose: Purpose,
        /// Name of the ledger, such as `ledger.example.com/audit`, without spaces or `+`. Required
        /// for log keys.
        #[arg(long, required_if_eq("purpose", "log"))]
        origin: Option<String>,
        /// Tenant whose prompts and outputs the key protects. Required for a tenant key; set
        /// `tenant_key_file` to the new file in `client.toml`.
        #[arg(long, required_if_eq("purpose", "tenant"))]
        tenant: Option<String>,
        /// Key file to create. It must not exist.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// Write a passphrase-encrypted copy of the log's key file, in `age` format.
    ///
    /// To use it, set `keys.log` and `keys.passphrase_file` in the node configuration.
    #[cfg(feature = "server")]
    Encrypt {
        /// Log key file, with mode 0600.
        file: PathBuf,
        /// File whose first line is the passphrase, with mode 0600.
        #[arg(long, value_name = "FILE")]
        passphrase_file: PathBuf,
        /// Encrypted file to create. It must not exist.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// Install the log's key file into a node's data directory.
    ///
    /// Run this on every node. The copy has mode 0600.
    #[cfg(feature = "server")]
    Install {
        /// Log key file, with mode 0600.
        #[arg(long, value_name = "FILE")]
        log_key: PathBuf,
        /// Data directory of the node. Created if missing.
        #[arg(long, value_name = "DIR")]
        folder: PathBuf,
    },
    /// Print the public keys of a key file.
    ///
    /// For log keys, the output is the `keyset` line of a trust policy.
    ExportPublic {
        /// Log or auditor key file.
        file: PathBuf,
    },
    #[cfg(feature = "server")]
    Rotate(Box<rotate::RotateArgs>),
    /// Show, rotate, register and retire a tenant's keys.
    #[command(subcommand)]
    Tenant(tenant::Command),
    #[cfg(feature = "server")]
    Token(tokens::TokenArgs),
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Purpose {
    /// An auditor's Ed25519 key, which signs attestations (`cache.verify` entries).
    Attest,
    /// The log's signing keys, held by every node: Ed25519, ML-DSA-65 and SLH-DSA-SHA2-128f.
    Log,
    /// A tenant key, with which nodes see only pseudonyms (HMAC-SHA3-256) and ciphertext (AES-SIV).
    Tenant,
}

/// Runs `candor ops keys`.
pub(crate) fn run(command: Command, output: Output) -> anyhow::Result<ExitCode> {
    match command {
        Command::Generate {
            purpose,
            origin,
            tenant,
            out,
        } => generate(purpose, origin.as_deref(), tenant.as_deref(), &out)?,
        #[cfg(feature = "server")]
        Command::Install { log_key, folder } => {
            let origin = install(&log_key, &folder)?;
            eprintln!("installed the keys of `{origin}`");
        }
        #[cfg(feature = "server")]
        Command::Encrypt {
            file,
            passphrase_file,
            out,
        } => install::encrypt(&file, &passphrase_file, &out)?,
        Command::ExportPublic { file } => export_public(&file)?,
        #[cfg(feature = "server")]
        Command::Rotate(args) => return rotate::run(&args, output),
        Command::Tenant(command) => return tenant::run(command, output),
        #[cfg(feature = "server")]
        Command::Token(args) => tokens::create(&args)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn generate(
    purpose: Purpose,
    origin: Option<&str>,
    tenant: Option<&str>,
    out: &Path,
) -> anyhow::Result<()> {
    for (is_set, is_allowed, flag) in [
        (origin.is_some(), purpose == Purpose::Log, "--origin"),
        (tenant.is_some(), purpose == Purpose::Tenant, "--tenant"),
    ] {
        if is_set && !is_allowed {
            return Err(Usage(format!("`{flag}` cannot be used with this `--purpose`")).into());
        }
    }

    let text = match purpose {
        Purpose::Attest => AttestKey::generate(&mut fill_random)?.to_secret_text(),
        Purpose::Log => {
            let origin = origin.ok_or_else(|| Usage("log keys require --origin".to_owned()))?;
            SigningKeys::generate(origin, &mut fill_random)?.to_secret_text()
        }
        Purpose::Tenant => {
            let tenant =
                tenant.ok_or_else(|| Usage("a tenant key requires --tenant".to_owned()))?;
            TenantKey::generate(tenant, &mut fill_random)?.to_secret_text()
        }
    };

    write_secret(out, &text)?;
    eprintln!("wrote {}; keep it secret and back it up", out.display());
    Ok(())
}

fn export_public(file: &Path) -> anyhow::Result<()> {
    let text = read_secret(file)?;
    if let Ok(key) = AttestKey::parse_secret_text(&text) {
        let line = format!("ed25519 {}", hex::encode(key.public_key().as_bytes()));
        return write_line(line.as_bytes());
    }

    let keys =
        SigningKeys::parse_secret_text(&text).with_context(|| format!("`{}`", file.display()))?;
    let set = keys.key_set();
    let line = format!(
        "keyset {} {} {}",
        set.origin(),
        set.suite(),
        set.vkeys().join(" ")
    );
    write_line(line.as_bytes())
}
