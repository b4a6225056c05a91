//! Recovers the IDs of sessions, of which entries may have only keyed digests.

use std::collections::BTreeMap;

use candor_ledger::entry::Entry;
use candor_proto::ErrorCode;
use candor_records::schema::field;
use candor_records::transcript::role;
use candor_records::turn::KEY_PREFIX;
use candor_records::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::record::batch_read::{Access, Wanted};

impl Client {
    /// Returns the ID for each `conversation` of these calls, as far as it can be read. The ledger
    /// records the read.
    pub(crate) async fn session_ids(
        &self,
        calls: &[Entry],
    ) -> Result<BTreeMap<String, String>, Error> {
        let mut ids = BTreeMap::new();
        let mut stored = BTreeMap::new();
        for call in calls.iter().filter_map(Record::of) {
            match call.get(field::CONVERSATION) {
                Some(key) if call.body.content.contains_key(role::SESSION) => {
                    stored.insert(key, call.entry);
                }
                Some(id) if !id.starts_with(KEY_PREFIX) => {
                    ids.insert(id.to_owned(), id.to_owned());
                }
                _ => {}
            }
        }

        let wanted = stored
            .values()
            .map(|call| Wanted::of(call, [role::SESSION]));
        let mut reader = self.content_reader();
        match reader
            .prefetch(Access::Search, &wanted.collect::<Vec<_>>())
            .await
        {
            Err(error) if error.error_code() == Some(ErrorCode::PermissionDenied) => {
                return Ok(ids);
            }
            fetched => fetched?,
        }

        for (key, call) in stored {
            let content = reader.read(call.seq, role::SESSION).await;
            match content.and_then(|stored| stored.whole()) {
                Ok(id) => {
                    ids.insert(
                        key.to_owned(),
                        String::from_utf8_lossy(&id.value).into_owned(),
                    );
                }
                Err(error) if error.is_erased() || matches!(error, Error::NotOpened { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(ids)
    }
}
