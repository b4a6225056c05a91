//! Reads from the ledger what other processes have recorded about the sightings that wait.

use std::collections::{BTreeSet, HashMap};

use candor_client::internal::ClientExt as _;
use candor_client::{Client, Error, ErrorCode, Fault, Recorded, Search};
use candor_ledger::ids::Seq;
use candor_ledger::internal::name_problem;
use candor_ledger::rules::id_name;
use candor_ledger::time::Micros;
use candor_records::record::action::is_unique_id;
use candor_records::record::schema::RecordKind;

use super::index::{Index, SightingId, State};
use super::model_call::SAME_CASE_TOLERANCE;
use super::sighting::{Activity, SECOND, Sighting};
use super::tool_call::REQUEST_LIFETIME;

/// The shortest time between two equal searches.
const REFRESH_INTERVAL: u64 = SECOND / 2;

/// The pause after a denial, each of which the nodes record.
const DENIED_INTERVAL: u64 = 600 * SECOND;

/// The most records that are read of one trace or ID.
const RECORDS_PER_NAME: u32 = 128;

/// The pages that are read of one kind at once. Usually little is new.
const PAGE_SIZES: [u32; 5] = [16, 64, 256, 1_000, 1_000];

pub(super) struct Lookup {
    client: Client,
    allows_several_persons: Option<bool>,
    /// The time of the last search for each name in the index of traces.
    searched: HashMap<String, u64>,
    followed: HashMap<RecordKind, Followed>,
    denied_until: u64,
}

/// The records of one kind that were read: those from `since` on, up to `newest`.
#[derive(Clone, Copy)]
struct Followed {
    since: u64,
    newest: Option<Seq>,
    refreshed: u64,
}

/// The searches of one round.
#[derive(Default)]
struct Needs {
    names: BTreeSet<String>,
    /// The time from which each kind is needed. No index has tokens or arguments.
    kinds: HashMap<RecordKind, u64>,
}

impl Lookup {
    pub(super) fn new(client: Client) -> Self {
        Self {
            client,
            allows_several_persons: None,
            searched: HashMap::new(),
            followed: HashMap::new(),
            denied_until: 0,
        }
    }

    /// The first call fetches the register, which also says how to spell persons.
    pub(super) async fn allows_several_persons(&mut self) -> Result<bool, Error> {
        if self.allows_several_persons.is_none() {
            let register = self.client.register().await;
            self.allows_several_persons = Some(self.tolerate(register)?.is_some());
        }
        Ok(self.allows_several_persons == Some(true))
    }

    /// Makes later searches show everything that was recorded until now.
    pub(super) async fn catch_up(&mut self) -> Result<(), Error> {
        self.searched.clear();
        let result = self.client.read_barrier().await;
        self.tolerate(result)
    }

    pub(super) async fn load(
        &mut self,
        ids: &[SightingId],
        index: &mut Index,
        now: Micros,
    ) -> Result<(), Error> {
        if now.0 < self.denied_until {
            return Ok(());
        }

        let mut needs = Needs::default();
        for id in ids {
            if let Some((sighting, State::Waiting)) = index.get(*id) {
                needs.add(sighting);
            }
        }

        let result = self.search(needs, index, now.0).await;
        self.tolerate(result)
    }

    async fn search(&mut self, mut needs: Needs, index: &mut Index, now: u64) -> Result<(), Error> {
        self.searched
            .retain(|_, time| now.abs_diff(*time) < REFRESH_INTERVAL);
        needs.names.retain(|name| !self.searched.contains_key(name));

        let searches = needs.names.iter().map(|name| Search {
            trace_id: Some(name.clone()),
            ..Search::default()
        });
        let searches = searches.collect();
        for found in self.client.find_newest(searches, RECORDS_PER_NAME).await? {
            add_recorded(index, &found);
        }
        self.searched
            .extend(needs.names.into_iter().map(|name| (name, now)));

        for (kind, since) in needs.kinds {
            self.follow(kind, since, index, now).await?;
        }
        Ok(())
    }

