//! Finds out which answer a stored output is, and whether two are the same.

use candor_ledger::entry::{Entry, Write};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::ids::Seq;
use candor_proto::ErrorCode;
use candor_records::record::view::Record;
use candor_records::transcript::role;

use super::words::{KeyedRequest, Words, answer_of_call, answer_of_write, digest_words};
use crate::Moment;
use crate::client::Client;
use crate::error::Error;
use crate::response::point_in_time::PastOutcome;
use crate::response::trail::AuditTrail;

/// One output of a result, as its latest write has it.
pub(super) struct StoredOutput<'t> {
    pub(super) trail: &'t AuditTrail,
    pub(super) write: &'t Write,
    pub(super) seq: Seq,
    pub(super) request: KeyedRequest,
    /// `None` if nothing is left that shows its words.
    pub(super) answer: Option<Fingerprint>,
    /// Its words, if they had to be read.
    words: Option<Words>,
}

impl<'t> StoredOutput<'t> {
    /// Returns `None` if the result never had that output, or is `result-only`.
    pub(super) async fn identify(
        client: &Client,
        trail: &'t AuditTrail,
        hash: [u8; 32],
    ) -> Result<Option<Self>, Error> {
        let Some((event, write)) = trail.writes().rfind(|(_, write)| write.output_hash == hash)
        else {
            return Ok(None);
        };
        let Some(request) = KeyedRequest::of(&event.entry, write) else {
            return Ok(None);
        };

        let mut output = Self {
            trail,
            write,
            seq: event.entry.seq,
            request,
            answer: answer_of_write(write),
            words: None,
        };
        if output.answer.is_none() {
            let calls = client.calls_of_outputs(trail, &[hash].into()).await?;
            output.answer = calls.iter().filter_map(Record::of).find_map(answer_of_call);
        }
        if output.answer.is_none() {
            let words = output.read_words(client).await?;
            output.answer = words.and_then(|words| output.request.answer(client, words));
        }
        Ok(Some(output))
    }

    pub(super) fn fingerprint(&self) -> Fingerprint {
        self.write.fields.fingerprint()
    }

    /// Returns the ID that its words have for a request, if that can be found out.
    pub(super) async fn answer_to(
        &mut self,
        client: &Client,
        request: &KeyedRequest,
    ) -> Result<Option<Fingerprint>, Error> {
        if *request == self.request {
            return Ok(self.answer);
        }
        let words = self.read_words(client).await?;
        Ok(words.and_then(|words| request.answer(client, words)))
    }

    /// Reads the output itself, or else a call's copy. The ledger records that.
    async fn read_words(&mut self, client: &Client) -> Result<Option<Words>, Error> {
        if self.words.is_none() {
            self.words = unless_unreadable(self.read_value(client).await)?;
        }
        if self.words.is_none() {
            let outputs = [self.write.output_hash].into();
            let calls = client.calls_of_outputs(self.trail, &outputs);
            self.words = unless_unreadable(read_copy(client, &calls.await?).await)?;
        }
        Ok(self.words)
    }

    async fn read_value(&self, client: &Client) -> Result<Option<Words>, Error> {
        let past = client.get_as_of(self.fingerprint(), Moment::After(self.seq));
        Ok(match past.await?.outcome() {
            PastOutcome::Value(value) => Some(digest_words(&value.media_type, &value.bytes)),
            _ => None,
        })
    }
}

/// Returns the words of the first of these calls whose copy of its answer can be read.
async fn read_copy(client: &Client, calls: &[Entry]) -> Result<Option<Words>, Error> {
    let mut reader = client.content_reader();
    let calls = calls.iter().filter_map(Record::of);
    for call in calls.filter(|call| call.body.content.contains_key(role::ANSWER)) {
        let content = reader.read(call.entry.seq, role::ANSWER).await;
        match content.and_then(|content| content.whole()) {
            Ok(content) => return Ok(Some(digest_words(&content.media_type, &content.value))),
            Err(error) if error.is_erased() => {}
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}

fn unless_unreadable(read: Result<Option<Words>, Error>) -> Result<Option<Words>, Error> {
    match read {
        Err(Error::NotOpened { .. }) => Ok(None),
        Err(error) if error.error_code() == Some(ErrorCode::PermissionDenied) => Ok(None),
        Err(error) if error.is_erased() => Ok(None),
        read => read,
    }
}
