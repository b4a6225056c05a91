//! Finds the records that have a person's ID in their erasable data, and do not name the person.

use std::collections::BTreeSet;

use candor_ledger::entry::Entry;
use candor_ledger::internal::{mentions, search_names};
use candor_records::record::mentions::has_id;
use candor_records::record::view::Record;
use candor_records::transcript::{role, uploads};

use crate::client::Client;
use crate::error::Error;
use crate::record::batch_read::{Access, Wanted};
use crate::record::search::{NextPage, by_trace};
use crate::request::record::KEY_ROLE;

/// Returns the records whose writers have listed any of these pseudonyms.
pub(crate) async fn listed(client: &Client, pseudonyms: &[String]) -> Result<Vec<Entry>, Error> {
    let tokens: BTreeSet<_> = pseudonyms
        .iter()
        .map(|name| mentions::token(name))
        .collect();
    let searches = tokens.iter().map(|token| search_names::mentions_of(token));
    let searches: Vec<_> = searches.map(by_trace).collect();

    let found = client.find_rest(NextPage::new(searches)).await?;
    Ok(found.into_iter().map(|item| item.entry).collect())
}

/// Reads every input and batch file without such a list, and returns those with one of the spellings.
pub(crate) async fn search(client: &Client, spellings: &[String]) -> Result<Vec<Entry>, Error> {
    let mut found = Vec::new();
    let mut next = Some(NextPage::new([by_trace(search_names::unlisted_mentions())]));
    while let Some(request) = next {
        let page = client.find_more(&request).await?;
        let entries = page.entries.iter().map(|item| &item.entry);
        let records: Vec<_> = entries.filter_map(Record::of).collect();
        let wanted: Vec<_> = records
            .iter()
            .map(|record| Wanted::of(record.entry, roles(*record)))
            .collect();

        let mut done = 0;
        while let Some(unread @ [_, ..]) = wanted.get(done..) {
            let mut reader = client.content_reader();
            let count = reader.prefetch_some(Access::Search, unread).await?;
            for record in records.iter().skip(done).take(count) {
                let is_call = mentions::may_be_batch(&record.body.kind, &record.body.record);
                for role in roles(*record) {
                    let stored = reader.read(record.entry.seq, role).await;
                    let content = match stored.and_then(|stored| stored.whole()) {
                        // A missing tenant key is reported as such.
                        Err(Error::NotOpened { .. }) => continue,
                        Err(error) if error.is_erased() => continue,
                        read => read?.value,
                    };
                    if (!is_call || uploads::is_batch(&content)) && has_id(&content, spellings) {
                        found.push(record.entry.clone());
                        break;
                    }
                }
            }
            done += count;
        }
        next = page.next;
    }
    Ok(found)
}

fn roles(record: Record<'_>) -> impl Iterator<Item = &str> {
    let roles = record.body.content.keys().map(String::as_str);
    roles.filter(|name| ![KEY_ROLE, role::OUTPUT].contains(name))
}
