//! `redo.json`: the operations that a restored node must repeat before it serves requests.
//!
//! A backup lacks the erasures and revocations made after it. The restore collects those entries
//! from later sources, and the node submits each of them again.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use candor_ledger::canonical::Value;
use candor_ledger::entry::{Body, Entry, RecordAdd, Revocation, Subject, SupersedeBy, tenant};
use candor_ledger::internal::ValueExt as _;
use candor_ledger::internal::recovery::{ACTOR, DRILL_ACTOR};
use candor_ledger::rules::roles::{self, RoleChange};
use candor_ledger::rules::{
    AddRecord, EraseValue, HOLD_KIND, ModelSupersede, Operation, Outcome, RULES_V2, RULES_V4,
    Request, Response, Revoke, StateView as _, Supersede, settings,
};
use futures::future::join_all;
use serde::{Deserialize, Serialize};

use super::continuation::{Continuation, LostValue};
use super::events::{self, Event};
use super::members::Cluster;
use crate::commit::outcome;
use crate::commit::proposer::WaitsFor;
use crate::data::queries;
use crate::env::{Disk, Env, MODE_PUBLIC};
use crate::error::{ApiError, ErrorCode};

const PATH: &str = "redo.json";
/// The number of erasures of lost values that wait together.
const ERASURES_AT_ONCE: usize = 128;
/// The interval at which a reinstatement checks whether its model's results have all ended.
const CASCADE_POLL: Duration = Duration::from_millis(20);

/// The work that a restore leaves for the node's first start.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct Redo {
    /// How many entries the backup has.
    pub backup_size: u64,
    /// How many entries the longest later source has; `None` without such a source.
    pub later_size: Option<u64>,
    /// The entries to repeat, in ledger order.
    pub entries: Vec<String>,
}

impl Redo {
    /// Checks whether an entry must be repeated, because losing it would bring data back or lift a
    /// protection.
    pub fn repeats(entry: &Entry) -> bool {
        operation_to_repeat(entry).is_some()
    }

    pub(super) fn store(&self, disk: &impl Disk) -> io::Result<()> {
        disk.write_durable(PATH, &serde_json::to_vec(self)?, MODE_PUBLIC)
    }

    pub(crate) fn load(disk: &impl Disk) -> io::Result<Option<Self>> {
        let damaged = |error| io::Error::other(format!("`{PATH}` is damaged: {error}"));
        disk.read(PATH)?
            .map(|bytes| serde_json::from_slice(&bytes).map_err(damaged))
            .transpose()
    }

    pub(super) fn remove(disk: &impl Disk) -> io::Result<()> {
        if disk.stat(PATH)?.is_some() {
            disk.remove_file(PATH)?;
        }

        // A restore that is repeated after a crash needs its continuation.
        disk.sync_dir("")?;
        Continuation::remove(disk)?;
        disk.sync_dir("")
    }

