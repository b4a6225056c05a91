//! A channel that sends a unary request's message and end-of-stream flag in one frame.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll};

use http_body::Frame;
use http_body_util::BodyExt as _;
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Bytes, Service, StdError, http};
use tonic::transport::Channel;

/// A channel for unary calls.
///
/// Tonic ends every request with an empty frame in a separate packet, which costs the server an
/// extra wait and wake-up. This channel sets the end-of-stream flag on the message itself.
#[derive(Clone, Debug)]
pub struct UnaryChannel(pub Channel);

impl Service<http::Request<Body>> for UnaryChannel {
    type Response = http::Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Self::Response, StdError>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        self.0.poll_ready(context).map_err(StdError::from)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        // Call the instance that `poll_ready` was called on, and keep the clone.
        let next = self.0.clone();
        let mut channel = mem::replace(&mut self.0, next);
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let message = SingleFrame(Some(body.collect().await?.to_bytes()));
            let request = http::Request::from_parts(head, Body::new(message));
            Ok(channel.call(request).await?)
        })
    }
}

/// A body with a single frame that ends the stream.
struct SingleFrame(Option<Bytes>);

impl http_body::Body for SingleFrame {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        Poll::Ready(self.0.take().map(|message| Ok(Frame::data(message))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }
}
