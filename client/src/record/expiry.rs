//! What a planner of expiries needs: their records, and the targets of erasure requests.

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::expiry::ExpiryRecord;
use candor_ledger::time::Micros;
use candor_macros::compiled_once;

use super::person::is_keyed;
use crate::client::Client;
use crate::erase::request::{ErasureRequest, decision_targets, person_targets, unnamed_targets};
use crate::error::Error;
use crate::request::options::ChangeOptions;
use crate::request::record::NewRecord;
use crate::response::recorded::Recorded;

impl Client {
    /// Adds a list, a declaration, a removal or a confirmation. Needs the right `write`, and a role.
    #[doc(hidden)]
    #[compiled_once]
    pub async fn record_expiry(
        &self,
        record: &ExpiryRecord,
        options: ChangeOptions,
    ) -> Result<Recorded, Error> {
        self.inner.ensure_writer()?;
        let record = NewRecord {
            subject: record.subject(),
            kind: record.kind().to_owned(),
            schema: record.schema(),
            record: record.to_object(),
            contents: Vec::new(),
        };
        self.add_verbatim(record, options).await
    }

    /// Returns the target and the time of an erasure request, unless it is for only some contents.
    #[doc(hidden)]
    pub fn whole_erasure_request(entry: &Entry) -> Option<(String, Micros)> {
        let request = ErasureRequest::from_entry(entry)?;
        request
            .roles
            .is_empty()
            .then_some((request.target, request.time))
    }

    /// Returns the targets that a request to erase a case may have.
    #[doc(hidden)]
    pub fn targets_of_case(&self, case: &Subject) -> Vec<String> {
        decision_targets(case, self)
    }

    /// The same for the request that a case gets if one of its persons is erased.
    #[doc(hidden)]
    pub fn targets_of_persons_case(&self, case: &Subject) -> Vec<String> {
        unnamed_targets(case, self)
    }

    /// The same for the person whom an entry names by this pseudonym.
    #[doc(hidden)]
    pub fn targets_of_person(&self, pseudonym: &str) -> Vec<String> {
        let mut pseudonyms = vec![pseudonym.to_owned()];
        if let Some(digest) = TaggedDigest::parse_tagged(pseudonym)
            && !is_keyed(digest)
        {
            pseudonyms.extend(self.under_each_key(digest).iter().map(ToString::to_string));
        }
        person_targets(pseudonyms)
    }
}
