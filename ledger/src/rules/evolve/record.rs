//! Records of decisions and models, their contents, and erasures.

use super::EntryCheck;
use crate::rules::allowed::{RULES_V4, forbids_erasure};
use crate::rules::error::{EvolveError, Rule};
use crate::rules::index::names;
use crate::rules::register::find_breach;
use crate::rules::state::register::change_key;
use crate::rules::state::{Edits, Key, Record, Response, StateView};
use candor_verify::entry::tenant::{Change, is_register};
use candor_verify::entry::{Body, Entry, Erase, RecordAdd, RecordRead};

impl<V: StateView> EntryCheck<'_, V> {
    /// Applies a record. A reference to an erased content is kept, but the
    /// bytes are not stored again.
    pub(super) fn apply_record_add(
        &self,
        body: &RecordAdd,
        changes: &mut Edits,
    ) -> Result<Response, EvolveError> {
        let len_max = self.log.params.value_len_max;
        for content in body.content.values() {
            if content.len > len_max {
                let expected = format!("content of at most `{len_max}` bytes");
                return Err(self.broken(Rule::Limit, expected, content.len));
            }

            let tenant = &self.entry.tenant;
            let digest = content.digest;
            // Only a view that stores the secondary indexes needs the content's key.
            if self.view.finds_again() && !self.view.is_erased(tenant, &digest)? {
                let tenant = tenant.clone();
                changes.put(Key::Content { tenant, digest }, Record::Present);
            }
        }

        self.index_names(changes);
        Ok(Response::Recorded)
    }

    /// Checks a content disclosure. The record itself is not re-read; evidence contains both
    /// entries.
    pub(super) fn check_record_read(
        &self,
        body: &RecordRead,
    ) -> Result<Option<Response>, EvolveError> {
        if body.seq >= self.entry.seq {
            let expected = "an earlier entry";
            return Err(self.broken(Rule::State, expected, body.seq));
        }
        if self.view.is_erased(&self.entry.tenant, &body.digest)? {
            return Err(self.broken(Rule::State, "content that is not erased", "erased content"));
        }
        Ok(None)
    }

    /// Checks that the entry does not erase a value under a legal hold, whichever subject it names.
    pub(super) fn check_holds(&self) -> Result<(), EvolveError> {
        let Body::Erase(body) = &self.entry.body else {
            return Ok(());
        };

        let hold = forbids_erasure(self.view, self.log.rules, &self.entry.tenant, &body.digest)?;
        let Some(hold) = hold else {
            return Ok(());
        };
        let found = format!("a value of {hold}");
        Err(self.broken(Rule::State, "a value that may be erased", found))
    }

    /// Checks that the tenant's register allows the entry, and stores the entry's change to it.
    pub(super) fn change_register(&self, changes: &mut Edits) -> Result<(), EvolveError> {
        let Entry {
            tenant,
            subject,
            body,
            ..
        } = self.entry;
        if let Some(breach) = find_breach(self.view, self.log.rules, tenant, subject, body)? {
            let expected = "an entry that the tenant's register allows";
            return Err(self.broken(Rule::State, expected, format!("that {breach}")));
        }

        if self.log.rules >= RULES_V4
            && is_register(self.entry)
            && let Body::RecordAdd(add) = body
            && let Ok(change) = Change::read(&add.record)
        {
            changes.put(change_key(tenant, self.entry.seq, &change), Record::Present);
        }
        Ok(())
    }

    /// Marks a value as erased. Erasing it again is allowed and appends another entry.
    pub(super) fn apply_erase(&self, body: &Erase, changes: &mut Edits) -> Response {
        changes.erase(&self.entry.tenant, body.digest, self.entry.seq);
        Response::Erased
    }

    /// Indexes the entry by its names.
    pub(super) fn index_names(&self, changes: &mut Edits) {
        if !self.view.finds_again() {
            return;
        }

        for (by, name) in names(self.entry) {
            let tenant = self.entry.tenant.clone();
            let seq = self.entry.seq;
            let key = Key::Indexed {
                tenant,
                by,
                name,
                seq,
            };
            changes.put(key, Record::Present);
        }
    }
}
