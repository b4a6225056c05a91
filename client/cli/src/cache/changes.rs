//! The commands that change one result's status: `revoke`, `reinstate` and `supersede`.

use std::process::ExitCode;

use anyhow::{Context as _, ensure};
use candor_client::{ChangeOptions, Client, ErrorCode, Revocations};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Body, Op, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use clap::Args;
use serde_json::json;

use super::{Wait, parse_digest};
use crate::common::entry_status::{recorded_json, recorded_text};
use crate::common::error::Usage;
use crate::common::output::{Lines, Output};
use crate::common::session::{self, Connection};

/// The flags shared by the commands that change a result's status.
#[derive(Args, Clone, Debug)]
pub(super) struct ReasonArgs {
    /// Reason for the change. It can never be edited or erased, so do not include personal data.
    #[arg(long = "reason", value_name = "TEXT")]
    text: String,
    /// Durability level to wait for.
    #[arg(long, value_enum, default_value_t = Wait::Sealed, value_name = "LEVEL")]
    wait: Wait,
    #[command(flatten)]
    connection: Connection,
}

/// Replace a cached result with another one.
///
/// Later lookups of the old result miss, and report the successor.
#[derive(Args)]
pub(crate) struct SupersedeArgs {
    /// Fingerprint of the result to replace.
    fingerprint: String,
    /// Fingerprint of its successor, which must already exist.
    successor: String,
    #[command(flatten)]
    reason: ReasonArgs,
}

/// Revoke a cached answer.
///
/// Its words are neither served nor cached for that request until they are reinstated: under no
/// API key, form or model version. The revocation also reaches the prompts that have the same answer
/// in the semantic cache. Other words are cached at once.
#[derive(Args)]
#[command(after_help = "\
Example:
  candor cache revoke --case chat-17 --reason hallucination")]
pub(crate) struct RevokeArgs {
    #[command(flatten)]
    answer: AnswerArgs,
    /// Digest of the output, which may have been replaced or erased since. Default: the newest.
    #[arg(long, value_name = "DIGEST", conflicts_with_all = ["case", "entry"])]
    output_hash: Option<String>,
    #[command(flatten)]
    reason: ReasonArgs,
}

/// Undo the revocation of a cached answer.
///
/// The result keeps its original expiry time. The results that were revoked with it are reinstated
/// too.
#[derive(Args)]
pub(crate) struct ReinstateArgs {
    #[command(flatten)]
    answer: AnswerArgs,
    /// Digest of the output to reinstate. Default: the most recently revoked output.
    #[arg(long, value_name = "DIGEST", conflicts_with_all = ["case", "entry"])]
    output_hash: Option<String>,
    #[command(flatten)]
    reason: ReasonArgs,
}

/// The ways to name an answer.
#[derive(Args)]
#[group(required = true, multiple = false)]
struct AnswerArgs {
    /// Fingerprint of the result, or a prefix of at least 8 hex digits.
    fingerprint: Option<String>,
    /// The answer that this case got.
    #[arg(long, value_name = "ID")]
    case: Option<String>,
    /// The answer of the call, the hit or the write in this entry.
    #[arg(long, value_name = "SEQ")]
    entry: Option<u64>,
}

/// Runs `candor cache supersede`.
pub(super) fn supersede(args: &SupersedeArgs, output: Output) -> anyhow::Result<ExitCode> {
    args.reason.run_change(async |client, reason, options| {
        let from = session::fingerprint(&client, &args.fingerprint).await?;
        let to = session::fingerprint(&client, &args.successor).await?;
        let recorded = client.supersede(from, to, reason, options).await?;
        let fields = json!({
            "fingerprint": from.to_string(),
            "successor": to.to_string(),
            "entry": recorded_json(&recorded),
        });
        output.print(fields, || {
            format!(
                "superseded {from}\nby         {to}\n{}",
                recorded_text(&recorded)
            )
        })
    })
}

/// Runs `candor cache revoke`.
pub(super) fn revoke(args: &RevokeArgs, output: Output) -> anyhow::Result<ExitCode> {
    let given = parse_output_hash(args.output_hash.as_deref())?;
    args.reason.run_change(async |client, reason, options| {
        let changes = if let Some(text) = &args.answer.fingerprint {
            let (fingerprint, hash) = find_output(&client, text, given, Op::CacheWrite).await?;
            client
                .revoke_answer(fingerprint, hash, reason, options)
                .await?
        } else {
            let call = args.answer.call(&client).await?;
            client.revoke_call(call, reason, options).await?
        };
        report("revoked", changes, output)
    })
}

/// Runs `candor cache reinstate`.
pub(super) fn reinstate(args: &ReinstateArgs, output: Output) -> anyhow::Result<ExitCode> {
    let given = parse_output_hash(args.output_hash.as_deref())?;
    args.reason.run_change(async |client, reason, options| {
        let changes = if let Some(text) = &args.answer.fingerprint {
            let (fingerprint, hash) = find_output(&client, text, given, Op::CacheRevoke).await?;
            client
                .reinstate_answer(fingerprint, hash, reason, options)
                .await?
        } else {
            let call = args.answer.call(&client).await?;
            client.reinstate_call(call, reason, options).await?
        };
        report("reinstated", changes, output)
    })
}

