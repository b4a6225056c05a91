//! `candor cache replay`: replays a recorded trace against a cluster and reports what the cache saved.

use std::num::{NonZeroU32, NonZeroUsize};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use candor_local::load::percentile;
use candor_local::replay::{Latencies, ReplayOptions, ReplayStats, replay, trace};
use clap::Args;
use serde_json::json;

use crate::common::duration;
use crate::common::output::{Count, HumanDuration, Lines, Output, progress_bar};
use crate::common::session::{self, Connection};

/// Replay a recorded trace through the cache and report the savings.
///
/// Each request is looked up first. On a miss, the recorded output is stored in place of a real
/// inference, so a later repeat is a verified hit. Requests with the same fingerprint run on the
/// same client in file order, so a repeat always finds the earlier write. The replay continues
/// across leader failures.
#[derive(Args)]
pub(crate) struct Arguments {
    /// Trace file in JSON Lines format. Default: the built-in trace of 517 requests to
    /// SmolLM2-135M-Instruct.
    trace: Option<PathBuf>,
    /// Number of concurrent clients.
    #[arg(long, value_name = "N", default_value = "8")]
    clients: NonZeroUsize,
    /// Maximum requests to start per second.
    #[arg(long, value_name = "N")]
    rate: Option<NonZeroU32>,
    /// On a miss, wait for as long as the recorded inference took.
    #[arg(long)]
    real_time: bool,
    /// How long the results may be served.
    #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = duration::parse_positive)]
    ttl: Duration,
    /// Log the ID, kind and sequence number of each request to this file as it is acknowledged.
    #[arg(long, value_name = "FILE")]
    acked: Option<PathBuf>,
    #[command(flatten)]
    connection: Connection,
}

/// Runs `candor cache replay`.
pub(crate) fn run(args: &Arguments, output: Output) -> anyhow::Result<ExitCode> {
    let requests = match &args.trace {
        Some(path) => trace::read(path)?,
        None => trace::embedded()?,
    };
    let mut options = ReplayOptions::new(args.clients, args.ttl);
    options.rate = args.rate;
    options.real_time = args.real_time;
    options.acked.clone_from(&args.acked);

    session::block_on(async {
        let client = args.connection.client()?;
        let bar = progress_bar(requests.len().try_into()?, "replay");
        let stats = replay(&client, requests, options, move || bar.inc(1)).await?;
        output.print(to_json(&stats), || to_text(&stats))
    })
}

fn to_json(stats: &ReplayStats) -> serde_json::Value {
    json!({
        "requests": stats.requests,
        "hits": stats.hits,
        "misses": stats.misses,
        "conflicts": stats.conflicts,
        "asked_again": stats.retried,
        "acknowledged": stats.acknowledged,
        "input_tokens_saved": stats.input_tokens_saved,
        "output_tokens_saved": stats.output_tokens_saved,
        "model_time_saved_ms": millis(stats.model_time_saved),
        "model_time_of_misses_ms": millis(stats.model_time_spent),
        "get_p50_us": percentile(&stats.gets, 50).as_micros(),
        "get_p99_us": percentile(&stats.gets, 99).as_micros(),
        "set_p50_us": percentile(&stats.sets, 50).as_micros(),
        "set_p99_us": percentile(&stats.sets, 99).as_micros(),
        "took_ms": millis(stats.took),
    })
}

fn to_text(stats: &ReplayStats) -> String {
    let mut text = Lines::default();
    text.push(format_args!(
        "requests   {}: {} hits, {} misses, {} conflicts; {} acknowledged, in {}",
        Count(stats.requests),
        Count(stats.hits),
        Count(stats.misses),
        Count(stats.conflicts),
        Count(stats.acknowledged),
        HumanDuration(stats.took),
    ));
    text.push(format_args!(
        "saved      {} tokens ({} prompt, {} output) and {} of model time",
        Count(stats.tokens_saved()),
        Count(stats.input_tokens_saved),
        Count(stats.output_tokens_saved),
        HumanDuration(stats.model_time_saved),
    ));
    text.push(format_args!("get        {}", Latencies(&stats.gets)));
    text.push(format_args!("set sealed {}", Latencies(&stats.sets)));

    if stats.retried > 0 {
        let retries = Count(stats.retried);
        text.push(format_args!(
            "retried    {retries} requests after transient errors"
        ));
    }
    text.into_text()
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
