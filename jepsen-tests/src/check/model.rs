//! A minimal sequential model of one cached result.
//!
//! It is written from `ledger/FORMAT.md` and shares no code with the product's rules, because a
//! checker that relied on the code under test would agree with its bugs.
//!
//! The model has no clock: the caller decides when a result expires ([`ResultModel::expired`]). It covers
//! a single key, so the caller also decides whether a successor is eligible.

use std::collections::BTreeMap;

use crate::history::{Invocation, Miss, OpResult};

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
}

impl ResultModel {
    /// Returns the state after expiry, or `None` unless the result is ACTIVE.
    pub(super) fn expired(&self) -> Option<Self> {
        (self.status == Status::Active).then(|| Self {
            status: Status::Expired,
            ..self.clone()
        })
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
            Invocation::Supersede { successor, .. } => self.supersede(successor, successor_error),
        }
    }

    fn get(&self) -> OpResult {
        match &self.status {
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
            revoked: self.revoked.clone(),
        };
        (written(version, false), next)
    }

    fn revoke(&self, output: &str) -> (OpResult, Self) {
        match self.status {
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
        if matches!(self.status, Status::Absent | Status::Superseded(_)) {
            return self.refuse();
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
        match (&self.status, successor_error) {
            (Status::Active | Status::Expired, Some(reason)) => {
                let reason = reason.to_owned();
                let successor = Some(successor.to_owned());
                (OpResult::Refused { reason, successor }, self.clone())
            }
            (Status::Active | Status::Expired, None) => {
                let mut next = self.clone();
                next.status = Status::Superseded(successor.to_owned());
                (OpResult::Superseded, next)
            }
            _ => self.refuse(),
        }
    }

    /// Refuses with the current state as the reason.
    fn refuse(&self) -> (OpResult, Self) {
        match &self.status {
            Status::Absent => self.refuse_with("absent"),
            Status::Active => self.refuse_with("active"),
            Status::Expired => self.refuse_with("expired"),
            Status::Revoked => self.refuse_with("revoked"),
            Status::Superseded(to) => {
                let reason = "superseded".to_owned();
                let successor = Some(to.clone());
                (OpResult::Refused { reason, successor }, self.clone())
            }
        }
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
