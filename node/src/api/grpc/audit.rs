//! `candor.audit.v1`: entries, lifecycles, checkpoints and their proofs.
#![allow(clippy::unused_async, reason = "`methods!` awaits every handler")]

use bytes::Bytes;
use candor_ledger::entry::Subject;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::expiry::{ExpiredSet, Stub, leaf_of};
use candor_ledger::rules;
use candor_proto::audit_v1::audit_service_server::AuditService;
use candor_proto::audit_v1::{
    Acknowledgement, AttestRequest, AttestResponse, GetCheckpointRequest, GetCheckpointResponse,
    GetConsistencyRequest, GetConsistencyResponse, GetEntryRequest, GetEntryResponse,
    GetReceiptRequest, GetReceiptResponse, GetValuesRequest, GetValuesResponse,
    ListCheckpointsRequest, ListCheckpointsResponse, ListEntriesRequest, ListEntriesResponse,
    ListLifecycleRequest, ListLifecycleResponse, ListRangeRequest, ListRangeResponse, RangeItem,
    ResolveFingerprintRequest, ResolveFingerprintResponse, get_receipt_request, range_item,
};
use candor_proto::header;
use candor_proto::internal::UNSEALED;
use tonic::{Request, Response, Status};

use super::cache::{ProofOptions, refused};
use super::call::Call;
use super::convert::parse_entry;
use super::pages::{page_size, page_token};
use super::proofs::{hashes, not_sealed};
use super::reserved::{is_visible, tenant_and_subject};
use super::{Api, convert, period};
use crate::api::principal::Right;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// Maximum number of entries in a page of a lifecycle.
const LIFECYCLE_PAGE_MAX: u32 = 1_000;
const LIFECYCLE_PAGE_DEFAULT: u32 = 100;
/// Maximum number of entries in a page of the ledger.
const ENTRIES_PAGE_MAX: u32 = 10_000;
const ENTRIES_PAGE_DEFAULT: u32 = 1_000;
/// Maximum size of the entries in a page. Their proofs, of up to 32 hashes each, at most double it.
const PAGE_BYTES_MAX: usize = 2 << 20;
const CANDIDATES_MAX: usize = 16;

impl<E: Env> Api<E> {
    pub(super) async fn attest(
        &self,
        call: &Call,
        request: AttestRequest,
    ) -> Result<AttestResponse, ApiError> {
        let operation = convert::attest(&request)?;
        self.check_attested_root(request.size, &request.root)
            .await?;

        let options = ProofOptions::new(
            request.wait_for,
            request.known_size,
            Acknowledgement::Sealed,
        );
        let (recorded, answer, checkpoint) = self
            .submit_change(call, &request.request_id, operation, &options)
            .await?;

        let refused = match answer {
            rules::Response::Attested => None,
            other => Some(refused(other)?),
        };
        Ok(AttestResponse {
            recorded: Some(recorded),
            refused,
            checkpoint,
        })
    }

    /// Checks that an attestation names a root that this ledger really had. The rules cannot check
    /// this, because the state holds no roots.
    async fn check_attested_root(&self, size: u64, root: &[u8]) -> Result<(), ApiError> {
        let sealed = self.sealed_size(TreeSize(size)).await?;
        if TreeSize(size) > sealed || size == 0 {
            return Err(ApiError::field(
                "size",
                format!("expected 1 to {sealed}, the sealed size"),
            ));
        }
        if self.ledger.reader.root_at(TreeSize(size))?.0[..] != *root {
            return Err(ApiError::field(
                "root",
                "does not match this ledger's root at that size",
            ));
        }
        Ok(())
    }

    pub(super) async fn get_entry(
        &self,
        call: &Call,
        request: GetEntryRequest,
    ) -> Result<GetEntryResponse, ApiError> {
        let seq = Seq(request.seq);
        self.require_entry(seq).await?;
        let line = self.read_visible_entry(call, seq).await?;
        self.seal_for_reader(Some(seq), call.deadline).await;

        let known = TreeSize(request.known_size);
        let base = self
            .choose_base(known, &[seq], None)?
            .filter(|base| base.size.covers(seq));
        let proof = self.proof(seq, Some(line), base.as_ref())?;
        let checkpoint = base
            .map(|base| self.checkpoint_proof(&base, known))
            .transpose()?;
        Ok(GetEntryResponse {
            proof: Some(proof),
            checkpoint,
        })
    }

