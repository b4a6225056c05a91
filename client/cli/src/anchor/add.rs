//! `candor ops anchor add`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use candor_client::Client;
use candor_client::internal::{ClientExt as _, LedgerDirectory, owner};
use candor_services::anchor::{NewParty, PartyKind, add_party};
use clap::{ArgGroup, Args};
use serde_json::json;

use crate::common::error::Usage;
use crate::common::output::Output;
use crate::common::session::block_on;
use crate::common::{duration, local_ledger};

/// The time in which a running anchor notices its new configuration.
const RELOAD_TIME: Duration = Duration::from_secs(1);

#[derive(Args)]
#[command(group = ArgGroup::new("party").required(true))]
#[command(after_help = "\
Examples:
  candor ops anchor add notary https://tsa.example.org/tsr --certificate tsa-root.pem
  candor ops anchor add partner https://witness.example.org --key witness.example.org+1a2b3c4d+BG...")]
pub(super) struct Arguments {
    /// The name by which verdicts will call it.
    name: String,
    /// Its address.
    url: String,
    /// For a C2SP witness: its verifier key.
    #[arg(long, group = "party")]
    key: Option<String>,
    /// For an RFC 3161 time-stamp authority: its certificate, or that of its CA.
    #[arg(long, value_name = "FILE", group = "party")]
    certificate: Option<PathBuf>,
    /// The witness is a watcher that also replays the ledger. Only its operator can confirm that.
    #[arg(long, conflicts_with = "certificate")]
    checker: bool,
    /// How long to wait for a witness's operator to register this ledger.
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = duration::parse)]
    wait: Duration,
    /// The ledger's directory, or with --trust an anchor configuration file. Default: `./ledger`.
    #[arg(long, value_name = "DIR|FILE")]
    config: Option<PathBuf>,
    /// For a cluster: the trust policy to update.
    #[arg(long, value_name = "POLICY", requires = "config")]
    trust: Option<PathBuf>,
}

pub(super) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let kind = match &args.certificate {
        Some(certificate) => PartyKind::Authority {
            certificate: certificate.clone(),
        },
        None => PartyKind::Witness {
            key: args.key.clone().unwrap_or_default(),
            is_checker: args.checker,
            wait: args.wait,
        },
    };
    let party = NewParty {
        name: args.name.clone(),
        url: args.url.clone(),
        kind,
    };

    let mut owner_config = None;
    let (config, trust) = if let Some(files) = args.config.clone().zip(args.trust.clone()) {
        files
    } else {
        let file = owner_config.insert(open_directory(args)?);
        (
            file.with_file_name("anchor.toml"),
            file.with_file_name("policy"),
        )
    };

    let policy = block_on(async {
        let added = add_party(&party, &config, &trust, |text| eprintln!("{text}")).await;
        let policy = added.context("nothing was added")?;
        tokio::time::sleep(RELOAD_TIME).await;

        // A directory at rest would otherwise have no proof until its next record.
        if let Some(file) = &owner_config {
            let client = Client::from_config(file)?;
            let last = client
                .checkpoint(None)
                .await?
                .size()
                .last()
                .unwrap_or_default();
            if let Some(warning) = client.request_outside_proofs(last).await? {
                eprintln!("warning: {warning}");
            }
        }
        Ok(policy)
    })?;

    let name = &args.name;
    let trust = trust.display().to_string();
    let consequence = if args.key.is_some() {
        "It refuses files that lack the witnesses' cosignatures, so renew earlier ones with `candor evidence renew`."
    } else {
        "They can insist on a time stamp with `--require dated`."
    };
    let fields = json!({ "name": name, "policy_file": trust, "policy": policy.to_text() });
    output.print(fields, || {
        format!(
            "Added `{name}`, which has answered. Each export now asks it.\n\
             Give your recipients the new `{trust}`. {consequence}"
        )
    })
}

/// Returns the client configuration of the ledger's directory, whose server then runs.
fn open_directory(args: &Arguments) -> anyhow::Result<PathBuf> {
    let file = owner::find_config(args.config.as_deref())?;
    if !LedgerDirectory::exists_beside(&file) {
        let problem = "this is not a ledger's directory: for a cluster, pass the anchor's \
             configuration to --config, and the recipients' policy to --trust";
        return Err(Usage(problem.to_owned()).into());
    }
    local_ledger::open_beside(&file)?;
    Ok(file)
}
