//! Finds the runs of bytes that a content repeats from another, in linear time.

use std::collections::HashMap;

use candor_ledger::internal::piece::{RUN_LEN_MIN, Run};

/// The multiplier of the rolling hash. A collision only costs a comparison.
const MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;

/// Returns the shared runs, in the content's order and without overlap.
pub(super) fn shared_runs(base: &[u8], content: &[u8]) -> Vec<Run> {
    // A turn usually inserts at one place, which leaves nothing to search.
    let if_long = |len| if len < RUN_LEN_MIN { 0 } else { len };
    let prefix = if_long(common_prefix(base, content));
    let (_, base) = base.split_at(prefix);
    let (_, content) = content.split_at(prefix);

    let suffix = if_long(common_suffix(base, content));
    let (base, _) = base.split_at(base.len() - suffix);
    let (content, _) = content.split_at(content.len() - suffix);

    let mut runs = vec![Run {
        start: 0,
        base_start: 0,
        len: prefix,
    }];
    runs.extend(search(base, content).into_iter().map(|run| Run {
        start: prefix + run.start,
        base_start: prefix + run.base_start,
        len: run.len,
    }));
    runs.push(Run {
        start: prefix + content.len(),
        base_start: prefix + base.len(),
        len: suffix,
    });
    runs.retain(|run| run.len > 0);
    runs
}

/// Whether the content is the whole base, with something inserted at one place.
pub(super) fn is_extension(base: &[u8], content: &[u8]) -> bool {
    content.len() >= base.len()
        && common_prefix(base, content) + common_suffix(base, content) >= base.len()
}

/// Looks for each block of the base at every position of the content, as rsync does.
fn search(base: &[u8], content: &[u8]) -> Vec<Run> {
    let blocks = BlockIndex::new(base);
    let mut runs = Vec::new();
    let mut rest = content;
    while let Some((position, base_position)) = blocks.find_first(rest) {
        let (before, after) = rest.split_at(position);
        let (base_before, base_after) = base.split_at(base_position);
        let backward = common_suffix(base_before, before);
        let forward = common_prefix(base_after, after);

        runs.push(Run {
            start: content.len() - after.len() - backward,
            base_start: base_position - backward,
            len: backward + forward,
        });
        (_, rest) = after.split_at(forward);
    }
    runs
}

struct BlockIndex<'b> {
    /// The position and bytes of the first block with each hash.
    blocks: HashMap<u64, (usize, &'b [u8])>,
    /// Whether any hash starts with these 16 bits. It saves most lookups.
    filter: Vec<bool>,
}

impl<'b> BlockIndex<'b> {
    fn new(base: &'b [u8]) -> Self {
        let mut blocks = HashMap::new();
        let mut filter = vec![false; 1 << u16::BITS];
        let (whole_blocks, _) = base.as_chunks::<RUN_LEN_MIN>();
        for (index, block) in whole_blocks.iter().enumerate() {
            let hash = block.iter().fold(0, |hash, byte| extend_hash(hash, *byte));
            blocks
                .entry(hash)
                .or_insert((index * RUN_LEN_MIN, block.as_slice()));
            if let Some(is_present) = filter.get_mut(filter_slot(hash)) {
                *is_present = true;
            }
        }
        Self { blocks, filter }
    }

    /// Returns the position of the first block that occurs in `content`: there, and in the base.
    fn find_first(&self, content: &[u8]) -> Option<(usize, usize)> {
        if self.blocks.is_empty() {
            return None;
        }

        let oldest_weight = (0..RUN_LEN_MIN).fold(1, |weight, _| extend_hash(weight, 0));
        let (head, tail) = content.split_at_checked(RUN_LEN_MIN - 1)?;
        let mut hash = head.iter().fold(0, |hash, byte| extend_hash(hash, *byte));

        for (position, (oldest, newest)) in content.iter().zip(tail).enumerate() {
            hash = extend_hash(hash, *newest);
            if *self.filter.get(filter_slot(hash))?
                && let Some((base_position, block)) = self.blocks.get(&hash)
                && content.get(position..)?.starts_with(block)
            {
                return Some((position, *base_position));
            }
            hash = hash.wrapping_sub(oldest_weight.wrapping_mul(u64::from(*oldest)));
        }
        None
    }
}

fn extend_hash(hash: u64, byte: u8) -> u64 {
    hash.wrapping_add(u64::from(byte)).wrapping_mul(MULTIPLIER)
}

fn filter_slot(hash: u64) -> usize {
    usize::try_from(hash >> (u64::BITS - u16::BITS)).unwrap_or_default()
}

fn common_prefix(left: &[u8], right: &[u8]) -> usize {
    let mut len = 0;
    for (left, right) in left.chunks(RUN_LEN_MIN).zip(right.chunks(RUN_LEN_MIN)) {
        if left != right {
            let pairs = left.iter().zip(right);
            return len + pairs.take_while(|(left, right)| left == right).count();
        }
        len += left.len();
    }
    len
}

fn common_suffix(left: &[u8], right: &[u8]) -> usize {
    let mut len = 0;
    for (left, right) in left.rchunks(RUN_LEN_MIN).zip(right.rchunks(RUN_LEN_MIN)) {
        if left != right {
            let pairs = left.iter().rev().zip(right.iter().rev());
            return len + pairs.take_while(|(left, right)| left == right).count();
        }
        len += left.len();
    }
    len
}