    pub(super) async fn get_receipt(
        &self,
        call: &Call,
        request: GetReceiptRequest,
    ) -> Result<GetReceiptResponse, ApiError> {
        let seq = match request.entry {
            Some(get_receipt_request::Entry::Seq(seq)) => Seq(seq),
            Some(get_receipt_request::Entry::RequestId(text)) => {
                self.cluster.require_up_to_date().await?;
                self.find_request_entry(call, &text).await?
            }
            None => return Err(ApiError::field("entry", "expected `seq` or `request_id`")),
        };
        self.require_entry(seq).await?;

        let line = self.read_visible_entry(call, seq).await?;
        if !self.wait_for_seal(Some(seq), None, call.deadline).await {
            return Err(not_sealed(seq));
        }

        let known = TreeSize(request.known_size);
        let base = self.choose_base(known, &[seq], None)?.ok_or_else(|| {
            ApiError::new(ErrorCode::UnknownCheckpoint, "no checkpoint exists yet")
        })?;
        let proof = self.proof(seq, Some(line), Some(&base))?;
        let checkpoint = Some(self.checkpoint_proof(&base, known)?);
        Ok(GetReceiptResponse {
            proof: Some(proof),
            checkpoint,
        })
    }

    pub(super) async fn list_lifecycle(
        &self,
        call: &Call,
        request: ListLifecycleRequest,
    ) -> Result<ListLifecycleResponse, ApiError> {
        let wants_seal = true;
        self.lifecycle_page(call, request, wants_seal).await
    }

    async fn lifecycle_page(
        &self,
        call: &Call,
        request: ListLifecycleRequest,
        wants_seal: bool,
    ) -> Result<ListLifecycleResponse, ApiError> {
        let (tenant, subject) = tenant_and_subject(&call.principal, &request.subject);
        let subject = convert::subject(subject, "subject")?;
        let tenant = match subject {
            // The log's own entries have no tenant.
            Subject::Ledger => "",
            _ => tenant,
        };
        let entries_max = page_size(
            request.page_size,
            LIFECYCLE_PAGE_DEFAULT,
            LIFECYCLE_PAGE_MAX,
        )?;

        let known = TreeSize(request.known_size);
        let (base, mut next) = match request.page_token.as_str() {
            "" => {
                self.cluster.require_up_to_date().await?;
                let newest = rules::lifecycle(&*self.ledger.state.read(), tenant, &subject)?
                    .ok_or_else(no_entries)?
                    .last;
                if wants_seal {
                    self.seal_for_reader(Some(newest), call.deadline).await;
                }
                (self.choose_base(known, &[newest], None)?, Some(newest))
            }
            token => {
                let (base, seq) = self.resolve_page_token(token).await?;
                (base, Some(seq))
            }
        };

        let is_own = tenant == call.principal.tenant;
        if is_own {
            self.require_lifecycle_in_period(call, &subject).await?;
        }

        let mut entries = Vec::new();
        let mut bytes = 0;
        while let Some(seq) = next {
            if !entries.is_empty() && self.is_too_late_for(call, seq) {
                break;
            }

            let line = self.read_entry(call, seq).await?;
            if self.expiry_of(seq).is_some() {
                return Err(no_entries());
            }

            let entry = parse_entry(&line)?;
            if !is_own && entry.tenant == tenant && !is_visible(&call.principal, &entry) {
                return Err(no_entries());
            }
            if entry.tenant != tenant || entry.subject != subject {
                return Err(ApiError::field(
                    "page_token",
                    "the token belongs to another lifecycle",
                ));
            }

            bytes += line.len();
            entries.push(self.proof(seq, Some(line), base.as_ref())?);
            next = entry.subject_prev;
            if entries.len() >= entries_max || bytes >= PAGE_BYTES_MAX {
                break;
            }
        }

        let next_page_token = page_token(base.as_ref(), next);
        let checkpoint = base
            .map(|base| self.checkpoint_proof(&base, known))
            .transpose()?;
        let subject = subject.to_string();
        Ok(ListLifecycleResponse {
            subject,
            entries,
            checkpoint,
            next_page_token,
        })
    }

    pub(super) async fn resolve_fingerprint(
        &self,
        call: &Call,
        request: ResolveFingerprintRequest,
    ) -> Result<ResolveFingerprintResponse, ApiError> {
        let digits = request
            .prefix
            .trim_start_matches("fingerprint:")
            .trim_start_matches("sha3-256:");
        let is_hex = digits
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        if !is_hex || !(8..=64).contains(&digits.len()) {
            return Err(ApiError::field(
                "prefix",
                "expected 8 to 64 lower-case hex digits",
            ));
        }

        self.cluster.require_up_to_date().await?;
        let view = self.ledger.state.read();
        let tenant = &call.principal.tenant;
        let mut matches = rules::resolve_prefix(&*view, tenant, digits, CANDIDATES_MAX + 1)?;

        let more = matches.len() > CANDIDATES_MAX;
        matches.truncate(CANDIDATES_MAX);
        let candidates = matches
            .into_iter()
            .map(|fingerprint| fingerprint.to_string())
            .collect();
        Ok(ResolveFingerprintResponse { candidates, more })
    }

