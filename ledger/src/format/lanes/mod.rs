//! Hashes of many byte strings at once.
//!
//! Each block of a string needs the result of the one before it. So a processor that can advance
//! several states in the time of one has work for that only from several strings, each in a lane.

/// Repeats statements for each of the numbers. The compiler turns a loop over lanes into vector
/// instructions only if no other loop is left inside it.
macro_rules! unrolled {
    ($name:ident in [$($number:literal)*] $statements:block) => {
        $({
            let $name: usize = $number;
            $statements
        })*
    };
}

mod compress;
mod keccak;
pub(crate) mod sha256;
mod sha3;

pub(crate) use sha3::Messages;
pub use sha3::sha3_256_each;

/// States of one hash function that advance together.
trait Lanes {
    /// How many there are.
    fn count(&self) -> usize;

    /// Gives a lane the block with this number, padding included. `true` for the last one.
    fn load(&mut self, lane: usize, message: &[u8], block: usize) -> bool;

    /// Takes the loaded block of each lane in.
    fn advance(&mut self);

    /// The digest of a lane, which then begins anew.
    fn finish(&mut self, lane: usize) -> [u8; 32];
}

/// A byte string on its way through a lane.
struct Job<'m, 'd> {
    message: &'m [u8],
    next_block: usize,
    ended: bool,
    digest: &'d mut [u8; 32],
}

/// The digest of each string. A lane that is done takes the next one, so lengths may differ.
fn hash_each<B: AsRef<[u8]>>(lanes: &mut impl Lanes, messages: &[B]) -> Vec<[u8; 32]> {
    let mut digests = vec![[0; 32]; messages.len()];
    let mut waiting = messages.iter().zip(&mut digests).map(Job::new);
    let mut jobs: Vec<_> = (0..lanes.count()).map(|_| waiting.next()).collect();
    while jobs.iter().any(Option::is_some) {
        for (lane, job) in jobs.iter_mut().enumerate() {
            if let Some(job) = job {
                job.ended = lanes.load(lane, job.message, job.next_block);
                job.next_block += 1;
            }
        }
        lanes.advance();
        for (lane, job) in jobs.iter_mut().enumerate() {
            if let Some(done) = job.take_if(|job| job.ended) {
                *done.digest = lanes.finish(lane);
                *job = waiting.next();
            }
        }
    }
    digests
}

impl<'m, 'd> Job<'m, 'd> {
    fn new<B: AsRef<[u8]>>((message, digest): (&'m B, &'d mut [u8; 32])) -> Self {
        Self {
            message: message.as_ref(),
            next_block: 0,
            ended: false,
            digest,
        }
    }
}

/// Strings of every length up to five blocks, long and short ones side by side, in groups that
/// leave lanes empty, fill them, and outnumber them.
#[cfg(test)]
fn samples() -> impl Iterator<Item = Vec<Vec<u8>>> {
    let message = |at: usize| (0..=u8::MAX).cycle().skip(at).take(at * 7 % 701).collect();
    let counts = [0, 1, 2, 3, 4, 5, 7, 8, 9, 15, 16, 17, 33, 701].into_iter();
    counts.map(move |count| (0..count).map(message).collect())
}
