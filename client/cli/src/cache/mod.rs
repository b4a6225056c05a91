//! The list of cache commands, and `set` and `get`.

use std::io::{IsTerminal as _, Read as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context as _;
use candor_client::{
    Attested, CacheMiss, GetOptions, Lookup, Moment, SetOptions, Verified, WaitFor, finish_reason,
};
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Metadata, MissReason};
use candor_ledger::escape::escaped;
use clap::{Args, Subcommand, ValueEnum};
use serde_json::{Value, json};

use self::fingerprint::FieldArgs;
use crate::common::duration;
use crate::common::entry_status::{describe_finish_reason, recorded_json, recorded_text};
use crate::common::error::{CACHE_MISS, Usage};
use crate::common::output::Output;
use crate::common::point_in_time;
use crate::common::session::{self, Connection};
use crate::replay;

pub(crate) mod batch;
mod changes;
pub(crate) mod fingerprint;
mod models;
mod recipients;

/// Store, look up and revoke results in the verified cache.
#[derive(Subcommand)]
pub(crate) enum Command {
    Get(GetArgs),
    Set(SetArgs),
    Batch(batch::Arguments),
    Recipients(recipients::Arguments),
    Revoke(changes::RevokeArgs),
    Reinstate(changes::ReinstateArgs),
    Supersede(changes::SupersedeArgs),
    SupersedeModel(models::SupersedeArgs),
    ReinstateModel(models::ReinstateArgs),
    Replay(replay::Arguments),
}

pub(crate) fn run(command: &Command, output: Output) -> anyhow::Result<ExitCode> {
    match command {
        Command::Get(args) => get(args, output),
        Command::Set(args) => set(args, output),
        Command::Batch(args) => batch::run(args),
        Command::Recipients(args) => recipients::run(args, output),
        Command::Revoke(args) => changes::revoke(args, output),
        Command::Reinstate(args) => changes::reinstate(args, output),
        Command::Supersede(args) => changes::supersede(args, output),
        Command::SupersedeModel(args) => models::supersede(args, output),
        Command::ReinstateModel(args) => models::reinstate(args, output),
        Command::Replay(args) => replay::run(args, output),
    }
}

/// The durability level that a command waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Wait {
    /// The entry is on disk on a quorum of nodes.
    Committed,
    /// The entry is covered by a fully signed checkpoint, and its receipt is verified.
    Sealed,
}

/// Store a model output in the cache.
///
/// Reads the output from FILE or standard input, stores it under its fingerprint, and by default
/// waits until the entry is sealed. If the fingerprint already has a different output, the model
/// was not deterministic: the new output is rejected and the conflict is recorded.
#[derive(Args)]
#[command(after_help = "\
Example:
  candor cache set response.json --ttl 7d --request request.json \\
    --model-version 2026-05-01 --hardware-class undisclosed")]
pub(crate) struct SetArgs {
    /// File with the output, or `-` for standard input.
    #[arg(value_name = "FILE", default_value = "-")]
    value: PathBuf,
    /// How long the result may be served, such as `90s`, `1h` or `7d`.
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = duration::parse_positive)]
    ttl: Duration,
    /// Media type of the output. Default: `text/plain; charset=utf-8` for valid UTF-8, otherwise
    /// `application/octet-stream`.
    #[arg(long, value_name = "TYPE")]
    media_type: Option<String>,
    #[command(flatten)]
    fields: FieldArgs,
    #[command(flatten)]
    metadata: MetadataArgs,
    /// Durability level to wait for.
    #[arg(long, value_enum, default_value_t = Wait::Sealed, value_name = "LEVEL")]
    wait: Wait,
    #[command(flatten)]
    connection: Connection,
}

/// Caller-supplied metadata about an inference. It is recorded but not verified.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Metadata")]
struct MetadataArgs {
    /// Digest of the model's weights.
    #[arg(long, value_name = "DIGEST")]
    model_checksum: Option<String>,
    /// Model version reported in the provider's response. The write is rejected if it differs from
    /// --model-version.
    #[arg(long, value_name = "VERSION")]
    observed_model_version: Option<String>,
    /// Provider's finish reason, such as `stop`, `length` or `max_tokens`. Stored in the media
    /// type. Not needed if the output is the provider's complete response.
    #[arg(long, value_name = "REASON")]
    finish_reason: Option<String>,
    /// Number of prompt tokens.
    #[arg(long, value_name = "N")]
    input_tokens: Option<u64>,
    /// Number of output tokens.
    #[arg(long, value_name = "N")]
    output_tokens: Option<u64>,
    /// Inference latency in milliseconds.
    #[arg(long, value_name = "MS")]
    latency_ms: Option<u64>,
    /// Trace ID from your tracing system.
    #[arg(long, value_name = "ID")]
    trace_id: Option<String>,
    /// ID of the decision that uses this output.
    #[arg(long, value_name = "ID")]
    decision: Option<String>,
    /// Pseudonym of the person concerned. Must be a digest, never a name.
    #[arg(long, value_name = "DIGEST")]
    person: Option<String>,
}

