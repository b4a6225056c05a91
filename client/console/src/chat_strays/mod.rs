//! Keeps the list of strays: cases without a decision or a call, whose ID leads to a chat.
//!
//! The replica shows which cases lack a decision, and the SDK's table of links says where their IDs
//! lead. Findings, reports, retention and expiry all read this one list.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use candor_client::Client;
use candor_client::internal::{self, Link, Verb};
use candor_ledger::entry::Entry;
use candor_ledger::rules::{roles, settings};
use candor_records::record::schema::RecordKind;
use candor_records::record::view::Record;
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

use crate::internal_records::is_internal_kind;
use crate::replica::Snapshot;
use crate::replica::filter::{Filter, KeyColumn};
use crate::replica::segment::Segment;

pub(crate) mod effect;
pub(crate) mod filing;
pub(crate) mod orphans;

/// The name of the derived file.
const FILE: &str = "chat-strays";

/// The cases that are looked up at once.
const BATCH: usize = 10_000;

/// The newest cases without a chat that still wait for one. An import can bring millions of outcomes
/// before their decisions.
const WAITING_MAX: usize = 100_000;

#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Strays {
    /// The first entry that is not examined.
    next: u64,
    /// The cases without a decision or a call, by ID.
    cases: BTreeMap<String, Stray>,
    /// The value of `next` in the file.
    #[serde(skip)]
    saved: u64,
    /// By each name that a call can have, the case whose ID would lead to it.
    #[serde(skip)]
    by_name: HashMap<String, String>,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct Stray {
    first: u64,
    pub(crate) has_contents: bool,
    has_review: bool,
    /// The chats and calls that its ID leads to. Its call may be yet to come.
    pub(crate) chats: Vec<String>,
}

/// What the entries since the last update have.
#[derive(Default)]
struct News {
    /// The cases that got a record which is no decision and no call, and may have none.
    candidates: BTreeMap<String, Stray>,
    /// The known cases whose ID may lead elsewhere now.
    moved: BTreeSet<String>,
    /// The cases that got any entry, as far as they are strays or their chats.
    touched: BTreeSet<String>,
    /// Whether an approval, a role or a setting may have changed any verdict.
    has_terms: bool,
    is_changed: bool,
}

impl Strays {
    /// Returns the list as of a snapshot.
    pub(crate) async fn load(snapshot: &Snapshot, client: &Client) -> anyhow::Result<Self> {
        let stored = block_in_place(|| {
            snapshot
                .derived
                .read::<Self>(FILE, &snapshot.recoveries.len())
        });
        let mut strays = stored
            .filter(|stored| stored.next <= snapshot.tail.seqs.end)
            .unwrap_or_default();
        strays.saved = strays.next;
        for id in strays.cases.keys() {
            let names = internal::names_of_id(client, id).into_iter();
            strays.by_name.extend(names.map(|name| (name, id.clone())));
        }

        strays.update(snapshot, client).await?;
        Ok(strays)
    }

