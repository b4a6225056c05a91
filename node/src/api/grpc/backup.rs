//! Bulk reads of checkpoints and stored outputs, used only by backups, and their reports.
#![allow(clippy::unused_async, reason = "`methods!` awaits every handler")]

use bytes::Bytes;
use candor_ledger::ids::TreeSize;
use candor_proto::audit_v1::backup_service_server::BackupService;
use candor_proto::audit_v1::{
    FoundValue, GetValuesRequest, GetValuesResponse, ListCheckpointsRequest,
    ListCheckpointsResponse, ReportBackupRequest, ReportBackupResponse, StoredValue,
};
use candor_proto::internal::backup_state::BackupState;

use super::call::Call;
use super::{Api, BackupWatch, convert};
use crate::env::Env;
use crate::error::ApiError;

/// Maximum size of the notes in one response, which fits about 150.
const NOTES_BYTES_MAX: usize = 2 << 20;
/// Maximum number of outputs in one request.
const VALUES_MAX: usize = 1_024;
/// Maximum size of the outputs in one response, unless a single output is larger.
const VALUES_BYTES_MAX: usize = 8 << 20;

impl<E: Env> Api<E> {
    pub(super) async fn list_checkpoints(
        &self,
        call: &Call,
        request: ListCheckpointsRequest,
    ) -> Result<ListCheckpointsResponse, ApiError> {
        // A backup needs a recent seal, and its reads of contents are recorded.
        if let Some(gate) = self.cluster.env.gate() {
            gate.wake();
        }

        // A backup reads until nothing is left, and should then have the newest entries.
        let sealed = self.ledger.applying.borrow().sealed;
        if TreeSize(request.after_size) >= sealed {
            self.seal_newest(call.deadline).await;
        }

        let mut notes = Vec::new();
        let mut bytes = 0;
        let sizes = self.ledger.reader.checkpoints().into_iter();
        for size in sizes.filter(|size| *size > TreeSize(request.after_size)) {
            // The checkpoint may have been pruned in the meantime.
            let Some(note) = self.ledger.reader.checkpoint(size)? else {
                continue;
            };
            bytes += note.len();
            notes.push(Bytes::from(note));
            if bytes >= NOTES_BYTES_MAX {
                break;
            }
        }
        Ok(ListCheckpointsResponse { notes })
    }

    pub(super) async fn get_values(
        &self,
        call: &Call,
        request: GetValuesRequest,
    ) -> Result<GetValuesResponse, ApiError> {
        if request.values.len() > VALUES_MAX {
            let message = format!("expected at most {VALUES_MAX}");
            return Err(ApiError::field("values", message));
        }

        let mut names = Vec::with_capacity(request.values.len());
        for (
            index,
            StoredValue {
                tenant,
                output_hash,
            },
        ) in request.values.into_iter().enumerate()
        {
            let hash = <[u8; 32]>::try_from(&output_hash[..]).map_err(|_| {
                ApiError::field(format!("values[{index}].output_hash"), "expected 32 bytes")
            })?;
            names.push((tenant, hash));
        }

        if let Some(gate) = self.cluster.env.gate() {
            gate.wake();
        }
        let fetch = self.ledger.reader.fetch_values(names, VALUES_BYTES_MAX);
        let stored = self.fetch_in_time(call, fetch).await?;
        let values = stored.into_iter().map(|value| FoundValue {
            value: value.map(Bytes::from),
        });
        Ok(GetValuesResponse {
            values: values.collect(),
        })
    }

    fn report_backup(
        &self,
        request: ReportBackupRequest,
        state: BackupState,
    ) -> Result<ReportBackupResponse, ApiError> {
        if request.created.is_none() {
            return Err(ApiError::field("created", "expected a time"));
        }

        // A time in the future would silence the alerts until then.
        let now = self.cluster.env.wall();
        let seconds = |time: Option<_>, field: &'static str| {
            let time = time.map(|time| convert::micros(&time, field)).transpose()?;
            Ok::<_, ApiError>(time.map_or(0, |time| time.min(now).0 / 1_000_000))
        };
        let created = seconds(request.created, "created")?;
        let verified = seconds(request.verified, "verified")?;
        let rehearsed = seconds(request.rehearsed, "rehearsed")?;

        let metrics = &self.cluster.metrics;
        metrics.backup_created.set(created);
        metrics.backup_verified.set(verified);
        metrics.backup_rehearsed.set(rehearsed);
        // A directory's server tells its node at each start whether there is a backup.
        let env = &self.cluster.env;
        if state.is_continuous && env.gate().is_none() {
            BackupWatch::remember(env.disk());
        }
        self.backup.update(state, env.monotonic());
        Ok(ReportBackupResponse {})
    }
}

methods! {
    impl BackupService in "candor.audit.v1";
    {
        async fn report_backup(
            &self,
            request: tonic::Request<ReportBackupRequest>,
        ) -> Result<tonic::Response<ReportBackupResponse>, tonic::Status> {
            let method = "/candor.audit.v1.BackupService/report_backup";
            let state = BackupState::read(request.metadata());
            self.handle(request, method, async |api, _, message| api.report_backup(message, state))
                .await
        }
    }
}