    /// Reads the records of a kind from `since` on, as far as they are new.
    async fn follow(
        &mut self,
        kind: RecordKind,
        since: u64,
        index: &mut Index,
        now: u64,
    ) -> Result<(), Error> {
        let known = self
            .followed
            .get(&kind)
            .copied()
            .filter(|known| known.since <= since);
        if known.is_some_and(|known| now.abs_diff(known.refreshed) < REFRESH_INTERVAL) {
            return Ok(());
        }

        // Reading further back spares the next report, which may have begun earlier, a new start.
        let since = known.map_or(since.saturating_sub(REQUEST_LIFETIME), |known| known.since);
        let read_until = known.and_then(|known| known.newest);
        let is_new = |item: &Recorded| Some(item.seq()) > read_until && item.entry.time.0 >= since;

        let search = Search {
            kind: Some(kind.to_string()),
            ..Search::default()
        };
        let mut found: Vec<Recorded> = Vec::new();
        let mut position = None;
        for size in PAGE_SIZES {
            let page = self.client.find_before(&search, position, size).await?;
            let is_last = !page.entries.iter().all(is_new);
            found.extend(page.entries.into_iter().filter(is_new));
            position = page.next.and_then(|next| next.position());
            if is_last || position.is_none() {
                break;
            }
        }

        add_recorded(index, &found);
        let newest = found.first().map(Recorded::seq).or(read_until);
        self.followed.insert(
            kind,
            Followed {
                since,
                newest,
                refreshed: now,
            },
        );
        Ok(())
    }

    /// If only searching fails, recording goes on with what this process has seen.
    fn tolerate<T: Default>(&mut self, result: Result<T, Error>) -> Result<T, Error> {
        match result {
            Err(error) if error.fault() != Fault::World => {
                if error.error_code() == Some(ErrorCode::PermissionDenied) {
                    self.denied_until = candor_runtime::now().0 + DENIED_INTERVAL;
                }
                tracing::warn!(problem = %error, "failed to search the ledger, so a call that another process has recorded may count twice");
                Ok(T::default())
            }
            result => result,
        }
    }
}

impl Needs {
    fn add(&mut self, sighting: &Sighting) {
        let is_report = !sighting.is_proxied();
        let call_id = sighting.call_id.iter().filter(|id| {
            is_unique_id(id) && (is_report || sighting.activity == Activity::ToolCall)
        });
        let mut ids: Vec<_> = sighting.response_ids.iter().chain(call_id).collect();
        if is_report {
            ids.push(&sighting.id);
            self.names.extend(
                sighting
                    .trace
                    .clone()
                    .filter(|trace| name_problem(trace).is_none()),
            );
        } else if sighting.activity == Activity::ToolCall {
            ids.extend(&sighting.parent);
        }
        ids.retain(|id| name_problem(id).is_none());
        self.names.extend(ids.into_iter().map(|id| id_name(id)));

        let kinds: &[_] = match sighting.activity {
            Activity::ToolCall if is_report => &[
                RecordKind::AgentStep,
                RecordKind::Inference,
                RecordKind::Tool,
            ],
            Activity::ToolCall => &[RecordKind::AgentStep, RecordKind::Tool],
            _ if is_report || sighting.is_late() => &[RecordKind::AgentStep, RecordKind::Inference],
            _ => &[],
        };

        let since = sighting.start.saturating_sub(SAME_CASE_TOLERANCE);
        for kind in kinds {
            let earliest = self.kinds.entry(*kind).or_insert(since);
            *earliest = since.min(*earliest);
        }
    }
}

fn add_recorded(index: &mut Index, newest_first: &[Recorded]) {
    for sighting in newest_first
        .iter()
        .rev()
        .filter_map(|item| Sighting::from_entry(&item.entry))
    {
        // A placed one stays: its step lacks the IDs by which a further span is recognised.
        if matches!(
            index.get(index.id_of(&sighting)),
            None | Some((_, State::Waiting))
        ) {
            index.insert(sighting, State::Recorded);
        }
    }
}
