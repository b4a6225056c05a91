//! Records that two fingerprints are one request under different tenant keys. Only a client that has
//! the request can tell, and a revocation or a list of recipients starts from a fingerprint alone.

use std::collections::BTreeSet;

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::Subject;
use candor_ledger::fingerprint::Fingerprint;
use candor_records::record::view::Record;
use serde_json::json;

use crate::client::Client;
use crate::error::Error;
use crate::request::options::{ChangeOptions, WaitFor};
use crate::request::record::NewRecord;

const DECISION: &str = "candor.cache-links";
const KIND: &str = "candor.cache_link";
const SCHEMA: &str = "candor.cache_link/1";
const FIELDS: [&str; 2] = ["fingerprint", "candor_earlier_fingerprint"];

impl Client {
    /// Links a request's fingerprint with its earlier ones. The write that it follows stands
    /// whatever happens here.
    pub(super) async fn link(&self, own: Fingerprint, earlier: &BTreeSet<Fingerprint>) {
        for other in earlier {
            if let Err(error) = self.add_link(own, *other).await {
                tracing::warn!(problem = %error, "a revocation of {other} will not reach {own}");
            }
        }
    }

    async fn add_link(&self, own: Fingerprint, earlier: Fingerprint) -> Result<(), Error> {
        let digest = |fingerprint: Fingerprint| TaggedDigest::sha3(fingerprint.0).to_string();
        let [own_field, earlier_field] = FIELDS;
        let fields = json!({ own_field: digest(own), earlier_field: digest(earlier) });
        let subject = Subject::Decision(DECISION.to_owned());
        let record = NewRecord::new(subject, KIND, SCHEMA, &fields.to_string())?;

        let options = ChangeOptions {
            wait_for: Some(WaitFor::Committed),
            timeout: None,
        };
        let client = self
            .clone()
            .with_permanent_fields(&FIELDS.map(str::to_owned));
        client.add_record(record, options).await.map(drop)
    }

    /// Returns the fingerprints that are linked with this one.
    pub(super) async fn linked(&self, own: Fingerprint) -> Result<Vec<Fingerprint>, Error> {
        let mut linked = Vec::new();
        for entry in self.records_naming(own, KIND).await? {
            let parse = |name| Fingerprint::parse(Record::of(&entry)?.field(name)?.as_str()?).ok();
            let pair = FIELDS.map(parse);
            if pair.contains(&Some(own)) {
                linked.extend(pair.into_iter().flatten());
            }
        }
        Ok(linked)
    }
}
