//! Writes and reads the records that [bar an answer](candor_ledger::internal::revocation).

use candor_ledger::canonical::{Object, Value};
use candor_ledger::entry::Entry;
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_ledger::internal::ValueExt as _;
use candor_ledger::internal::revocation::{self, KIND, REINSTATE, REVOKE};
use candor_proto::ErrorCode;
use candor_records::record::view::Record;

use super::words::as_field;
use crate::client::Client;
use crate::error::Error;
use crate::request::options::ChangeOptions;
use crate::request::record::NewRecord;
use crate::response::recorded::Recorded;

/// A revoked answer, and one output that had it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Bar {
    pub(super) answer: Fingerprint,
    /// The answer whose revocation has reached this one, or else this one itself.
    pub(super) origin: Fingerprint,
    pub(super) fingerprint: Fingerprint,
    /// The output's latest write. For words that were never cached, this is their call, and
    /// `fingerprint` is its request.
    pub(super) stored_in: Seq,
    pub(super) reason: String,
}

impl Bar {
    pub(super) fn of(entry: &Entry) -> Option<Self> {
        let fields = &Record::of(entry)?.body.record;
        let id = |name| Fingerprint::parse(fields.get(name)?.as_str()?).ok();
        let bar = Self {
            answer: id("candor_answer")?,
            origin: id("origin")?,
            fingerprint: id("fingerprint")?,
            stored_in: Seq(fields.get("stored_in")?.as_u64()?),
            reason: fields.get("reason")?.as_str()?.to_owned(),
        };
        revocation::is_bar(entry)?.then_some(bar)
    }

    fn to_record(&self, action: &str) -> NewRecord {
        let fields = Object::from([
            ("action", Value::from(action)),
            ("candor_answer", Value::from(&*as_field(self.answer))),
            ("fingerprint", Value::from(&*as_field(self.fingerprint))),
            ("origin", Value::from(&*as_field(self.origin))),
            ("reason", Value::from(&*self.reason)),
            ("stored_in", Value::number(self.stored_in.0)),
        ]);
        let subject = revocation::subject(self.answer);
        NewRecord::exact(subject, KIND, &format!("{KIND}/1"), fields)
    }
}

impl Client {
    /// Records a bar, unless one stands that names the same output. Returns the new record.
    pub(super) async fn add_bar(
        &self,
        bar: &Bar,
        options: ChangeOptions,
    ) -> Result<Option<Recorded>, Error> {
        let standing = self.standing_bars(bar.answer).await?;
        if standing.iter().any(|old| old.stored_in == bar.stored_in) {
            return Ok(None);
        }
        let added = self.add_verbatim(bar.to_record(REVOKE), options).await?;
        Ok(Some(added))
    }

    /// Lifts an answer's bar, if it stands. Returns the new record.
    pub(super) async fn lift_bar(
        &self,
        bar: &Bar,
        options: ChangeOptions,
    ) -> Result<Option<Recorded>, Error> {
        if self.standing_bars(bar.answer).await?.is_empty() {
            return Ok(None);
        }
        let added = self.add_verbatim(bar.to_record(REINSTATE), options).await?;
        Ok(Some(added))
    }

    /// Returns an answer's bars since it was last reinstated.
    pub(super) async fn standing_bars(&self, answer: Fingerprint) -> Result<Vec<Bar>, Error> {
        let subject = revocation::subject(answer).to_string();
        let trail = match self.auditlog(&subject).await {
            Err(error) if error.error_code() == Some(ErrorCode::UnknownFingerprint) => {
                return Ok(Vec::new());
            }
            trail => trail?,
        };

        let newest_first = trail.entries.iter().rev().map(|event| &event.entry);
        let standing = newest_first.take_while(|entry| revocation::is_bar(entry) != Some(false));
        Ok(standing.filter_map(Bar::of).collect())
    }

    /// Returns the bars that name a result, whether or not they still stand.
    pub(super) async fn bars_naming(&self, result: Fingerprint) -> Result<Vec<Bar>, Error> {
        let records = self.records_naming(result, KIND).await?;
        let bars = records.iter().filter_map(Bar::of);
        Ok(bars.filter(|bar| bar.fingerprint == result).collect())
    }
}
