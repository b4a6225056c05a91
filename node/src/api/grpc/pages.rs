//! Pagination: page sizes and page tokens.

use candor_ledger::ids::{Seq, TreeSize};

use super::Api;
use super::proofs::ProofBase;
use crate::commit::applied::ApplyStatus;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

impl<E: Env> Api<E> {
    /// Returns the checkpoint and the entry that a page token names. The token may come from a node
    /// that is ahead of this one, in which case this node's page would lack entries.
    ///
    /// # Errors
    /// `NOT_LEADER` or `NO_LEADER` while this node lags.
    pub(super) async fn resolve_page_token(
        &self,
        token: &str,
    ) -> Result<(Option<ProofBase>, Seq), ApiError> {
        let (size, seq) = parse_token(token)?;
        let has_both = |applied: &ApplyStatus| applied.sealed >= size && applied.size.covers(seq);
        if !has_both(&self.caught_up(has_both).await?) {
            return Err(restart_error(
                "the leader does not know the checkpoint of the first page",
            ));
        }

        let base = self.base_at(size)?;
        // All pages are proved against one checkpoint, which may be pruned between two requests.
        if base.is_none() && size > TreeSize(0) {
            return Err(restart_error(
                "the checkpoint of the first page has been pruned",
            ));
        }
        Ok((base, seq))
    }
}

/// Returns the token of the next page, or an empty string after the last page.
pub(super) fn page_token(base: Option<&ProofBase>, next: Option<Seq>) -> String {
    let size = base.map_or(0, |base| base.size.0);
    next.map(|seq| format!("{size}.{seq}")).unwrap_or_default()
}

pub(super) fn page_size(requested: u32, default: u32, max: u32) -> Result<usize, ApiError> {
    match requested {
        0 => Ok(usize::try_from(default).unwrap_or(usize::MAX)),
        requested if requested <= max => Ok(usize::try_from(requested).unwrap_or(usize::MAX)),
        _ => Err(ApiError::field(
            "page_size",
            format!("expected 1 to {max}, or 0"),
        )),
    }
}

fn parse_token(token: &str) -> Result<(TreeSize, Seq), ApiError> {
    let parsed = token
        .split_once('.')
        .and_then(|(size, seq)| Some((TreeSize(size.parse().ok()?), Seq(seq.parse().ok()?))));
    parsed.ok_or_else(|| ApiError::field("page_token", "invalid page token"))
}

fn restart_error(message: &str) -> ApiError {
    ApiError::new(
        ErrorCode::UnknownCheckpoint,
        format!("{message}: restart from the first page"),
    )
}
