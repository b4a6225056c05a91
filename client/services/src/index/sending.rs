//! Sends a response while it holds its share of the service's memory.
//!
//! The server would take a whole message into its send buffer, and keep it there for as long as the
//! reader likes. So a task keeps the message, hands out copies of small parts, and gives up on a
//! slow reader.

use std::time::Duration;

use bytes::Bytes;
use futures::channel::mpsc::{self, Sender};
use futures::{SinkExt as _, StreamExt as _, stream};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;

const PART_LEN: usize = 64 << 10;

/// The time in which a reader must take the next part.
const PART_TIMEOUT: Duration = Duration::from_secs(15);

/// The time in which it must take all of them. The SDK gives up after as long.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_mins(5);

type Part = Result<Frame<Bytes>, Status>;

/// Returns the same response, and drops `permit` only once the memory of `body` is free.
pub(super) fn with_permit(body: Body, permit: impl Send + 'static) -> Body {
    let (parts, receiver) = mpsc::channel(0);
    tokio::spawn(async move {
        _ = timeout(RESPONSE_TIMEOUT, send(body, parts)).await;
        drop(permit);
    });
    // A complete response ends with its trailers, before this.
    let timeout_error =
        stream::once(async { Err(Status::unavailable("the response was read too slowly")) });
    Body::new(StreamBody::new(receiver.chain(timeout_error)))
}

/// Returns `None` if the reader has stalled or gone.
async fn send(mut body: Body, mut parts: Sender<Part>) -> Option<()> {
    let mut send = async |part| timeout(PART_TIMEOUT, parts.send(part)).await.ok()?.ok();
    while let Some(frame) = body.frame().await {
        match frame.map(Frame::into_data) {
            Ok(Ok(data)) => {
                for part in data.chunks(PART_LEN) {
                    // A slice would keep the whole message alive.
                    send(Ok(Frame::data(Bytes::copy_from_slice(part)))).await?;
                }
            }
            Ok(Err(trailers)) => send(Ok(trailers)).await?,
            Err(status) => send(Err(status)).await?,
        }
    }
    Some(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use std::sync::Arc;

    use tokio::sync::Semaphore;
    use tokio::time::{Instant, sleep};
    use tonic::codegen::http::HeaderMap;

    use super::*;

    /// Returns a message of 100 parts, its response, and the semaphore whose one permit that holds.
    fn respond() -> (Bytes, Body, Arc<Semaphore>) {
        let message: Bytes = (0..=250).cycle().take(100 * PART_LEN).collect();
        let frames = [
            Frame::data(message.clone()),
            Frame::trailers(HeaderMap::new()),
        ];
        let body = Body::new(StreamBody::new(stream::iter(frames.map(Part::Ok))));
        let permits = Arc::new(Semaphore::new(1));
        let permit = Arc::clone(&permits).try_acquire_owned().unwrap();
        (message, with_permit(body, permit), permits)
    }

    #[tokio::test(start_paused = true)]
    async fn the_permit_is_held_until_the_response_is_sent() {
        let (message, mut body, permits) = respond();
        let mut received = Vec::new();
        while let Ok(part) = body.frame().await.unwrap().unwrap().into_data() {
            received.extend_from_slice(&part);
            sleep(Duration::from_secs(1)).await;
            assert!(received.len() == message.len() || permits.available_permits() == 0);
        }
        assert!(received == message);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(permits.available_permits(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_loses_the_permit_and_the_message_and_gets_an_error() {
        for (pause, limit) in [
            (Duration::from_hours(1), PART_TIMEOUT),
            (PART_TIMEOUT / 2, RESPONSE_TIMEOUT),
        ] {
            let (message, mut body, permits) = respond();
            let started = Instant::now();
            let reader = tokio::spawn(async move {
                let mut parts = Vec::new();
                while let Ok(part) = body.frame().await.unwrap() {
                    parts.push(part.into_data().unwrap());
                    sleep(pause).await;
                }
                parts
            });
            drop(permits.acquire().await);
            assert_eq!(started.elapsed().as_secs(), limit.as_secs());
            let parts = reader.await.unwrap();
            assert!(message.is_unique() && parts.len() < 100);
        }
    }
}