    pub(super) async fn get_checkpoint(
        &self,
        call: &Call,
        request: GetCheckpointRequest,
    ) -> Result<GetCheckpointResponse, ApiError> {
        let known = TreeSize(request.known_size);
        let min_sealed = request
            .min_sealed
            .map(|time| convert::micros(&time, "min_sealed"))
            .transpose()?;
        if request.size == 0
            && let Some(time) = min_sealed
        {
            self.seal_since(time, call.deadline).await?;
        } else if request.size == 0 {
            self.seal_newest(call.deadline).await;
            self.seal_directory(call.deadline).await?;
        }

        let base = match request.size {
            // Size 0 requests the newest checkpoint.
            0 => self.choose_base(TreeSize(0), &[], None)?,
            size => self.base_at(TreeSize(size))?,
        };
        let base = base.ok_or_else(|| {
            ApiError::new(
                ErrorCode::UnknownCheckpoint,
                "no checkpoint of that size is stored",
            )
        })?;

        let mut checkpoint = self.checkpoint_proof(&base, known)?;
        checkpoint.note = base.into_note();
        Ok(GetCheckpointResponse {
            checkpoint: Some(checkpoint),
        })
    }

    pub(super) async fn get_consistency(
        &self,
        _call: &Call,
        request: GetConsistencyRequest,
    ) -> Result<GetConsistencyResponse, ApiError> {
        let sealed = self.sealed_size(TreeSize(request.new_size)).await?;
        if request.old_size == 0
            || request.old_size > request.new_size
            || TreeSize(request.new_size) > sealed
        {
            let message = format!("expected 1 <= old_size <= new_size <= {sealed}");
            return Err(ApiError::field("new_size", message));
        }

        let path = self
            .ledger
            .reader
            .consistency(TreeSize(request.old_size), TreeSize(request.new_size))?;
        Ok(GetConsistencyResponse {
            path: hashes(&path),
        })
    }

    pub(super) async fn list_entries(
        &self,
        call: &Call,
        request: ListEntriesRequest,
    ) -> Result<ListEntriesResponse, ApiError> {
        let count = page_size(request.page_size, ENTRIES_PAGE_DEFAULT, ENTRIES_PAGE_MAX)?;
        let size = self.ledger.reader.size();
        let end = request
            .start
            .saturating_add(u64::try_from(count).unwrap_or(u64::MAX))
            .min(size.0);
        let range = Seq(request.start.min(end))..Seq(end);

        let bytes_max = u64::try_from(PAGE_BYTES_MAX).unwrap_or(u64::MAX);
        let entries = self.read_entries(call, range, bytes_max).await?;
        self.record_page("list_entries", &call.principal, &entries);
        let entries = entries.into_iter().map(Bytes::from).collect();
        let sealed_size = self.ledger.applying.borrow().sealed.0;
        Ok(ListEntriesResponse {
            entries,
            size: size.0,
            sealed_size,
        })
    }

    pub(super) async fn list_range(
        &self,
        call: &Call,
        request: ListRangeRequest,
    ) -> Result<ListRangeResponse, ApiError> {
        let count = page_size(request.page_size, ENTRIES_PAGE_DEFAULT, ENTRIES_PAGE_MAX)?;
        let sealed = self.sealed_size(TreeSize(request.size)).await?;
        if request.size == 0 || TreeSize(request.size) > sealed {
            let message = format!("expected 1 to {sealed}, the sealed size");
            return Err(ApiError::field("size", message));
        }
        if request.start >= request.end || request.end > request.size {
            let message = format!(
                "expected more than `start` and at most `size` ({})",
                request.size
            );
            return Err(ApiError::field("end", message));
        }

        let count = u64::try_from(count).unwrap_or(u64::MAX);
        let range = Seq(request.start)..Seq(request.end.min(request.start.saturating_add(count)));
        let bytes_max = u64::try_from(PAGE_BYTES_MAX).unwrap_or(u64::MAX);
        let lines = self.read_entries(call, range, bytes_max).await?;
        self.record_page("list_range", &call.principal, &lines);

        let read = u64::try_from(lines.len()).unwrap_or(u64::MAX);
        let end = TreeSize(request.start.saturating_add(read));
        let expired = self.ledger.reader.expired();
        let items = (request.start..)
            .zip(lines)
            .map(|(seq, line)| range_item_for(call, &expired, Seq(seq), line))
            .collect::<Result<_, _>>()?;

        let reader = &self.ledger.reader;
        let frontier = reader.frontier(TreeSize(request.start))?;
        let path = reader.consistency(end, TreeSize(request.size))?;
        Ok(ListRangeResponse {
            items,
            frontier: hashes(frontier.nodes()),
            path: hashes(&path),
        })
    }

