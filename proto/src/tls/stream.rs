//! A connection with or without TLS.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsStream;
use tonic::transport::server::Connected;

use super::Certificate;
use super::explain::describe_io_error;

/// The connection information that a server's handlers receive.
#[derive(Clone, Debug, Default)]
pub struct Caller {
    /// The caller's verified certificate; `None` without TLS or if it presented none.
    pub certificate: Option<Arc<Certificate>>,
}

/// Plain text on loopback, TLS elsewhere.
pub enum Stream<S> {
    /// A connection without TLS.
    Plain(S),
    /// A TLS connection, boxed because its buffers are large.
    Secured(Box<TlsStream<S>>),
}

impl<S> Stream<S> {
    /// Returns the certificate that the peer presented.
    pub fn certificate(&self) -> Option<Certificate> {
        let Self::Secured(stream) = self else {
            return None;
        };
        let (_, session) = stream.get_ref();
        Certificate::read(session.peer_certificates()?.first()?)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Stream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(context, buffer),
            // In TLS 1.3, the peer's rejection of our certificate arrives after the handshake.
            Self::Secured(stream) => Pin::new(stream)
                .poll_read(context, buffer)
                .map_err(describe_io_error),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Stream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(context, bytes),
            Self::Secured(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write_vectored(context, bytes),
            Self::Secured(stream) => Pin::new(stream).poll_write_vectored(context, bytes),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            Self::Plain(stream) => stream.is_write_vectored(),
            Self::Secured(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(context),
            Self::Secured(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(context),
            Self::Secured(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

impl<S> Connected for Stream<S> {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        let certificate = self.certificate().map(Arc::new);
        Caller { certificate }
    }
}
