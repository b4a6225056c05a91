//! Lets a rule that matches a chat match its strays too.
//!
//! Rules match one case at a time. A review under `chat-17` is a case of its own that names no model,
//! so a rule for the chat's model would keep or erase the chat, and miss its review.

use std::collections::BTreeSet;

use candor_client::Client;
use candor_client::internal::{self, ClientExt as _, Rule, Verb};
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use tokio::task::block_in_place;

use crate::chat_strays::Strays;
use crate::replica::Snapshot;
use crate::replica::filter::{Filter, KeyColumn};
use crate::sql::seq_condition;

/// The strays that have contents, each with a chat that its ID leads to.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct StrayPairs {
    /// Those that share their chat's period.
    followed: Vec<(String, String)>,
    /// Those that may be another chat's, and so only wait for its minimum.
    listed: Vec<(String, String)>,
    /// A condition on `entries` that holds for all entries of those chats.
    chats: String,
}

impl StrayPairs {
    pub(crate) async fn load(snapshot: &Snapshot, client: &Client) -> anyhow::Result<Self> {
        let strays = Strays::load(snapshot, client).await?;
        let mut pairs = Self::default();
        for (id, stray) in strays.linked().filter(|(_, stray)| stray.has_contents) {
            let list = match Verb::Retention.rule(stray.link()) {
                Rule::Follow => &mut pairs.followed,
                Rule::Wait | Rule::List | Rule::Refuse => &mut pairs.listed,
                Rule::Ignore => continue,
            };
            list.extend(stray.chats.iter().map(|chat| (id.clone(), chat.clone())));
        }

        let filter = Filter::from_values(pairs.all().map(|(_, chat)| chat.as_str()));
        let parts = block_in_place(|| snapshot.parts_with(KeyColumn::Decision, &filter, u64::MAX))?;
        pairs.chats = seq_condition(parts.iter().map(|part| part.seqs.clone()));
        Ok(pairs)
    }

    /// Sets the holds that cases lack, also the strays of held chats. Returns the last new entry.
    pub(super) async fn extend_holds(&self, client: &Client) -> anyhow::Result<Option<Seq>> {
        Ok(internal::extend_holds(client, &self.of_held_chats(client).await?).await?)
    }

    /// Returns the strays whose chat is on hold.
    pub(super) async fn of_held_chats(&self, client: &Client) -> anyhow::Result<Vec<String>> {
        let mut strays = Vec::new();
        if self.all().next().is_some() {
            let holds = client.holds().await?.into_iter();
            let held: BTreeSet<_> = holds.map(|hold| hold.entry.subject).collect();
            let pairs = self
                .all()
                .filter(|(_, chat)| held.contains(&Subject::Decision(chat.clone())));
            strays.extend(pairs.map(|(stray, _)| stray.clone()));
        }
        Ok(strays)
    }

    /// Selects the strays that share the period of a chat which meets a condition, if there can be any.
    pub(super) fn followed_sql(&self, condition: &str) -> Option<String> {
        self.sql(&self.followed, condition)
    }

    /// The same for those that only wait for its minimum.
    pub(super) fn listed_sql(&self, condition: &str) -> Option<String> {
        self.sql(&self.listed, condition)
    }

    fn all(&self) -> impl Iterator<Item = &(String, String)> {
        self.followed.iter().chain(&self.listed)
    }

    fn sql(&self, pairs: &[(String, String)], condition: &str) -> Option<String> {
        let literal = |id: &String| {
            Subject::Decision(id.clone())
                .to_string()
                .replace('\'', "''")
        };
        let rows = pairs
            .iter()
            .map(|(stray, chat)| format!("('{}', '{}')", literal(stray), literal(chat)));
        let sql = format!(
            "SELECT DISTINCT pairs.column1 AS subject FROM (VALUES {}) AS pairs JOIN (
               SELECT DISTINCT subject FROM (SELECT * FROM entries WHERE {}) AS entries WHERE {condition}\n
             ) AS chats ON chats.subject = pairs.column2",
            rows.collect::<Vec<_>>().join(", "),
            self.chats
        );
        (!pairs.is_empty()).then_some(sql)
    }
}
