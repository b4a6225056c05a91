//! Chooses the base of a content among those that this process has stored.
//!
//! Each turn builds on the one before, until the chain has [`DEPTH_MAX`] bases. The next then skips
//! the newest bases of equal level, stores their bytes again, and is one level higher. This is
//! Bentley and Saxe's k-binomial transform: no byte is stored more than twice in 325 turns, or more
//! than three times in 2,925.

use std::sync::Arc;

use bytes::Bytes;
use candor_ledger::ids::Seq;
use candor_ledger::internal::piece::{
    CHAIN_BYTES_MAX, DEPTH_MAX, PACKED_SIZE_MAX, Piece, RUN_LEN_MIN, Run, total_len,
};

use super::diff::{is_extension, shared_runs};
use crate::write::prepare::BYTES_MAX;

/// The number of histories that can alternate in one case, such as those of parallel agents.
const BRANCHES_MAX: usize = 8;

/// The saving below which a further base is not worth its two reads.
const SAVING_MIN: usize = RUN_LEN_MIN / 2;

/// The newest content of each history, oldest first.
#[derive(Default)]
pub(super) struct Branches {
    tips: Vec<Arc<StoredPiece>>,
}

/// The contents on which another may build.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sharing {
    Any,
    /// Only one that it repeats in full, and whose erasure therefore concerns it too.
    Extension,
}

struct StoredPiece {
    seq: Seq,
    piece: Arc<Piece>,
    base: Option<Arc<StoredPiece>>,
    level: usize,
}

/// A possible base, and what a content shares with it.
struct Candidate {
    base: Arc<StoredPiece>,
    runs: Vec<Run>,
}

/// A packed content that is not in the ledger yet.
pub(super) struct NewPiece {
    pub(super) encoded: Bytes,
    pub(super) piece: Arc<Piece>,
    base: Option<Arc<StoredPiece>>,
    level: usize,
    /// The tip whose history it continues.
    continues: Option<Seq>,
}

impl Branches {
    /// Returns `None` if the content is too large, or has more new bytes than a record may hold.
    pub(super) fn pack(
        &self,
        content: &[u8],
        compressed: Option<&Bytes>,
        sharing: Sharing,
    ) -> Option<NewPiece> {
        if content.len() > PACKED_SIZE_MAX {
            return None;
        }

        let is_allowed = |tip: &&Arc<StoredPiece>| match sharing {
            Sharing::Any => true,
            Sharing::Extension => is_extension(&tip.piece.slice(0..tip.piece.size), content),
        };
        let candidates = self
            .tips
            .iter()
            .filter(is_allowed)
            .map(|tip| Candidate::new(tip, content));
        let Some(best) = candidates.max_by_key(Candidate::saving) else {
            return NewPiece::new(content, compressed, None, 0);
        };
        let continues = best.is_continued().then_some(best.base.seq);

        let (best, level) = best.shallowest(content).within_depth(content);
        let has_room = best.base.piece.chain_bytes + content.len() <= CHAIN_BYTES_MAX;
        let base = (has_room && best.saving() > 0).then_some(best);
        Some(NewPiece {
            continues,
            ..NewPiece::new(content, compressed, base, level)?
        })
    }

    /// Notes that a piece was stored in the entry `seq`.
    pub(super) fn push(&mut self, seq: Seq, new: NewPiece) {
        self.tips.retain(|tip| Some(tip.seq) != new.continues);
        if self.tips.len() == BRANCHES_MAX {
            self.tips.remove(0);
        }

        self.tips.push(Arc::new(StoredPiece {
            seq,
            piece: new.piece,
            base: new.base,
            level: new.level,
        }));
    }

    /// Returns an upper bound on the bytes of contents in memory.
    pub(super) fn bytes(&self) -> usize {
        self.tips.iter().map(|tip| tip.piece.chain_bytes).sum()
    }
}

impl Candidate {
    fn new(base: &Arc<StoredPiece>, content: &[u8]) -> Self {
        Self {
            runs: shared_runs(&base.piece.slice(0..base.piece.size), content),
            base: Arc::clone(base),
        }
    }

    fn saving(&self) -> usize {
        total_len(&self.runs)
    }

    /// Whether the content repeats so much of the base that later turns can do without that.
    fn is_continued(&self) -> bool {
        self.saving() + RUN_LEN_MIN > self.base.piece.size
    }

    /// Goes back while that loses next to nothing, as when calls share only a system prompt.
    fn shallowest(mut self, content: &[u8]) -> Self {
        let best_saving = self.saving();
        while let Some(earlier) = &self.base.base {
            let earlier = Self::new(earlier, content);
            if earlier.saving() + SAVING_MIN <= best_saving {
                break;
            }
            self = earlier;
        }
        self
    }

    /// Returns a base that leaves room in the chain, and the level of the piece that builds on it.
    fn within_depth(self, content: &[u8]) -> (Self, usize) {
        if self.base.piece.depth < DEPTH_MAX {
            return (self, 0);
        }

        let level = self.base.level;
        let mut base = &self.base;
        while base.level == level
            && let Some(earlier) = &base.base
        {
            base = earlier;
        }
        (Self::new(base, content), level + 1)
    }
}

impl NewPiece {
    fn new(
        content: &[u8],
        compressed: Option<&Bytes>,
        candidate: Option<Candidate>,
        level: usize,
    ) -> Option<Self> {
        let (base, runs) = match candidate {
            Some(Candidate { base, runs }) => (Some(base), runs),
            None => (None, Vec::new()),
        };
        if content.len() - total_len(&runs) > BYTES_MAX {
            return None;
        }

        // The piece will be the only copy, so it is first read back as a reader would.
        let read_back = |encoded: Bytes| {
            let piece = Piece::decode(&encoded, base.as_ref().map(|base| Arc::clone(&base.piece)))?;
            (piece.whole()? == content).then_some((encoded, piece))
        };
        let given = if base.is_none() {
            compressed.cloned()
        } else {
            None
        };
        let (encoded, piece) = given
            .and_then(read_back)
            .or_else(|| read_back(Piece::encode(content, &runs)?))?;

        Some(Self {
            encoded,
            piece: Arc::new(piece),
            base,
            level,
            continues: None,
        })
    }

    pub(super) fn base(&self) -> Option<Seq> {
        self.base.as_ref().map(|base| base.seq)
    }

    /// Whether `content`, which this piece holds, would take less space with `other` as its base.
    pub(super) fn would_gain_from(&self, content: &[u8], other: &[u8], sharing: Sharing) -> bool {
        if sharing == Sharing::Extension && !is_extension(other, content) {
            return false;
        }

        let own_bytes = content.len() - total_len(&shared_runs(other, content));
        own_bytes + SAVING_MIN <= self.piece.own_bytes
    }
}
