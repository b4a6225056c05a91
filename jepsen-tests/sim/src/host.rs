//! One node's simulated environment: its disk, clock, sockets, Raft inspection and process exit.

use std::future::Future;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use candor_ledger::time::Micros;
use candor_node::commit::consensus::{Inspection, Inspector};
use candor_node::env::sim::SimDisk;
use candor_node::env::{Env, Listener, Objects, Task};
use futures::FutureExt as _;
use parking_lot::Mutex;
use rand::Rng as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tonic::transport::server::Connected;
use turmoil::net::{TcpListener, TcpStream};

use crate::calls::CallProxy;
use crate::clock::Clock;

/// One node's environment. Like a machine, it outlives the node's processes.
#[derive(Clone)]
pub(crate) struct Host {
    disk: SimDisk,
    state: Arc<HostState>,
}

/// The state of a machine that outlives its processes.
struct HostState {
    clock: Clock,
    /// The proxy for calls to peers, if the run has request-level faults.
    calls: Option<Arc<CallProxy>>,
    archive: Arc<dyn Objects>,
    /// The wall clock's error.
    clock_error: Mutex<ClockError>,
    raft: Mutex<RaftInstance>,
    /// Locked while drawing bytes.
    rng: Mutex<Rng>,
    /// The reason why the process exited, until the driver takes it.
    ended: Mutex<Option<String>>,
}

/// The error of a wall clock.
#[derive(Clone, Copy, Debug, Default)]
struct ClockError {
    /// The constant offset in microseconds.
    offset: i64,
    /// The drift in microseconds per second.
    rate: i64,
    /// The time when the drift started.
    since: Duration,
}

/// The machine's latest Raft instance.
struct RaftInstance {
    /// The number of instances started so far.
    start: u64,
    view: RaftView,
}

/// The state of one Raft instance at one moment.
pub(crate) struct RaftObservation {
    /// The instance's start number.
    pub(crate) start: u64,
    /// The first log index included.
    pub(crate) from: u64,
    pub(crate) snapshot: Inspection,
}

enum RaftView {
    Nothing,
    Open(Inspector),
    /// The last snapshot before the process exited.
    Last(Box<Inspection>),
}

/// The panic payload that unwinds the task that exits the process.
struct ProcessEnded;

impl Host {
    pub(crate) fn new(
        disk: SimDisk,
        clock: Clock,
        calls: Option<Arc<CallProxy>>,
        archive: Arc<dyn Objects>,
        rng: Rng,
    ) -> Self {
        let state = HostState {
            clock,
            calls,
            archive,
            clock_error: Mutex::default(),
            raft: Mutex::new(RaftInstance {
                start: 0,
                view: RaftView::Nothing,
            }),
            rng: Mutex::new(rng),
            ended: Mutex::default(),
        };
        Self {
            disk,
            state: Arc::new(state),
        }
    }

    /// Sets the wall clock's offset in microseconds.
    pub(crate) fn set_offset(&self, micros: i64) {
        self.state.clock_error.lock().offset = micros;
    }

    /// Sets the wall clock's drift in microseconds per second, starting now. With 0, only the
    /// offset remains.
    pub(crate) fn set_rate(&self, micros_per_second: i64) {
        let mut clock_error = self.state.clock_error.lock();
        clock_error.rate = micros_per_second;
        clock_error.since = self.state.clock.now();
    }

    /// Registers the inspector of a newly started Raft instance.
    pub(crate) fn set_inspector(&self, inspector: Inspector) {
        let mut raft = self.state.raft.lock();
        raft.start += 1;
        raft.view = RaftView::Open(inspector);
    }

    /// Saves a last snapshot before the process exits, to be inspected once.
    pub(crate) fn close(&self) {
        let mut raft = self.state.raft.lock();
        if let RaftView::Open(inspector) = &raft.view {
            raft.view = RaftView::Last(Box::new(inspector.inspect(0)));
        }
    }

    /// Inspects the current Raft instance, or the previous one's last snapshot. `first_index`
    /// chooses the first log index to include, given the instance's start number.
    pub(crate) fn inspect(&self, first_index: impl FnOnce(u64) -> u64) -> Option<RaftObservation> {
        let mut raft = self.state.raft.lock();
        let start = raft.start;
        if let RaftView::Open(inspector) = &raft.view {
            let from = first_index(start);
            return Some(RaftObservation {
                start,
                from,
                snapshot: inspector.inspect(from),
            });
        }

        match std::mem::replace(&mut raft.view, RaftView::Nothing) {
            RaftView::Last(snapshot) => Some(RaftObservation {
                start,
                from: 0,
                snapshot: *snapshot,
            }),
            RaftView::Nothing | RaftView::Open(_) => None,
        }
    }

    /// Whether a running Raft instance has unsynced log writes. In the simulation, no time passes
    /// between a write and its sync.
    pub(crate) fn has_unsynced_log(&self) -> bool {
        let is_running = matches!(self.state.raft.lock().view, RaftView::Open(_));
        is_running && self.disk.has_unsynced("raft").unwrap_or_default()
    }