    /// Returns the actor under which this node replaces the members.
    pub(super) fn members_actor(disk: &impl Disk) -> io::Result<&'static str> {
        // A crash can leave the continuation of a restore that has finished.
        let is_drill = disk.stat(PATH)?.is_some()
            && Continuation::load(disk)?.is_some_and(|continuation| continuation.is_drill);
        Ok(if is_drill { DRILL_ACTOR } else { ACTOR })
    }

    /// Repeats the entries and records the restore. It can be rerun after an error, because the
    /// same order gives the same final state.
    pub(super) async fn apply<E: Env>(&self, cluster: &Cluster<E>) -> Result<(), ApiError> {
        let rules = || cluster.ledger.applying.borrow().rules;
        let mut refused = 0;
        let mut blocked_by_hold = Vec::new();
        for line in &self.entries {
            let entry = Entry::parse(line.as_bytes())
                .map_err(|error| ApiError::new(ErrorCode::StorageDamaged, error.to_string()))?;
            let Some(operation) = operation_to_repeat(&entry) else {
                continue;
            };

            // The lost entries used newer rules than the backup.
            if rules_for(&operation) > rules() {
                cluster.upgrade_rules(ACTOR).await?;
            }

            // A later retirement of its successor would be refused without the reinstatement.
            if let Operation::ModelSupersede(change) = &operation
                && operation.reinstates_model()
            {
                let state = &cluster.ledger.state;
                let is_cascading =
                    || queries::is_cascading(&*state.read(), &entry.tenant, &change.from);
                while is_cascading()? {
                    tokio::time::sleep(CASCADE_POLL).await;
                }
            }

            match repeat(cluster, &entry.tenant, &operation).await {
                Ok(true) => {}
                Ok(false) => {
                    refused += 1;
                    let seq = entry.seq.0;
                    let op = entry.op().as_str();
                    tracing::warn!(
                        seq,
                        op,
                        "a later entry does not apply to the restored ledger"
                    );
                }
                Err(error) if error.code == ErrorCode::LegalHold => {
                    blocked_by_hold.push((entry, operation));
                }
                Err(error) => return Err(error),
            }
        }

        // A later entry may have lifted the hold. `candor backup restore` predicts this outcome.
        for (entry, erasure) in blocked_by_hold {
            match submit(cluster, &entry.tenant, erasure).await {
                Ok(true) => {}
                Ok(false) => refused += 1,
                Err(error) if error.code == ErrorCode::LegalHold => {
                    refused += 1;
                    let seq = entry.seq.0;
                    let problem = error.message;
                    tracing::warn!(seq, problem, "a later erasure is not repeated");
                }
                Err(error) => return Err(error),
            }
        }

        if rules() < RULES_V2 {
            tracing::warn!("the restore is not recorded: version 1 of the rules has no records");
            return Ok(());
        }

        let continuation = Continuation::load(cluster.env.disk())
            .map_err(|error| ApiError::new(ErrorCode::StorageDamaged, error.to_string()))?
            .unwrap_or_default();
        let held = erase_lost(cluster, &continuation.lost).await?;

        let size = continuation.size.max(self.backup_size);
        let lost = u64::try_from(continuation.lost.len()).unwrap_or(u64::MAX);
        let total = u64::try_from(self.entries.len()).unwrap_or(u64::MAX);
        let event = Event::new(events::RESTORE, cluster.own.node)
            .with("backup_size", Some(Value::number(self.backup_size)))
            .with("size", Some(Value::number(size)))
            .with("lost_values", Some(Value::number(lost)))
            .with("lost_under_hold", Some(Value::number(held)))
            .with("later_size", self.later_size.map(Value::number))
            .with("repeated", Some(Value::number(total - refused)))
            .with("not_applicable", Some(Value::number(refused)));
        submit(cluster, events::TENANT, event.into_operation()).await?;
        Ok(())
    }
}

/// Erases the values that no copy had. Returns how many of them a legal hold keeps from that.
async fn erase_lost<E: Env>(cluster: &Cluster<E>, lost: &[LostValue]) -> Result<u64, ApiError> {
    let mut held = 0;
    for values in lost.chunks(ERASURES_AT_ONCE) {
        let mut erasures = Vec::new();
        for value in values {
            // An earlier attempt, or a repeated erasure, may have been first.
            let is_erased = cluster
                .ledger
                .state
                .read()
                .is_erased(&value.tenant, &value.digest)?;
            if !is_erased && let Some(erasure) = value.erasure() {
                erasures.push(submit(cluster, &value.tenant, erasure));
            }
        }

        for outcome in join_all(erasures).await {
            match outcome {
                Ok(_) => {}
                Err(error) if error.code == ErrorCode::LegalHold => held += 1,
                Err(error) => return Err(error),
            }
        }
    }
    Ok(held)
}

/// Like [`submit`], but never loses a legal hold to the tenant's register. The sources may lack the
/// registration of the hold's key, and a rerun may find the key retired.
async fn repeat<E: Env>(
    cluster: &Cluster<E>,
    tenant: &str,
    operation: &Operation,
) -> Result<bool, ApiError> {
    let applies = submit(cluster, tenant, operation.clone()).await?;
    match operation {
        Operation::AddRecord(add) if !applies && add.kind == HOLD_KIND => {
            let mut hold = add.clone();
            for field in [tenant::KEY_FIELD, tenant::PERSONS_FIELD, "person"] {
                hold.record.remove(field);
            }
            submit(cluster, tenant, Operation::AddRecord(hold)).await
        }
        _ => Ok(applies),
    }
}

