//! Every token that was created by command, including those that the directory has forgotten.
//!
//! Only auditors ask for those. So the history is read at their first request, and each change is
//! read once.

use std::collections::BTreeMap;

use candor_ledger::ids::Seq;

use super::directory::IssuedToken;

/// The tokens in the changes that were read so far.
#[derive(Default)]
pub(crate) struct TokenHistory {
    /// By tenant, and by the entry that created them.
    tokens: BTreeMap<String, BTreeMap<u64, IssuedToken>>,
    /// The current pass reads the changes from `end` back to `start`. Earlier ones have been read.
    start: u64,
    end: u64,
    /// Where that pass continues, even after a request has timed out.
    next: Option<Seq>,
}

impl TokenHistory {
    /// Returns the change to read next, or `None` if all up to `newest` have been read.
    pub(super) fn next_unread(&mut self, newest: Option<Seq>) -> Option<Seq> {
        if self.next.is_none()
            && let Some(seq) = newest
            && seq.0 >= self.end
        {
            self.start = self.end;
            self.end = seq.0 + 1;
            self.next = newest;
        }
        self.next
    }

    /// Marks that change as read, given the one before it.
    pub(super) fn advance(&mut self, previous: Option<Seq>) {
        self.next = previous.filter(|seq| seq.0 >= self.start);
    }

    pub(super) fn insert(&mut self, tenant: String, token: IssuedToken) {
        let tokens = self.tokens.entry(tenant).or_default();
        tokens.insert(token.seq, token);
    }

    /// Returns a tenant's tokens, newest first.
    pub(super) fn tokens(&self, tenant: &str) -> impl Iterator<Item = &IssuedToken> {
        let tokens = self.tokens.get(tenant).into_iter();
        tokens.flat_map(|by_seq| by_seq.values().rev())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_is_read_once_even_if_a_request_is_interrupted() {
        let mut history = TokenHistory::default();
        let mut read = |newest: u64, at_most: usize| {
            let mut seqs = Vec::new();
            while seqs.len() < at_most
                && let Some(seq) = history.next_unread(Some(Seq(newest)))
            {
                seqs.push(seq.0);
                history.advance(seq.0.checked_sub(1).map(Seq));
            }
            seqs
        };

        assert_eq!(read(3, 2), [3, 2]);
        assert_eq!(read(5, 9), [1, 0, 5, 4]);
        assert!(read(5, 9).is_empty());
    }
}
