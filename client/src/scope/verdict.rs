//! Judges a case together with the reviews and outcomes that stayed outside it.

use candor_ledger::entry::{Entry, Subject};
use candor_macros::compiled_once;
use candor_records::case::Case;
use candor_records::judge::mandate::{ChatStrays, Judgement};
use candor_records::judge::strays::judge_with_strays;
use candor_records::record::names;
use candor_records::record::view::{Record, Revision};

use super::Scope;
use super::policy::{Link, Verb};
use super::start::Start;
use crate::client::Client;
use crate::error::Error;
use crate::record::search::{NextPage, by_decision};
use crate::response::story::Story;
use crate::response::trail::AuditTrail;

impl Client {
    /// Like [`Story::judge`], and also counts a chat's strays: the reviews and outcomes under an ID
    /// that leads to it, which could not join it. They can only worsen the verdict.
    ///
    /// # Errors
    /// See [`Error`].
    #[compiled_once]
    pub async fn judge(&self, story: &Story, approvers: &[String]) -> Result<Judgement, Error> {
        let strays = self.strays_of(&story.trail).await?;
        let entries = (&story.entries()[..], &Vec::from_iter(&strays)[..]);
        let approvals = story.approvals();
        let revision = Revision::default();
        Ok(judge_with_strays(
            revision,
            entries,
            &approvals,
            approvers,
            story.as_of(),
        ))
    }

    /// Returns the records under the IDs that lead to a chat, unless they are retracted.
    async fn strays_of(&self, chat: &AuditTrail) -> Result<Vec<Entry>, Error> {
        if !matches!(chat.subject, Subject::Decision(_)) {
            return Ok(Vec::new());
        }

        let scope = Scope::of(self, Start::cases(Verb::Show, &[chat])).await?;
        let mut strays = Vec::new();
        for member in scope.cases() {
            if matches!(member.link, Link::CallStray | Link::SessionStray) {
                let case = Case::new(member.trail.entries.iter().map(|event| &event.entry));
                strays.extend(case.records().map(|record| record.entry.clone()));
            }
        }
        for (link, subject) in scope.named() {
            if link == Link::SharedStray {
                strays.append(&mut self.shared_strays(subject, &chat.subject).await?);
            }
        }
        Ok(strays)
    }

    /// Returns the records under an ID that several chats have, unless they are filed in another.
    async fn shared_strays(&self, id: &Subject, chat: &Subject) -> Result<Vec<Entry>, Error> {
        let Subject::Decision(stored) = id else {
            return Ok(Vec::new());
        };
        let own = self.find_all(&by_decision(stored.clone())).await?;
        let filed = NextPage::new(self.typed_id_searches(&names::display(stored)));
        let filed = self.find_rest(filed).await?;

        let elsewhere = filed.iter().filter(|item| item.entry.subject != *chat);
        let copies: Vec<_> = elsewhere
            .filter_map(|item| Record::of(&item.entry))
            .collect();
        let is_filed = |stray| copies.iter().any(|copy| ChatStrays::is_copy(*copy, stray));

        let entries = own.iter().rev().map(|item| &item.entry);
        let case = Case::new(entries.filter(|entry| entry.subject == *id));
        let unfiled = case.records().filter(|stray| !is_filed(*stray));
        Ok(unfiled.map(|stray| stray.entry.clone()).collect())
    }
}
