//! Recognises the rows that may bring back a case which has expired under a retention rule.
//!
//! The ledger keeps no ID of such a case, only the counts by model and month.

use std::collections::{BTreeMap, BTreeSet};

use candor_client::internal::ClientExt as _;
use candor_client::{Client, Error, NewRecord, Search};
use candor_ledger::entry::Subject;
use candor_ledger::internal::expiry::{self, CACHED, Declaration, ExpiryRecord, REQUESTS};
use candor_records::record::schema::{RecordKind, field};

/// The newest month of which a case has expired, by the model's stored name.
#[derive(Default)]
pub(crate) struct ExpiredMonths(BTreeMap<String, String>);

impl ExpiredMonths {
    pub(crate) async fn fetch(client: &Client) -> Result<Self, Error> {
        let search = Search {
            decision: Some(expiry::DECISION.to_owned()),
            ..Search::default()
        };
        let mut months = Self::default();
        let mut removed = BTreeSet::new();

        // The newest entry comes first, so a removal precedes its declaration.
        let mut page = client.find_in_case(&search).await?;
        loop {
            for item in &page.entries {
                match ExpiryRecord::of(&item.entry) {
                    Some(ExpiryRecord::Removal(removal)) => {
                        removed.insert(removal.declaration);
                    }
                    Some(ExpiryRecord::Declaration(declaration))
                        if removed.contains(&item.entry.seq) =>
                    {
                        months.add(declaration);
                    }
                    _ => {}
                }
            }

            let Some(next) = page.next else {
                return Ok(months);
            };
            page = client.find_more(&next).await?;
        }
    }

    fn add(&mut self, declaration: Declaration) {
        // An erasure request outlives its cases, and keeps their contents out by itself.
        if declaration.rule.is_none() {
            return;
        }

        for count in declaration.counts {
            if count.verdict == CACHED || count.verdict == REQUESTS {
                continue;
            }

            let newest = self.0.entry(count.model).or_default();
            if count.month > *newest {
                *newest = count.month;
            }
        }
    }

    /// Returns the newest expired month of the record's model, unless the record has a later date.
    pub(crate) fn covering(&self, record: &NewRecord) -> Option<&str> {
        if !matches!(record.subject, Subject::Decision(_)) {
            return None;
        }

        let model = match field::MODEL.read(&record.record) {
            Some(model) => model,
            None if record.kind == RecordKind::Decision => "",
            None => return None,
        };
        let newest = self.0.get(model)?;

        let is_later = field::OCCURRED.read(&record.record).is_some_and(|time| {
            let month: String = time.to_string().chars().take("YYYY-MM".len()).collect();
            month > *newest
        });
        (!is_later).then_some(newest.as_str())
    }
}
