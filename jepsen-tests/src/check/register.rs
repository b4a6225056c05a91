//! Projects each key onto a plain register, for general-purpose linearizability checkers.
//!
//! The register's value is the served output, or none. Versions, reasons and successors are
//! dropped, so every valid history of a result is valid for its register, but not the reverse.
//! Expiry empties the register, so an expired miss is a write of none.
//!
//! `candor-jepsen check --write` stores the projection as `porcupine.jsonl`:
//!
//! ```text
//! {"key": "acme/9f..", "index": 4, "call": 1203944, "return": 1904100, "touch": "is", "value": "51.."}
//! ```
//!
//! Each line is a Porcupine operation. `call` and `return` are nanoseconds; a null `return` means
//! that the operation never completed and may be omitted. Each key is a separate register,
//! initially null. `is` requires the value; `maybe` may write it; `nothing` has no effect; `start`
//! writes it and requires null; `write` writes it.

use std::collections::BTreeMap;

use serde_json::json;

use super::search::Call;
use super::wgl::{SearchOp, by_key};
use crate::history::{Invocation, Miss, OpResult, Operation};

/// The value of a register: the served output, if any.
pub type Register = Option<String>;

/// An operation on a register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegisterOp {
    /// Reads this value.
    Is(Register),
    /// May or may not write this value.
    Maybe(Register),
    /// Changes nothing.
    Nothing,
    /// Writes this output to an empty register.
    Start(String),
    /// Writes this value unconditionally.
    Write(Register),
}

impl RegisterOp {
    /// Returns the possible next values; none if the operation is impossible.
    pub fn step(&self, register: &Register) -> Vec<Register> {
        match self {
            Self::Is(value) if value != register => Vec::new(),
            Self::Start(_) if register.is_some() => Vec::new(),
            Self::Is(_) | Self::Nothing => vec![register.clone()],
            Self::Maybe(value) => vec![value.clone(), register.clone()],
            Self::Start(output) => vec![Some(output.clone())],
            Self::Write(value) => vec![value.clone()],
        }
    }

    /// Renders the operations as `porcupine.jsonl`, one per line.
    pub fn to_jsonl(all: &[Operation]) -> String {
        let mut lines = String::new();
        for (key, calls) in by_key(all) {
            for call in calls {
                let (name, value) = Self::project(&call.op).parts();
                let line = json!({
                    "key": key,
                    "index": call.op.index,
                    "call": call.invoked,
                    "return": call.completed,
                    "touch": name,
                    "value": value,
                });
                lines += &(line.to_string() + "\n");
            }
        }
        lines
    }

    fn parts(self) -> (&'static str, Register) {
        match self {
            Self::Is(value) => ("is", value),
            Self::Maybe(value) => ("maybe", value),
            Self::Nothing => ("nothing", None),
            Self::Start(output) => ("start", Some(output)),
            Self::Write(value) => ("write", value),
        }
    }

    /// Groups the register operations by key.
    pub fn by_key(all: &[Operation]) -> BTreeMap<String, Vec<Call<Self>>> {
        let calls = |(key, calls): (String, Vec<Call<SearchOp>>)| {
            let project = |call: &Call<SearchOp>| Call {
                op: Self::project(&call.op),
                invoked: call.invoked,
                completed: call.completed,
            };
            (key, calls.iter().map(project).collect())
        };
        by_key(all).into_iter().map(calls).collect()
    }

    fn project(op: &SearchOp) -> Self {
        match (&op.result, &op.invocation) {
            (None, Invocation::Set { output, .. } | Invocation::Reinstate { output, .. }) => {
                Self::Maybe(Some(output.clone()))
            }
            (None, _) => Self::Maybe(None),
            (Some(OpResult::Hit { output, .. } | OpResult::Conflict { held: output }), _) => {
                Self::Is(Some(output.clone()))
            }
            (
                Some(OpResult::Written {
                    version, renewed, ..
                }),
                Invocation::Set { output, .. },
            ) => {
                match (renewed, version) {
                    (true, _) => Self::Is(Some(output.clone())),
                    (false, 1) => Self::Start(output.clone()),
                    // The previous value may have expired unnoticed.
                    (false, _) => Self::Write(Some(output.clone())),
                }
            }
            (Some(OpResult::Reinstated { .. }), Invocation::Reinstate { output, .. }) => {
                Self::Write(Some(output.clone()))
            }
            (
                Some(
                    OpResult::Missed(Miss::Expired)
                    | OpResult::Revoked { .. }
                    | OpResult::Superseded,
                ),
                _,
            ) => Self::Write(None),
            (Some(OpResult::Missed(_)), _) => Self::Is(None),
            (Some(_), _) => Self::Nothing,
        }
    }
}
