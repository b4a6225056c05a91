//! What a node says about the clock, the other nodes and the backup. None of it is proved, so it only
//! ever adds a warning or a delay.

use candor_ledger::time::Micros;
use candor_macros::compiled_once;
use candor_proto::access_v1::GetCallerRequest;
use candor_proto::header;
use candor_proto::internal::backup_state::{BackupState, read_text};
use candor_proto::internal::{CLOCK_DOUBT, HISTORY, SILENT_NODES};
use tonic::Response;
use tonic::metadata::MetadataMap;

use crate::error::Error;
use crate::transport::endpoint::NodeChannel;
use crate::transport::inner::Inner;

#[derive(Clone, Debug, Default)]
pub(crate) struct Notices {
    pub(crate) clock_doubt: Option<String>,
    pub(crate) silent_nodes: Vec<u64>,
    pub(crate) backup: BackupState,
    pub(crate) history: Option<String>,
    pub(crate) backup_created: Option<Micros>,
}

impl Notices {
    #[compiled_once]
    pub(crate) async fn fetch(inner: &Inner) -> Result<Self, Error> {
        let send = |channel: NodeChannel, _| async move {
            let request = channel.request(GetCallerRequest {});
            let response = channel.access().get_caller(request).await?;
            Ok(Response::new(Self::read(response.metadata())))
        };
        let accept = |_, _, notices| async move { Ok(notices) };

        inner.read(None, send, accept).await
    }

    fn read(headers: &MetadataMap) -> Self {
        let silent = headers.get(SILENT_NODES);
        let silent = silent.and_then(|value| value.to_str().ok());
        let silent = silent.unwrap_or_default().split(',');
        let created = headers.get(header::BACKUP_CREATED);
        let seconds = created.and_then(|value| value.to_str().ok()?.parse::<u64>().ok());
        let history = headers.get(HISTORY).and_then(|value| value.to_str().ok());
        Self {
            backup_created: seconds.map(|seconds| Micros(seconds.saturating_mul(1_000_000))),
            clock_doubt: read_text(headers, CLOCK_DOUBT),
            silent_nodes: silent.filter_map(|node| node.parse().ok()).collect(),
            backup: BackupState::read(headers),
            history: history
                .filter(|text| hex::decode(text).is_ok())
                .map(str::to_owned),
        }
    }
}
