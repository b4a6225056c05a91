//! Independent random streams, so that an extra draw for one purpose does not affect the others.

use candor_ledger::digest::sha3_256;
use rand::SeedableRng as _;
use rand::rngs::Xoshiro256PlusPlus as Rng;

/// Returns the random stream for one purpose and seed.
pub(crate) fn stream(seed: u64, purpose: &str) -> Rng {
    Rng::from_seed(sha3_256(format!("candor-sim/{seed}/{purpose}").as_bytes()))
}