/// Look up a cached result, verify it, and print it.
///
/// Identify the result by its fingerprint or by the fingerprint flags. Every lookup is recorded in
/// the ledger. On a miss, exits with status 3 and prints the reason to standard error. A value that
/// fails verification is never printed.
#[derive(Args)]
#[command(after_help = "\
Examples:
  candor cache get --request request.json --model-version 2026-05-01 --hardware-class undisclosed
  candor cache get 3f9a1c07 --as-of 2026-05-14T10:00:00Z")]
pub(crate) struct GetArgs {
    /// Fingerprint, or a prefix of at least 8 hex digits.
    #[arg(value_name = "FINGERPRINT")]
    fingerprint: Option<String>,
    /// Write the value to this file instead of standard output.
    #[arg(long, short = 'o', value_name = "FILE")]
    out: Option<PathBuf>,
    /// Maximum age of the checkpoint that proves the result. Default: 10s.
    #[arg(long, value_name = "DURATION", value_parser = duration::parse)]
    max_age: Option<Duration>,
    #[command(flatten)]
    fields: FieldArgs,
    /// Return the result that was active at a past time (2026-05-14T10:00:00Z,
    /// 2026-05-14T12:00+02:00, or 2026-05-14 in UTC) or just after a sequence number.
    ///
    /// The value may have been revoked since. Requires the `audit` right. The lookup is recorded,
    /// including the time requested.
    #[arg(
        long,
        value_name = "TIME|SEQ",
        value_parser = point_in_time::parse_moment,
        conflicts_with_all = ["max_age", "wait"]
    )]
    as_of: Option<Moment>,
    /// Durability level to wait for. With `sealed`, a majority of nodes confirm that the result was
    /// active when it was read.
    #[arg(long, value_enum, default_value_t = Wait::Committed, value_name = "LEVEL")]
    wait: Wait,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `candor cache set`.
fn set(args: &SetArgs, output: Output) -> anyhow::Result<ExitCode> {
    let fields = args.fields.validate()?;
    let mut options = SetOptions {
        media_type: args.media_type.clone(),
        told: args.metadata.to_metadata()?,
        wait_for: Some(args.wait.into()),
        timeout: None,
    };
    if let Some(reason) = &args.metadata.finish_reason {
        options = options.with_finish_reason(reason)?;
    }

    let value = read_value(&args.value)?;
    let finish = finish_reason(options.media_type.as_deref().unwrap_or_default(), &value);
    session::block_on(async {
        let client = args.connection.client()?;
        let attested = client.set(&fields, value, args.ttl, options).await?;
        output.print(attested_json(&attested, finish.as_deref()), || {
            attested_text(&attested, finish.as_deref())
        })
    })
}

/// Runs `candor cache get`.
fn get(args: &GetArgs, output: Output) -> anyhow::Result<ExitCode> {
    let options = GetOptions {
        wait_for: Some(args.wait.into()),
        max_age: args.max_age,
        timeout: None,
    };
    if args.fingerprint.is_some() && args.fields.has_identifying_flag() {
        let error = "pass either a fingerprint or the fingerprint flags, not both";
        return Err(Usage(error.to_owned()).into());
    }

    let fields = match args.fingerprint {
        Some(_) => None,
        None => Some(args.fields.validate()?),
    };

    session::block_on(async {
        let client = args.connection.client()?;
        let fingerprint = match (&fields, &args.fingerprint) {
            (Some(fields), _) => client.fingerprint(fields)?,
            (None, text) => {
                session::fingerprint(&client, text.as_deref().unwrap_or_default()).await?
            }
        };

        let out = args.out.as_deref();
        if let Some(moment) = args.as_of {
            return point_in_time::print(
                &client.get_as_of(fingerprint, moment).await?,
                out,
                output,
            );
        }

        let lookup = match &fields {
            Some(fields) => client.get(fields, options).await?,
            None => client.look_up(fingerprint, None, options).await?,
        };
        match lookup {
            Lookup::Hit(verified) => print_hit(&verified, out, output),
            Lookup::Miss(missed) => print_miss(&missed, output),
        }
    })
}

impl From<Wait> for WaitFor {
    fn from(wait: Wait) -> Self {
        match wait {
            Wait::Committed => Self::Committed,
            Wait::Sealed => Self::Sealed,
        }
    }
}

impl MetadataArgs {
    fn to_metadata(&self) -> Result<Metadata, Usage> {
        Ok(Metadata {
            decision: self.decision.clone(),
            input_tokens: self.input_tokens,
            latency_ms: self.latency_ms,
            model_checksum: parse_digest("--model-checksum", self.model_checksum.as_deref())?,
            observed_model_version: self.observed_model_version.clone(),
            output_tokens: self.output_tokens,
            person: parse_digest("--person", self.person.as_deref())?,
            trace_id: self.trace_id.clone(),
        })
    }
}

