//! Generates request ids stamped with the ledger time.

use std::convert::Infallible;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};

use candor_ledger::ids::RequestId;
use candor_ledger::time::Micros;
use quick_cache::sync::Cache;

use crate::environment::Environment;

/// An ID must stay shared only while an attempt can be on its way. A search finds older ones.
const SHARED_MAX: usize = 100_000;

/// A generator of `UUIDv7` ids (RFC 9562 section 5.7) that uses the best known ledger time. The
/// ledger orders requests by this time and rejects ids that are too far ahead or behind.
#[derive(Debug, Default)]
pub(crate) struct RequestIdGenerator {
    /// The IDs that several attempts share, by the digest of what they write.
    shared: OnceLock<Cache<[u8; 32], RequestId>>,
    /// Ledger time minus this machine's clock, in microseconds, as of the last response.
    offset_us: AtomicI64,
}

impl RequestIdGenerator {
    /// Generates a new id.
    pub(crate) fn generate(&self, env: &Environment) -> RequestId {
        let offset = self.offset_us.load(Ordering::Relaxed);
        let ledger_now = Micros(env.now().0.saturating_add_signed(offset));

        let mut bytes = [0; 16];
        env.fill(&mut bytes);

        // 48 bits of time, then version 7 and variant 0b10 in the top bits of bytes 6 and 8.
        let millis = ledger_now.as_millis().to_be_bytes();
        bytes[..6].copy_from_slice(&millis[2..]);
        bytes[6] = 0x70 | (bytes[6] & 0x0f);
        bytes[8] = 0x80 | (bytes[8] & 0x3f);
        RequestId::from_bytes(bytes).expect("invariant: version and variant are set above")
    }

    /// Returns the same ID for every recent call with this digest, and whether there was one before.
    pub(crate) fn shared_by(&self, digest: [u8; 32], env: &Environment) -> (RequestId, bool) {
        let shared = self.shared.get_or_init(|| Cache::new(SHARED_MAX));
        let mut is_known = true;
        let Ok(id) = shared.get_or_insert_with(&digest, || {
            is_known = false;
            Ok::<_, Infallible>(self.generate(env))
        });
        (id, is_known)
    }

    /// Updates the offset from the ledger time in a response that just arrived.
    pub(crate) fn learn(&self, ledger_time: Micros, now: Micros) {
        let offset = i128::from(ledger_time.0) - i128::from(now.0);
        if let Ok(offset) = i64::try_from(offset) {
            self.offset_us.store(offset, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_carry_the_ledgers_time_and_are_distinct() {
        let generator = RequestIdGenerator::default();
        let env = Environment::real().with_clock(|| Micros(1_000_000_000));
        assert_eq!(generator.generate(&env).unix_millis(), 1_000_000);
        generator.learn(Micros(1_747_216_801_999_999), Micros(1_000_000_000));
        let first = generator.generate(&env);
        let second = generator.generate(&env);
        assert_eq!(first.unix_millis(), 1_747_216_801_999);
        assert_ne!(first, second);
        generator.learn(Micros(0), Micros(1_000_000_000));
        assert_eq!(generator.generate(&env).unix_millis(), 0);
    }
}
