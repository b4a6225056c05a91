//! Judges a chat with and without its strays.

use std::collections::{BTreeMap, BTreeSet};

use candor_client::internal::is_remark;
use candor_ledger::entry::{Entry, tenant};
use candor_ledger::ids::Seq;
use candor_records::case::Case;
use candor_records::judge::findings::violations;
use candor_records::judge::mandate::{Judgement, Rating};
use candor_records::record::schema::field;
use candor_records::record::view::Record;

use super::Strays;
use crate::governance::Judge;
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
    /// The verdict as it stands, and as it would be if the strays had joined the chat.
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
}

impl Strays {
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

        let mut unfiled = Vec::new();
        let mut filed = Vec::new();
        let mut copies = BTreeSet::new();
        for id in strays {
            let filings: Vec<_> = self
                .chats_of(id)
                .iter()
                .flat_map(|chat| records_of(chat))
                .collect();
            for stray in records_of(id).into_iter().filter(|record| {
                is_remark(&record.body.kind) && !is_about_another(*record, entries)
            }) {
                match filings.iter().find(|copy| is_copy_of(**copy, stray)) {
                    None => unfiled.push(stray.entry.clone()),
                    Some(copy) if entries.iter().any(|entry| entry.seq == copy.entry.seq) => {
                        filed.push(stray.entry.clone());
                        copies.insert(copy.entry.seq);
                    }
                    Some(_) => {}
                }
            }
        }
        if unfiled.is_empty() && filed.is_empty() {
            return None;
        }
        unfiled.sort_by_key(|entry| entry.seq);

        let before = judge.verdict(&Case::new(entries));
        let originals = entries.iter().filter(|entry| !copies.contains(&entry.seq));
        let after = judge.verdict(&Case::new(originals.chain(&filed).chain(&unfiled)));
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

/// Whether a stray names somebody, and the chat only others. Pseudonyms under different keys cannot
/// be compared.
fn is_about_another(stray: Record<'_>, chat: &[Entry]) -> bool {
    let named = tenant::persons(stray.entry);
    let mut with_persons = chat
        .iter()
        .filter(|entry| !tenant::persons(entry).is_empty())
        .peekable();
    let is_of_another = |entry: &Entry| {
        tenant::key_id(entry) == tenant::key_id(stray.entry)
            && tenant::persons(entry)
                .iter()
                .all(|person| !named.contains(person))
    };
    !named.is_empty() && with_persons.peek().is_some() && with_persons.all(is_of_another)
}

/// Any writer can claim to file a stray, so the copy must say the same.
fn is_copy_of(copy: Record<'_>, stray: Record<'_>) -> bool {
    let judged = ["action", "harm", "prediction", "truth"];
    copy.get(field::CANDOR_STRAY).map(Seq) == Some(stray.entry.seq)
        && copy.body.kind == stray.body.kind
        && judged
            .iter()
            .all(|name| copy.field(name) == stray.field(name))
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
