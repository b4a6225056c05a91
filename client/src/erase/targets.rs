//! The targets of erasure requests, for a planner of expiries.

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Entry, Subject};
use candor_ledger::internal::TaggedDigestExt as _;
use candor_ledger::time::Micros;

use super::request::{ErasureRequest, decision_targets, person_targets, unnamed_targets};
use crate::client::Client;
use crate::record::person::is_keyed;

impl Client {
    /// Returns the target and the time of an erasure request, unless it is for only some contents.
    pub(crate) fn whole_erasure_request(entry: &Entry) -> Option<(String, Micros)> {
        let request = ErasureRequest::from_entry(entry)?;
        request
            .roles
            .is_empty()
            .then_some((request.target, request.time))
    }

    /// Returns the targets that a request to erase a case may have.
    pub(crate) fn targets_of_case(&self, case: &Subject) -> Vec<String> {
        decision_targets(case, self)
    }

    /// The same for the request that a case gets if one of its persons is erased.
    pub(crate) fn targets_of_persons_case(&self, case: &Subject) -> Vec<String> {
        unnamed_targets(case, self)
    }

    /// The same for the person whom an entry names by this pseudonym.
    pub(crate) fn targets_of_person(&self, pseudonym: &str) -> Vec<String> {
        let mut pseudonyms = vec![pseudonym.to_owned()];
        if let Some(digest) = TaggedDigest::parse_tagged(pseudonym)
            && !is_keyed(digest)
        {
            pseudonyms.extend(self.under_each_key(digest).iter().map(ToString::to_string));
        }
        person_targets(pseudonyms)
    }
}