    /// Records that the process has exited. The driver removes it at the end of the tick.
    pub(crate) fn end(&self, why: String) {
        self.state.ended.lock().get_or_insert(why);
    }

    /// Takes the reason why the process exited.
    pub(crate) fn take_exit_reason(&self) -> Option<String> {
        self.state.ended.lock().take()
    }
}

/// Returns the name of a node's host.
pub(crate) fn name(node: u64) -> String {
    format!("node-{node}")
}

/// Returns a node's advertised address. Nodes only bind loopback addresses, so each of these stands
/// for a machine.
pub(crate) fn address(node: u64, port: u16) -> String {
    format!("127.77.0.{node}:{port}")
}

/// Connects to an address in the format of [`address`].
pub(crate) async fn connect(to: &str) -> io::Result<Stream> {
    let invalid = || {
        io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("`{to}` is not a node address"),
        )
    };
    let (ip, port) = to.split_once(':').ok_or_else(invalid)?;
    let node = ip.strip_prefix("127.77.0.").ok_or_else(invalid)?;
    let node: u64 = node.parse().map_err(|_| invalid())?;
    let port: u16 = port.parse().map_err(|_| invalid())?;

    let stream = TcpStream::connect((name(node), port)).await?;
    Ok(Stream::Plain(stream))
}

/// Like [`connect`], but through the fault-injecting proxy if there is one.
pub(crate) async fn connect_for_calls(
    to: &str,
    calls: Option<&Arc<CallProxy>>,
) -> io::Result<Stream> {
    Ok(match (connect(to).await?, calls) {
        (Stream::Plain(stream), Some(calls)) => Stream::Proxied(calls.intercept(stream)),
        (stream, _) => stream,
    })
}

impl Env for Host {
    type Disk = SimDisk;
    type Stream = Stream;
    type Listener = Socket;

    fn wall(&self) -> Micros {
        let ClockError {
            offset,
            rate,
            since,
        } = *self.state.clock_error.lock();

        let elapsed = self.state.clock.now().saturating_sub(since);
        let millis = i64::try_from(elapsed.as_millis()).unwrap_or(i64::MAX);
        let error_micros = offset.saturating_add(rate.saturating_mul(millis) / 1_000);
        Micros(
            self.state
                .clock
                .wall()
                .0
                .saturating_add_signed(error_micros),
        )
    }

    fn fill_random(&self, buf: &mut [u8]) {
        self.state.rng.lock().fill_bytes(buf);
    }

    fn disk(&self) -> &SimDisk {
        &self.disk
    }

    fn archive(&self, _location: &str) -> io::Result<Arc<dyn Objects>> {
        Ok(Arc::clone(&self.state.archive))
    }

    async fn listen(&self, addr: SocketAddr) -> io::Result<Socket> {
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, addr.port())).await?;
        Ok(Socket(listener))
    }

    async fn connect(&self, addr: &str) -> io::Result<Stream> {
        connect_for_calls(addr, self.state.calls.as_ref()).await
    }

    fn spawn(&self, name: &'static str, future: impl Future<Output = ()> + Send + 'static) -> Task {
        let (task, run) = Task::bind(name, future);
        drop(tokio::spawn(until_process_ends(run)));
        task
    }

    fn lane<F>(&self, name: &'static str, make: impl FnOnce() -> F + Send + 'static) -> Task
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn(name, async move { make().await })
    }

    fn exit(&self, code: i32, why: &str) -> ! {
        self.end(format!("exit {code}: {why}"));
        resume_unwind(Box::new(ProcessEnded))
    }
}

/// Runs a task. If it exits the process, it stops in place and keeps everything that it holds. Any
/// other panic is a bug in the node and ends the simulation.
async fn until_process_ends(task: impl Future<Output = ()>) {
    let mut task = pin!(AssertUnwindSafe(task).catch_unwind());
    match task.as_mut().await {
        Ok(()) => {}
        Err(payload) if payload.is::<ProcessEnded>() => std::future::pending().await,
        Err(payload) => resume_unwind(payload),
    }
}

/// A listening socket.
pub(crate) struct Socket(TcpListener);

impl Listener for Socket {
    type Stream = Stream;

    async fn accept(&mut self) -> io::Result<(Stream, SocketAddr)> {
        let (stream, from) = self.0.accept().await?;
        Ok((Stream::Plain(stream), from))
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}

/// A connection.
pub(crate) enum Stream {
    /// A direct connection between two hosts.
    Plain(TcpStream),
    /// A connection to the fault-injecting proxy.
    Proxied(DuplexStream),
}

impl Connected for Stream {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buf),
            Self::Proxied(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_write(cx, buf),
            Self::Proxied(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Self::Proxied(stream) => Pin::new(stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Self::Proxied(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}
