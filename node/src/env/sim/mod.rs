//! A simulated environment that a test controls: seeded, in memory, and without threads or files.

mod crash;
mod disk;
#[cfg(test)]
pub(crate) mod every_crash;
mod history;
mod image;
mod memory_objects;
mod state;
#[cfg(test)]
mod tests;

use std::future::Future;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use rand::rngs::Xoshiro256PlusPlus;
use rand::{Rng, SeedableRng};
use tokio::io::DuplexStream;

use candor_ledger::time::Micros;

use super::{Env, Listener, Task};

pub use crash::{Crash, Pending};
pub use disk::{SimDisk, SimFile, SimLock};
pub use history::History;
pub use image::Tear;
pub use memory_objects::MemoryObjects;

/// The sector size of a simulated disk.
pub const SECTOR_BYTES: usize = 512;

/// A simulated environment with a [`SimDisk`], a manually set wall clock and seeded randomness.
/// Lanes are ordinary tasks. It has no network.
#[derive(Clone, Debug)]
pub struct SimEnv {
    disk: SimDisk,
    wall: Arc<AtomicU64>,
    /// Held while bytes are drawn.
    rng: Arc<Mutex<Xoshiro256PlusPlus>>,
    /// The first call of `exit`, if any.
    exit: Arc<OnceLock<Exit>>,
}

/// A call of [`Env::exit`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exit {
    /// The code the process would have ended with.
    pub code: i32,
    /// The reason given.
    pub why: String,
}

impl SimEnv {
    /// Creates an environment on a disk. Equal seeds give equal random bytes.
    pub fn new(disk: SimDisk, seed: u64) -> Self {
        Self {
            disk,
            wall: Arc::default(),
            rng: Arc::new(Mutex::new(Xoshiro256PlusPlus::seed_from_u64(seed))),
            exit: Arc::default(),
        }
    }

    /// Sets the wall clock, forwards or backwards.
    pub fn set_wall(&self, wall: Micros) {
        self.wall.store(wall.0, Ordering::SeqCst);
    }

    /// Returns the first call of [`Env::exit`], if any.
    pub fn exited(&self) -> Option<Exit> {
        self.exit.get().cloned()
    }
}

impl Env for SimEnv {
    type Disk = SimDisk;
    type Stream = DuplexStream;
    type Listener = SimListener;

    fn wall(&self) -> Micros {
        Micros(self.wall.load(Ordering::SeqCst))
    }

    fn fill_random(&self, buf: &mut [u8]) {
        self.rng.lock().fill_bytes(buf);
    }

    fn disk(&self) -> &SimDisk {
        &self.disk
    }

    async fn listen(&self, _addr: SocketAddr) -> io::Result<SimListener> {
        Err(io::ErrorKind::Unsupported.into())
    }

    async fn connect(&self, _addr: &str) -> io::Result<DuplexStream> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn lane<F>(&self, name: &'static str, make: impl FnOnce() -> F + Send + 'static) -> Task
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.spawn(name, async move { make().await })
    }

    /// Records the call and unwinds the calling task. A test then reads [`SimEnv::exited`].
    fn exit(&self, code: i32, why: &str) -> ! {
        let exit = Exit {
            code,
            why: why.to_owned(),
        };
        self.exit.get_or_init(|| exit);
        // `resume_unwind` prints no panic message, since this is not a failure of the tested code.
        std::panic::resume_unwind(Box::new("simulated process exit"))
    }
}

/// An uninhabited listener type, because the simulated environment has no network.
#[derive(Debug)]
pub enum SimListener {}

impl Listener for SimListener {
    type Stream = DuplexStream;

    async fn accept(&mut self) -> io::Result<(DuplexStream, SocketAddr)> {
        match *self {}
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        match *self {}
    }
}
