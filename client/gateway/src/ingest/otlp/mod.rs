//! OTLP: decodes the exports of OpenTelemetry's signals, and turns them into records.

use std::sync::Mutex;

use candor_runtime::locked;
use opentelemetry_proto::tonic::collector::logs::v1::{
    ExportLogsPartialSuccess, ExportLogsServiceResponse,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTracePartialSuccess, ExportTraceServiceResponse,
};

pub(super) use self::encoding::Encoding;
use super::{ParsedBatch, shortened};
use crate::ancestry::Ancestry;
use crate::metrics::IgnoredTelemetry;
use crate::price::PriceRule;

mod agent_log;
mod attributes;
mod claude_code;
mod codex;
mod draft;
mod encoding;
pub(super) mod errors;
mod gemini;
pub(super) mod grpc;
mod inference;
mod logs;
mod spans;
#[cfg(test)]
mod tests;
mod vercel;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Signal {
    Logs,
    Metrics,
    Traces,
}

/// The gateway's state that records depend on.
pub(super) struct ConversionContext<'g> {
    pub(super) ancestry: &'g Mutex<Ancestry>,
    pub(super) ignored: &'g IgnoredTelemetry,
    pub(super) prices: &'g [PriceRule],
    pub(super) store_content: bool,
}

impl Signal {
    pub(crate) const ALL: [Self; 3] = [Self::Logs, Self::Metrics, Self::Traces];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Logs => "logs",
            Self::Metrics => "metrics",
            Self::Traces => "traces",
        }
    }

    pub(crate) fn grpc_path(self) -> &'static str {
        match self {
            Self::Logs => "/opentelemetry.proto.collector.logs.v1.LogsService/Export",
            Self::Metrics => "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export",
            Self::Traces => "/opentelemetry.proto.collector.trace.v1.TraceService/Export",
        }
    }

    pub(super) fn parse(
        self,
        body: &[u8],
        encoding: Encoding,
        context: &ConversionContext<'_>,
    ) -> Result<ParsedBatch, String> {
        let (drafts, rejected) = match self {
            Self::Logs => logs::convert(encoding.decode(body)?, context.ignored),
            // Exporters send all signals to one address, and would log an error for each refusal.
            Self::Metrics => Default::default(),
            Self::Traces => {
                let export = encoding.decode(body)?;
                spans::convert(export, context.ignored, &mut locked(context.ancestry))
            }
        };

        let records = drafts.into_iter().map(|mut draft| {
            draft.add_cost(context.prices);
            draft.into_record(context.store_content)
        });
        Ok(ParsedBatch {
            records: records.collect(),
            rejected,
        })
    }

    /// Encodes the response. Rejected items are reported as a partial success, which tells the
    /// sender not to retry them.
    pub(super) fn reply(self, rejected: &[String], encoding: Encoding) -> Vec<u8> {
        let count = i64::try_from(rejected.len()).unwrap_or(i64::MAX);
        let error = (count > 0).then(|| shortened(rejected).join("\n"));
        match self {
            // Without a partial success, the responses of all signals are the same.
            Self::Logs | Self::Metrics => encoding.encode(&ExportLogsServiceResponse {
                partial_success: error.map(|error_message| ExportLogsPartialSuccess {
                    rejected_log_records: count,
                    error_message,
                }),
            }),
            Self::Traces => encoding.encode(&ExportTraceServiceResponse {
                partial_success: error.map(|error_message| ExportTracePartialSuccess {
                    rejected_spans: count,
                    error_message,
                }),
            }),
        }
    }
}
