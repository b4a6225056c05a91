//! Admits gRPC requests before they are decoded: first the caller, then the memory that they take.

use std::convert::Infallible;
use std::sync::Arc;

use bytes::{Buf as _, Bytes, BytesMut};
use candor_proto::error_metadata;
use http_body_util::{BodyExt as _, Full};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response, request::Parts};
use tonic::service::Routes;
use tower::ServiceExt as _;
use tower::util::BoxCloneSyncService;

use super::decode_cost::{BYTE_COPIES, Malformed, REQUEST_BYTES_MAX, Schema};
use crate::error::{ApiError, ErrorCode};

/// The memory of all requests in progress on one port. That is twelve messages of the largest size,
/// which would about fill the proposer's queue.
const MEMORY_BYTES: usize = 544 << 20;
/// The part of it that large requests leave to ordinary ones.
const RESERVE_BYTES: usize = 64 << 20;
/// The most that an ordinary request takes.
const ORDINARY_BYTES_MAX: usize = 2 << 20;

/// The flag of compression and the length, which precede a message.
const PREFIX_LEN: usize = 5;

/// Checks a request's caller by its headers and connection.
pub(super) type Authorize = Box<dyn Fn(&Parts) -> Result<(), Status> + Send + Sync>;

/// The services of one port, with their checks.
pub(super) struct Intake {
    routes: Routes,
    authorize: Authorize,
    /// Counts a refusal, and converts it.
    reject: Box<dyn Fn(ApiError) -> Status + Send + Sync>,
    schema: Arc<Schema>,
    /// No service of this port takes a longer message.
    message_len_max: usize,
    memory: Arc<Semaphore>,
}

impl Intake {
    pub(super) fn new(
        routes: Routes,
        authorize: Authorize,
        reject: impl Fn(ApiError) -> Status + Send + Sync + 'static,
        schema: Arc<Schema>,
        message_len_max: usize,
    ) -> Self {
        Self {
            routes: routes.prepare(),
            authorize,
            reject: Box::new(reject),
            schema,
            message_len_max,
            memory: Arc::new(Semaphore::new(MEMORY_BYTES)),
        }
    }

    pub(super) fn into_service(
        self,
    ) -> BoxCloneSyncService<Request<Body>, Response<Body>, Infallible> {
        let intake = Arc::new(self);
        BoxCloneSyncService::new(tower::service_fn(move |request| {
            let intake = Arc::clone(&intake);
            async move {
                Ok(intake
                    .serve(request)
                    .await
                    .unwrap_or_else(Status::into_http))
            }
        }))
    }

    async fn serve(&self, request: Request<Body>) -> Result<Response<Body>, Status> {
        let (head, mut body) = request.into_parts();
        (self.authorize)(&head)?;

        // The handler keeps the decoded request until it responds.
        let mut memory = Reservation::new(&self.memory);
        if let Some(name) = self.schema.request_of(head.uri.path()) {
            let framed = self.receive(body, &mut memory).await?;
            self.reserve_for_decoding(name, &framed, &mut memory)
                .map_err(&self.reject)?;
            body = Body::new(Full::new(framed));
        }

        let request = Request::from_parts(head, body);
        let Ok(response) = self.routes.clone().oneshot(request).await;
        Ok(response)
    }

    /// Reads the first message of a body, with its prefix. If that is incomplete or too long, the
    /// service will say so.
    async fn receive(&self, mut body: Body, memory: &mut Reservation) -> Result<Bytes, Status> {
        let mut framed = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame?.into_data() else {
                continue;
            };
            memory
                .grow(data.len() * BYTE_COPIES)
                .map_err(&self.reject)?;
            framed.extend_from_slice(&data);

            match message_len(&framed) {
                Some(len) if len > self.message_len_max => {
                    framed.truncate(PREFIX_LEN);
                    break;
                }
                // The service would decode further messages, only to drop them.
                Some(len) if framed.len() > PREFIX_LEN + len => {
                    framed.truncate(PREFIX_LEN + len);
                    break;
                }
                _ => {}
            }
        }
        Ok(framed.freeze())
    }

    fn reserve_for_decoding(
        &self,
        name: &str,
        framed: &[u8],
        memory: &mut Reservation,
    ) -> Result<(), ApiError> {
        // The service decodes neither a compressed message nor an incomplete one.
        let message = match framed.split_at_checked(PREFIX_LEN) {
            Some(([0, ..], message)) if message_len(framed) == Some(message.len()) => message,
            _ => return Ok(()),
        };

        let cost = self.schema.cost(name, message).map_err(|Malformed| {
            let name = name.trim_start_matches('.');
            ApiError::field("message", format!("is not a valid `{name}`"))
        })?;
        if cost.saturating_add(memory.bytes()) > REQUEST_BYTES_MAX {
            let message = format!(
                "the request has too many items or values: decoding it would take over {} MiB. \
                 Send it in smaller batches",
                REQUEST_BYTES_MAX >> 20
            );
            let limit = u64::try_from(REQUEST_BYTES_MAX).unwrap_or(u64::MAX);
            let error = ApiError::new(ErrorCode::TooLarge, message);
            return Err(error.with(error_metadata::LIMIT, limit));
        }
        memory.grow(cost)
    }
}

/// Returns the length in a message's prefix, once that is complete.
fn message_len(framed: &[u8]) -> Option<usize> {
    let mut len = framed.get(1..PREFIX_LEN)?;
    usize::try_from(len.get_u32()).ok()
}

/// One request's share of a port's memory.
struct Reservation(OwnedSemaphorePermit);

impl Reservation {
    fn new(memory: &Arc<Semaphore>) -> Self {
        let nothing = Arc::clone(memory).try_acquire_many_owned(0);
        Self(nothing.expect("invariant: the semaphore is never closed"))
    }

    fn bytes(&self) -> usize {
        self.0.num_permits()
    }

    /// Takes more memory. It does not wait, because a request that is not read would block the
    /// others on its connection.
    fn grow(&mut self, bytes: usize) -> Result<(), ApiError> {
        let full = || {
            let message = "the node's memory for requests is full: retry later";
            ApiError::new(ErrorCode::QueueFull, message)
        };
        let memory = self.0.semaphore();
        let is_large = self.bytes().saturating_add(bytes) > ORDINARY_BYTES_MAX;
        if is_large && memory.available_permits() < bytes.saturating_add(RESERVE_BYTES) {
            return Err(full());
        }

        let permits = u32::try_from(bytes).map_err(|_| full())?;
        let more = Arc::clone(memory).try_acquire_many_owned(permits);
        self.0.merge(more.map_err(|_| full())?);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;

    #[test]
    fn large_requests_leave_room_for_ordinary_ones_and_return_their_memory() {
        let memory = Arc::new(Semaphore::new(MEMORY_BYTES));
        let mut large = Reservation::new(&memory);
        large.grow(MEMORY_BYTES - RESERVE_BYTES).unwrap();

        let mut other = Reservation::new(&memory);
        other.grow(ORDINARY_BYTES_MAX).unwrap();
        assert_eq!(other.grow(1).unwrap_err().code, ErrorCode::QueueFull);

        drop(large);
        other.grow(REQUEST_BYTES_MAX).unwrap();
    }
}
