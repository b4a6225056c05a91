//! Tells in the headers of `GetStatus` how far this node has removed expired entries.

use candor_ledger::ids::TreeSize;
use candor_proto::header;
use tonic::metadata::{MetadataMap, MetadataValue};

use super::Api;
use crate::env::Env;

/// The limit of [`header::UNREACHED`].
const UNREACHED_BYTES_MAX: usize = 2_048;
/// The part of it that is kept free for the number of omitted sentences.
const OMISSION_BYTES: usize = 48;

impl<E: Env> Api<E> {
    pub(super) fn add_expiry_headers(&self, headers: &mut MetadataMap) {
        let reader = &self.ledger.reader;
        let progress = reader.expiry_progress();

        // After a catch-up, the ledger's files may be done before the state and the outputs are.
        let forgotten = self.ledger.state.forgotten_expiries();
        let expired = reader.expired();
        let pending = expired.declarations().iter().skip(forgotten);
        let size = pending
            .map(|declaration| TreeSize(declaration.0))
            .fold(progress.size, Ord::min);
        headers.insert(header::EXPIRED_SIZE, size.0.into());

        if !progress.unreached.is_empty() {
            let text = join_within_limit(&progress.unreached);
            headers.insert_bin(
                header::UNREACHED,
                MetadataValue::from_bytes(text.as_bytes()),
            );
        }
    }
}

/// Returns as many whole sentences as fit, one a line, and then the number of the others.
fn join_within_limit(sentences: &[String]) -> String {
    let mut lines = Vec::new();
    let mut len = 0;
    for sentence in sentences {
        len += sentence.len() + 1;
        if len > UNREACHED_BYTES_MAX - OMISSION_BYTES {
            let omitted = sentences.len() - lines.len();
            lines.push(format!("{omitted} more are not listed."));
            break;
        }
        lines.push(sentence.replace('\n', " "));
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sentences_that_do_not_fit_are_counted() {
        let sentences = vec!["é".repeat(300); 10];
        let text = join_within_limit(&sentences);
        assert!(text.len() <= UNREACHED_BYTES_MAX);
        assert_eq!(text.lines().count(), 4);
        assert!(text.ends_with("é\n7 more are not listed."));
    }
}
