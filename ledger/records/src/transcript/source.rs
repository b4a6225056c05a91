//! Takes a record's contents into a transcript, and says why one is missing.

use std::collections::BTreeSet;

use candor_ledger::ids::Seq;

use super::body::{Request, read_response};
use super::content::{Content, Decoded, UNREADABLE_PREFIX, role};
use super::json;
use super::model::{Block, Part, Speaker};
use super::recent::RecentRequests;
use crate::record::schema::{RecordKind, field};
use crate::record::view::Record;

const RESPONSE_ROLES: &[&str] = &[role::ANSWER, role::ANSWER_TEXT, role::OUTPUT];

/// A record with those of its contents that could be read.
pub(super) struct Source<'s> {
    pub(super) record: Record<'s>,
    pub(super) contents: &'s [Content<'s>],
    /// The roles that a file leaves out.
    pub(super) left_out: Vec<&'s str>,
    /// The entry that erased one of its contents.
    pub(super) erased_in: Option<Seq>,
    /// The roles that were taken.
    pub(super) used: BTreeSet<String>,
}

impl<'s> Source<'s> {
    /// Returns the content with the first of these roles, or adds a remark on why there is none.
    pub(super) fn take(&mut self, roles: &[&str], remarks: &mut Vec<Block>) -> Option<Content<'s>> {
        let is_stored = roles
            .iter()
            .any(|role| self.record.body.content.contains_key(*role));
        let state = match roles.iter().find_map(|role| self.find(role)) {
            Some(content) if content.bytes.starts_with(UNREADABLE_PREFIX.as_bytes()) => {
                "cannot be decrypted with the configured tenant keys"
            }
            Some(content) => {
                self.used.insert(content.role.to_owned());
                return Some(content);
            }
            None if !is_stored => return None,
            None if roles.iter().any(|role| self.left_out.contains(role)) => {
                remarks.push(Block::left_out(roles.first()?));
                return None;
            }
            None => match self.erased_in {
                Some(entry) => &format!("can no longer be read: erased in entry {entry}"),
                None => "can no longer be read: a part was erased with an earlier turn",
            },
        };
        let name = role::label(roles.first()?);
        remarks.push(Block::remark(format!("The {name} {state}.")));
        None
    }

    pub(super) fn take_request(
        &mut self,
        recent: &RecentRequests,
        remarks: &mut Vec<Block>,
    ) -> Option<Request> {
        let content = self.take(role::REQUESTS, remarks);
        let mut request = content.map(|content| recent.read(content));
        if request.is_none() && remarks.is_empty() && self.record.is_a(RecordKind::Inference) {
            remarks.push(Block::remark("No request is stored."));
        }

        if let Some(prompt) = self.take(&[role::SYSTEM_PROMPT], remarks) {
            let prompt = json::parse(prompt.bytes).unwrap_or_else(|| prompt.to_text().into());
            let request = request.get_or_insert_default();
            request.add_system_prompt(&prompt);
            request.system.dedup();
        }
        request
    }

    pub(super) fn take_response(&mut self) -> Vec<Block> {
        let mut remarks = Vec::new();
        let Some(response) = self.take(RESPONSE_ROLES, &mut remarks) else {
            if remarks.is_empty() && self.record.is_a(RecordKind::Inference) {
                remarks.push(Block::remark("No response is stored."));
            }
            return remarks;
        };
        if self.record.get(field::HTTP_STATUS) >= Some(400) {
            return vec![Block::new(Speaker::Error, Part::Text(response.to_text()))];
        }

        let mut blocks = response.read_response();
        // The text of a long stream is complete even if its events were cut.
        if let Some(text) = self.take(&[role::ANSWER_TEXT], &mut remarks)
            && self.record.has(field::CONTENTS)
        {
            blocks.retain(|block| !matches!(block.part, Part::Text(_)));
            blocks.splice(..0, text.read_response());
        }
        if blocks.is_empty() {
            blocks.push(Block::remark("The response is empty."));
        }
        blocks
    }

    /// Returns whether the response has a model's words, as that of a background job's poll has, or
    /// that of an endpoint which the gateway did not know.
    pub(super) fn has_model_output(&self) -> bool {
        let Some(Decoded::Json(body)) = self.find(role::ANSWER).map(Content::decode) else {
            return false;
        };
        let is_output = |block: &Block| {
            block.speaker == Speaker::Assistant
                && matches!(block.part, Part::Text(_) | Part::Tool(_))
        };
        read_response(&body).iter().any(is_output)
    }

    /// Returns the request's content, if the transcript has taken it.
    pub(super) fn used_request(&self) -> Option<Content<'s>> {
        let role = role::REQUESTS
            .iter()
            .find(|role| self.used.contains(**role))?;
        self.find(role)
    }

    fn find(&self, role: &str) -> Option<Content<'s>> {
        self.contents
            .iter()
            .find(|content| content.role == role)
            .copied()
    }
}

impl Block {
    /// Returns the remark that stands for a content which a file leaves out.
    pub fn left_out(role: &str) -> Self {
        Self::remark(format!(
            "The stored {} is not in this file.",
            role::label(role)
        ))
    }
}
