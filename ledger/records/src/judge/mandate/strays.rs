//! Keeps a chat from being better than it would be with its strays.
//!
//! A stray is a review or an outcome that stayed under an ID which only leads to the chat. It may be
//! about another chat, so it can worsen a verdict, and never improves one.

use std::collections::BTreeSet;

use candor_ledger::entry::{Entry, tenant};
use candor_ledger::ids::Seq;
use candor_ledger::time::Micros;

use super::approvals::Approvals;
use super::judge::judge_under;
use super::judgement::{Judgement, Rating};
use crate::case::Case;
use crate::record::schema::{RecordKind, field};
use crate::record::view::{Record, Revision};

/// A chat's strays, without those that name another person.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ChatStrays<'e> {
    /// Those that nobody has filed in the chat, oldest first.
    pub unfiled: Vec<&'e Entry>,
    /// Those of which it has a copy.
    pub filed: Vec<&'e Entry>,
    /// The chat's entries, with each stray in its place and without the copies.
    joined: Vec<&'e Entry>,
}

impl<'e> ChatStrays<'e> {
    /// Sorts out the reviews and outcomes among some records that are not retracted.
    pub fn new(chat: &[&'e Entry], records: impl IntoIterator<Item = &'e Entry>) -> Self {
        let mut strays = Self::default();
        let mut copies = BTreeSet::new();
        let case = Case::new(chat.iter().copied());
        for stray in records.into_iter().filter_map(Record::of) {
            let is_remark = stray.is_a(RecordKind::Review) || stray.is_a(RecordKind::Outcome);
            if !is_remark || is_about_another(stray, chat) {
                continue;
            }

            if let Some(copy) = case.records().find(|copy| Self::is_copy(*copy, stray)) {
                copies.insert(copy.entry.seq);
                strays.filed.push(stray.entry);
            } else {
                strays.unfiled.push(stray.entry);
            }
        }
        strays.unfiled.sort_by_key(|entry| entry.seq);

        let originals = chat.iter().filter(|entry| !copies.contains(&entry.seq));
        let joined = originals.chain(&strays.filed).chain(&strays.unfiled);
        strays.joined = joined.copied().collect();
        strays.joined.sort_by_key(|entry| entry.seq);
        strays.joined.dedup_by_key(|entry| entry.seq);
        strays
    }

    /// Returns whether a record files a stray. Any writer can claim that, so it must say the same.
    pub fn is_copy(copy: Record<'_>, stray: Record<'_>) -> bool {
        let judged = ["action", "harm", "prediction", "truth"];
        copy.get(field::CANDOR_STRAY).map(Seq) == Some(stray.entry.seq)
            && copy.body.kind == stray.body.kind
            && judged
                .iter()
                .all(|name| copy.field(name) == stray.field(name))
    }

    /// Returns the newest of those that a person has yet to deal with, unless there is no stray.
    pub fn newest(&self) -> Option<Seq> {
        let newest = |entries: &[&Entry]| entries.iter().map(|entry| entry.seq).max();
        newest(&self.unfiled).or(newest(&self.filed))
    }

    /// Judges the chat as if its strays had joined it. The arguments are those of [`judge_under`].
    pub fn judge_joined(
        &self,
        revision: Revision,
        approvals: &Approvals,
        approvers: &[String],
        as_of: Micros,
    ) -> Judgement {
        judge_under(revision, &self.joined, approvals, approvers, as_of)
    }

    /// Adds to the chat's own verdict what is worse in the [joined](Self::judge_joined) one.
    pub(crate) fn worsen(&self, own: &mut Judgement, joined: Judgement) {
        // A copy comes late in the ledger's order, so it cannot show every breach that its stray does.
        let floor = if self.unfiled.is_empty() {
            own.rating().max(Rating::NotEvidenced)
        } else {
            own.rating()
        };

        for mut finding in joined.findings {
            if finding.question.is_binding() && finding.rating() > floor {
                finding.reason += ", counting a record that stayed outside this chat";
                finding.need = None;
                own.findings.push(finding);
            }
        }
        own.findings
            .sort_by_key(|finding| (finding.question, finding.entry));
    }
}

/// Whether a stray names somebody, and the chat only others. Pseudonyms under different keys cannot
/// be compared.
fn is_about_another(stray: Record<'_>, chat: &[&Entry]) -> bool {
    let named = tenant::persons(stray.entry);
    let mut with_persons = chat
        .iter()
        .filter(|entry| !tenant::persons(entry).is_empty())
        .peekable();
    let is_of_another = |entry: &&Entry| {
        tenant::key_id(entry) == tenant::key_id(stray.entry)
            && tenant::persons(entry)
                .iter()
                .all(|person| !named.contains(person))
    };
    !named.is_empty() && with_persons.peek().is_some() && with_persons.all(is_of_another)
}
