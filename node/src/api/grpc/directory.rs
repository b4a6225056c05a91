//! What calls get in addition from the single node of a ledger's directory.

use std::time::Duration;

use candor_ledger::entry::{Body, Entry, tenant};
use candor_proto::internal::BACKUP_BEHIND;
use tonic::metadata::{MetadataMap, MetadataValue};

use super::Api;
use super::call::Call;
use crate::cluster::redo::Redo;
use crate::data::store::ledger_damage;
use crate::env::Env;
use crate::env::gate::WriteGate;
use crate::error::{ApiError, ErrorCode};

/// Enough for a seal and one upload.
const BACKUP_WAIT_MAX: Duration = Duration::from_secs(3);

impl<E: Env> Api<E> {
    /// Waits briefly until the backup has an erasure, a legal hold or a revocation. The loss of the
    /// machine would otherwise undo what its caller takes for done.
    pub(super) async fn wait_for_backup(&self, call: &Call, line: &[u8]) {
        let env = &self.cluster.env;
        let Some(gate) = env.gate().filter(|gate| gate.has_backup()) else {
            return;
        };
        let Some(entry) = Entry::parse(line).ok().filter(protects) else {
            return;
        };

        let now = env.monotonic();
        let deadline = now + BACKUP_WAIT_MAX.min(call.deadline.saturating_duration_since(now) / 2);
        self.wait_for_seal(Some(entry.seq), None, deadline).await;
        gate.wait_for_backup(entry.seq.0 + 1, deadline).await;
    }

    /// Tells the caller if such a wait was in vain.
    pub(super) fn add_backup_header(&self, headers: &mut MetadataMap) {
        let gate = self.cluster.env.gate();
        if gate.is_some_and(WriteGate::is_backup_overdue) {
            headers.insert(BACKUP_BEHIND, MetadataValue::from_static("1"));
        }
    }

    /// Adds the remedy to an error that damage has caused. No other node can take the call.
    pub(super) fn with_remedy(&self, mut error: ApiError) -> ApiError {
        let Some(host) = self.cluster.env.gate().and_then(WriteGate::host) else {
            return error;
        };

        let is_ledger_damaged = ledger_damage(&self.ledger.reader.damages().borrow()).is_some();
        if error.code == ErrorCode::StorageDamaged {
            error.message = format!("{}: {}", error.message, host.remedy());
        } else if is_ledger_damaged && error.code.is_retriable() {
            error.message = format!("the ledger's files are damaged: {}", host.remedy());
        }
        error
    }
}

/// A key's registration and a refresh of the cache are part of ordinary writes, which must not wait.
fn protects(entry: &Entry) -> bool {
    Redo::repeats(entry) && !tenant::is_register(entry) && !matches!(entry.body, Body::Supersede(_))
}
