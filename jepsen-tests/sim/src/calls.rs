//! Request-level faults: lost requests, lost responses and duplicated requests.
//!
//! A TCP connection cannot lose data without closing. So connections that may have these faults
//! pass through a proxy, which terminates HTTP/2 and reissues each request.

use std::error::Error;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::stream::{self, Stream, StreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Bytes, Frame, Incoming};
use hyper::client::conn::http2::SendRequest;
use hyper::http::request::Parts;
use hyper::service::service_fn;
use hyper::{Request, Response, client, server};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use tokio::io::DuplexStream;
use turmoil::net::TcpStream;

/// The buffer size of a proxied connection.
const BUFFER_BYTES: usize = 1 << 16;
/// The proxy answers the nodes' keep-alive pings, so it must drop silent links as they would.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// The maximum delay of a duplicated request.
const DUPLICATE_DELAY_MS_MAX: u64 = 3_000;
/// The prefix of a gRPC message: a compression flag and a 32-bit length.
const MESSAGE_PREFIX_LEN: usize = 5;

type BoxError = Box<dyn Error + Send + Sync>;

type Body = UnsyncBoxBody<Bytes, BoxError>;

/// The request-level fault injector.
pub(crate) struct CallProxy {
    faults_enabled: AtomicBool,
    /// Locked for one draw at a time.
    rng: Mutex<Rng>,
}

enum Delivery {
    /// The request completes normally.
    Normal,
    /// The request never arrives.
    Lost,
    /// The request arrives, but its response is lost.
    ResponseLost,
    /// The request arrives, and arrives again after this delay.
    Twice(Duration),
}

impl CallProxy {
    pub(crate) fn new(rng: Rng) -> Self {
        Self {
            faults_enabled: AtomicBool::new(false),
            rng: Mutex::new(rng),
        }
    }

    /// Enables or disables the faults.
    pub(crate) fn set_faults_enabled(&self, faults_enabled: bool) {
        self.faults_enabled.store(faults_enabled, Ordering::SeqCst);
    }

    /// Proxies a connection and returns the caller's end.
    pub(crate) fn intercept(self: &Arc<Self>, to: TcpStream) -> DuplexStream {
        let (caller_end, proxy_end) = tokio::io::duplex(BUFFER_BYTES);
        let calls = Arc::clone(self);
        tokio::spawn(async move {
            // Either end may close at any time, which closes the other.
            if let Err(error) = calls.serve(proxy_end, to).await {
                tracing::debug!(problem = error, "a connection ended");
            }
        });
        caller_end
    }

    async fn serve(self: Arc<Self>, from: DuplexStream, to: TcpStream) -> Result<(), String> {
        let to_text = |error: hyper::Error| error.to_string();
        let mut client = client::conn::http2::Builder::new(TokioExecutor::new());
        client
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .keep_alive_while_idle(true);
        let (sender, connection) = client.handshake(TokioIo::new(to)).await.map_err(to_text)?;

        let service =
            service_fn(move |request| forward(Arc::clone(&self), sender.clone(), request));
        let mut server = server::conn::http2::Builder::new(TokioExecutor::new());
        server.timer(TokioTimer::new());

        tokio::select! {
            ended = connection => ended.map_err(to_text),
            ended = server.serve_connection(TokioIo::new(from), service) => ended.map_err(to_text),
        }
    }

    fn choose_delivery(&self) -> Delivery {
        if !self.faults_enabled.load(Ordering::SeqCst) {
            return Delivery::Normal;
        }

        let mut rng = self.rng.lock();
        match rng.random_range(0..20) {
            0 => Delivery::Lost,
            1 => Delivery::ResponseLost,
            2..5 => Delivery::Twice(Duration::from_millis(
                rng.random_range(0..DUPLICATE_DELAY_MS_MAX),
            )),
            _ => Delivery::Normal,
        }
    }
}

async fn forward(
    calls: Arc<CallProxy>,
    mut to: SendRequest<Body>,
    request: Request<Incoming>,
) -> Result<Response<Incoming>, BoxError> {
    let (head, body) = request.into_parts();
    if head.uri.path().ends_with("/Talk") {
        let replayable = ReplayableRequest {
            head,
            to: to.clone(),
        };
        let request = replayable.request(forward_stream(calls, replayable.clone(), body));
        to.ready().await?;
        return Ok(to.send_request(request).await?);
    }

    let replayable = ReplayableRequest { head, to };
    let body = body.collect().await?.to_bytes();
    match calls.choose_delivery() {
        Delivery::Normal => replayable.send(body).await,
        // The caller eventually times out.
        Delivery::Lost => pending().await,
        Delivery::ResponseLost => {
            replayable.send(body).await?.into_body().collect().await?;
            pending().await
        }
        Delivery::Twice(after) => {
            replayable.clone().send_later(after, body.clone());
            replayable.send(body).await
        }
    }
}

/// Proxies a streaming call, applying the faults to each message.
fn forward_stream(calls: Arc<CallProxy>, replayable: ReplayableRequest, body: Incoming) -> Body {
    let passed = messages(body).then(move |message| {
        let delivery = calls.choose_delivery();
        let replayable = replayable.clone();
        async move {
            let message = message?;
            match delivery {
                Delivery::Normal => {}
                Delivery::Lost => pending().await,
                Delivery::ResponseLost => {
                    replayable.send_later(Duration::ZERO, message);
                    return pending().await;
                }
                Delivery::Twice(after) => replayable.send_later(after, message.clone()),
            }
            Ok(Frame::data(message))
        }
    });
    StreamBody::new(passed).boxed_unsync()
}

/// Splits a gRPC body into its length-prefixed messages.
fn messages(body: Incoming) -> impl Stream<Item = Result<Bytes, BoxError>> + Send {
    stream::unfold((body, Vec::new()), |(mut body, mut buffer)| async move {
        loop {
            if let Some(len) = message_len(&buffer)
                && len <= buffer.len()
            {
                let rest = buffer.split_off(len);
                return Some((Ok(Bytes::from(buffer)), (body, rest)));
            }

            match body.frame().await? {
                Ok(frame) => buffer.extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
                Err(error) => return Some((Err(error.into()), (body, buffer))),
            }
        }
    })
}

/// Returns the length of the first message including its prefix, once the prefix has arrived.
fn message_len(buffer: &[u8]) -> Option<usize> {
    let [_is_compressed, len @ ..] = *buffer.first_chunk::<MESSAGE_PREFIX_LEN>()?;
    Some(MESSAGE_PREFIX_LEN + usize::try_from(u32::from_be_bytes(len)).ok()?)
}

/// A request that can be sent again.
#[derive(Clone)]
struct ReplayableRequest {
    head: Parts,
    to: SendRequest<Body>,
}

impl ReplayableRequest {
    fn request(&self, body: Body) -> Request<Body> {
        Request::from_parts(self.head.clone(), body)
    }

    async fn send(mut self, body: Bytes) -> Result<Response<Incoming>, BoxError> {
        let body = Full::new(body).map_err(|never| match never {});
        let request = self.request(body.boxed_unsync());
        self.to.ready().await?;
        Ok(self.to.send_request(request).await?)
    }

    fn send_later(self, after: Duration, body: Bytes) {
        tokio::spawn(async move {
            tokio::time::sleep(after).await;
            if let Ok(response) = self.send(body).await {
                // Read the response to its end, because dropping it would cancel the call.
                drop(response.into_body().collect().await);
            }
        });
    }
}
