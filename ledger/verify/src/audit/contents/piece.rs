//! A content as its own bytes and the runs that it copies from its base, and the encoding of that.
//!
//! ```text
//! DEFLATE( crc32 || count || count * (start || base_start || len) || own bytes )
//! ```

use std::io::{Read as _, Write as _};
use std::ops::Range;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};

/// The size of the largest content that can be packed.
pub const PACKED_SIZE_MAX: usize = 32 << 20;

/// The most bases that a content needs: its base, that one's base, and so on.
pub const DEPTH_MAX: usize = 24;

/// The most own bytes of a piece and all its bases, which a reader holds in memory.
pub const CHAIN_BYTES_MAX: usize = 128 << 20;

/// The shortest run that is copied. Compression does better with shorter ones.
pub const RUN_LEN_MIN: usize = 256;

/// The length of the checksum and the count.
const HEADER_LEN: usize = 8;

/// Bytes that a content shares with its base.
#[derive(Clone, Copy, Debug)]
pub struct Run {
    /// Their position in the content.
    pub start: usize,
    /// Their position in the base.
    pub base_start: usize,
    /// Their number.
    pub len: usize,
}

/// A content as it is stored: whole, or as the difference from a base.
pub struct Piece {
    base: Option<Arc<Piece>>,
    /// The parts of the content, in order and without gaps.
    parts: Vec<Part>,
    /// The CRC-32 of the whole content, or `None` if that was stored as it is.
    checksum: Option<u32>,
    /// The length of the whole content.
    pub size: usize,
    /// The number of bases that it rests on.
    pub depth: usize,
    /// The bytes that it stores itself.
    pub own_bytes: usize,
    /// The bytes that it and its bases store.
    pub chain_bytes: usize,
}

struct Part {
    range: Range<usize>,
    source: Source,
}

enum Source {
    /// The base's bytes from this position on.
    Base(usize),
    Own(Bytes),
}

impl Piece {
    /// Wraps a content that is not packed.
    pub fn plain(content: Bytes) -> Self {
        let size = content.len();
        Self {
            base: None,
            parts: vec![Part {
                range: 0..size,
                source: Source::Own(content),
            }],
            checksum: None,
            size,
            depth: 0,
            own_bytes: size,
            chain_bytes: size,
        }
    }

