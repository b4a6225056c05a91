//! Adds the records of an expiry.

use candor_ledger::internal::expiry::ExpiryRecord;
use candor_macros::compiled_once;
use candor_records::judge::expiry::Verdicts;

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
        let fields = record.to_object();
        let record = NewRecord::exact(record.subject(), record.kind(), &record.schema(), fields);
        self.add_verbatim(record, options).await
    }

    /// Records the verdicts of the cases that the next declaration lists.
    pub(crate) async fn record_expiry_verdicts(
        &self,
        verdicts: &Verdicts,
        options: ChangeOptions,
    ) -> Result<Recorded, Error> {
        self.inner.ensure_writer()?;
        let schema = format!("{}/1", Verdicts::KIND);
        let fields = verdicts.to_object();
        let record = NewRecord::exact(Verdicts::subject(), Verdicts::KIND, &schema, fields);
        self.add_verbatim(record, options).await
    }
}
