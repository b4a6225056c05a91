//! Keeps a revoked answer from returning to the semantic cache as that of another prompt.

use candor_client::internal::{ClientExt as _, words_ids};
use candor_client::{Client, Error, Search};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::internal::search_names;
use candor_records::record::schema::field;
use candor_records::record::view::Record;

use super::matcher::MatchAttempt;
use super::records::PROMPT;

/// Words that more prompts than this have got are too common to be one answer.
const PROMPTS_MAX: u32 = 256;

/// Returns the keyed digest of an answer's words within its prompt's scope.
pub(crate) fn words_id(client: &Client, attempt: &MatchAttempt, words: &str) -> String {
    let ids = words_ids(client, attempt.prompt.scope, words.trim());
    ids.into_iter().next().unwrap_or_default()
}

/// Returns the results of the prompts whose records have this digest.
pub(crate) async fn results_with_words(
    client: &Client,
    id: &str,
) -> Result<Vec<Fingerprint>, Error> {
    let search = Search {
        trace_id: Some(search_names::reference(id)),
        kind: Some(PROMPT.to_owned()),
        ..Search::default()
    };
    let pages = client.find_newest(vec![search], PROMPTS_MAX).await?;

    let prompts = pages
        .iter()
        .flatten()
        .filter_map(|found| Record::of(&found.entry));
    let same = prompts.filter(|prompt| prompt.get(field::CANDOR_WORDS_ID) == Some(id));
    Ok(same
        .filter_map(|prompt| Fingerprint::parse(prompt.get(field::FINGERPRINT)?).ok())
        .collect())
}
