//! Former method names, kept for compatibility. Each forwards to its current name.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::ids::TreeSize;
use candor_ledger::rules::Item;
use candor_ledger::time::Micros;
use tokio::time::Instant;

use crate::commit::clock::{ClockView, PeerClocks};
use crate::commit::command::BatchItem;
use crate::commit::consensus::{Consensus, Inspection, Inspector, Machine};
use crate::commit::snapshots::{Offer, Progress, SnapshotRegistry};
use crate::data::wal::Wal;
use crate::env::Disk;

#[doc(hidden)]
impl BatchItem {
    pub fn alone(item: Item) -> Self {
        Self::without_value(item)
    }
}

#[doc(hidden)]
impl<M: Machine> Consensus<M> {
    pub fn glass<D: Disk>(&self, wal: Wal<D>) -> Inspector {
        self.inspector(wal)
    }
}

#[doc(hidden)]
impl Inspector {
    pub fn look(&self, from: u64) -> Inspection {
        self.inspect(from)
    }
}

#[doc(hidden)]
impl PeerClocks {
    pub fn expect(&mut self, others: &BTreeSet<u64>, now: Instant) {
        self.set_peers(others, now);
    }

    pub fn asked(&mut self, now: Instant, wall: Micros) {
        self.record_poll(now, wall);
    }

    pub fn answered(
        &mut self,
        peer: u64,
        received: Instant,
        theirs: Micros,
        own_sent: Micros,
        own_received: Micros,
    ) {
        self.record_response(peer, received, theirs, own_sent, own_received);
    }

    pub fn judge(
        &self,
        own: u64,
        members: impl IntoIterator<Item = u64>,
        max_skew: Duration,
        now: Instant,
    ) -> ClockView {
        self.evaluate(own, members, max_skew, now)
    }
}

#[doc(hidden)]
impl SnapshotRegistry {
    pub fn held(&self) -> Option<u64> {
        self.retain_after()
    }

    pub fn forget(&self, offer: &Arc<Offer>) {
        self.discard_offer(offer);
    }

    pub fn marked(&self) -> TreeSize {
        self.durable_size()
    }

    pub fn tell(&self, change: impl FnOnce(&mut Progress)) {
        self.update_progress(change);
    }
}

#[cfg(test)]
mod tests {
    use crate::commit::apply::LedgerMachine;
    use crate::commit::clock::Clocks;
    use crate::commit::command::BatchItem;
    use crate::commit::consensus::{Consensus, Glass, end_log_alone};
    use crate::commit::offers::Offers;
    use crate::commit::shelf::{Progress, Shelf};
    use crate::env::sim::{SimDisk, SimEnv};

    #[test]
    fn former_names_still_resolve() {
        let _ = (BatchItem::alone, Offers::offer, end_log_alone::<SimDisk>);
        let _ = (
            Consensus::<LedgerMachine<SimEnv>>::glass::<SimDisk>,
            Glass::look,
        );
        let _ = (Clocks::expect, Clocks::asked, Clocks::answered);
        let _ = |clocks: &Clocks, skew, now| clocks.judge(1, [1], skew, now);
        let _ = (Shelf::held, Shelf::forget, Shelf::marked);
        let _ = |shelf: &Shelf, change: fn(&mut Progress)| shelf.tell(change);
    }
}
