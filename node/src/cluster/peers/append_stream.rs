//! A long-lived bidirectional stream to a peer, on which requests and responses alternate.
//!
//! Raft appends use it, because a separate call for each needs more packets and more wake-ups at
//! both ends.

use candor_proto::raft_v1::peer_service_client::PeerServiceClient;
use candor_proto::raft_v1::{CallRequest, CallResponse};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Response, Status, Streaming};

use super::MESSAGE_LEN_MAX;

/// The append stream of one connection.
pub(super) struct AppendStream {
    channel: Channel,
    /// Taken out during an exchange. A cancelled exchange thus drops the stream, so the next
    /// request cannot receive a stale response.
    idle: Mutex<Option<OpenStream>>,
}

struct OpenStream {
    requests: mpsc::Sender<CallRequest>,
    responses: Streaming<CallResponse>,
}

impl AppendStream {
    /// Creates the stream lazily. Nothing is sent before the first request.
    pub(super) fn new(channel: Channel) -> Self {
        Self {
            channel,
            idle: Mutex::default(),
        }
    }

    /// Sends a request and returns the response.
    ///
    /// The peer may receive the request twice.
    pub(super) async fn send(
        &self,
        request: &CallRequest,
    ) -> Result<Response<CallResponse>, Status> {
        let idle = self.idle.lock().take();
        if let Some(mut stream) = idle
            // The stream may have ended long ago, when the peer's process exited.
            && let Ok(response) = stream.exchange(request).await
        {
            *self.idle.lock() = Some(stream);
            return Ok(response);
        }

        let mut stream = self.open().await?;
        let response = stream.exchange(request).await?;
        *self.idle.lock() = Some(stream);
        Ok(response)
    }

    async fn open(&self) -> Result<OpenStream, Status> {
        let (requests, receiver) = mpsc::channel(1);
        let responses = PeerServiceClient::new(self.channel.clone())
            .max_decoding_message_size(MESSAGE_LEN_MAX)
            .max_encoding_message_size(MESSAGE_LEN_MAX)
            .talk(ReceiverStream::new(receiver))
            .await?
            .into_inner();
        Ok(OpenStream {
            requests,
            responses,
        })
    }
}

impl OpenStream {
    async fn exchange(&mut self, request: &CallRequest) -> Result<Response<CallResponse>, Status> {
        let ended = || Status::unavailable("the peer closed the append stream");
        let sent = self.requests.send(request.clone()).await;
        // If the stream has ended, the response side reports why.
        let response = self.responses.message().await?;
        sent.map_err(|_| ended())?;
        response.map(Response::new).ok_or_else(ended)
    }
}
