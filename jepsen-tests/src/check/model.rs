//! A minimal sequential model of one cached result.
//!
//! It is written from `ledger/FORMAT.md` and shares no code with the product's rules, because a
//! checker that relied on the code under test would agree with its bugs.
//!
//! The model has no clock: the caller decides when a result expires ([`ResultModel::expired`]). It covers
//! a single key, so the caller also decides whether a successor is eligible.

use std::collections::BTreeMap;

use crate::history::{Invocation, Miss, OpResult};
use crate::workload::NEXT_MODEL;

/// The maximum number of revoked outputs per result (`revoked_limit`).
const REVOKED_MAX: usize = 32;

/// The state of a result.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Status {
    #[default]
    Absent,
    Active,
    Expired,
    Revoked,
    /// Holds the successor's key.
    Superseded(String),
}

/// All of the state of one key that a response can depend on.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ResultModel {
    pub(super) status: Status,
    /// The latest output and version; meaningless while ABSENT.
    pub(super) output: String,
    pub(super) version: u64,
    /// The highest version ever assigned.
    version_max: u64,
    /// Revoked outputs with their versions.
    revoked: BTreeMap<String, u64>,
    /// Whether its model is retired. The result is then never ACTIVE.
    is_retired: bool,
}

impl ResultModel {
    /// Returns the state after expiry, or `None` unless the result is ACTIVE.
    pub(super) fn expired(&self) -> Option<Self> {
        (self.status == Status::Active).then(|| Self {
            status: Status::Expired,
            ..self.clone()
        })
    }

    /// Returns the state that operations see.
    pub(super) fn visible_status(&self) -> Status {
        match self.status {
            Status::Expired if self.is_retired => Status::Superseded(NEXT_MODEL.to_owned()),
            _ => self.status.clone(),
        }
    }

    /// Returns the expected result and the next state. Fields that the model does not know are
    /// zero, so compare results with [`agrees`].
    ///
    /// `successor_error` is the reason why the requested successor is not eligible, if any.
    pub(super) fn decide(
        &self,
        invocation: &Invocation,
        successor_error: Option<&str>,
    ) -> (OpResult, Self) {
        match invocation {
            Invocation::Attest { .. } => (OpResult::Attested, self.clone()),
            Invocation::Receipt { .. } => (OpResult::Proved, self.clone()),
            Invocation::Get { .. } => (self.get(), self.clone()),
            Invocation::Set { output, .. } => self.set(output),
            Invocation::Revoke { output, .. } => self.revoke(output),
            Invocation::Reinstate { output, .. } => self.reinstate(output),
            Invocation::RetireModel { .. } => self.retire_model(),
            Invocation::ReinstateModel { .. } => self.reinstate_model(),
            Invocation::Supersede { key, successor } if key == successor => self.refresh(),
            Invocation::Supersede { successor, .. } => self.supersede(successor, successor_error),
        }
    }

    fn get(&self) -> OpResult {
        match &self.visible_status() {
            Status::Active => OpResult::Hit {
                output: self.output.clone(),
                version: self.version,
                write_seq: 0,
            },
            Status::Absent => OpResult::Missed(Miss::Absent),
            Status::Expired => OpResult::Missed(Miss::Expired),
            Status::Revoked => OpResult::Missed(Miss::Revoked),
            Status::Superseded(to) => OpResult::Missed(Miss::Superseded(to.clone())),
        }
    }

    fn set(&self, output: &str) -> (OpResult, Self) {
        let active = self.status == Status::Active;
        if self.is_retired {
            return self.refuse_for("model_superseded", NEXT_MODEL);
        }
        if matches!(self.status, Status::Superseded(_)) {
            return self.refuse();
        }
        if self.revoked.contains_key(output) {
            return self.refuse_with("output_revoked");
        }
        if active && self.output == output {
            return (written(self.version, true), self.clone());
        }

        if active {
            let held = self.output.clone();
            return (OpResult::Conflict { held }, self.clone());
        }
        if self.revoked.len() == REVOKED_MAX {
            return self.refuse_with("revoked_limit");
        }

        let version = self.version_max + 1;
        let next = Self {
            status: Status::Active,
            output: output.to_owned(),
            version,
            version_max: version,
            ..self.clone()
        };
        (written(version, false), next)
    }

