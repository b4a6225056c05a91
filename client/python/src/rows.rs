//! Adds the rows of a data frame, and words what has become of them.

use candor_client::internal::{Disposition, add_frame};
use candor_client::{Client, Error, Recorded, Subject};

use crate::draft::Draft;
use crate::errors::field_error;

/// The rows that one warning names.
const NAMED_MAX: usize = 5;

/// Adds the rows that are news. Returns the position and outcome of each, and the warnings.
///
/// Unless `merge` is set, it adds none if a row's ID is in use for something else.
pub(crate) async fn add(
    client: &Client,
    rows: Vec<Draft>,
    merge: bool,
) -> Result<(Vec<(u64, Result<Recorded, Error>)>, Vec<String>), Error> {
    let records = rows.into_iter().map(|row| Ok(row.parsed?.record));
    let frame = add_frame(client, records.collect::<Result<_, Error>>()?, merge).await?;
    if let Some((position, disposition)) = frame.refused {
        let problem = describe_refusal(&disposition);
        let problem = format!("has a row at position {position} {problem}. None was added");
        return Err(field_error("frame", problem));
    }

    let mut warnings = frame.ambiguous_ids;
    warnings.truncate(NAMED_MAX);
    warnings.extend(describe_outdated(&frame.outdated));
    warnings.extend(frame.unmatched);
    if frame.redacted > 0 {
        warnings.push(format!(
            "rows recorded without contents, because an erasure covers them: {}",
            frame.redacted
        ));
    }
    Ok((frame.outcomes, warnings))
}

fn describe_outdated(rows: &[(u64, Subject)]) -> Option<String> {
    if rows.is_empty() {
        return None;
    }

    let named: Vec<_> = rows
        .iter()
        .take(NAMED_MAX)
        .map(|(position, subject)| format!("position {position} (`{subject}`)"))
        .collect();
    Some(format!(
        "values that a later record has replaced are not added again: {}, {} in all; if they hold \
         again, give them a time in `occurred`; a decision needs `merge=True`",
        named.join(", "),
        rows.len()
    ))
}

fn describe_refusal(disposition: &Disposition) -> String {
    let differences = match disposition {
        Disposition::Conflict(conflict) => {
            let other = if conflict.model.is_some() {
                "model"
            } else {
                "person"
            };
            return format!(
                "whose ID is in use for another {other}: pass `id_prefix` to keep the cases apart, \
                 or `merge=True` if they are one"
            );
        }
        Disposition::Changed(change) if !change.fields.is_empty() => change.fields.join(", "),
        _ => "contents".to_owned(),
    };
    format!(
        "that differs from the recorded one in {differences}: drop it, pass `merge=True` to record it too, \
         or pass `id_prefix` if it is another case"
    )
}