    /// Examines the new entries. Returns the chats whose verdict with or without a stray may have
    /// changed, and the cases that may have become orphans or ceased to be. After an error, the next call examines the same entries.
    pub(crate) async fn update(
        &mut self,
        snapshot: &Snapshot,
        client: &Client,
    ) -> anyhow::Result<BTreeSet<String>> {
        let former: BTreeSet<_> = self.by_chat().into_keys().map(str::to_owned).collect();
        let former_orphans = self.orphan_ids();
        let count = self.cases.len();
        self.cases
            .retain(|_, stray| !snapshot.expiries.is_expired(stray.first));

        let mut news = News {
            is_changed: self.cases.len() < count,
            ..News::default()
        };
        let next = self.next;
        for part in snapshot.parts().filter(|part| part.seqs.end > next) {
            block_in_place(|| self.examine(part, &former, &mut news))?;
            if news.candidates.len() >= BATCH {
                self.resolve(snapshot, client, &mut news).await?;
            }
        }
        self.resolve(snapshot, client, &mut news).await?;
        self.next = snapshot.tail.seqs.end;

        // The next console then reads no closed segment.
        if news.is_changed || self.saved < snapshot.tail.seqs.start {
            self.forget_oldest_waiting();
            block_in_place(|| {
                snapshot
                    .derived
                    .write(FILE, &snapshot.recoveries.len(), self);
            });
            self.saved = self.next;
        }

        // A chat that has lost its stray must lose its finding.
        let current = self.by_chat();
        let mut changed = former;
        changed.retain(|chat| !current.contains_key(chat.as_str()));
        for (id, stray) in self.linked() {
            let mut cases = stray.chats.iter().chain([id]);
            if news.has_terms || cases.any(|case| news.touched.contains(case)) {
                changed.extend(stray.chats.iter().cloned());
            }
        }

        let orphans = self.orphan_ids();
        changed.extend(former_orphans.difference(&orphans).cloned());
        changed.extend(orphans.into_iter().filter(|id| news.touched.contains(id)));
        Ok(changed)
    }

    /// Returns the cases whose ID leads to a chat.
    pub(crate) fn linked(&self) -> impl Iterator<Item = (&String, &Stray)> {
        self.cases
            .iter()
            .filter(|(_, stray)| !stray.chats.is_empty())
    }

    /// Returns the cases that have a review, and whose ID leads nowhere.
    pub(crate) fn orphan_ids(&self) -> BTreeSet<String> {
        let cases = self.cases.iter();
        let orphans = cases.filter(|(_, stray)| stray.has_review && stray.chats.is_empty());
        orphans.map(|(id, _)| id.clone()).collect()
    }

    pub(crate) fn chats_of(&self, id: &str) -> &[String] {
        self.cases.get(id).map_or(&[], |stray| &stray.chats)
    }

    /// Returns the IDs of each chat's strays.
    pub(crate) fn by_chat(&self) -> BTreeMap<&str, Vec<&str>> {
        let mut by_chat = BTreeMap::<_, Vec<_>>::new();
        for (id, stray) in self.linked() {
            for chat in &stray.chats {
                by_chat.entry(chat.as_str()).or_default().push(id.as_str());
            }
        }
        by_chat
    }

    /// Notes the new entries of one part. `chats` are those that have strays.
    fn examine(
        &mut self,
        part: &Segment,
        chats: &BTreeSet<String>,
        news: &mut News,
    ) -> anyhow::Result<()> {
        let rows = part.read_with_retracted(&["decision", "kind", "content"])?;
        let decisions = rows.texts("decision");
        let kinds = rows.texts("kind");
        let contents = rows.texts("content");

        let mut calls = Vec::new();
        let mut decided = HashSet::new();
        for (row, seq) in rows.seqs().iter().enumerate() {
            if *seq < self.next {
                continue;
            }
            let kind = kinds.get(row).unwrap_or_default();
            news.has_terms |=
                [RecordKind::Model.name(), roles::KIND, settings::KIND].contains(&kind);
            let Some(id) = decisions.get(row) else {
                continue;
            };
            if kind.is_empty() || is_internal_kind(kind) {
                continue;
            }

            if chats.contains(id) || self.cases.contains_key(id) {
                news.touched.insert(id.to_owned());
            }
            if is_use(kind) {
                calls.push(*seq);
                decided.insert(id);
            } else if may_stray(kind) {
                let new = Stray {
                    first: *seq,
                    has_contents: false,
                    has_review: false,
                    chats: Vec::new(),
                };
                let stray = match self.cases.get_mut(id) {
                    Some(known) => known,
                    None => news.candidates.entry(id.to_owned()).or_insert(new),
                };
                stray.has_contents |= contents.get(row).is_some();
                stray.has_review |= kind == RecordKind::Review;
            }
        }

        for id in decided {
            news.candidates.remove(id);
            news.is_changed |= self.cases.remove(id).is_some();
        }
        if !self.cases.is_empty() && !calls.is_empty() {
            self.note_late_calls(part, &calls, news)?;
        }
        Ok(())
    }