/// Returns the given output of a result, or else that of its newest entry with the operation `op`.
async fn find_output(
    client: &Client,
    fingerprint: &str,
    given: Option<[u8; 32]>,
    op: Op,
) -> anyhow::Result<(Fingerprint, [u8; 32])> {
    let fingerprint = session::fingerprint(client, fingerprint).await?;
    let hash = match given {
        Some(hash) => hash,
        None => newest_output_hash(client, fingerprint, op).await?,
    };
    Ok((fingerprint, hash))
}

impl AnswerArgs {
    /// Returns the call that `--case` or `--entry` names.
    async fn call(&self, client: &Client) -> anyhow::Result<Seq> {
        let Some(id) = &self.case else {
            return Ok(Seq(self.entry.unwrap_or_default()));
        };
        let case = candor_records::parse_subject(id).map_err(Usage)?;
        Ok(client.answered_call(&case).await?)
    }
}

/// Prints the changes, and fails if some may be missing.
fn report(action: &str, changes: Revocations, output: Output) -> anyhow::Result<ExitCode> {
    let Some(fingerprint) = changes.fingerprint else {
        let recorded = &changes.requested.recorded;
        let fields =
            json!({ "fingerprint": null, "entry": recorded_json(recorded), "related": [] });
        return output.print(fields, || {
            format!(
                "{action} an answer that is not cached\n{}",
                recorded_text(recorded)
            )
        });
    };
    print_changes(action, fingerprint, &changes, output)?;
    if let Some(warning) = changes.warning() {
        eprintln!("warning: {warning}");
    }

    let problem = "the same answer may remain under other fingerprints";
    match changes.failure {
        None => Ok(ExitCode::SUCCESS),
        Some(error) if error.error_code() == Some(ErrorCode::PermissionDenied) => {
            eprintln!(
                "warning: {problem}: reaching them needs the rights `write`, and `read` or `audit`"
            );
            Ok(ExitCode::SUCCESS)
        }
        Some(error) => Err(error).context(format!("{problem}; run the command again")),
    }
}

fn print_changes(
    action: &str,
    fingerprint: Fingerprint,
    changes: &Revocations,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let own = &changes.requested;
    let fingerprint = Subject::Fingerprint(fingerprint);
    let hash = TaggedDigest::sha3(own.output_hash).to_string();
    let related: Vec<_> = changes
        .related
        .iter()
        .map(|change| change.recorded.entry.subject.to_string())
        .collect();

    let fields = json!({
        "fingerprint": fingerprint.to_string(),
        "version": own.version,
        "output_hash": hash,
        "entry": recorded_json(&own.recorded),
        "related": related,
    });
    output.print(fields, || {
        let mut text = Lines::default();
        text.push(format_args!(
            "{action} version {} of {fingerprint}",
            own.version
        ));
        match related.len() {
            0 => {}
            1 => text.push("and        1 other result of the same request or answer"),
            count => text.push(format_args!(
                "and        {count} other results of the same request or answer"
            )),
        }
        text.push(format_args!("output     {hash}"));
        text.push(recorded_text(&own.recorded));
        text.into_text()
    })
}

impl ReasonArgs {
    /// Checks the reason, connects, and runs `operation` with the reason and the options.
    pub(super) fn run_change(
        &self,
        operation: impl AsyncFnOnce(Client, &str, ChangeOptions) -> anyhow::Result<ExitCode>,
    ) -> anyhow::Result<ExitCode> {
        if self.text.trim().is_empty() {
            return Err(Usage("`--reason` must not be empty".to_owned()).into());
        }

        let options = ChangeOptions {
            wait_for: Some(self.wait.into()),
            timeout: None,
        };
        session::block_on(async { operation(self.connection.client()?, &self.text, options).await })
    }
}

fn parse_output_hash(text: Option<&str>) -> anyhow::Result<Option<[u8; 32]>> {
    let Some(digest) = parse_digest("--output-hash", text)? else {
        return Ok(None);
    };
    ensure!(
        digest.to_string().starts_with("sha3-256:"),
        Usage("`--output-hash` must be a SHA3-256 digest".to_owned())
    );
    Ok(Some(digest.bytes))
}

/// Returns the hash of the most recently written or revoked output in the verified lifecycle.
async fn newest_output_hash(
    client: &Client,
    fingerprint: Fingerprint,
    op: Op,
) -> anyhow::Result<[u8; 32]> {
    let trail = client.auditlog(&fingerprint.to_string()).await?;
    let output = trail
        .entries
        .iter()
        .rev()
        .filter(|event| event.entry.op() == op)
        .find_map(|event| match &event.entry.body {
            Body::Write(write) => Some(write.output_hash),
            Body::Revoke(revoked) => Some(revoked.output_hash),
            _ => None,
        });
    output.with_context(|| format!("{fingerprint} has no `{op}` entry: pass `--output-hash`"))
}
