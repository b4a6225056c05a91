//! The faults of a one-way network link.

use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;

/// A one-way link between two hosts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Link {
    /// Whether all packets are dropped.
    pub cut: bool,
    /// The fixed delay of each packet.
    pub delay: Duration,
    /// The maximum additional random delay per packet, which reorders them.
    pub jitter: Duration,
    /// The percentage of packets that are dropped.
    pub lost: u8,
    /// The percentage of packets that are duplicated.
    pub twice: u8,
}

impl Link {
    /// A link that drops all packets.
    pub const CUT: Self = Self {
        cut: true,
        delay: Duration::ZERO,
        jitter: Duration::ZERO,
        lost: 0,
        twice: 0,
    };

    /// Combines two sets of faults, taking the worse of each.
    #[must_use]
    pub fn and(self, other: Self) -> Self {
        Self {
            cut: self.cut || other.cut,
            delay: self.delay.max(other.delay),
            jitter: self.jitter.max(other.jitter),
            lost: self.lost.max(other.lost),
            twice: self.twice.max(other.twice),
        }
    }

    /// Draws the delays after which a packet arrives: never, once or twice.
    pub(super) fn arrivals(self, rng: &mut Rng) -> [Option<Duration>; 2] {
        if self.cut || happens(self.lost, rng) {
            return [None, None];
        }
        let twice = happens(self.twice, rng);
        let second = twice.then(|| self.draw_delay(rng));
        [Some(self.draw_delay(rng)), second]
    }

    fn draw_delay(self, rng: &mut Rng) -> Duration {
        let jitter = u64::try_from(self.jitter.as_micros()).unwrap_or(u64::MAX);
        self.delay + Duration::from_micros(rng.random_range(0..=jitter))
    }
}

fn happens(percent: u8, rng: &mut Rng) -> bool {
    percent > 0 && rng.random_range(0..100) < percent
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn packets_are_dropped_duplicated_and_delayed_at_the_configured_rates() {
        let mut rng = Rng::seed_from_u64(7);
        let link = Link {
            delay: Duration::from_millis(20),
            jitter: Duration::from_millis(5),
            lost: 10,
            twice: 50,
            ..Link::default()
        };
        let mut lost = 0;
        let mut twice = 0;
        for _ in 0..10_000 {
            let arrivals = link.arrivals(&mut rng);
            lost += u32::from(arrivals[0].is_none());
            twice += u32::from(arrivals[1].is_some());
            for late in arrivals.into_iter().flatten() {
                assert!((20..=25).contains(&late.as_millis()), "{late:?}");
            }
        }

        assert!((900..1_100).contains(&lost), "{lost} lost");
        assert!((4_300..4_700).contains(&twice), "{twice} duplicated");
        assert_eq!(Link::CUT.arrivals(&mut rng), [None, None]);
        let healthy = Link::default().arrivals(&mut rng);
        assert_eq!(healthy, [Some(Duration::ZERO), None]);
    }
}
