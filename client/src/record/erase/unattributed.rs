//! Finds the cases of a gateway that name nobody, which no erasure of a person reaches.

use std::collections::BTreeSet;

use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_records::schema::RecordKind;
use candor_records::view::Record;
use futures::future::try_join_all;

use super::aliases::persons;
use super::copies::is_observed;
use crate::client::Client;
use crate::error::Error;
use crate::request::record::Search;

/// The kinds in which a gateway stores prompts and results.
const KINDS: [RecordKind; 8] = [
    RecordKind::AgentStep,
    RecordKind::ApiCall,
    RecordKind::Guardrail,
    RecordKind::Inference,
    RecordKind::PromptTemplate,
    RecordKind::Retrieval,
    RecordKind::Tool,
    RecordKind::UserPrompt,
];

/// No index has these records, and an erasure must not read the whole ledger.
const RECORDS_PER_KIND: u32 = 200;
const CASES_MAX: usize = 100;

/// Copies follow their originals, so the search starts this many entries later.
const ENTRIES_AFTER: u64 = 200;

/// Returns cases with contents that name nobody, from around the entry `last` or else the newest.
pub(super) async fn find(client: &Client, last: Option<Seq>) -> Result<BTreeSet<Subject>, Error> {
    let position = last.map(|seq| Seq(seq.0.saturating_add(ENTRIES_AFTER)));
    let pages = KINDS.map(|kind| async move {
        let search = Search {
            kind: Some(kind.to_string()),
            ..Search::default()
        };
        client
            .find_before(&search, position, RECORDS_PER_KIND)
            .await
    });
    let mut found: Vec<_> = try_join_all(pages)
        .await?
        .into_iter()
        .flat_map(|page| page.entries)
        .collect();
    found.sort_by_key(|item| item.entry.seq);

    let mut cases = BTreeSet::new();
    for record in found
        .iter()
        .rev()
        .filter_map(|item| Record::of(&item.entry))
    {
        let is_unnamed = is_observed(record) && persons(record).is_empty();
        if is_unnamed && !record.body.content.is_empty() && cases.len() < CASES_MAX {
            cases.insert(record.entry.subject.clone());
        }
    }
    Ok(cases)
}