    /// Encodes a content without its `runs`.
    pub fn encode(content: &[u8], runs: &[Run]) -> Option<Bytes> {
        let mut plain = Vec::new();
        plain.put_u32(checksum(content));
        plain.put_u32(runs.len().try_into().ok()?);
        for number in runs
            .iter()
            .flat_map(|run| [run.start, run.base_start, run.len])
        {
            plain.put_u32(number.try_into().ok()?);
        }

        let mut position = 0;
        for run in runs {
            plain.extend_from_slice(content.get(position..run.start)?);
            position = run.start + run.len;
        }
        plain.extend_from_slice(content.get(position..)?);

        let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&plain).ok()?;
        Some(encoder.finish().ok()?.into())
    }

    /// Returns `None` if the bytes are malformed or exceed a limit.
    pub fn decode(encoded: &[u8], base: Option<Arc<Self>>) -> Option<Self> {
        // A run is longer than its description, so one byte more than this always fails below.
        let limit = u64::try_from(HEADER_LEN + PACKED_SIZE_MAX + 1).ok()?;
        let mut plain = Vec::new();
        DeflateDecoder::new(encoded)
            .take(limit)
            .read_to_end(&mut plain)
            .ok()?;
        plain.shrink_to_fit();

        let mut plain = Bytes::from(plain);
        let checksum = plain.try_get_u32().ok()?;
        let runs = read_runs(&mut plain, base.as_ref().map_or(0, |base| base.size))?;
        let own_bytes = plain.len();

        let piece = Self {
            parts: interleave(&runs, plain)?,
            checksum: Some(checksum),
            size: own_bytes + total_len(&runs),
            depth: base.as_ref().map_or(0, |base| base.depth + 1),
            own_bytes,
            chain_bytes: own_bytes + base.as_ref().map_or(0, |base| base.chain_bytes),
            base,
        };
        let is_within_limits = piece.size <= PACKED_SIZE_MAX
            && piece.depth <= DEPTH_MAX
            && piece.chain_bytes <= CHAIN_BYTES_MAX;
        is_within_limits.then_some(piece)
    }

    /// Rebuilds the content. Returns `None` unless the result has the writer's checksum.
    pub fn whole(&self) -> Option<Vec<u8>> {
        let content = self.slice(0..self.size);
        let is_intact = self
            .checksum
            .is_none_or(|expected| checksum(&content) == expected);
        is_intact.then_some(content)
    }

    /// Rebuilds the part of the content that lies within `range`.
    pub fn slice(&self, range: Range<usize>) -> Vec<u8> {
        let mut output = Vec::with_capacity(range.len().min(self.size));
        if !range.is_empty() {
            self.append_to(&mut output, range);
        }
        output
    }

    fn append_to(&self, output: &mut Vec<u8>, range: Range<usize>) {
        let first = self
            .parts
            .partition_point(|part| part.range.end <= range.start);
        let (_, parts) = self.parts.split_at(first);

        for part in parts.iter().take_while(|part| part.range.start < range.end) {
            let start = range.start.saturating_sub(part.range.start);
            let end = range.end.min(part.range.end) - part.range.start;
            match &part.source {
                Source::Own(bytes) => output.extend_from_slice(&bytes.slice(start..end)),
                Source::Base(offset) => {
                    let base = self
                        .base
                        .as_ref()
                        .expect("invariant: runs lie within a base");
                    base.append_to(output, offset + start..offset + end);
                }
            }
        }
    }

    /// Returns the number of leading bytes that are copied from the start of the base.
    pub fn shared_prefix(&self) -> usize {
        match self.parts.iter().find(|part| !part.range.is_empty()) {
            Some(Part {
                range,
                source: Source::Base(0),
            }) => range.end,
            _ => 0,
        }
    }

    /// Returns the ranges of the own bytes and of the seams between runs, widened by `margin`.
    pub fn new_ranges(&self, margin: usize) -> Vec<Range<usize>> {
        let mut ranges: Vec<Range<usize>> = Vec::new();
        for part in self
            .parts
            .iter()
            .filter(|part| matches!(part.source, Source::Own(_)))
        {
            let start = part.range.start.saturating_sub(margin);
            let end = part.range.end.saturating_add(margin).min(self.size);
            match ranges.last_mut() {
                Some(last) if start <= last.end => last.end = end,
                _ => ranges.push(start..end),
            }
        }
        ranges
    }
}

/// Returns the number of bytes in the runs.
pub fn total_len(runs: &[Run]) -> usize {
    runs.iter().map(|run| run.len).sum()
}

fn read_runs(plain: &mut Bytes, base_size: usize) -> Option<Vec<Run>> {
    let mut number = || usize::try_from(plain.try_get_u32().ok()?).ok();
    let count = number()?;
    if count > PACKED_SIZE_MAX / RUN_LEN_MIN {
        return None;
    }

    let mut runs = Vec::new();
    for _ in 0..count {
        let run = Run {
            start: number()?,
            base_start: number()?,
            len: number()?,
        };
        if run.len < RUN_LEN_MIN || run.base_start.checked_add(run.len)? > base_size {
            return None;
        }
        runs.push(run);
    }
    Some(runs)
}

/// Fills the gaps between the runs with the own bytes. An empty gap is a part too: it marks a seam.
fn interleave(runs: &[Run], mut own: Bytes) -> Option<Vec<Part>> {
    let mut parts = Vec::new();
    let mut position = 0;
    for run in runs {
        let gap = run.start.checked_sub(position)?;
        if gap > own.len() {
            return None;
        }

        parts.push(Part {
            range: position..run.start,
            source: Source::Own(own.split_to(gap)),
        });
        position = run.start.checked_add(run.len)?;
        parts.push(Part {
            range: run.start..position,
            source: Source::Base(run.base_start),
        });
    }

    parts.push(Part {
        range: position..position.checked_add(own.len())?,
        source: Source::Own(own),
    });
    Some(parts)
}

fn checksum(content: &[u8]) -> u32 {
    let mut crc = Crc::new();
    crc.update(content);
    crc.sum()
}
