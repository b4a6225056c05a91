//! Forwards packets from each device to the device of their destination.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use rand::SeedableRng as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;
use tokio::task::AbortHandle;
use tun_rs::AsyncDevice;

use super::link::Link;

/// Larger than any packet of a device.
const PACKET_MAX: usize = 1 << 16;
/// The offset of the destination address's last byte in an IPv4 header.
const DESTINATION_OFFSET: usize = 19;

/// Packet counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PacketCounts {
    /// Packets delivered, with or without delay.
    pub arrived: u64,
    /// Packets dropped, at random or by a cut link.
    pub lost: u64,
    /// Packets delivered a second time.
    pub twice: u64,
}

/// All devices, with the links between them.
pub(super) struct Switch {
    devices: BTreeMap<u64, AsyncDevice>,
    links: Mutex<Links>,
    forwarders: Mutex<Vec<AbortHandle>>,
    arrived: AtomicU64,
    lost: AtomicU64,
    twice: AtomicU64,
}

/// The faulty links, and the random source for their faults.
struct Links {
    disturbed: BTreeMap<(u64, u64), Link>,
    rng: Rng,
}

impl Switch {
    pub(super) fn start(devices: BTreeMap<u64, AsyncDevice>, seed: u64) -> Arc<Self> {
        let hosts: Vec<u64> = devices.keys().copied().collect();
        let switch = Arc::new(Self {
            devices,
            links: Mutex::new(Links {
                disturbed: BTreeMap::new(),
                rng: Rng::seed_from_u64(seed),
            }),
            forwarders: Mutex::default(),
            arrived: AtomicU64::new(0),
            lost: AtomicU64::new(0),
            twice: AtomicU64::new(0),
        });

        let forwarders = hosts.into_iter().map(|from| {
            let switch = Arc::clone(&switch);
            tokio::spawn(switch.forward(from)).abort_handle()
        });
        *switch.forwarders.lock() = forwarders.collect();
        switch
    }

    pub(super) fn disturb(&self, links: BTreeMap<(u64, u64), Link>) {
        self.links.lock().disturbed = links;
    }

    pub(super) fn stop(&self) {
        for forwarder in self.forwarders.lock().drain(..) {
            forwarder.abort();
        }
    }

    pub(super) fn packet_counts(&self) -> PacketCounts {
        PacketCounts {
            arrived: self.arrived.load(Ordering::Relaxed),
            lost: self.lost.load(Ordering::Relaxed),
            twice: self.twice.load(Ordering::Relaxed),
        }
    }

    /// Forwards one host's packets until the switch stops.
    async fn forward(self: Arc<Self>, from: u64) {
        let Some(device) = self.devices.get(&from) else {
            return;
        };

        let mut bytes = vec![0; PACKET_MAX];
        while let Ok(len) = device.recv(&mut bytes).await {
            let packet = bytes.get(..len).unwrap_or_default();
            let to = packet.get(DESTINATION_OFFSET).map(|host| u64::from(*host));
            let is_ipv4 = packet.first().is_some_and(|first| first >> 4 == 4);
            let Some(to) = to.filter(|to| is_ipv4 && self.devices.contains_key(to)) else {
                continue;
            };

            let arrivals = self.links.lock().arrivals(from, to);
            let [original, duplicate] = arrivals;
            let counter = if original.is_some() {
                &self.arrived
            } else {
                &self.lost
            };
            counter.fetch_add(1, Ordering::Relaxed);
            if duplicate.is_some() {
                self.twice.fetch_add(1, Ordering::Relaxed);
            }

            for delay in arrivals.into_iter().flatten() {
                if delay.is_zero() {
                    self.deliver(to, packet).await;
                } else {
                    let switch = Arc::clone(&self);
                    let packet = packet.to_vec();
                    tokio::spawn(async move {
                        tokio::time::sleep(delay).await;
                        switch.deliver(to, &packet).await;
                    });
                }
            }
        }
    }

    /// Delivers a packet. A full device drops it, as a real network would.
    async fn deliver(&self, to: u64, packet: &[u8]) {
        if let Some(device) = self.devices.get(&to) {
            let _ = device.send(packet).await;
        }
    }
}

impl Links {
    fn arrivals(&mut self, from: u64, to: u64) -> [Option<Duration>; 2] {
        let link = self.disturbed.get(&(from, to)).copied();
        link.unwrap_or_default().arrivals(&mut self.rng)
    }
}

impl std::fmt::Debug for Switch {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Switch").finish_non_exhaustive()
    }
}
