//! The read barrier, and its reuse by retries.

use std::cell::Cell;

use candor_ledger::digest::sha3_256;
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_macros::compiled_once;
use candor_proto::Effect;

use crate::client::Client;
use crate::error::Error;
use crate::request::options::{GetOptions, WaitFor};
use crate::response::output::Lookup;
use crate::response::recorded::Recorded;

tokio::task_local! {
    /// The barrier of the attempt that this task is making.
    static BARRIER: Cell<Barrier>;
}

/// Lets the attempts at one piece of work share a read barrier.
///
/// A barrier is a permanent entry. Work that keeps failing would append one with each retry, although
/// it has added nothing that a new barrier could show.
#[derive(Debug, Default)]
pub struct Retries(Barrier);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Barrier {
    /// This is no retry, or it has added records. Each barrier is a new one.
    #[default]
    Unshared,
    Needed,
    /// It is this entry, which may not be sealed yet.
    Appended(Seq),
    Passed,
}

impl Retries {
    /// Runs one attempt. It must pass the outcomes of its writes to [`Retries::note_outcomes`].
    pub async fn attempt<T>(
        &mut self,
        work: impl Future<Output = T>,
        will_be_repeated: impl FnOnce(&T) -> bool,
    ) -> T {
        let work = Box::pin(work);
        let scoped = async { (work.await, BARRIER.with(Cell::get)) };
        let (result, barrier) = BARRIER.scope(Cell::new(self.0), scoped).await;

        self.0 = match barrier {
            _ if !will_be_repeated(&result) => Barrier::Unshared,
            Barrier::Unshared => Barrier::Needed,
            shared => shared,
        };
        result
    }

    /// Gives up the shared barrier if one of these writes may have taken effect.
    pub fn note_outcomes(outcomes: &[Result<Recorded, Error>]) {
        let had_no_effect = |outcome: &Result<Recorded, Error>| match outcome {
            Err(Error::Key(_) | Error::Unavailable { .. }) => true,
            Err(error @ Error::Rejected { .. }) => error
                .error_code()
                .is_some_and(|code| code.effect() == Effect::None),
            _ => false,
        };
        if !outcomes.iter().all(had_no_effect) {
            set_barrier(Barrier::Unshared);
        }
    }
}

fn set_barrier(barrier: Barrier) {
    // Outside an attempt there is nothing to share.
    let _ = BARRIER.try_with(|current| current.set(barrier));
}

impl Client {
    /// Like [`Client::read_barrier`], but it appends nothing to a local ledger, whose one node seals all
    /// that it has.
    pub(crate) async fn await_committed(&self) -> Result<(), Error> {
        if self.local_ledger().is_some() {
            return self.checkpoint(None).await.map(drop);
        }
        self.read_barrier().await
    }

    /// Makes everything recorded before this call visible to this client's later searches, which
    /// then skip lagging nodes. Appends a lookup and waits until it is sealed, which needs the right
    /// `read` or `audit`.
    #[compiled_once]
    pub(crate) async fn read_barrier(&self) -> Result<(), Error> {
        let sentinel = Fingerprint(sha3_256(candor_proto::internal::READ_BARRIER));
        let barrier = BARRIER.try_with(Cell::get).unwrap_or_default();
        match barrier {
            Barrier::Passed => return Ok(()),
            Barrier::Appended(seq) => return Box::pin(self.pass_barrier(seq)).await,
            Barrier::Unshared | Barrier::Needed => {}
        }

        // Asking first keeps a denial out of the access trail.
        let caller = self.whoami().await?;
        if caller.may("audit") && !caller.may("read") {
            return Box::pin(self.record_past_lookup(sentinel)).await;
        }

        if barrier == Barrier::Needed
            && let Some(seq) = Box::pin(self.append_barrier(sentinel)).await?
        {
            set_barrier(Barrier::Appended(seq));
            return Box::pin(self.pass_barrier(seq)).await;
        }

        let options = GetOptions {
            wait_for: Some(WaitFor::Sealed),
            ..GetOptions::default()
        };
        self.look_up(sentinel, None, options).await.map(drop)
    }

    /// Appends a barrier without waiting for its seal, which may be what keeps failing.
    async fn append_barrier(&self, sentinel: Fingerprint) -> Result<Option<Seq>, Error> {
        // A ledger that this client rejects would take the entry all the same.
        self.checkpoint(None).await?;

        let lookup = self.look_up(sentinel, None, GetOptions::default()).await?;
        Ok(match lookup {
            Lookup::Miss(miss) => Some(miss.seq),
            Lookup::Hit(_) => None,
        })
    }

    async fn pass_barrier(&self, seq: Seq) -> Result<(), Error> {
        let result = self.receipt(seq).await.map(drop);
        match &result {
            Ok(()) => set_barrier(Barrier::Passed),
            // A restore may have lost the entry.
            Err(error @ Error::Rejected { .. }) if !error.is_transient() => {
                set_barrier(Barrier::Needed);
            }
            Err(_) => {}
        }
        result
    }
}