fn attested_json(attested: &Attested, finish_reason: Option<&str>) -> Value {
    json!({
        "finish_reason": finish_reason,
        "fingerprint": attested.fingerprint.to_string(),
        "version": attested.version,
        "renewed": attested.renewed,
        "expires": attested.expires.to_string(),
        "entry": recorded_json(&attested.recorded),
    })
}

fn attested_text(attested: &Attested, finish_reason: Option<&str>) -> String {
    let renewed = if attested.renewed {
        ", already cached: expiry renewed"
    } else {
        ""
    };
    let finish =
        finish_reason.map(|reason| format!("finish     {}\n", describe_finish_reason(reason)));
    format!(
        "{}\nversion    {}{renewed}\nexpires    {}\n{}{}",
        attested.fingerprint,
        attested.version,
        attested.expires,
        finish.unwrap_or_default(),
        recorded_text(&attested.recorded)
    )
}

fn print_hit(verified: &Verified, out: Option<&Path>, output: Output) -> anyhow::Result<ExitCode> {
    let provenance = verified.provenance();
    let finish = verified
        .finish_reason()
        .map(|reason| format!("; finish reason {}", describe_finish_reason(&reason)));

    output.print_data(verified.value(), out, hit_json(verified, out), || {
        format!(
            "hit: version {} by {}, written {} (entry {}), expires {}; verified against the \
                 checkpoint of size {} sealed {}; lookup recorded as entry {}{}",
            provenance.version,
            escaped(&provenance.writer),
            provenance.written,
            provenance.write_seq,
            provenance.expires,
            provenance.as_of.size,
            provenance.as_of.sealed,
            provenance.read_seq,
            finish.unwrap_or_default(),
        )
    })
}

fn hit_json(verified: &Verified, out: Option<&Path>) -> Value {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    let provenance = verified.provenance();
    let value = match out {
        Some(_) => None,
        None => Some(BASE64_STANDARD.encode(verified.value())),
    };

    json!({
        "outcome": "hit",
        "fingerprint": provenance.fingerprint.to_string(),
        "version": provenance.version,
        "media_type": provenance.media_type,
        "value_base64": value,
        "value_file": out.map(|path| path.display().to_string()),
        "value_len": verified.value().len(),
        "write_seq": provenance.write_seq.0,
        "writer": provenance.writer,
        "written": provenance.written.to_string(),
        "expires": provenance.expires.to_string(),
        "read_seq": provenance.read_seq.0,
        "read_sealed": provenance.read_sealed,
        "checkpoint": {
            "size": provenance.as_of.size.0,
            "sealed": provenance.as_of.sealed.to_string(),
        },
        "told": {
            "finish_reason": verified.finish_reason(),
            "input_tokens": provenance.input_tokens,
            "output_tokens": provenance.output_tokens,
            "latency_ms": provenance.latency_ms,
        },
    })
}

fn print_miss(missed: &CacheMiss, output: Output) -> anyhow::Result<ExitCode> {
    let (reason, successor) = describe_miss(&missed.reason);
    if output == Output::Json {
        let fields = json!({
            "outcome": "miss",
            "reason": reason,
            "successor": successor,
            "read_seq": missed.seq.0,
        });
        output.print(fields, String::new)?;
    } else {
        let by = successor
            .map(|successor| format!(" by {successor}"))
            .unwrap_or_default();
        eprintln!(
            "miss: {reason}{by}; lookup recorded as entry {}",
            missed.seq
        );
    }
    Ok(ExitCode::from(CACHE_MISS))
}

/// Returns the miss reason as the ledger spells it, and the successor of a superseded result.
pub(crate) fn describe_miss(reason: &MissReason) -> (&'static str, Option<String>) {
    match reason {
        MissReason::Absent => ("absent", None),
        MissReason::Erased => ("erased", None),
        MissReason::Expired => ("expired", None),
        MissReason::Revoked => ("revoked", None),
        MissReason::Superseded(successor) => ("superseded", Some(successor.to_string())),
    }
}

fn read_value(path: &Path) -> anyhow::Result<Vec<u8>> {
    if path.as_os_str() != "-" {
        return std::fs::read(path).with_context(|| format!("cannot read `{}`", path.display()));
    }

    let mut bytes = Vec::new();
    let mut stdin = std::io::stdin();
    if stdin.is_terminal() {
        eprintln!("reading the output from standard input; press Ctrl-D to finish");
    }

    stdin
        .read_to_end(&mut bytes)
        .context("cannot read standard input")?;
    Ok(bytes)
}

fn parse_digest(flag: &str, text: Option<&str>) -> Result<Option<TaggedDigest>, Usage> {
    text.map(TaggedDigest::parse)
        .transpose()
        .map_err(|error| Usage(format!("`{flag}`: {error}")))
}
