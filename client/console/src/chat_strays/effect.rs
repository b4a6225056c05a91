//! Judges a chat with and without its strays.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use candor_client::Client;
use candor_ledger::entry::Entry;
use candor_records::case::Case;
use candor_records::judge::findings::violations;
use candor_records::judge::mandate::{ChatStrays, Judgement, Rating};
use tokio::task::block_in_place;

use super::Strays;
use crate::governance::{Judge, WorseningStrays};
use crate::replica::Snapshot;

/// The chats that are read at once.
const BATCH: usize = 1_000;

/// A chat with the reviews and outcomes that stayed outside it.
pub(crate) struct Effect {
    pub(crate) chat: String,
    pub(crate) entries: Vec<Entry>,
    /// The strays that nobody has filed in any chat, oldest first.
    pub(crate) unfiled: Vec<Entry>,
    /// Those that are filed in this one.
    pub(crate) filed: Vec<Entry>,
    /// The verdict on its own entries, and as it would be if the strays had joined the chat.
    pub(crate) before: Rating,
    pub(crate) after: Rating,
    /// The violations that only the strays show.
    pub(crate) violations: Vec<String>,
}

impl Effect {
    /// Whether the verdict misleads.
    pub(crate) fn matters(&self) -> bool {
        // A copy comes late in the ledger's order, so it cannot show every breach that its stray does.
        if self.unfiled.is_empty() {
            return self.after == Rating::No && self.before != Rating::No;
        }
        self.before != self.after || !self.violations.is_empty()
    }

    /// Returns the strays, if they make the verdict worse.
    pub(crate) fn worsening(&self) -> Option<(String, Vec<Entry>)> {
        let strays = || self.unfiled.iter().chain(&self.filed).cloned().collect();
        (self.matters() && self.after > self.before).then(|| (self.chat.clone(), strays()))
    }
}

impl Strays {
    /// Returns the strays that make any chat's verdict worse.
    fn worsening(&self, snapshot: &Snapshot, judge: &Judge) -> anyhow::Result<WorseningStrays> {
        let chats = self.by_chat().into_keys().map(str::to_owned).collect();
        let mut found = WorseningStrays::new();
        self.judge(snapshot, judge, &chats, |effect| {
            found.extend(effect.worsening());
        })?;
        Ok(found)
    }

    /// Calls `visit` for each of these chats that has a stray review or outcome.
    pub(crate) fn judge(
        &self,
        snapshot: &Snapshot,
        judge: &Judge,
        chats: &BTreeSet<String>,
        mut visit: impl FnMut(Effect),
    ) -> anyhow::Result<()> {
        let mut by_chat = self.by_chat();
        by_chat.retain(|chat, _| chats.contains(*chat));

        for batch in Vec::from_iter(by_chat).chunks(BATCH) {
            let strays = batch.iter().flat_map(|(_, strays)| strays.iter().copied());
            let others = strays
                .clone()
                .flat_map(|id| self.chats_of(id))
                .map(String::as_str);
            let cases = read_cases(snapshot, strays.chain(others).map(str::to_owned).collect())?;
            for (chat, strays) in batch {
                if let Some(effect) = self.effect(judge, &cases, chat, strays) {
                    visit(effect);
                }
            }
        }
        Ok(())
    }

    fn effect(
        &self,
        judge: &Judge,
        cases: &BTreeMap<String, Vec<Entry>>,
        chat: &str,
        strays: &[&str],
    ) -> Option<Effect> {
        let entries = cases.get(chat)?;
        let records_of = |id: &str| {
            Case::new(cases.get(id).into_iter().flatten())
                .records()
                .collect::<Vec<_>>()
        };

        let mut records = Vec::new();
        for id in strays {
            let others = self.chats_of(id).iter().filter(|other| *other != chat);
            let filings: Vec<_> = others.flat_map(|other| records_of(other)).collect();
            let is_filed_elsewhere =
                |stray| filings.iter().any(|copy| ChatStrays::is_copy(*copy, stray));
            let own = records_of(id).into_iter();
            records.extend(own.filter(|stray| !is_filed_elsewhere(*stray)));
        }

        let own = Vec::from_iter(entries);
        let strays = ChatStrays::new(&own, records.iter().map(|record| record.entry));
        strays.newest()?;

        let before = judge.verdict(&Case::new(entries));
        let after = judge.verdict_if_joined(&strays);
        let unfiled = strays.unfiled.into_iter().cloned().collect();
        let filed = strays.filed.into_iter().cloned().collect();
        Some(Effect {
            chat: chat.to_owned(),
            entries: entries.clone(),
            violations: new_violations(&before, &after),
            before: before.rating(),
            after: after.rating(),
            unfiled,
            filed,
        })
    }
}

pub(super) fn read_cases(
    snapshot: &Snapshot,
    ids: BTreeSet<String>,
) -> anyhow::Result<BTreeMap<String, Vec<Entry>>> {
    let positions = Vec::from_iter(snapshot.cases(Vec::from_iter(ids), u64::MAX)?);
    let cases = snapshot.read_cases(&positions);
    cases
        .map(|case| case.map(|(id, entries)| (id.to_owned(), entries)))
        .collect()
}

fn new_violations(before: &Judgement, after: &Judgement) -> Vec<String> {
    let known: BTreeSet<_> = violations(before).map(|finding| &finding.reason).collect();
    let mut reasons: Vec<_> = violations(after)
        .map(|finding| finding.reason.clone())
        .collect();
    reasons.retain(|reason| !known.contains(reason));
    reasons.dedup();
    reasons
}

impl Judge {
    /// Makes further verdicts count the strays as of a snapshot.
    pub(crate) async fn count_strays(
        &mut self,
        snapshot: &Snapshot,
        client: &Client,
    ) -> anyhow::Result<()> {
        let strays = Strays::load(snapshot, client).await?;
        self.strays = Arc::new(block_in_place(|| strays.worsening(snapshot, self))?);
        Ok(())
    }
}