    fn revoke(&self, output: &str) -> (OpResult, Self) {
        match self.visible_status() {
            Status::Active | Status::Expired if self.output == output => {
                let mut next = self.clone();
                next.status = Status::Revoked;
                next.revoked.insert(output.to_owned(), self.version);
                let version = self.version;
                (OpResult::Revoked { version }, next)
            }
            Status::Active | Status::Expired => self.refuse_with("output_mismatch"),
            _ => self.refuse(),
        }
    }

    fn reinstate(&self, output: &str) -> (OpResult, Self) {
        if matches!(
            self.visible_status(),
            Status::Absent | Status::Superseded(_)
        ) {
            return self.refuse();
        }
        if self.is_retired {
            return self.refuse_for("model_superseded", NEXT_MODEL);
        }

        match self.revoked.get(output) {
            None => self.refuse_with("not_revoked"),
            Some(_) if self.status == Status::Active => self.refuse_with("version_active"),
            Some(version) => {
                let version = *version;
                let mut next = self.clone();
                next.status = Status::Active;
                output.clone_into(&mut next.output);
                next.version = version;
                next.revoked.remove(output);
                (OpResult::Reinstated { version }, next)
            }
        }
    }

    fn supersede(&self, successor: &str, successor_error: Option<&str>) -> (OpResult, Self) {
        match (self.visible_status(), successor_error) {
            (Status::Active | Status::Expired, Some(reason)) => self.refuse_for(reason, successor),
            (Status::Active | Status::Expired, None) => {
                let mut next = self.clone();
                next.status = Status::Superseded(successor.to_owned());
                (OpResult::Superseded, next)
            }
            _ => self.refuse(),
        }
    }

    fn refresh(&self) -> (OpResult, Self) {
        match self.visible_status() {
            Status::Active | Status::Expired => (OpResult::Superseded, self.ended()),
            _ => self.refuse(),
        }
    }

    fn retire_model(&self) -> (OpResult, Self) {
        if self.is_retired {
            return self.refuse_for("superseded", NEXT_MODEL);
        }

        let mut next = self.ended();
        next.is_retired = true;
        (OpResult::Superseded, next)
    }

    fn reinstate_model(&self) -> (OpResult, Self) {
        // That request is malformed, so no response or entry agrees with this.
        if !self.is_retired {
            return self.refuse_with("not_retired");
        }

        let mut next = self.clone();
        next.is_retired = false;
        (OpResult::Superseded, next)
    }

    fn ended(&self) -> Self {
        self.expired().unwrap_or_else(|| self.clone())
    }

    /// Refuses with the current state as the reason.
    fn refuse(&self) -> (OpResult, Self) {
        match &self.visible_status() {
            Status::Absent => self.refuse_with("absent"),
            Status::Active => self.refuse_with("active"),
            Status::Expired => self.refuse_with("expired"),
            Status::Revoked => self.refuse_with("revoked"),
            Status::Superseded(to) => self.refuse_for("superseded", to),
        }
    }

    fn refuse_for(&self, reason: &str, successor: &str) -> (OpResult, Self) {
        let reason = reason.to_owned();
        let successor = Some(successor.to_owned());
        (OpResult::Refused { reason, successor }, self.clone())
    }

    fn refuse_with(&self, reason: &str) -> (OpResult, Self) {
        let reason = reason.to_owned();
        let successor = None;
        (OpResult::Refused { reason, successor }, self.clone())
    }
}

/// Whether a result matches the expected one in all fields that the model knows.
pub(super) fn agrees(expected: &OpResult, got: &OpResult) -> bool {
    match (expected, got) {
        (
            OpResult::Hit {
                output, version, ..
            },
            OpResult::Hit {
                output: got_output,
                version: got_version,
                ..
            },
        ) => output == got_output && version == got_version,
        (
            OpResult::Written {
                version, renewed, ..
            },
            OpResult::Written {
                version: got_version,
                renewed: got_renewed,
                ..
            },
        ) => version == got_version && renewed == got_renewed,
        _ => expected == got,
    }
}

/// Returns the reason of a refused supersession if it depends on other results.
pub(super) fn is_about_successor(result: &OpResult) -> Option<&str> {
    match result {
        OpResult::Refused { reason, .. } if reason.starts_with("successor_") => Some(reason),
        _ => None,
    }
}

fn written(version: u64, renewed: bool) -> OpResult {
    OpResult::Written {
        version,
        renewed,
        expires_us: 0,
    }
}
