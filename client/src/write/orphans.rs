//! Tells a caller who waits that a review counts nowhere, as after a typing error in its ID.

use candor_ledger::entry::Subject;
use candor_macros::compiled_once;
use candor_records::record::names;
use candor_records::record::schema::{RecordKind, field};
use candor_records::record::view::Record;

use crate::client::Client;
use crate::error::Error;
use crate::response::recorded::Recorded;
use crate::scope::policy::Verb;

impl Client {
    /// Checks that a review which was just added belongs to a decision, a call or a chat. Any other
    /// record passes, and so does one that is not sealed, or whose case this client cannot look up.
    ///
    /// # Errors
    /// [`Error::OrphanReview`] if its ID names nothing.
    #[compiled_once]
    pub async fn ensure_reviewed_case(&self, added: &Recorded) -> Result<(), Error> {
        let is_unplaced_review = Record::of(&added.entry).is_some_and(|record| {
            record.is_a(RecordKind::Review) && !record.has(field::CANDOR_TYPED_ID)
        });
        let Subject::Decision(id) = &added.entry.subject else {
            return Ok(());
        };
        if !is_unplaced_review || added.sealed.is_none() {
            return Ok(());
        }

        // The review is in the ledger, so a search that fails is no error. The console finds it too.
        let id = names::display(id).into_owned();
        if !self.names_nothing(&id).await.unwrap_or(false) {
            return Ok(());
        }
        let entry = added.seq();
        Err(Error::OrphanReview { id, entry })
    }

    async fn names_nothing(&self, id: &str) -> Result<bool, Error> {
        if !self.may_search().await? {
            return Ok(false);
        }
        let set = self.cases(id).await?;
        Ok(set.is_stray() && set.chats(Verb::Retention).next().is_none())
    }
}
