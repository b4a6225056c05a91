//! The archive that all nodes of a run share, and its outages.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use candor_node::env::sim::MemoryObjects;
use rand::RngExt as _;

use crate::streams::stream;
use crate::swarm::Swarm;

/// The archive. It outlives every machine.
pub(crate) struct Archive {
    pub(crate) objects: Arc<MemoryObjects>,
    /// The times since initialization at which it is unavailable. They end with the other faults.
    outages: Vec<Range<Duration>>,
}

impl Archive {
    pub(crate) fn new(swarm: &Swarm) -> Self {
        let mut rng = stream(swarm.seed, "archive outages");
        let mut millis = |range| Duration::from_millis(rng.random_range(range));
        let mut outages = Vec::new();
        let mut start = millis(1_000..15_000);
        while start < swarm.length {
            let end = swarm.length.min(start + millis(100..3_000));
            outages.push(start..end);
            start = end + millis(1_000..15_000);
        }

        Self {
            objects: Arc::default(),
            outages,
        }
    }

    /// Starts or ends an outage, at a time since initialization.
    pub(crate) fn tick(&self, since: Duration) {
        let is_down = self.outages.iter().any(|outage| outage.contains(&since));
        self.objects.set_down(is_down);
    }
}
