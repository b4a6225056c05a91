//! Reads and records the tenant's settings.

use candor_ledger::canonical::{Object, Value};
use candor_ledger::internal::ValueExt as _;
use candor_ledger::rules::settings;
use candor_macros::compiled_once;
use candor_proto::ErrorCode;
use candor_records::judge::settings::{Section, Settings};

use crate::client::Client;
use crate::error::Error;
use crate::request::options::ChangeOptions;
use crate::request::record::NewRecord;
use crate::response::recorded::Recorded;

impl Client {
    /// Fetches the history of the tenant's settings.
    pub(crate) async fn settings(&self) -> Result<Settings, Error> {
        match self.auditlog(&settings::subject().to_string()).await {
            Ok(trail) => Ok(Settings::of(trail.entries.iter().map(|event| &event.entry))),
            Err(error) if error.error_code() == Some(ErrorCode::UnknownFingerprint) => {
                Ok(Settings::default())
            }
            Err(error) => Err(error),
        }
    }

    /// Records a revision of a section, and waits until it is sealed. [`Self::settings`] then tells
    /// whether it took effect. Needs the same rights as [`Self::change_role`].
    #[compiled_once]
    pub(crate) async fn record_setting(
        &self,
        section: Section,
        revision: u64,
        value: Object,
    ) -> Result<Recorded, Error> {
        self.inner.ensure_writer()?;
        let record = NewRecord {
            subject: settings::subject(),
            kind: settings::KIND.to_owned(),
            schema: settings::SCHEMA.to_owned(),
            record: Object::from([
                ("revision", Value::number(revision)),
                ("section", Value::from(section.name())),
                ("value", Value::from(value)),
            ]),
            contents: Vec::new(),
            originals: None,
            is_imported: false,
        };
        self.add_verbatim(record, ChangeOptions::default()).await
    }
}
