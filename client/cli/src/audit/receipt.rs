//! `candor prove receipt`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, bail};
use candor_client::{AnchorOptions, Client, Error, Recorded};
use candor_ledger::head::Head;
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::witnessed_proof::WitnessedProof;
use clap::Args;
use serde_json::json;

use crate::common::duration;
use crate::common::entry_status::{recorded_json, recorded_text};
use crate::common::later_changes::ShownEntries;
use crate::common::output::{Output, write_file};
use crate::common::session::{self, Connection};

/// Print an entry's receipt: the entry, its inclusion proof and the checkpoint.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor prove receipt 17 --out 17.receipt
  candor prove receipt 17 --tlog-proof --wait-for-witness --out 17.tlog-proof --entry-out 17.json")]
pub(crate) struct Arguments {
    /// Sequence number of the entry, or the ID of the request that created it.
    #[arg(value_name = "SEQ|REQUEST_ID", value_parser = parse_entry_selector)]
    entry: EntrySelector,
    /// Write the receipt to this file instead of standard output.
    #[arg(long, short = 'o', value_name = "FILE")]
    out: Option<PathBuf>,
    /// Write a C2SP tlog-proof under a witnessed head, which verifiers of other transparency logs
    /// accept. `candor audit policy --export-c2sp-heads` prints the policy for them.
    #[arg(long)]
    tlog_proof: bool,
    /// With --tlog-proof: wait until witnesses have cosigned the entry, and fail if that takes
    /// longer than DURATION (default 3m).
    #[arg(
        long,
        value_name = "DURATION",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "3m",
        value_parser = duration::parse_positive,
        requires = "tlog_proof"
    )]
    wait_for_witness: Option<Duration>,
    /// Also write the entry's exact bytes, which are the leaf of the tree, to this file.
    #[arg(long, value_name = "FILE")]
    entry_out: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

#[derive(Clone, Copy, Debug)]
enum EntrySelector {
    Request(RequestId),
    Seq(Seq),
}

/// Runs `candor prove receipt`.
pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let (recorded, witnessed) = session::block_on(async {
        let client = args.connection.client()?;
        let recorded = match args.entry {
            EntrySelector::Request(id) => client.receipt_of(id).await?,
            EntrySelector::Seq(seq) => client.receipt(seq).await?,
        };
        let mut witnessed = None;
        if args.tlog_proof {
            witnessed =
                Some(fetch_tlog_proof(&client, recorded.seq(), args.wait_for_witness).await?);
        } else if client.policy().witnessed().is_some() {
            eprintln!(
                "warning: your policy requires witnesses, and a receipt has no room for them: pass `--tlog-proof`"
            );
        }

        ShownEntries::from_lines([&recorded.line])
            .warn_of_later_changes(&client)
            .await;
        Ok((recorded, witnessed))
    })?;

    let (text, summary) = match witnessed {
        Some(proof) => (proof.encode(), describe(&proof)?),
        None => (receipt_text(&recorded)?, recorded_text(&recorded)),
    };
    if let Some(path) = &args.entry_out {
        write_file(path, &recorded.line)?;
    }

    let fields = json!({ "entry": recorded_json(&recorded), "receipt": text });
    output.print_data(text.as_bytes(), args.out.as_deref(), fields, || summary)
}

async fn fetch_tlog_proof(
    client: &Client,
    seq: Seq,
    wait: Option<Duration>,
) -> anyhow::Result<WitnessedProof> {
    let mut options = AnchorOptions::default();
    options.wait = wait;
    match client.tlog_proof(seq, &options).await {
        Err(Error::NotWitnessed { .. }) if wait.is_none() => bail!(
            "no witnessed head covers entry {seq} yet: pass `--wait-for-witness`, and check that \
             `candor ops anchor` runs"
        ),
        proof => Ok(proof?),
    }
}

fn receipt_text(recorded: &Recorded) -> anyhow::Result<String> {
    let receipt = recorded.receipt().context("the entry is not sealed yet")?;
    Ok(String::from_utf8(receipt.encode())?)
}

fn describe(proof: &WitnessedProof) -> anyhow::Result<String> {
    let seq = proof.proof.index;
    let size = Head::parse(&proof.proof.note.text)?.size;
    Ok(format!(
        "entry      {seq}, under the witnessed head of size {size}"
    ))
}

fn parse_entry_selector(text: &str) -> Result<EntrySelector, String> {
    if let Ok(seq) = text.parse() {
        return Ok(EntrySelector::Seq(Seq(seq)));
    }
    RequestId::parse(text)
        .map(EntrySelector::Request)
        .map_err(|_| "expected a sequence number or a request ID (a lower-case UUIDv7)".to_owned())
}
