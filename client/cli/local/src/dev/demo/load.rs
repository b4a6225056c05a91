//! The demo's workload: clients that set and get until stopped, and track acknowledged requests.

use std::time::Duration;

use anyhow::Context as _;
use candor_client::{GetOptions, Lookup, SetOptions};
use candor_ledger::ids::RequestId;
use tokio::time::Instant;

use crate::load::{RoundContext, Workload};
use crate::random_name;
use crate::replay::metadata;
use crate::replay::trace::Request;

/// The workload's results are not needed afterward.
const TTL: Duration = Duration::from_hours(1);

/// A workload that derives new computations from the trace, and sets and gets each one.
pub(crate) struct TraceWorkload {
    requests: Vec<Request>,
    /// A random name that keeps these fingerprints distinct from those of other runs.
    name: String,
}

/// An acknowledged request and the time of its acknowledgement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ack {
    pub(crate) at: Instant,
    pub(crate) id: RequestId,
    pub(crate) is_set: bool,
}

impl TraceWorkload {
    pub(crate) fn new(requests: Vec<Request>) -> Self {
        Self {
            requests,
            name: random_name(),
        }
    }
}

impl Workload for TraceWorkload {
    type Answer = Ack;

    async fn round(&self, context: RoundContext<'_, Ack>) -> anyhow::Result<()> {
        let client = context.client;
        let worker = context.worker;
        let round = context.round;
        let mut record_ack = |id: Option<RequestId>, is_set| {
            if let Some(id) = id {
                context.answers.push(Ack {
                    at: Instant::now(),
                    id,
                    is_set,
                });
            }
        };

        let index = usize::try_from(worker + round)?;
        let request = self
            .requests
            .get(index % self.requests.len().max(1))
            .context("the trace is empty")?;
        let name = format!("{}-{worker}-{round}", self.name);
        let fields = request.fields_with_parameter("dev_load", &name)?;

        let options = SetOptions {
            told: metadata(request)?,
            ..SetOptions::default()
        };
        let set = client.set(&fields, &request.output, TTL, options).await?;
        record_ack(set.recorded.entry.request_id, true);

        match client.get(&fields, GetOptions::default()).await? {
            Lookup::Hit(verified) => record_ack(Some(verified.provenance().request_id), false),
            Lookup::Miss(missed) => record_ack(missed.entry.request_id, false),
        }
        Ok(())
    }
}

/// Returns the longest gap between consecutive acknowledgements after `from`.
pub(crate) fn longest_pause(acks: &[Ack], from: Instant) -> Duration {
    let mut last = from;
    let mut longest = Duration::ZERO;
    for ack in acks.iter().filter(|ack| ack.at >= from) {
        longest = longest.max(ack.at.duration_since(last));
        last = ack.at;
    }
    longest
}
