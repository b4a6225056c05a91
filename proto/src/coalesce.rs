//! A stream wrapper that coalesces small writes.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// The buffer's capacity. Larger writes bypass it.
const BUFFER_MAX: usize = 8 << 10;

/// Buffers writes across one or two flushes.
///
/// HTTP/2 flushes a message's headers, body and trailers separately, and each flush wakes the peer.
/// The remaining parts follow in the same poll of the connection or in the next ones, which this
/// wrapper schedules, so no write is delayed longer than that.
#[derive(Debug)]
pub struct CoalescingStream<S> {
    stream: S,
    buffer: Vec<u8>,
    /// Bytes of `buffer` that were already written.
    sent: usize,
    /// The number of flushes deferred so far, and its limit.
    flushes: u8,
    flushes_max: u8,
}

impl<S> CoalescingStream<S> {
    /// Wraps a server's stream. The complete response is ready when the server starts writing.
    pub fn server(stream: S) -> Self {
        Self::new(stream, 1)
    }

    /// Wraps a client's stream. Another task supplies the body after the headers are flushed.
    pub fn client(stream: S) -> Self {
        Self::new(stream, 2)
    }

    fn new(stream: S, flushes_max: u8) -> Self {
        Self {
            stream,
            buffer: Vec::new(),
            sent: 0,
            flushes: 0,
            flushes_max,
        }
    }
}

impl<S: AsyncWrite + Unpin> CoalescingStream<S> {
    fn send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(remaining) = self.buffer.get(self.sent..)
            && !remaining.is_empty()
        {
            match ready!(Pin::new(&mut self.stream).poll_write(context, remaining))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.sent += sent,
            }
        }

        self.buffer.clear();
        self.sent = 0;
        self.flushes = 0;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CoalescingStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        destination: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, destination)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CoalescingStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[io::IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let len = bytes.iter().map(|bytes| bytes.len()).sum::<usize>();
        if self.buffer.len() + len > BUFFER_MAX {
            ready!(self.send(context))?;
        }
        if len > BUFFER_MAX {
            return Pin::new(&mut self.stream).poll_write_vectored(context, bytes);
        }

        for bytes in bytes {
            self.buffer.extend_from_slice(bytes);
        }
        Poll::Ready(Ok(len))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.buffer.is_empty() && self.flushes < self.flushes_max {
            self.flushes += 1;
            // The wake-up makes the connection flush again, even if nothing more is written.
            context.waker().wake_by_ref();
            return Poll::Ready(Ok(()));
        }

        ready!(self.send(context))?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.send(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl<S: Connected> Connected for CoalescingStream<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> Self::ConnectInfo {
        self.stream.connect_info()
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use std::future::poll_fn;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::{BUFFER_MAX, CoalescingStream};

    #[tokio::test]
    async fn headers_and_message_are_sent_together_and_order_is_preserved() {
        let (near, mut far) = duplex(1 << 20);
        let mut near = CoalescingStream::server(near);
        near.write_all(b"head ").await.unwrap();
        near.flush().await.unwrap();
        let mut read = [0; 64];
        let early = poll_fn(|context| {
            let mut buffer = tokio::io::ReadBuf::new(&mut read);
            let read =
                tokio::io::AsyncRead::poll_read(std::pin::Pin::new(&mut far), context, &mut buffer);
            std::task::Poll::Ready(read.is_ready())
        });
        assert!(!early.await, "the headers were sent without the message");
        near.write_all(b"message").await.unwrap();
        near.flush().await.unwrap();

        let len = far.read(&mut read).await.unwrap();
        assert_eq!(read.get(..len), Some(&b"head message"[..]));

        // Small writes before and after one that bypasses the buffer.
        let large = vec![b'x'; BUFFER_MAX + 1];
        for part in [&b"before"[..], &large, b"after"] {
            near.write_all(part).await.unwrap();
        }

        near.shutdown().await.unwrap();
        let mut all = Vec::new();
        far.read_to_end(&mut all).await.unwrap();
        assert_eq!(all, [&b"before"[..], &large, b"after"].concat());
    }
}
