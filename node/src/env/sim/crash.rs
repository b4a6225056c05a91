//! The effects of a crash on a simulated disk.

use std::collections::BTreeSet;

use rand::rngs::Xoshiro256PlusPlus;
use rand::{RngExt, SeedableRng};

use super::image::{Image, Op, Tear};

/// Selects the unsynced operations that survive a crash.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Crash {
    /// None survive.
    DropAll,
    /// The first `n` survive.
    Prefix(usize),
    /// Each survives at random, and some writes are torn.
    Seeded(u64),
    /// Those at these positions in `SimDisk::pending` survive, in order.
    Subset(BTreeSet<usize>),
    /// The first `kept` survive, plus part of the next one if it is a write.
    Torn {
        /// The number of operations that survive completely.
        kept: usize,
        /// The surviving part of the next one.
        tear: Tear,
    },
}

/// An operation that is not synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pending {
    /// A change of a file's length.
    Length,
    /// A directory entry created, renamed or removed.
    Name,
    /// A write.
    Write {
        /// The offset in the file.
        offset: usize,
        /// The number of bytes.
        len: usize,
    },
}

impl Crash {
    /// Applies the unsynced operations that survive this crash to an image.
    pub(super) fn survive(&self, image: &mut Image, pending: &[Op]) {
        match self {
            Self::DropAll => {}
            Self::Prefix(count) => pending.iter().take(*count).for_each(|op| image.apply(op)),
            Self::Seeded(seed) => {
                let mut rng = Xoshiro256PlusPlus::seed_from_u64(*seed);
                for op in pending {
                    // Of eight operations, three survive, one is torn and four are lost.
                    match rng.random_range(0..8_u8) {
                        0..=2 => image.apply(op),
                        3 => image.apply_torn(op, Tear::Sectors(rng.random())),
                        _ => {}
                    }
                }
            }
            Self::Subset(survivors) => {
                for (position, op) in pending.iter().enumerate() {
                    if survivors.contains(&position) {
                        image.apply(op);
                    }
                }
            }
            Self::Torn { kept, tear } => {
                pending.iter().take(*kept).for_each(|op| image.apply(op));
                if let Some(op) = pending.get(*kept) {
                    image.apply_torn(op, *tear);
                }
            }
        }
    }
}

impl Pending {
    pub(super) fn from_op(op: &Op) -> Self {
        match op {
            Op::SetLen { .. } => Self::Length,
            Op::Write { offset, bytes, .. } => Self::Write {
                offset: *offset,
                len: bytes.len(),
            },
            Op::MakeDir { .. } | Op::MakeFile { .. } | Op::Rename { .. } | Op::Unlink { .. } => {
                Self::Name
            }
        }
    }
}
