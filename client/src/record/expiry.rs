//! Adds the records of an expiry.

use candor_ledger::internal::expiry::ExpiryRecord;
use candor_macros::compiled_once;

use crate::client::Client;
use crate::error::Error;
use crate::request::options::ChangeOptions;
use crate::request::record::NewRecord;
use crate::response::recorded::Recorded;

impl Client {
    /// Adds a list, a declaration, a removal or a confirmation. Needs the right `write`, and a role.
    #[compiled_once]
    pub(crate) async fn record_expiry(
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
            originals: None,
            is_imported: false,
        };
        self.add_verbatim(record, options).await
    }
}
