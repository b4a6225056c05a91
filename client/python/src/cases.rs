//! Joins decisions with what their cases say about them.

use candor_client::internal::ClientExt as _;
use candor_client::{Client, Error, Recorded, Search};
use candor_ledger::entry::{Entry, Subject};
use candor_records::case::Case;
use candor_records::record::schema::field;
use candor_records::record::view::Record;
use candor_records::value::label::Label;

use crate::errors::field_error;

/// A label's key, by which it compares, and its recorded text.
type RawLabel = Option<(String, String)>;

/// A decision's prediction, its result after reviews, its truth, and the time of that truth.
type RawLabels = (RawLabel, RawLabel, RawLabel, Option<String>);

/// Returns the labels of each decision, or `None` for one that is retracted.
pub(crate) async fn labels(
    client: &Client,
    decisions: &[Entry],
) -> Result<Vec<Option<RawLabels>>, Error> {
    let mut searches = Vec::new();
    for decision in decisions {
        let Subject::Decision(id) = &decision.subject else {
            return Err(field_error("entries", "must be decisions".to_owned()));
        };
        searches.push(Search {
            decision: Some(id.clone()),
            ..Search::default()
        });
    }

    let cases = client.find_each(&searches).await?;
    Ok(decisions
        .iter()
        .zip(&cases)
        .map(|(decision, found)| labels_in_case(decision, found))
        .collect())
}

fn labels_in_case(decision: &Entry, found: &[Recorded]) -> Option<RawLabels> {
    let entries = found.iter().map(|recorded| &recorded.entry);
    let case = Case::new(entries.filter(|entry| entry.subject == decision.subject));
    if case.retracted().contains_key(&decision.seq) {
        return None;
    }

    Some((
        to_raw(Record::of(decision)?.get(field::PREDICTION)),
        to_raw(case.result()),
        to_raw(case.truth()),
        case.true_outcome()
            .map(|outcome| outcome.occurred().to_string()),
    ))
}

fn to_raw(label: Option<Label<'_>>) -> RawLabel {
    label.map(|label| (label.key().into_owned(), label.to_string()))
}
