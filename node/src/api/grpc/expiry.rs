//! Admits the records of expiry, and the index records that must agree with them.
//!
//! The rules see only the state, which has neither entries nor settings. So the leader reads those
//! and checks the record first, and proposes it only if what it read is still current.

use std::collections::BTreeMap;

use bytes::Bytes;
use candor_ledger::canonical::{self, Value};
use candor_ledger::entry::{Entry, Subject, reserved};
use candor_ledger::ids::{RequestId, Seq};
use candor_ledger::index::Run;
use candor_ledger::internal::expiry::{
    self, Declaration, Declared, Expiring, ExpiryRecord, Forgotten, Obstacle, Removal,
    RetentionPolicy, Totals,
};
use candor_ledger::rules::{self, Key, Operation, RULES_V5, Request, ViewError, settings};
use candor_ledger::time::Micros;
use candor_proto::record_v1::RecordItem;

use super::Api;
use super::call::Call;
use super::convert::{FieldPrefix, parse_entry};
use super::validation::is_repeated;
use crate::api::principal::Right;
use crate::commit::precondition::{Precondition, Refusal};
use crate::data::pages::Pages;
use crate::data::state::{LiveState, upgrades_with_expiry};
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

/// The most that a command carries for one record: as much as for one value.
const FORGOTTEN_BYTES_MAX: usize = 8 << 20;
/// More than there are versions of the rules.
const UPGRADES_MAX: usize = 64;

/// What a record that has passed its checks needs on its way to apply.
pub(super) struct Admitted {
    /// The encoded [`Forgotten`] of a declaration or removal.
    pub(super) value: Option<Bytes>,
    pub(super) precondition: (Precondition, Refusal),
}

/// The newest entries of the subjects that a check reads.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Newest {
    setting: Option<Seq>,
    confirmation: Option<Seq>,
    expiry: Option<Seq>,
}

/// The check of one record, against the ledger at one moment.
struct Check<'a, E: Env> {
    api: &'a Api<E>,
    call: &'a Call,
    at: FieldPrefix,
    newest: Newest,
    /// The position and the time that the record has at least.
    seq: Seq,
    time: Micros,
}

impl<E: Env> Api<E> {
    /// Checks the records of expiry in a batch, and returns the results by their numbers. It leaves
    /// out those that later steps refuse anyway, or that have taken effect already.
    pub(super) async fn admit_expiry_records(
        &self,
        call: &Call,
        items: &[RecordItem],
    ) -> Result<BTreeMap<usize, Result<Admitted, ApiError>>, ApiError> {
        let mut results = BTreeMap::new();
        if !call.principal.may(Right::Write) {
            return Ok(results);
        }

        // A follower may not know the newest settings yet.
        self.cluster.require_ready_leader().await?;
        if self.log_state()?.rules < RULES_V5 {
            let message =
                "expiry requires version 5 of the ledger's rules: run `candor cluster upgrade`";
            return Err(ApiError::field("items", message));
        }

        for (number, item) in items.iter().enumerate() {
            let Some((request, record)) = parse_item(call, item) else {
                continue;
            };

            let check =
                self.admit_expiry_record(call, &request, record, FieldPrefix::Items(number));
            let result = tokio::time::timeout_at(call.deadline, check).await;
            let result = result.unwrap_or_else(|_| {
                let message = "the deadline passed while the expiring entries were read";
                Err(ApiError::new(ErrorCode::DeadlinePassed, message))
            });

            if result.is_ok() || !is_repeated(&self.ledger.state.read(), &request)? {
                results.insert(number, result);
            }
        }
        Ok(results)
    }

    /// Returns the condition under which a request may be proposed, if it records an index run. A
    /// removal that overtook the record would make it false.
    pub(super) fn index_precondition(
        &self,
        request: &Request,
        at: FieldPrefix,
    ) -> Option<(Precondition, Refusal)> {
        let Operation::AddRecord(add) = &request.operation else {
            return None;
        };
        if add.kind != reserved::INDEX {
            return None;
        }

        let run = Run::from_record(&add.record)?;
        let ledger = self.ledger.clone();
        let request = request.clone();
        Some(Precondition::new(move || {
            let range = run.from.0..run.to.0.saturating_add(1);
            let expired = ledger.reader.expired().count_in(range);
            if expired == run.expired || is_repeated(&ledger.state.read(), &request)? {
                return Ok(());
            }
            let message = format!("{expired} entries of the run have expired: build it again");
            Err(ApiError::field(format!("{at}record.expired"), message))
        }))
    }

