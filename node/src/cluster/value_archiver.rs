//! Decides when packs of contents and outputs move to the archive.
//!
//! A pack is closed when it is full, or has been open for `archive.values_after_s`. It moves when it
//! has been closed for that long, so no value moves earlier. The times are in a file:
//!
//! ```text
//! values-ages   "CANDORVA" | u32 format = 1 | u32 length of the body | body | SHA3-256 of all before
//! body          varint count | count x (varint length | tenant | varint 2 x pack + 1 if open
//!                                       | varint ledger time since when)
//! ```
//!
//! If it is missing or damaged, the times begin anew.

use std::collections::BTreeMap;
use std::sync::Arc;

use candor_ledger::codec::Writer;
use candor_ledger::time::Micros;

use crate::cluster::members::Cluster;
use crate::data::store::{LocalPack, StoreError, ValueMover, framed};
use crate::data::wal::EXIT_DISK;
use crate::env::{Disk, Env, MODE_PUBLIC};

const FILE: &str = "values-ages";
const MAGIC: [u8; 8] = *b"CANDORVA";
const FORMAT: u32 = 1;

/// The time since which each local pack has been open or closed.
type Ages = BTreeMap<(String, u64), Micros>;

pub(super) struct ValueArchiver<E: Env> {
    cluster: Arc<Cluster<E>>,
    pub(super) mover: ValueMover<E::Disk>,
    ages: Ages,
}

impl<E: Env> ValueArchiver<E> {
    pub(super) fn new(cluster: Arc<Cluster<E>>) -> Self {
        Self {
            mover: ValueMover::new(cluster.ledger.reader.clone()),
            ages: load(cluster.env.disk()).unwrap_or_default(),
            cluster,
        }
    }

    /// Closes and moves the packs that are due. Cancel-safe.
    pub(super) async fn move_due_packs(&mut self, after_s: u64) -> Result<(), StoreError> {
        let now = self.cluster.ledger.applying.borrow().time;
        let mut packs = self.mover.local_packs();
        // Moving another pack first would forget the keys of the object that may exist already.
        packs.sort_by_key(|pack| !self.mover.is_pending(pack));
        self.update_ages(&packs, now)?;

        let cutoff = Micros(now.0.saturating_sub(after_s.saturating_mul(1_000_000)));
        for pack in packs {
            let is_old = self
                .ages
                .get(&key(&pack))
                .is_some_and(|since| *since < cutoff);
            if pack.is_open {
                if is_old {
                    self.mover.close(&pack)?;
                }
            } else if (is_old || pack.is_fetched) && self.mover.is_final(&pack)? {
                self.move_pack(&pack).await?;
            }
        }
        Ok(())
    }

    async fn move_pack(&self, pack: &LocalPack) -> Result<(), StoreError> {
        let env = &self.cluster.env;
        let random = |bytes: &mut [u8]| env.fill_random(bytes);
        match self.mover.move_pack(pack, &random).await {
            Err(error @ StoreError::NotRepaired { .. }) => env.exit(EXIT_DISK, &error.to_string()),
            moved => tracing::info!(object = moved?, "archived a pack of values"),
        }
        Ok(())
    }

    fn update_ages(&mut self, packs: &[LocalPack], now: Micros) -> std::io::Result<()> {
        let since = |pack| self.ages.get(&key(pack)).copied().unwrap_or(now);
        let ages: Ages = packs.iter().map(|pack| (key(pack), since(pack))).collect();
        if ages != self.ages {
            let disk = self.cluster.env.disk();
            disk.write_durable(FILE, &encode(&ages), MODE_PUBLIC)?;
            self.ages = ages;
        }
        Ok(())
    }
}

fn key(pack: &LocalPack) -> (String, u64) {
    // The lowest bit says whether the pack is open, so closing a pack restarts its age.
    let state = 2 * u64::from(pack.number) + u64::from(pack.is_open);
    (pack.tenant.clone(), state)
}

fn encode(ages: &Ages) -> Vec<u8> {
    let mut body = Writer::default();
    body.varint_count(ages.len());
    for ((tenant, state), since) in ages {
        body.varint_bytes(tenant.as_bytes());
        body.varint(*state).varint(since.0);
    }
    framed::encode(MAGIC, FORMAT, &body.finish())
}

fn load(disk: &impl Disk) -> Option<Ages> {
    let bytes = disk.read(FILE).ok()??;
    let mut body = framed::decode(&bytes, MAGIC, FORMAT).ok()?;
    let mut ages = Ages::new();
    for _ in 0..body.varint().ok()? {
        let key = (body.varint_text().ok()?, body.varint().ok()?);
        ages.insert(key, Micros(body.varint().ok()?));
    }
    Some(ages)
}
