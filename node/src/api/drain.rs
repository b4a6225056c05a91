//! Closes connections that clients keep open during a shutdown, or open and never use.
//!
//! A draining server waits for its calls, but some never finish: a health watch, a reflection
//! stream, a client that has stopped reading. Each keeps the ledger and its state open, so a
//! restart within the same process would find them locked.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::watch;
use tokio::time::Sleep;
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tonic::transport::server::Connected;

use crate::api::connection_limit::Slot;

/// How long calls may continue after the node starts draining.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The length of the bytes that open an HTTP/2 connection. No timeout of hyper runs before them.
const PREFACE_LEN: usize = 24;

/// Closes the connections of one listener shortly after the node starts draining.
#[derive(Clone)]
pub(crate) struct ConnectionCloser {
    stopping: watch::Receiver<bool>,
    close: CancellationToken,
}

impl ConnectionCloser {
    /// Creates a closer that does nothing until `stopping` is true.
    pub(crate) fn new(stopping: watch::Receiver<bool>) -> Self {
        let close = CancellationToken::new();
        Self { stopping, close }
    }

    /// Wraps a connection so that this closer can close it.
    pub(super) fn wrap<S>(&self, stream: S, slot: Slot) -> Closable<S> {
        let closed = Box::pin(self.close.clone().cancelled_owned());
        Closable {
            stream,
            closed,
            preface: None,
            _slot: slot,
        }
    }

    /// Runs a server, and closes its wrapped connections once the grace period is over.
    pub(crate) async fn run<T>(&self, served: impl Future<Output = T>) -> T {
        let close_later = async {
            wait_for_stop(self.stopping.clone()).await;
            tokio::time::sleep(GRACE_PERIOD).await;
            self.close.cancel();
            std::future::pending().await
        };
        tokio::select! {
            served = served => served,
            never = close_later => never,
        }
    }
}

/// Resolves when the node starts draining.
pub async fn wait_for_stop(mut stopping: watch::Receiver<bool>) {
    let _ = stopping.wait_for(|stopping| *stopping).await;
}

/// A connection that the server can close regardless of its open calls.
pub struct Closable<S> {
    stream: S,
    closed: Pin<Box<WaitForCancellationFutureOwned>>,
    /// The number of bytes that must still arrive, and their deadline.
    preface: Option<(usize, Pin<Box<Sleep>>)>,
    _slot: Slot,
}

impl<S> Closable<S> {
    /// Makes reads fail unless the client's first bytes arrive within `timeout`.
    pub(super) fn with_deadline(mut self, timeout: Duration) -> Self {
        self.preface = Some((PREFACE_LEN, Box::pin(tokio::time::sleep(timeout))));
        self
    }

    /// Fails if the connection has been closed, and otherwise registers the task to be woken when
    /// it is.
    fn check_open(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        if self.closed.as_mut().poll(context).is_pending() {
            return Ok(());
        }
        let message = "the node is stopping";
        Err(io::Error::new(io::ErrorKind::ConnectionAborted, message))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Closable<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_open(context)?;
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);

        if let Some((missing, deadline)) = &mut self.preface {
            *missing = missing.saturating_sub(buffer.filled().len() - before);
            if *missing == 0 {
                self.preface = None;
            } else if read.is_pending() {
                ready!(deadline.as_mut().poll(context));
                return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
            }
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Closable<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_open(context)?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_open(context)?;
        Pin::new(&mut self.stream).poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl<S: Connected> Connected for Closable<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.stream.connect_info()
    }
}