    async fn admit_expiry_record(
        &self,
        call: &Call,
        request: &Request,
        record: ExpiryRecord,
        at: FieldPrefix,
    ) -> Result<Admitted, ApiError> {
        // The time is read last, so that it is not before any of these entries.
        let newest = Newest::of(&self.ledger.state.read(), &request.tenant)?;
        let log = self.log_state()?;
        let check = Check {
            api: self,
            call,
            at,
            newest,
            seq: Seq(log.size.0),
            time: log.time,
        };

        let policy = check.read_policy().await?;
        let forgotten = match record {
            ExpiryRecord::Confirmation(revision) => {
                check.confirmation(&policy, revision)?;
                None
            }
            ExpiryRecord::Declaration(declaration) => {
                Some(check.declaration(&policy, declaration).await?)
            }
            ExpiryRecord::Removal(removal) => Some(check.removal(&policy, removal).await?),
            ExpiryRecord::List(_) => None,
        };
        let value = forgotten.map(|forgotten| check.encode(forgotten));

        let state = self.ledger.state.clone();
        let request = request.clone();
        let (precondition, refusal) = Precondition::new(move || {
            let state = state.read();
            if Newest::of(&state, &request.tenant)? == newest || is_repeated(&state, &request)? {
                return Ok(());
            }
            let message = "the tenant's settings or expiries changed during the check: retry";
            Err(ApiError::new(ErrorCode::QueueFull, message))
        });
        Ok(Admitted {
            value: value.transpose()?,
            precondition: (precondition.last_in_command(), refusal),
        })
    }
}

impl Newest {
    fn of(state: &LiveState, tenant: &str) -> Result<Self, ViewError> {
        let last = |id: &str| -> Result<Option<Seq>, ViewError> {
            let lifecycle = rules::lifecycle(state, tenant, &Subject::Decision(id.to_owned()))?;
            Ok(lifecycle.map(|lifecycle| lifecycle.last))
        };
        Ok(Self {
            setting: last(settings::DECISION)?,
            confirmation: last(expiry::CONFIRMATIONS_DECISION)?,
            expiry: last(expiry::DECISION)?,
        })
    }
}

