//! Reads and changes the tenant's roles.

use candor_ledger::rules::roles::{self, RoleChange, Roles};
use candor_macros::compiled_once;

use crate::client::Client;
use crate::error::Error;
use crate::request::options::ChangeOptions;
use crate::request::record::{NewRecord, Search};
use crate::response::recorded::Recorded;

impl Client {
    /// Fetches the history of the tenant's roles. As with a search, the client verifies each entry,
    /// but not that the node omitted none.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn roles(&self) -> Result<Roles, Error> {
        let records = self.role_records().await?;
        Ok(Roles::of(records.iter().map(|record| &record.entry)))
    }

    /// Grants or revokes a role, and waits until that is sealed. Needs the right `write`, and either
    /// the role `administer` or the right `admin`.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn change_role(&self, change: &RoleChange) -> Result<Recorded, Error> {
        self.inner.ensure_writer()?;
        let record = NewRecord {
            subject: roles::subject(),
            kind: roles::KIND.to_owned(),
            schema: roles::SCHEMA.to_owned(),
            record: change.to_object(),
            contents: Vec::new(),
            originals: None,
            is_imported: false,
        };
        self.add_verbatim(record, ChangeOptions::default()).await
    }

    /// Returns the grants and revocations, oldest first.
    pub(crate) async fn role_records(&self) -> Result<Vec<Recorded>, Error> {
        let search = Search {
            decision: Some(roles::DECISION.to_owned()),
            kind: Some(roles::KIND.to_owned()),
            ..Search::default()
        };
        let mut records = self.find_all(&search).await?;
        records.reverse();
        Ok(records)
    }
}
