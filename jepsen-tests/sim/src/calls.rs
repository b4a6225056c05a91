//! Request-level faults: lost requests, lost responses and duplicated requests.
//!
//! A TCP connection cannot lose data without closing. So connections that may have these faults
//! pass through a proxy, which terminates HTTP/2 and reissues each request.

use std::error::Error;
use std::future::pending;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::stream::{self, Stream, StreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Buf as _, Bytes, Frame, Incoming};
use hyper::client::conn::http2::SendRequest;
use hyper::http::request::Parts;
use hyper::service::service_fn;
use hyper::{Request, Response, client, server};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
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

type BoxError = Box<dyn Error + Send + Sync>;

type Body = UnsyncBoxBody<Bytes, BoxError>;

/// The request-level fault injector.
pub(crate) struct Calls {
    disturbed: AtomicBool,
    /// Locked for one draw at a time.
    rng: Mutex<Rng>,
}

enum Fate {
    /// The request completes normally.
    Delivered,
    /// The request never arrives.
    Lost,
    /// The request arrives, but its response is lost.
    ResponseLost,
    /// The request arrives, and arrives again after this delay.
    Twice(Duration),
}

impl Calls {
    pub(crate) fn new(rng: Rng) -> Self {
        Self {
            disturbed: AtomicBool::new(false),
            rng: Mutex::new(rng),
        }
    }

    /// Enables or disables the faults.
    pub(crate) fn disturb(&self, disturbed: bool) {
        self.disturbed.store(disturbed, Ordering::SeqCst);
    }

    /// Proxies a connection and returns the caller's end.
    pub(crate) fn through(self: &Arc<Self>, to: TcpStream) -> DuplexStream {
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        let calls = Arc::clone(self);
        tokio::spawn(async move {
            // Either end may close at any time, which closes the other.
            if let Err(error) = calls.pass(far, to).await {
                tracing::debug!(problem = error, "a connection ended");
            }
        });
        near
    }

    async fn pass(self: Arc<Self>, from: DuplexStream, to: TcpStream) -> Result<(), String> {
        let to_text = |error: hyper::Error| error.to_string();
        let mut client = client::conn::http2::Builder::new(TokioExecutor::new());
        client
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .keep_alive_while_idle(true);
        let (calls, connection) = client.handshake(TokioIo::new(to)).await.map_err(to_text)?;
        let carry = service_fn(move |request| carry(Arc::clone(&self), calls.clone(), request));
        let mut server = server::conn::http2::Builder::new(TokioExecutor::new());
        server.timer(TokioTimer::new());
        tokio::select! {
            ended = connection => ended.map_err(to_text),
            ended = server.serve_connection(TokioIo::new(from), carry) => ended.map_err(to_text),
        }
    }

    fn fate(&self) -> Fate {
        if !self.disturbed.load(Ordering::SeqCst) {
            return Fate::Delivered;
        }

        let mut rng = lock(&self.rng);
        match rng.random_range(0..20) {
            0 => Fate::Lost,
            1 => Fate::ResponseLost,
            2..5 => Fate::Twice(Duration::from_millis(
                rng.random_range(0..DUPLICATE_DELAY_MS_MAX),
            )),
            _ => Fate::Delivered,
        }
    }
}

async fn carry(
    calls: Arc<Calls>,
    mut to: SendRequest<Body>,
    request: Request<Incoming>,
) -> Result<Response<Incoming>, BoxError> {
    let (head, body) = request.into_parts();
    if head.uri.path().ends_with("/Talk") {
        let replayable = Replayable {
            head,
            to: to.clone(),
        };
        let request = replayable.request(talk(calls, replayable.clone(), body));
        to.ready().await?;
        return Ok(to.send_request(request).await?);
    }

    let replayable = Replayable { head, to };
    let body = body.collect().await?.to_bytes();
    match calls.fate() {
        Fate::Delivered => replayable.send(body).await,
        // The caller eventually times out.
        Fate::Lost => pending().await,
        Fate::ResponseLost => {
            replayable.send(body).await?.into_body().collect().await?;
            pending().await
        }
        Fate::Twice(after) => {
            replayable.clone().later(after, body.clone());
            replayable.send(body).await
        }
    }
}

/// Proxies a streaming call, applying the faults to each message.
fn talk(calls: Arc<Calls>, replayable: Replayable, body: Incoming) -> Body {
    let passed = messages(body).then(move |message| {
        let fate = calls.fate();
        let replayable = replayable.clone();
        async move {
            let message = message?;
            match fate {
                Fate::Delivered => {}
                Fate::Lost => pending().await,
                Fate::ResponseLost => {
                    replayable.later(Duration::ZERO, message);
                    return pending().await;
                }
                Fate::Twice(after) => replayable.later(after, message.clone()),
            }
            Ok(Frame::data(message))
        }
    });
    StreamBody::new(passed).boxed_unsync()
}

/// Splits a gRPC body into its length-prefixed messages.
fn messages(body: Incoming) -> impl Stream<Item = Result<Bytes, BoxError>> + Send {
    stream::unfold((body, Vec::new()), |(mut body, mut read)| async move {
        loop {
            let mut head = read.get(1..5).unwrap_or_default();
            let len = (head.len() == 4)
                .then(|| 5 + usize::try_from(head.get_u32()).unwrap_or(usize::MAX));
            if let Some(len) = len.filter(|len| *len <= read.len()) {
                let left = read.split_off(len);
                return Some((Ok(Bytes::from(read)), (body, left)));
            }

            match body.frame().await? {
                Ok(frame) => read.extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
                Err(error) => return Some((Err(error.into()), (body, read))),
            }
        }
    })
}

/// A request that can be sent again.
#[derive(Clone)]
struct Replayable {
    head: Parts,
    to: SendRequest<Body>,
}

impl Replayable {
    fn request(&self, body: Body) -> Request<Body> {
        Request::from_parts(self.head.clone(), body)
    }

    async fn send(mut self, body: Bytes) -> Result<Response<Incoming>, BoxError> {
        let body = Full::new(body).map_err(|never| match never {});
        let request = self.request(body.boxed_unsync());
        self.to.ready().await?;
        Ok(self.to.send_request(request).await?)
    }

    fn later(self, after: Duration, body: Bytes) {
        tokio::spawn(async move {
            tokio::time::sleep(after).await;
            if let Ok(response) = self.send(body).await {
                // Read the response to its end, because dropping it would cancel the call.
                drop(response.into_body().collect().await);
            }
        });
    }
}

/// Locks a mutex, ignoring poisoning: a panic leaves the guarded data consistent.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
