//! Finds the records of calls by their IDs, or by the model that the provider named.

use candor_ledger::rules::{id_name, observed_model_name};
use candor_records::privacy::encode_name;

use super::{NextPage, SearchPage};
use crate::client::Client;
use crate::error::Error;
use crate::request::record::Search;

impl Client {
    /// Returns the newest records that have `id` as their `request_id`, `span_id`,
    /// `provider_request_id`, `response_id` or `call_id`. The nodes look it up in an index.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn find_by_id(&self, id: &str) -> Result<SearchPage, Error> {
        let search = Search {
            trace_id: Some(id_name(&encode_name(id))),
            ..Search::default()
        };
        self.find_more(&NextPage::first(search)).await
    }

    /// Returns the newest records that have `name` as their `observed_model` and match `search`.
    /// With a trace ID, a page may be empty without being the last.
    ///
    /// # Errors
    /// See [`Error`].
    pub async fn find_by_observed_model(
        &self,
        name: &str,
        search: &Search,
    ) -> Result<SearchPage, Error> {
        let name = observed_model_name(&encode_name(name));
        let mut page = self.first_page(search);
        // Both names are in one index, of which a request can use only one.
        match page.search.trace_id {
            Some(_) => page.filter = Some(name),
            None => page.search.trace_id = Some(name),
        }
        self.find_more(&page).await
    }
}
