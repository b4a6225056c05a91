//! Entries about the log itself.

use super::{EntryCheck, broken};
use crate::rules::allowed::{check_genesis, is_known_version, judge_change};
use crate::rules::error::{EvolveError, Rule};
use crate::rules::operation::Change;
use crate::rules::state::{KeysetName, Lifecycle, LogState, StateView};
use candor_verify::digest::ChainHash;
use candor_verify::entry::{Body, Entry, Genesis, LOG_ACTOR, MemberChange, Seal};
use candor_verify::ids::{NodeId, Seq, TreeSize};
use candor_verify::signature::KeySet;

/// Checks the first entry and returns the initial state of the log.
pub(super) fn apply_genesis(entry: &Entry, head: ChainHash) -> Result<LogState, EvolveError> {
    let Body::Genesis(genesis) = &entry.body else {
        return Err(broken(
            Seq(0),
            Rule::Genesis,
            "`ledger.genesis`",
            entry.op(),
        ));
    };

    let id = entry.request_id.map(|id| id.to_string());
    let subject_prev = entry.subject_prev.map(|seq| seq.to_string());
    let null = || "null".to_owned();
    for (rule, expected, found) in [
        (Rule::Seq, "0", entry.seq.to_string()),
        (
            Rule::Prev,
            &ChainHash::EMPTY.to_string(),
            entry.prev.to_string(),
        ),
        (Rule::Lifecycle, "1", entry.n.to_string()),
        (Rule::Lifecycle, "null", subject_prev.unwrap_or_else(null)),
        (Rule::Subject, "", entry.tenant.clone()),
        (Rule::Subject, "ledger", entry.subject.to_string()),
        (Rule::Actor, LOG_ACTOR, entry.actor.clone()),
        (Rule::RequestId, "null", id.unwrap_or_else(null)),
    ] {
        if expected != found {
            return Err(broken(
                Seq(0),
                rule,
                format!("`{expected}`"),
                format!("`{found}`"),
            ));
        }
    }

    check_rules(entry, genesis.rules)?;
    let keys = check_genesis(genesis)
        .map_err(|error| broken(Seq(0), Rule::Genesis, "a valid genesis", error))?;
    Ok(initial_state(entry, genesis, &keys, head))
}

fn initial_state(entry: &Entry, genesis: &Genesis, keys: &KeySet, head: ChainHash) -> LogState {
    let nodes = genesis.members.iter().map(|member| member.node);
    LogState {
        size: TreeSize(1),
        head,
        time: entry.time,
        lifecycle: Lifecycle {
            n: 1,
            last: entry.seq,
        },
        last_seal: None,
        origin: genesis.origin.clone(),
        cluster_id: genesis.cluster_id,
        members: genesis.members.clone(),
        node_max: nodes.max().unwrap_or(NodeId(0)),
        keyset: KeysetName {
            id: keys.id(),
            seq: entry.seq,
        },
        keyset_next: None,
        rules: genesis.rules,
        params: genesis.params,
    }
}

/// Fails for an unknown rules version, because the following entries could not be checked.
fn check_rules(entry: &Entry, rules: u32) -> Result<(), EvolveError> {
    if is_known_version(rules) {
        return Ok(());
    }

    let seq = entry.seq;
    let what = format!("rules version `{rules}` is unknown");
    Err(EvolveError::NotUnderstood { seq, what })
}

impl<V: StateView> EntryCheck<'_, V> {
    /// Checks an entry about the log itself, and applies it to `log`.
    pub(super) fn change_log(&self, log: &mut LogState) -> Result<(), EvolveError> {
        match &self.entry.body {
            Body::Seal(seal) => self.apply_seal(seal, log),
            Body::Keys(change) => {
                self.check_change(&Change::Keys((**change).clone()))?;
                let keys = change.keys.key_set(&log.origin);
                let unusable = |error| self.broken(Rule::Change, "valid keys for the suite", error);
                log.keyset_next = Some(KeysetName {
                    id: keys.map_err(unusable)?.id(),
                    seq: self.entry.seq,
                });
                Ok(())
            }
            Body::Member(change) => {
                self.check_change(&Change::Member(change.clone()))?;
                change_members(log, change);
                Ok(())
            }
            Body::Params(change) => {
                self.check_change(&Change::Params(**change))?;
                log.params = change.params;
                Ok(())
            }
            Body::Rules(change) => {
                check_rules(self.entry, change.rules)?;
                self.check_change(&Change::Rules(*change))?;
                log.rules = change.rules;
                Ok(())
            }
            // The log's only other operation is a genesis, which must be the first entry.
            _ => {
                let expected = "an operation other than genesis";
                Err(self.broken(Rule::Genesis, expected, self.entry.op()))
            }
        }
    }

    fn check_change(&self, change: &Change) -> Result<(), EvolveError> {
        match judge_change(self.log, change) {
            Ok(true) => Ok(()),
            Ok(false) => Err(self.broken(
                Rule::Change,
                "a change",
                "settings that are already in force",
            )),
            Err(error) => Err(self.broken(Rule::Change, "an allowed change", error)),
        }
    }

    /// Applies a seal. The first seal after a key rotation still names the old keys; later ones
    /// name the new keys.
    fn apply_seal(&self, seal: &Seal, log: &mut LogState) -> Result<(), EvolveError> {
        self.require_digest(Rule::Keyset, log.keyset.id, seal.keyset)?;
        self.require_seq(Rule::PrevSeal, log.last_seal, seal.prev_seal)?;

        log.last_seal = Some(self.entry.seq);
        if let Some(next) = log.keyset_next.take() {
            log.keyset = next;
        }
        Ok(())
    }
}

fn change_members(log: &mut LogState, change: &MemberChange) {
    match change {
        MemberChange::Join(member) => {
            // Ids only increase, so the newest member sorts last.
            log.node_max = member.node;
            log.members.push(member.clone());
        }
        MemberChange::Leave(node) => log.members.retain(|member| member.node != *node),
    }
}