impl<E: Env> Check<'_, E> {
    fn confirmation(&self, policy: &RetentionPolicy, number: u64) -> Result<(), ApiError> {
        let principal = &self.call.principal;
        let actor = &principal.actor;
        let mut revisions = policy.revisions().iter();
        let message = match revisions.find(|revision| revision.number == number) {
            None => format!("the retention settings have no revision {number}"),
            Some(_) if principal.is_named_like_recovery() => {
                format!("the name `{actor}` is reserved for restores: confirm under another")
            }
            Some(revision) if revision.accepts_confirmation_by(actor) => return Ok(()),
            Some(revision) if revision.actor == *actor => {
                format!("`{actor}` saved revision {number}, so another actor must confirm it")
            }
            Some(_) => format!("a restore repeated revision {number}: save the settings again"),
        };
        Err(ApiError::field(
            format!("{}record.revision", self.at),
            message,
        ))
    }

    async fn declaration(
        &self,
        policy: &RetentionPolicy,
        declaration: Declaration,
    ) -> Result<Forgotten, ApiError> {
        let tenant = &self.call.principal.tenant;
        let mut declared = Declared::new(self.seq, self.time, tenant, declaration);
        let entries = self.read_declared(&mut declared).await?;

        let checked = declared.check(&*self.api.ledger.state.read(), policy, &entries);
        checked.map_err(|obstacle| self.refusal(obstacle))?;

        // Apply only compares its subjects with the state.
        Ok(Forgotten {
            requests: BTreeMap::new(),
            ..entries.forgotten()
        })
    }

    async fn removal(
        &self,
        policy: &RetentionPolicy,
        removal: Removal,
    ) -> Result<Forgotten, ApiError> {
        let cited = self.own_entry(removal.declaration).await?;
        let mut declared = match cited.as_ref().and_then(Declared::of) {
            Some(declared) if self.is_under_rules_with_expiry(declared.seq)? => declared,
            _ => return Err(self.refusal(Obstacle::Invalid("it cites no declaration"))),
        };
        let entries = self.read_declared(&mut declared).await?;

        let before = self.previous_totals().await?;
        let checked = declared.check_removal(policy, Some(&entries), removal, before, self.time);
        checked.map_err(|obstacle| self.refusal(obstacle))?;
        Ok(entries.forgotten())
    }

    async fn read_policy(&self) -> Result<RetentionPolicy, ApiError> {
        let mut entries = Vec::new();
        let mut next = self.newest.setting;
        while let Some(seq) = next {
            let entry = self.entry(seq).await?;
            next = entry.subject_prev;
            entries.push(entry);
        }

        let mut next = self.newest.confirmation;
        while let Some(seq) = next
            && self.is_under_rules_with_expiry(seq)?
        {
            let entry = self.entry(seq).await?;
            next = entry.subject_prev;
            entries.push(entry);
        }
        Ok(RetentionPolicy::of(&entries))
    }

    async fn previous_totals(&self) -> Result<Totals, ApiError> {
        let mut next = self.newest.expiry;
        while let Some(seq) = next
            && self.is_under_rules_with_expiry(seq)?
        {
            let entry = self.entry(seq).await?;
            if let Some(ExpiryRecord::Removal(removal)) = ExpiryRecord::of(&entry) {
                return Ok(removal.totals);
            }
            next = entry.subject_prev;
        }
        Ok(Totals::default())
    }

    /// Reads a declaration's lists, and then the entries that they name.
    async fn read_declared(&self, declared: &mut Declared) -> Result<Expiring, ApiError> {
        while let Some(seq) = declared.next_list() {
            let pushed = match self.own_entry(seq).await? {
                Some(entry) => declared.push_list(&entry),
                None => Err(Obstacle::Invalid("it cites an entry that is not a list")),
            };
            pushed.map_err(|obstacle| self.refusal(obstacle))?;
        }

        let reader = &self.api.ledger.reader;
        let mut entries = Expiring::new(&declared.tenant);
        let mut pages = Pages::new(declared.positions().runs().to_vec());
        while let Some(lines) = pages.read(reader).await? {
            for line in &lines {
                entries.push(line);
            }
            entries
                .subjects()
                .map_err(|obstacle| self.refusal(obstacle))?;
            tokio::task::yield_now().await;
        }

        // The files keep the lines of an expiry for a while.
        let expired = reader.expired();
        if declared
            .positions()
            .iter()
            .any(|seq| expired.expiry_of(seq).is_some())
        {
            return Err(self.refusal(Obstacle::Gone));
        }
        Ok(entries)
    }

    /// Before those rules, anybody could write a record of expiry, and nobody checked it.
    fn is_under_rules_with_expiry(&self, seq: Seq) -> Result<bool, ApiError> {
        if self.api.cluster.genesis_rules() >= RULES_V5 {
            return Ok(true);
        }

        let state = self.api.ledger.state.read();
        let upgrades = state.keys(&upgrades_with_expiry(), None, UPGRADES_MAX)?;
        let is_earlier = |key: &Key| matches!(key, Key::Indexed { seq: at, .. } if *at < seq);
        Ok(upgrades.iter().any(is_earlier))
    }

    /// Reads an entry at a position that the caller chose, if it is one of the caller's tenant.
    async fn own_entry(&self, seq: Seq) -> Result<Option<Entry>, ApiError> {
        if seq >= self.seq {
            return Ok(None);
        }
        let entry = Entry::parse(&self.api.read_entry(self.call, seq).await?).ok();
        Ok(entry.filter(|entry| entry.tenant == self.call.principal.tenant))
    }

    async fn entry(&self, seq: Seq) -> Result<Entry, ApiError> {
        tokio::task::coop::consume_budget().await;
        parse_entry(&self.api.read_entry(self.call, seq).await?)
    }

    fn encode(&self, mut forgotten: Forgotten) -> Result<Bytes, ApiError> {
        // Remembered requests name no subject, and leave the window in time.
        if forgotten.encode().len() > FORGOTTEN_BYTES_MAX {
            forgotten.requests.clear();
        }

        let bytes = forgotten.encode();
        if bytes.len() > FORGOTTEN_BYTES_MAX {
            let field = format!("{}record", self.at);
            let message = "too many entries: declare fewer subjects at once";
            return Err(ApiError::at(ErrorCode::TooLarge, field, message));
        }
        Ok(bytes.into())
    }

    fn refusal(&self, obstacle: Obstacle) -> ApiError {
        match obstacle {
            Obstacle::View(error) => error.into(),
            other => ApiError::field(
                format!("{}record", self.at),
                format!("is not allowed: {other}"),
            ),
        }
    }
}

/// Returns whether an item has one of the kinds that need more than the rules to be admitted.
pub(super) fn needs_admission(item: &RecordItem) -> bool {
    expiry::is_kind(&item.kind) && item.kind != expiry::LIST_KIND
}

/// Returns an item's request and record, if it needs admission and is well formed.
fn parse_item(call: &Call, item: &RecordItem) -> Option<(Request, ExpiryRecord)> {
    if !needs_admission(item) || !item.contents.is_empty() {
        return None;
    }
    let Ok(Value::Object(fields)) = canonical::parse(item.record.as_bytes()) else {
        return None;
    };

    let record = ExpiryRecord::from_object(&item.kind, &fields)?;
    let request = Request {
        tenant: call.principal.tenant.clone(),
        actor: call.principal.actor.clone(),
        request_id: RequestId::parse(&item.request_id).ok()?,
        operation: Operation::AddRecord(Box::new(expiry::to_request(&record))),
    };
    Some((request, record))
}