    /// Notes the known cases whose ID leads to one of these calls.
    fn note_late_calls(
        &self,
        part: &Segment,
        calls: &[u64],
        news: &mut News,
    ) -> anyhow::Result<()> {
        for line in part.lines_at(calls)?.texts("line").values() {
            let entry = Entry::parse(line.as_bytes())?;
            let Some(call) = Record::of(&entry) else {
                continue;
            };
            let ids = internal::names_of_call(&call.body.record)
                .filter_map(|name| self.by_name.get(name));
            news.moved.extend(ids.cloned());
        }
        Ok(())
    }

    /// Asks where the IDs lead of the candidates that have no decision in any part.
    async fn resolve(
        &mut self,
        snapshot: &Snapshot,
        client: &Client,
        news: &mut News,
    ) -> anyhow::Result<()> {
        let mut new = std::mem::take(&mut news.candidates);
        block_in_place(|| remove_decided(snapshot, &mut new))?;

        let mut ids: Vec<_> = std::mem::take(&mut news.moved).into_iter().collect();
        ids.retain(|id| self.cases.contains_key(id));
        ids.extend(new.keys().cloned());
        if ids.is_empty() {
            return Ok(());
        }
        let mut chats = internal::chats_of(client, Verb::Retention, &ids).await?;

        for id in new.keys() {
            let names = internal::names_of_id(client, id).into_iter();
            self.by_name.extend(names.map(|name| (name, id.clone())));
        }
        self.cases.append(&mut new);
        for id in ids {
            if let Some(stray) = self.cases.get_mut(&id) {
                stray.chats = chats.remove(&id).unwrap_or_default();
            }
            news.touched.insert(id);
        }
        news.is_changed = true;
        Ok(())
    }

    fn forget_oldest_waiting(&mut self) {
        // Outcomes must not crowd out a review.
        let rank = |stray: &Stray| (stray.has_review, stray.first);
        let waiting = self.cases.values().filter(|stray| stray.chats.is_empty());
        let mut ranks: Vec<_> = waiting.map(rank).collect();
        ranks.sort_unstable();
        if let Some(lowest_kept) = ranks.iter().rev().nth(WAITING_MAX - 1) {
            self.cases
                .retain(|_, stray| !stray.chats.is_empty() || rank(stray) >= *lowest_kept);
        }
        self.by_name.retain(|_, id| self.cases.contains_key(id));
    }
}

impl Stray {
    /// Returns the link from its chats to it.
    pub(crate) fn link(&self) -> Link {
        if self.chats.len() == 1 {
            Link::SessionStray
        } else {
            Link::SharedStray
        }
    }
}

fn is_use(kind: &str) -> bool {
    kind == RecordKind::Decision || kind == RecordKind::Inference
}

/// Whether a program may have added such a record under the ID of a chat.
fn may_stray(kind: &str) -> bool {
    let apart = [
        RecordKind::Access,
        RecordKind::ApiCall,
        RecordKind::FindingStep,
        RecordKind::Hold,
    ];
    RecordKind::parse(kind).is_none_or(|kind| !apart.contains(&kind))
}

fn remove_decided(snapshot: &Snapshot, cases: &mut BTreeMap<String, Stray>) -> anyhow::Result<()> {
    if cases.is_empty() {
        return Ok(());
    }

    let filter = Filter::from_values(cases.keys().map(String::as_str));
    for part in snapshot.parts_with(KeyColumn::Decision, &filter, u64::MAX)? {
        let rows = part.read_with_retracted(&["decision", "kind"])?;
        let decisions = rows.texts("decision");
        let kinds = rows.texts("kind");
        for row in (0..rows.len()).filter(|row| kinds.get(*row).is_some_and(is_use)) {
            cases.remove(decisions.get(row).unwrap_or_default());
        }
    }
    Ok(())
}
