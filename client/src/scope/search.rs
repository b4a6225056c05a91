//! Widens a search by a decision ID to the cases that the ID stands for.

use std::collections::BTreeSet;

use candor_ledger::internal::search_names;

use super::policy::{Link, Rule, Verb};
use crate::client::Client;
use crate::error::Error;
use crate::record::search::{expand_searches, spellings};
use crate::request::record::Search;

impl Client {
    /// Like [`Client::spelled_searches`], and for all [cases](Client::cases) of a decision ID.
    pub(crate) async fn searches(&self, search: &Search) -> Result<Vec<Search>, Error> {
        let mut searches = self.spelled_searches(search).await?;
        let Some(id) = &search.decision else {
            return Ok(searches);
        };

        let typed = spellings(id);
        let set = self.cases(id).await?;
        let mut seen: BTreeSet<_> = typed.into_iter().collect();
        for member in set.with_rule(Verb::Show, Rule::Follow) {
            if !seen.insert(member.id.clone()) {
                continue;
            }

            let of_case = Search {
                decision: Some(member.id.clone()),
                ..search.clone()
            };
            let mut of_case = self.spelled_searches(&of_case).await?;
            // The rest of that chat never had the ID.
            if member.route == Link::JoinedEarlier && search.trace_id.is_none() {
                let keys = self.typed_id_keys(id);
                let names: Vec<_> = keys
                    .iter()
                    .map(|key| search_names::reference(key))
                    .collect();
                expand_searches(&mut of_case, &names, |search| &mut search.trace_id);
            }
            searches.append(&mut of_case);
        }
        Ok(searches)
    }
}
