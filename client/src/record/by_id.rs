//! Finds the records of calls by their IDs, or by the model that the provider named.

use candor_ledger::rules::{id_name, observed_model_name};
use candor_macros::compiled_once;

use super::search::{NextPage, SearchPage, expand_searches, spellings};
use crate::client::Client;
use crate::error::Error;
use crate::request::record::Search;

impl Client {
    /// Returns the newest records that have `id` as their `request_id`, `span_id`,
    /// `provider_request_id`, `response_id` or `call_id`, and the proxied calls of the session
    /// with that ID. The nodes look it up in an index.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn find_by_id(&self, id: &str) -> Result<SearchPage, Error> {
        let search = |id: String| Search {
            trace_id: Some(id_name(&id)),
            ..Search::default()
        };
        let searches = spellings(id)
            .into_iter()
            .chain(self.session_keys(id))
            .map(search);
        self.find_more(&NextPage::new(searches)).await
    }

    /// Returns the newest records that have `name` as their `observed_model` and match `search`.
    /// With a trace ID, a page may be empty without being the last.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn find_by_observed_model(
        &self,
        name: &str,
        search: &Search,
    ) -> Result<SearchPage, Error> {
        let names: Vec<_> = spellings(name)
            .into_iter()
            .map(|name| observed_model_name(&name))
            .collect();
        let mut searches = self.searches(search).await?;

        // Both names are in one index, of which a request can use only one.
        if search.trace_id.is_some() {
            return self
                .find_more(&NextPage::new(searches).with_trace_filter(names))
                .await;
        }

        expand_searches(&mut searches, &names, |search| &mut search.trace_id);
        self.find_more(&NextPage::new(searches)).await
    }
}
