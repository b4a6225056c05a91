//! Replays a trace of real inferences through the cache.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_client::{Client, ClientBuilder, Fields as _, GetOptions, Lookup, WaitFor};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_services::human::{Count, HumanDuration};

use super::context::{CALL_TIMEOUT, Demo};
use super::tamper;
use crate::dev::WORKERS;
use crate::replay::trace::{self, Request};
use crate::replay::{self, Latencies, ReplayOptions, ReplayStats};

/// Results are cached for a day, so that they are hits when the directory is reopened.
const TTL: Duration = Duration::from_hours(24);

/// The cached result that is verified and tampered with.
#[derive(Clone, Copy, Debug)]
pub(super) struct DemoSubject {
    pub(super) fingerprint: Fingerprint,
    /// The entry to tamper with.
    pub(super) seq: Seq,
}

impl Demo<'_> {
    pub(super) async fn replay(&self) -> anyhow::Result<DemoSubject> {
        let requests = trace::embedded()?;
        let total = u64::try_from(requests.len())?;
        let most_frequent = most_frequent(&requests)?;
        self.detail(format!(
            "  trace      {total} recorded requests to {}, {WORKERS} at a time",
            most_frequent.model_name
        ))?;

        let client = self.client()?;
        let options = ReplayOptions::new(WORKERS, TTL);
        let progress = self.reporter.progress("replay", total);
        let stats = replay::replay(&client, requests, options, progress).await?;

        ensure!(
            stats.requests == total,
            "only {} of {total} requests completed",
            stats.requests
        );
        ensure!(stats.hits > 0, "no request was a hit");
        ensure!(
            stats.conflicts == 0,
            "{} outputs conflicted with cached results",
            stats.conflicts
        );

        self.line(
            "replay",
            format!(
                "{} of {total} recorded calls to a real model were hits, which saved {} tokens",
                Count(stats.hits),
                Count(stats.tokens_saved())
            ),
        )?;
        self.report_stats(&stats)?;
        self.save_evidence(&client, &most_frequent).await
    }

    /// Saves the evidence for a request's result, for the later steps to verify.
    async fn save_evidence(
        &self,
        client: &Client,
        request: &Request,
    ) -> anyhow::Result<DemoSubject> {
        let fingerprint = client.fingerprint(&request.fields()?)?;

        // Evidence carries the value as the nodes store it, so this client must not decrypt it.
        let mut settings = self.folder.client_settings(CALL_TIMEOUT)?;
        settings.tenant_key = None;
        let keyless = ClientBuilder::from(settings).build()?;

        let options = GetOptions {
            wait_for: Some(WaitFor::Sealed),
            ..GetOptions::default()
        };
        let Lookup::Hit(hit) = keyless.look_up(fingerprint, None, options).await? else {
            bail!("the most frequent request is not in the cache");
        };

        let trail = keyless.auditlog(&fingerprint.to_string()).await?;
        let evidence = trail.evidence(&[&hit.value()[..]])?;
        let seq = tamper::first_with_output(&evidence)?;
        std::fs::write(self.folder.path("evidence.json"), evidence.render())?;
        Ok(DemoSubject { fingerprint, seq })
    }

    fn report_stats(&self, stats: &ReplayStats) -> anyhow::Result<()> {
        self.detail(format!(
            "  misses     {}: stored the recorded output of each ({} of model time)",
            Count(stats.misses),
            HumanDuration(stats.model_time_spent)
        ))?;
        self.detail(format!(
            "  hits       {}: each verified by the client against its fingerprint and a checkpoint",
            Count(stats.hits)
        ))?;
        self.detail(format!(
            "  saved      {} tokens ({} prompt, {} output) and {} of model time",
            Count(stats.tokens_saved()),
            Count(stats.input_tokens_saved),
            Count(stats.output_tokens_saved),
            HumanDuration(stats.model_time_saved)
        ))?;
        if let Some((price_in, price_out)) = self.options.prices {
            let tokens_in = stats.input_tokens_saved;
            let tokens_out = stats.output_tokens_saved;
            self.line("cost saved", format!("{} = {tokens_in} x {price_in} / 1,000,000 + {tokens_out} x {price_out} / 1,000,000",
            price_in.cost(tokens_in).plus(price_out.cost(tokens_out))
        ))?;
        }

        self.detail(format!("  get        {}", Latencies(&stats.gets)))?;
        if !stats.sets.is_empty() {
            self.detail(format!(
                "  set        {}, until sealed with three signatures and cosigned by a majority",
                Latencies(&stats.sets)
            ))?;
        }

        self.detail(format!(
            "  took       {} for {} acknowledged requests",
            HumanDuration(stats.took),
            Count(stats.acknowledged)
        ))
    }
}

/// Returns the most frequent request, which has the longest lifecycle to show.
fn most_frequent(requests: &[Request]) -> anyhow::Result<Request> {
    let mut counts: BTreeMap<[u8; 32], (usize, &Request)> = BTreeMap::new();
    for request in requests {
        let fingerprint = request.fields()?.to_fingerprint_fields()?.fingerprint();
        let (count, _) = counts.entry(fingerprint.0).or_insert((0, request));
        *count += 1;
    }

    let (_, request) = counts
        .into_values()
        .max_by_key(|(count, _)| *count)
        .context("the trace is empty")?;
    Ok(request.clone())
}
