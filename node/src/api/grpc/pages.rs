//! Lists in pages: their size, and how one page leads to the next.

use candor_ledger::ids::{Seq, TreeSize};

use super::Api;
use super::proofs::Anchor;
use crate::commit::applied::Applying;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

impl<E: Env> Api<E> {
    /// The checkpoint and the entry that a page token names. The token may be from a node that is
    /// ahead of this one, whose page would then lack entries.
    ///
    /// # Errors
    /// `NOT_LEADER` or `NO_LEADER` while this node lags.
    pub(super) async fn resume(&self, token: &str) -> Result<(Option<Anchor>, Seq), ApiError> {
        let (size, seq) = parse_token(token)?;
        let has_both = |now: &Applying| now.sealed >= size && now.size.covers(seq);
        if !has_both(&self.caught_up(has_both).await?) {
            return Err(start_again("the leader does not know the first page"));
        }
        let anchor = self.anchor_at(size)?;
        // All pages lead to one checkpoint; it may be thinned out between two of them.
        if anchor.is_none() && size > TreeSize(0) {
            return Err(start_again(
                "the first page's checkpoint is not kept any more",
            ));
        }
        Ok((anchor, seq))
    }
}

/// The token of the next page; empty after the last.
pub(super) fn page_token(anchor: Option<&Anchor>, next: Option<Seq>) -> String {
    let size = anchor.map_or(0, |anchor| anchor.size.0);
    next.map(|seq| format!("{size}.{seq}")).unwrap_or_default()
}

pub(super) fn page_size(asked: u32, default: u32, most: u32) -> Result<usize, ApiError> {
    match asked {
        0 => Ok(usize::try_from(default).unwrap_or(usize::MAX)),
        asked if asked <= most => Ok(usize::try_from(asked).unwrap_or(usize::MAX)),
        _ => Err(ApiError::field(
            "page_size",
            format!("want 1 to {most}, or 0"),
        )),
    }
}

fn parse_token(token: &str) -> Result<(TreeSize, Seq), ApiError> {
    let parsed = token
        .split_once('.')
        .and_then(|(size, seq)| Some((TreeSize(size.parse().ok()?), Seq(seq.parse().ok()?))));
    parsed.ok_or_else(|| ApiError::field("page_token", "it is not one of this server's"))
}

fn start_again(problem: &str) -> ApiError {
    ApiError::new(
        ErrorCode::UnknownCheckpoint,
        format!("{problem}: ask again"),
    )
}
