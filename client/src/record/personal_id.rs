//! The pseudonyms under which a case is stored if its ID is personal data, such as an e-mail address.

use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_records::record::names;
use candor_records::record::privacy::is_personal_id;

use super::search::spellings;
use crate::client::Client;

impl Client {
    /// Returns an ID's pseudonym under each key, the one to write first. Only a personal ID has any.
    pub(crate) fn id_pseudonyms(&self, id: &str) -> Vec<String> {
        let typed = names::display(id);
        if !is_personal_id(&typed) {
            return Vec::new();
        }

        let named = format!("decision ID\n{}", names::normalise(&typed));
        let digests = self.under_each_key(TaggedDigest::sha3(sha3_256(named.as_bytes())));
        let to_id = |digest: &TaggedDigest| format!("id-{:.32}", hex::encode(digest.bytes));
        digests.iter().map(to_id).collect()
    }

    /// Returns the ID that a new case gets: this one, unless it is personal.
    pub(crate) fn storable_id(&self, id: &str) -> String {
        let pseudonym = self.id_pseudonyms(id).into_iter().next();
        pseudonym.unwrap_or_else(|| id.to_owned())
    }

    /// Returns every name that the ledger may have for the case with this ID.
    pub(crate) fn case_names(&self, typed: &str) -> Vec<String> {
        [spellings(typed), self.id_pseudonyms(typed)].concat()
    }
}
