//! An external merge sort of leaves.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::io;
use std::ops::Range;

use candor_verify::index::{Group, LEAF_LEN, Leaf};

use super::storage::{Blob, Buffered, Storage, to_u64};

/// The default number of leaves in memory: 48 MiB.
pub(super) const SORT_LEAVES: u64 = 1 << 20;

/// The number of leaves in one read.
pub(super) const READ_LEAVES: u64 = 1 << 14;

pub(super) fn byte_offset(leaves: u64) -> u64 {
    leaves.saturating_mul(to_u64(LEAF_LEN))
}

/// Reads the leaves at these positions of a file.
pub(super) fn read_leaves(blob: &dyn Blob, range: Range<u64>) -> io::Result<Vec<Leaf>> {
    let capacity = |leaves: u64| usize::try_from(leaves).map_err(io::Error::other);
    let mut leaves = Vec::with_capacity(capacity(range.end.saturating_sub(range.start))?);
    let mut bytes = Vec::new();
    for part in split(range, READ_LEAVES) {
        bytes.resize(capacity(byte_offset(part.end - part.start))?, 0);
        blob.read_at(byte_offset(part.start), &mut bytes)?;
        leaves.extend(bytes.as_chunks().0.iter().map(Leaf::from_bytes));
    }
    Ok(leaves)
}

/// Passes the leaves at these positions to `emit` in ascending order, with their groups' guards.
/// At most `memory` leaves are held at a time. `select` sees each of them, and says whether
/// to pass it on.
pub(super) fn sorted_with_guards(
    (blob, range): (&dyn Blob, Range<u64>),
    (storage, memory): (&dyn Storage, u64),
    select: &mut impl FnMut(Leaf) -> bool,
    emit: &mut dyn FnMut(Leaf) -> io::Result<()>,
) -> io::Result<()> {
    let mut group: Option<Group> = None;
    let mut emit_with_guards = |leaf: Leaf| {
        if !select(leaf) {
            return Ok(());
        }
        if group != Some(leaf.group()) {
            if let Some(previous) = group.replace(leaf.group()) {
                emit(previous.last_guard())?;
            }
            emit(leaf.group().first_guard())?;
        }
        emit(leaf)
    };

    let count = range.end - range.start;
    if count <= memory {
        read_sorted(blob, range)?
            .into_iter()
            .try_for_each(&mut emit_with_guards)?;
    } else {
        let mut scratch = Buffered::new(storage.scratch()?);
        for part in split(range, memory) {
            for leaf in read_sorted(blob, part)? {
                scratch.append(&leaf.to_bytes())?;
            }
        }
        merge(scratch.flush()?, count, memory, &mut emit_with_guards)?;
    }

    if let Some(last) = group {
        emit(last.last_guard())?;
    }
    Ok(())
}

fn read_sorted(blob: &dyn Blob, range: Range<u64>) -> io::Result<Vec<Leaf>> {
    let mut leaves = read_leaves(blob, range)?;
    leaves.sort_unstable();
    Ok(leaves)
}

/// Merges a file of `count` leaves that is sorted in parts of `memory` leaves.
fn merge(
    blob: &dyn Blob,
    count: u64,
    memory: u64,
    emit: &mut impl FnMut(Leaf) -> io::Result<()>,
) -> io::Result<()> {
    // The parts share the memory equally.
    let step = (memory / count.div_ceil(memory)).clamp(1, READ_LEAVES);
    let cursor = |unread| Cursor {
        unread,
        buffered: Vec::new().into_iter(),
    };
    let mut cursors: Vec<Cursor> = split(0..count, memory).map(cursor).collect();

    let mut heap = BinaryHeap::new();
    for (at, cursor) in cursors.iter_mut().enumerate() {
        if let Some(leaf) = cursor.next(blob, step)? {
            heap.push(Reverse((leaf, at)));
        }
    }

    while let Some(mut least) = heap.peek_mut() {
        let Reverse((leaf, at)) = *least;
        emit(leaf)?;

        let cursor = cursors
            .get_mut(at)
            .expect("invariant: the heap holds positions of cursors");
        match cursor.next(blob, step)? {
            Some(next) => *least = Reverse((next, at)),
            None => drop(PeekMut::pop(least)),
        }
    }
    Ok(())
}

/// The position in one sorted part.
struct Cursor {
    unread: Range<u64>,
    buffered: std::vec::IntoIter<Leaf>,
}

impl Cursor {
    /// Returns the part's next leaf, reading `step` leaves at a time.
    fn next(&mut self, blob: &dyn Blob, step: u64) -> io::Result<Option<Leaf>> {
        if self.buffered.len() == 0 {
            let end = self.unread.end.min(self.unread.start + step);
            self.buffered = read_leaves(blob, self.unread.start..end)?.into_iter();
            self.unread.start = end;
        }
        Ok(self.buffered.next())
    }
}

/// Splits a range into consecutive parts of at most `step` positions.
pub(super) fn split(range: Range<u64>, step: u64) -> impl Iterator<Item = Range<u64>> {
    let parts = range.end.saturating_sub(range.start).div_ceil(step);
    (0..parts).map(move |part| {
        let start = range.start + part * step;
        start..range.end.min(start + step)
    })
}