/// Submits one operation. Returns `false` if the rules reject it, for example because its result
/// was written after the backup.
async fn submit<E: Env>(
    cluster: &Cluster<E>,
    tenant: &str,
    operation: Operation,
) -> Result<bool, ApiError> {
    if matches!(operation, Operation::Erase(_)) {
        cluster.prepare_erasure(tenant).await?;
    }

    let request = Request {
        tenant: tenant.to_owned(),
        actor: ACTOR.to_owned(),
        request_id: events::request_id(&cluster.env),
        operation,
    };
    let applied = cluster
        .queue_request(request, None, WaitsFor::Seal)?
        .decided()
        .await?;

    if let Outcome::Malformed(_) = applied.outcome {
        return Ok(false);
    }
    if outcome::entry_of(&applied.outcome).is_none() {
        let message = format!("unexpected outcome `{}`", outcome::name(&applied.outcome));
        return Err(ApiError::new(ErrorCode::Internal, message));
    }
    Ok(match &applied.outcome {
        Outcome::Answered(result) => !matches!(result.answer, Response::Refused { .. }),
        _ => true,
    })
}

/// Returns the oldest rules version under which an operation has its meaning.
fn rules_for(operation: &Operation) -> u32 {
    match operation {
        Operation::AddRecord(add) if add.field_of_version_4().is_some() => RULES_V4,
        other => other.rules(),
    }
}

/// Returns the operation that repeats an entry, if it must be repeated.
fn operation_to_repeat(entry: &Entry) -> Option<Operation> {
    let fingerprint = match entry.subject {
        Subject::Fingerprint(fingerprint) => Some(fingerprint),
        _ => None,
    };
    let revoke = |revocation: &Revocation| {
        Some(Revoke {
            fingerprint: fingerprint?,
            output_hash: revocation.output_hash,
            reason: revocation.reason.clone(),
        })
    };

    Some(match &entry.body {
        Body::Erase(erase) => Operation::Erase(Box::new(EraseValue {
            subject: entry.subject.clone(),
            digest: erase.digest,
            reason: erase.reason.clone(),
            approver: erase.approver.clone(),
        })),
        Body::Revoke(revocation) => Operation::Revoke(revoke(revocation)?),
        Body::Reinstate(revocation) => Operation::Reinstate(revoke(revocation)?),
        Body::Supersede(supersede) => {
            let SupersedeBy::Client {
                successor, reason, ..
            } = &supersede.by
            else {
                return None;
            };

            Operation::Supersede(Supersede {
                fingerprint: fingerprint?,
                successor: *successor,
                reason: reason.clone(),
            })
        }
        Body::ModelSupersede(supersede) => Operation::ModelSupersede(Box::new(ModelSupersede {
            from: supersede.from.clone(),
            to: supersede.to.clone(),
            reason: supersede.reason.clone(),
        })),
        Body::RecordAdd(add)
            if add.kind == HOLD_KIND
                || tenant::is_register(entry)
                || limits_access(entry, add)
                || revokes_role(add)
                || is_setting(entry, add) =>
        {
            Operation::AddRecord(Box::new(AddRecord {
                subject: entry.subject.clone(),
                kind: add.kind.clone(),
                schema: add.schema.clone(),
                record: add.record.clone(),
                content: BTreeMap::new(),
            }))
        }
        _ => return None,
    })
}

/// Losing one could bring back a shorter retention rule, or a group's access. Readers know a
/// repeated one by its actor, and neither erase nor admit by it until it is saved again.
fn is_setting(entry: &Entry, add: &RecordAdd) -> bool {
    add.kind == settings::KIND && settings::is_subject(&entry.subject)
}

/// Like a token, a later grant is not repeated.
fn revokes_role(add: &RecordAdd) -> bool {
    add.kind == roles::KIND && RoleChange::read(&add.record).is_some_and(|change| !change.is_grant)
}

/// A later token is not created again: its source may be unverified, and must not grant access.
fn limits_access(entry: &Entry, add: &RecordAdd) -> bool {
    let limits = [
        events::TOKEN_REVOKED,
        "token_expires",
        "tenant_quota",
        "tenant_removed",
    ];
    let event = add.record.get("event").and_then(Value::as_str);
    entry.tenant == events::TENANT && event.is_some_and(|event| limits.contains(&event))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::*;
    use crate::env::sim::SimDisk;

    #[test]
    fn what_a_finished_drill_left_does_not_make_the_next_recovery_a_drill() {
        let disk = SimDisk::new();
        let drill = Continuation {
            is_drill: true,
            ..Continuation::default()
        };
        drill.store(&disk).unwrap();
        Redo::default().store(&disk).unwrap();
        assert_eq!(Redo::members_actor(&disk).unwrap(), DRILL_ACTOR);

        disk.remove_file(PATH).unwrap();
        assert_eq!(Redo::members_actor(&disk).unwrap(), ACTOR);
    }
}
