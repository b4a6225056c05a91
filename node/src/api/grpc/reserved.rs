//! Access to the records of the reserved tenant `_anchor`. Only the right `anchor` adds them. Other
//! tenants may read them, because their evidence includes them.

use bytes::Bytes;
use candor_ledger::entry::{Body, Entry, reserved};
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::{batch_read, issued};
use candor_ledger::rules::Operation;
use candor_proto::record_v1::{ReadContentRequest, ReadContentResponse};

use super::call::{Call, require_right};
use super::{Api, period};
use crate::api::access::BATCH_ADD;
use crate::api::principal::{Principal, Right};
use crate::data::store::none_if_damaged;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// Splits the subject of a lifecycle request into a tenant and the subject itself. The prefix
/// `_anchor/` selects the reserved tenant.
pub(super) fn tenant_and_subject<'a>(
    principal: &'a Principal,
    text: &'a str,
) -> (&'a str, &'a str) {
    match text.split_once('/') {
        Some((reserved::TENANT, subject)) => (reserved::TENANT, subject),
        _ => (&principal.tenant, text),
    }
}

/// Returns whether a principal may read an entry: one of its own tenant, of the log, or a reserved
/// record that is not about another tenant. With `audit-all` it may read any.
pub(super) fn is_visible(principal: &Principal, entry: &Entry) -> bool {
    let is_shared = || {
        reserved::kind_of(entry).is_some()
            && reserved::audience(entry).is_none_or(|tenant| tenant == principal.tenant)
    };
    principal.may(Right::AuditAll)
        || (entry.tenant == principal.tenant && period::allows(principal, entry))
        || entry.tenant.is_empty()
        || is_shared()
}

impl<E: Env> Api<E> {
    /// Checks that reserved kinds come from the reserved tenant, and that nothing else does.
    pub(super) fn authorize_kind(
        &self,
        call: &Call,
        operation: &Operation,
    ) -> Result<(), ApiError> {
        let Operation::AddRecord(add) = operation else {
            return Ok(());
        };

        let kind = &add.kind;
        let principal = &call.principal;
        let message = match (reserved::is_kind(kind), principal.may(Right::Anchor)) {
            _ if batch_read::is_operation(operation) => {
                "only the nodes record who has read contents".to_owned()
            }
            _ if issued::is_operation(operation) => "only the nodes record reports".to_owned(),
            (true, false) => format!("records of kind `{kind}` require the right `anchor`"),
            (false, true) => "the right `anchor` only adds records of reserved kinds".to_owned(),
            _ => return Ok(()),
        };

        let error = ApiError::new(ErrorCode::PermissionDenied, message);
        self.record_denial(BATCH_ADD, Some(principal), &error);
        Err(error)
    }

    /// Returns a reserved record's content, or `None` if the entry is any other and the caller may
    /// read contents of its tenant. A reserved content holds no tenant's data, so reading it
    /// appends no entry.
    pub(super) async fn reserved_content(
        &self,
        call: &Call,
        request: &ReadContentRequest,
        entry: &Entry,
        line: &Bytes,
    ) -> Result<Option<ReadContentResponse>, ApiError> {
        let (Some(kind), Body::RecordAdd(record)) = (reserved::kind_of(entry), &entry.body) else {
            require_right(&call.principal, &[Right::Read, Right::Audit])?;
            return Ok(None);
        };
        if kind != reserved::TIMESTAMP {
            require_right(&call.principal, &[Right::Anchor])?;
        }

        let content = record
            .content
            .get(&request.role)
            .ok_or_else(|| ApiError::field("role", "no content has this role"))?;
        let reader = &self.ledger.reader;
        let fetch = reader.fetch_value(reserved::TENANT, &content.digest);
        let fetched = self.fetch_in_time(call, fetch).await;
        let value = none_if_damaged(fetched)?.ok_or_else(|| {
            self.cluster.metrics.withheld_damaged.inc();
            let message = "the content is missing or damaged on this node";
            ApiError::new(ErrorCode::StorageDamaged, message)
        })?;

        let seq = Seq(request.seq);
        let known = TreeSize(request.known_size);
        let base = self.choose_base(known, &[seq], None)?;
        let record = self.proof(seq, Some(line.clone()), base.as_ref())?;
        let checkpoint = base.map(|base| self.checkpoint_proof(&base, known));
        Ok(Some(ReadContentResponse {
            recorded: None,
            record: Some(record),
            value: Bytes::from(value),
            checkpoint: checkpoint.transpose()?,
        }))
    }
}
