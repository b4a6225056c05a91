//! Records the history of a run in progress.

use std::fmt;
use std::time::Duration;

use parking_lot::Mutex;

use crate::check::{Blamed, IssuedReceipt, ObservedCheckpoint};
use crate::history::{
    Completion, Event, EventKind, Fault, History, Invocation, Malformed, Operation, Process, Step,
};

/// Records the events of the clients, the nemesis and the observer, in one order and on one clock.
///
/// An invocation is recorded before it is sent and a completion after it is received, so the two
/// times enclose all of the operation's effects.
pub struct Recorder {
    clock: Box<dyn Fn() -> Duration + Send + Sync>,
    recording: Mutex<Recording>,
}

/// The recorded data.
#[derive(Debug, Default)]
pub struct Recording {
    /// The invocations, completions and faults.
    pub history: History,
    /// Every checkpoint that a node served.
    pub checkpoints: Vec<ObservedCheckpoint>,
    /// Every receipt that came with a response.
    pub receipts: Vec<IssuedReceipt>,
    /// The endpoints whose responses a client could not verify.
    pub blamed: Vec<Blamed>,
}

impl Recorder {
    /// Creates a recorder that uses this monotonic clock.
    pub fn new(clock: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        Self {
            clock: Box::new(clock),
            recording: Mutex::default(),
        }
    }

    /// Records an invocation and returns its index.
    pub fn invoke(&self, process: u64, node: u64, invocation: Invocation) -> u64 {
        self.write(
            Process::Client(process),
            Some(node),
            EventKind::Invoke(invocation),
        )
    }

    /// Records the completion of the invocation with index `invocation_index`.
    pub fn complete(&self, invocation_index: u64, process: u64, node: u64, completion: Completion) {
        let Completion { kind, receipt } = completion;
        self.write(Process::Client(process), Some(node), kind);
        let index = invocation_index;
        let receipt = receipt.map(|receipt| IssuedReceipt { index, receipt });
        self.recording.lock().receipts.extend(receipt);
    }

    /// Records the endpoints that a finished client could not verify.
    pub fn blamed(&self, blamed: Vec<candor_client::EndpointPenalty>) {
        let blamed = blamed.into_iter().map(|penalty| Blamed {
            endpoint: penalty.endpoint,
            answers: penalty.answers,
            last: penalty.last,
        });
        self.recording.lock().blamed.extend(blamed);
    }

    /// Records the start or end of a fault.
    pub fn fault(&self, name: &str, step: Step, nodes: &[u64]) {
        let fault = Fault {
            name: name.to_owned(),
            step,
            nodes: nodes.to_vec(),
        };
        self.write(Process::Nemesis, None, EventKind::Fault(fault));
    }

    /// Records a checkpoint that a node served, unless it is the same as that node's last one.
    pub fn saw(&self, node: u64, checkpoint: String) {
        let mut recording = self.recording.lock();
        let mut of_node = recording
            .checkpoints
            .iter()
            .rev()
            .filter(|seen| seen.node == node);
        if of_node.next().is_some_and(|last| last.note == checkpoint) {
            return;
        }

        let time = self.now_ns();
        recording.checkpoints.push(ObservedCheckpoint {
            node,
            time,
            note: checkpoint,
        });
    }

    /// Returns the operations so far.
    ///
    /// # Errors
    /// Fails if the history is malformed.
    pub fn operations(&self) -> Result<Vec<Operation>, Malformed> {
        self.recording.lock().history.operations()
    }

    /// Takes everything recorded so far. Call it once, at the end.
    pub fn finish(&self) -> Recording {
        std::mem::take(&mut self.recording.lock())
    }

    fn write(&self, process: Process, node: Option<u64>, kind: EventKind) -> u64 {
        let mut recording = self.recording.lock();
        let events = &mut recording.history.events;
        let index = u64::try_from(events.len()).unwrap_or(u64::MAX);

        // Read the clock under the lock, so that times never decrease.
        let time_ns = self.now_ns();
        events.push(Event {
            index,
            time_ns,
            process,
            node,
            kind,
        });
        index
    }

    fn now_ns(&self) -> u64 {
        u64::try_from((self.clock)().as_nanos()).unwrap_or(u64::MAX)
    }
}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let events = self.recording.lock().history.events.len();
        f.debug_struct("Recorder")
            .field("events", &events)
            .finish_non_exhaustive()
    }
}
