//! The first words of each chat in a list. The ledger records one read for all of them.

use std::collections::HashMap;

use candor_client::Client;
use candor_client::internal::ClientExt as _;
use candor_client::internal::find::{Access, Wanted};
use candor_ledger::entry::{Entry, Subject};
use candor_records::record::view::Record;
use candor_records::transcript::{Builder, Content, Speaker, excerpt, role};
use tokio::task::block_in_place;

use crate::replica::filter::{Filter, KeyColumn};
use crate::sql::seq_condition;
use crate::web::page::view::View;

const CHARS_MAX: usize = 100;

/// Returns the words by case. A case without a request has none.
pub(in crate::web) async fn read(
    view: &View,
    client: &Client,
    ids: &[&str],
) -> anyhow::Result<HashMap<String, String>> {
    let entries = first_calls(view, ids).await?;
    let requests: Vec<_> = entries
        .iter()
        .filter_map(Record::of)
        .filter_map(|record| {
            let mut roles = role::REQUESTS.iter().copied();
            Some((
                record,
                roles.find(|role| record.body.content.contains_key(*role))?,
            ))
        })
        .collect();

    let wanted = |(record, role): &(Record<'_>, &str)| Wanted::at(record.entry.seq, role);
    let wanted: Vec<_> = requests.iter().map(wanted).collect();
    let mut reader = client.content_reader();
    reader.prefetch(Access::Search, &wanted).await?;

    let mut words = HashMap::new();
    for (record, role) in requests {
        let Subject::Decision(id) = &record.entry.subject else {
            continue;
        };
        let text = match reader
            .read(record.entry.seq, role)
            .await
            .and_then(|stored| stored.whole())
        {
            Ok(content) => opening(
                record,
                Content::new(role, &content.media_type, &content.value),
            ),
            Err(error) if error.is_erased() => "(erased)".to_owned(),
            Err(error) if error.is_transient() => return Err(error.into()),
            Err(_) => "(cannot be read)".to_owned(),
        };
        words.insert(id.clone(), text);
    }
    Ok(words)
}

/// Returns the start of the first message that a person wrote.
fn opening(record: Record<'_>, request: Content<'_>) -> String {
    let mut builder = Builder::new(&[record.entry]);
    builder.add(record, &[request]);
    let transcript = builder.finish();

    let mut blocks = transcript.turns.iter().flat_map(|turn| &turn.blocks);
    let first = blocks.find(|block| matches!(block.speaker, Speaker::User | Speaker::Request));
    let text = first.map(|block| block.part.to_text()).unwrap_or_default();
    excerpt(&text, CHARS_MAX)
}

async fn first_calls(view: &View, ids: &[&str]) -> anyhow::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    if ids.is_empty() {
        return Ok(entries);
    }

    let filter = Filter::from_values(ids.iter().copied());
    let find = || {
        view.snapshot
            .parts_with(KeyColumn::Decision, &filter, u64::MAX)
    };
    let within = seq_condition(block_in_place(find)?.iter().map(|part| part.seqs.clone()));
    let params: Vec<_> = (0..)
        .zip(ids)
        .map(|(number, id)| (format!("case{number}"), (*id).to_owned()))
        .collect();
    let placeholders: Vec<_> = params.iter().map(|(name, _)| format!("${name}")).collect();

    let sql = format!(
        "SELECT line FROM entries WHERE {within} AND seq IN (
           SELECT MIN(seq) FROM entries
           WHERE {within} AND decision IN ({}) AND kind IN ('inference', 'user_prompt') AND NOT retracted(seq)
           GROUP BY decision
         ) ORDER BY seq",
        placeholders.join(", ")
    );
    view.tables
        .each_entry(&sql, params, |entry| entries.push(entry))
        .await?;
    Ok(entries)
}