    /// Reads an entry if it has not expired, and the caller may see it (see [`is_visible`]).
    pub(super) async fn read_visible_entry(
        &self,
        call: &Call,
        seq: Seq,
    ) -> Result<Bytes, ApiError> {
        if !self.ledger.reader.size().covers(seq) {
            return Err(ApiError::new(ErrorCode::EntryNotFound, "entry not found"));
        }

        let line = self.read_entry(call, seq).await?;
        let sees_all = call.principal.may(Right::AuditAll);
        if let Some(declaration) = self.expiry_of(seq) {
            let tenant = parse_entry(&self.read_entry(call, declaration).await?)?.tenant;
            if sees_all || tenant == call.principal.tenant {
                let message = format!("entry {seq} has expired, as entry {declaration} declares");
                return Err(ApiError::new(ErrorCode::EntryNotFound, message));
            }
        } else if sees_all || is_visible(&call.principal, &parse_entry(&line)?) {
            return Ok(line);
        }

        // Return the same error as for a missing entry, so that the positions of other tenants'
        // entries do not leak.
        Err(ApiError::new(ErrorCode::EntryNotFound, "entry not found"))
    }
}

pub(super) fn no_entries() -> ApiError {
    ApiError::new(ErrorCode::UnknownFingerprint, "the subject has no entries")
}

/// A range shows the caller's own tenant's entries and the log's own entries, unless they have
/// expired. With `audit-all` it shows every line, stubs included.
fn is_shown_in_range(call: &Call, line: &[u8], has_expired: bool) -> Result<bool, ApiError> {
    if call.principal.may(Right::AuditAll) {
        return Ok(true);
    }
    if has_expired {
        return Ok(false);
    }

    let entry = parse_entry(line)?;
    let is_own = entry.tenant == call.principal.tenant && period::allows(&call.principal, &entry);
    Ok(is_own || entry.tenant.is_empty())
}

fn range_item_for(
    call: &Call,
    expired: &ExpiredSet,
    seq: Seq,
    line: Vec<u8>,
) -> Result<RangeItem, ApiError> {
    let item = if is_shown_in_range(call, &line, expired.expiry_of(seq).is_some())? {
        range_item::Item::Entry(Bytes::from(line))
    } else {
        range_item::Item::LeafHash(Bytes::copy_from_slice(&leaf_of(&line).0))
    };
    Ok(RangeItem { item: Some(item) })
}

impl<E: Env> super::Service<E> {
    /// Handles `ListRange`. A client that predates expiry would take a stub for a forged entry. A
    /// forwarded call has no headers, so the node that the client called hides the stubs.
    async fn range_with_or_without_stubs(
        &self,
        request: Request<ListRangeRequest>,
    ) -> Result<Response<ListRangeResponse>, Status> {
        let wants_stubs = request.metadata().contains_key(header::STUBS);
        let method = "/candor.audit.v1.AuditService/list_range";
        let mut response = self
            .handle(request, method, async |api, call, message| {
                api.list_range(call, message).await
            })
            .await?;

        if !wants_stubs {
            hide_stubs(&mut response.get_mut().items);
        }
        Ok(response)
    }
}

fn hide_stubs(items: &mut [RangeItem]) {
    for RangeItem { item } in items {
        if let Some(range_item::Item::Entry(line)) = &*item
            && let Some(stub) = Stub::parse(line)
        {
            let leaf = Bytes::copy_from_slice(&stub.leaf.0);
            *item = Some(range_item::Item::LeafHash(leaf));
        }
    }
}

methods! {
    impl AuditService in "candor.audit.v1", forwarded by forwarded_audit;
    attest(AttestRequest) -> AttestResponse;
    get_entry(GetEntryRequest) -> GetEntryResponse;
    get_receipt(GetReceiptRequest) -> GetReceiptResponse;
    resolve_fingerprint(ResolveFingerprintRequest) -> ResolveFingerprintResponse;
    get_checkpoint(GetCheckpointRequest) -> GetCheckpointResponse;
    get_consistency(GetConsistencyRequest) -> GetConsistencyResponse;
    list_entries(ListEntriesRequest) -> ListEntriesResponse;
    list_checkpoints(ListCheckpointsRequest) -> ListCheckpointsResponse;
    get_values(GetValuesRequest) -> GetValuesResponse;
    [list_lifecycle, list_range] {
        async fn list_lifecycle(
            &self,
            request: Request<ListLifecycleRequest>,
        ) -> Result<Response<ListLifecycleResponse>, Status> {
            let wants_seal = !request.metadata().contains_key(UNSEALED);
            let method = "/candor.audit.v1.AuditService/list_lifecycle";
            self.handle(request, method, async move |api, call, message| {
                api.lifecycle_page(call, message, wants_seal).await
            })
            .await
        }

        async fn list_range(
            &self,
            request: Request<ListRangeRequest>,
        ) -> Result<Response<ListRangeResponse>, Status> {
            self.range_with_or_without_stubs(request).await
        }
    }
}
