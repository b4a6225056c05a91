//! Polls a search for new entries.

use candor_ledger::entry::Entry;
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;

use super::search::NextPage;
use crate::client::Client;
use crate::error::Error;
use crate::request::record::Search;

/// The size of the first page. A poll usually finds nothing new, and every entry costs a proof.
const FIRST_PAGE_SIZE: u32 = 2;

impl Client {
    /// Returns the matching entries that follow `after` and were recorded from `since` on, newest
    /// first.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn find_newer(
        &self,
        search: &Search,
        after: Option<Seq>,
        since: Micros,
    ) -> Result<Vec<Entry>, Error> {
        let first = NextPage::new(self.spelled_searches(search).await?);
        let mut next = Some(first.with_page_size(FIRST_PAGE_SIZE));
        let mut entries = Vec::new();
        while let Some(request) = next {
            let page = self.find_more(&request).await?;
            for item in page.entries {
                if after.is_some_and(|after| item.seq() <= after) || item.entry.time < since {
                    return Ok(entries);
                }
                entries.push(item.entry);
            }
            next = page.next;
        }
        Ok(entries)
    }
}
