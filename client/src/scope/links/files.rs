//! Finds the uploads that calls refer to, and who else uses those files.

use std::collections::BTreeSet;

use candor_ledger::entry::Entry;
use candor_ledger::rules::id_name;
use candor_records::record::action::Observer;
use candor_records::record::schema::RecordKind;
use candor_records::record::view::Record;
use candor_records::transcript::uploads;

use crate::client::Client;
use crate::error::Error;
use crate::record::search::by_trace;
use crate::scope::links::aliases::persons;

/// The most uses of one file that are read. A file with more has other users.
const USES_MAX: u32 = 200;

/// A call that has the bytes of a file: its upload, or a download.
pub(crate) struct Upload {
    pub(crate) entry: Entry,
    pub(crate) other_users: OtherUsers,
}

/// Who else has uploaded a file, or refers to it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum OtherUsers {
    None,
    /// Calls that name nobody, and so may be the same person's.
    Unnamed,
    Named,
}

/// Returns the uploads of the files that any of these records links to.
pub(crate) async fn find(client: &Client, own: &[Record<'_>]) -> Result<Vec<Upload>, Error> {
    let links = own
        .iter()
        .filter_map(|link| Some((uploads::linked_by(*link)?, &link.entry.actor)));
    let links: BTreeSet<_> = links.collect();
    let searches = links.iter().map(|(key, _)| by_trace(id_name(key)));
    let pages = client.find_newest(searches.collect(), USES_MAX).await?;

    let own_seqs: BTreeSet<_> = own.iter().map(|record| record.entry.seq).collect();
    let own_persons: BTreeSet<_> = own.iter().copied().flat_map(persons).collect();
    let mut uploads = Vec::new();
    for ((_, actor), page) in links.into_iter().zip(pages) {
        // Any other writer could repeat a key that it has read.
        let mut records: Vec<_> = page
            .iter()
            .filter_map(|item| Record::of(&item.entry))
            .collect();
        records.retain(|record| {
            record.entry.actor == *actor
                && Observer::from_fields(&record.body.record) == Some(Observer::Proxy)
        });

        let user = |record: &Record<'_>| match persons(*record) {
            _ if own_seqs.contains(&record.entry.seq) => OtherUsers::None,
            named if !named.is_disjoint(&own_persons) => OtherUsers::None,
            named if !named.is_empty() => OtherUsers::Named,
            _ if record.is_a(RecordKind::ApiCall) => OtherUsers::None,
            _ => OtherUsers::Unnamed,
        };
        let other_users = records.iter().map(user).max().unwrap_or(OtherUsers::None);

        records.retain(|record| record.is_a(RecordKind::ApiCall));
        uploads.extend(records.iter().map(|record| Upload {
            entry: record.entry.clone(),
            other_users,
        }));
    }
    Ok(uploads)
}
