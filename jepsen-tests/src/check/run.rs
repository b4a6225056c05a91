//! Reads a stored run, the input of all checkers, from a directory.
//!
//! ```text
//! run.json            the plan (Plan)
//! history.edn         the history in Jepsen's format
//! history.jsonl       the same as JSON; if both exist, they must be equal
//! chain-<node>.jsonl  the node's final ledger, one entry per line
//! checkpoints.jsonl   every observed checkpoint: {"node": .., "time": .., "note": ".."}
//! left-<node>.jsonl   the last ledger of a removed node
//! receipts.jsonl      every issued receipt: {"index": of the operation, "receipt": ".."}
//! blamed.jsonl        endpoints that returned unverifiable responses (Blamed)
//! policy              the trust policy, under which all signatures must verify
//! ```

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::record::Record;
use crate::history::{F, History, Malformed, Operation, merge_retries};

/// A stored run and its plan.
#[derive(Debug)]
pub struct Run {
    /// The plan.
    pub plan: Plan,
    /// The history.
    pub history: History,
    /// The history as operations, or the reason why it is malformed.
    pub operations: Result<Vec<Operation>, Malformed>,
    /// The operations, with retries of each change merged.
    pub merged: Vec<Operation>,
    /// Each node's ledger at the end, by node.
    pub chains: BTreeMap<u64, Vec<Record>>,
    /// The ledger of each removed node at the time of its removal.
    pub left: BTreeMap<u64, Vec<Record>>,
    /// The observed checkpoints.
    pub checkpoints: Vec<ObservedCheckpoint>,
    /// The issued receipts.
    pub receipts: Vec<IssuedReceipt>,
    /// The endpoints that returned unverifiable responses.
    pub blamed: Vec<Blamed>,
    /// The trust policy's text.
    pub policy: Option<String>,
}

/// The parameters of a run and the requirements for it to pass.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// The seed of all random choices.
    pub seed: u64,
    /// The nodes whose final ledgers must be present.
    pub nodes: Vec<u64>,
    /// The removed members, whose last ledgers must be present.
    #[serde(default)]
    pub left: Vec<u64>,
    /// The number of client threads. After `:info`, a process continues as its number plus this.
    pub concurrency: u64,
    /// The time limit for one call.
    pub timeout_ms: u64,
    /// The allowed drift between the ledger's time and the harness's clock. Results may expire this
    /// much early or late.
    pub clock_error_ms: u64,
    /// The time limit from the last fault until a change is acknowledged.
    pub recovery_ms: u64,
    /// The state budget of the linearizability search, per key.
    pub states_max: usize,
    /// The actors whose requests are in the history. Others, such as the operator who initialized
    /// the cluster, are not expected there.
    pub actors: Vec<String>,
    /// The minimum activity for the run to be meaningful.
    pub demands: Requirements,
}

impl Plan {
    /// The default for [`Plan::states_max`].
    pub const STATES_MAX: usize = 5_000_000;
}

/// The minimum activity, so that an empty run cannot pass.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Requirements {
    /// Verified responses.
    pub ok: u64,
    /// Verified responses by function.
    pub ok_of: BTreeMap<String, u64>,
    /// Verified responses to requests sent during a fault, by fault.
    pub ok_during: BTreeMap<String, u64>,
}

/// A checkpoint that a node served.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct ObservedCheckpoint {
    /// The node's ID.
    pub node: u64,
    /// The time in nanoseconds on the harness's clock.
    pub time: u64,
    /// The note.
    pub note: String,
}

/// A receipt that a client received.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct IssuedReceipt {
    /// The `:index` of the operation that returned it.
    pub index: u64,
    /// Its text.
    pub receipt: String,
}

/// An endpoint that returned responses without a valid proof, as reported by one client.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Blamed {
    /// The endpoint, if the client knows it.
    pub endpoint: Option<String>,
    /// The number of such responses.
    pub answers: u64,
    /// The last verification error.
    pub last: String,
}

/// An error reading a stored run.
#[derive(Debug, thiserror::Error)]
#[error("{}: {message}", path.display())]
pub struct RunError {
    /// The file.
    pub path: PathBuf,
    /// A description of the error.
    pub message: String,
}

impl Run {
    /// Reads a stored run.
    ///
    /// # Errors
    /// Fails if a required file is missing or any file is invalid.
    pub fn read(folder: &Path) -> Result<Self, RunError> {
        let folder = Folder(folder);
        let plan: Plan = folder.parse("run.json", |text| {
            serde_json::from_str(text).map_err(|error| error.to_string())
        })?;
        let history = folder.history()?;
        let ledgers = |prefix: &str, nodes: &[u64]| {
            let ledger =
                |node: &u64| Ok((*node, folder.ledger(&format!("{prefix}-{node}.jsonl"))?));
            nodes.iter().map(ledger).collect::<Result<_, RunError>>()
        };

        let operations = history.operations();
        Ok(Self {
            merged: merge_retries(operations.as_deref().unwrap_or_default()),
            operations,
            history,
            chains: ledgers("chain", &plan.nodes)?,
            left: ledgers("left", &plan.left)?,
            checkpoints: folder.lines("checkpoints.jsonl")?,
            receipts: folder.lines("receipts.jsonl")?,
            blamed: folder.lines("blamed.jsonl")?,
            policy: folder.text("policy")?,
            plan,
        })
    }

    /// Returns the longest ledger. `chain` checks that all others are prefixes of it.
    pub fn ledger(&self) -> &[Record] {
        // On a tie, choose the lowest node, which `rev` yields last.
        let longest = self.chains.values().rev().max_by_key(|chain| chain.len());
        longest.map(Vec::as_slice).unwrap_or_default()
    }

    /// Returns the operations, or none if the history is malformed.
    pub fn all(&self) -> &[Operation] {
        self.operations.as_deref().unwrap_or_default()
    }

    /// Returns the thread that a process belongs to.
    pub fn thread(&self, process: u64) -> u64 {
        process % self.plan.concurrency.max(1)
    }
}

impl Requirements {
    /// Returns the required number of verified responses for a function.
    pub fn of(&self, f: F) -> u64 {
        self.ok_of.get(f.as_str()).copied().unwrap_or_default()
    }
}

/// Splits at LF. A preceding CR is part of the line.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split_terminator('\n')
}

struct Folder<'a>(&'a Path);

impl Folder<'_> {
    fn history(&self) -> Result<History, RunError> {
        let edn = self.text("history.edn")?;
        let jsonl = self.text("history.jsonl")?;

        let to_message = |error: crate::history::ParseError| error.to_string();
        let parsed = match (edn, jsonl) {
            (None, None) => Err("there is no history".to_owned()),
            (Some(edn), None) => History::parse_edn(&edn).map_err(to_message),
            (None, Some(jsonl)) => History::parse_jsonl(&jsonl).map_err(to_message),
            (Some(edn), Some(jsonl)) => History::parse_edn(&edn)
                .and_then(|edn| Ok((edn, History::parse_jsonl(&jsonl)?)))
                .map_err(to_message)
                .and_then(|(edn, jsonl)| {
                    if edn == jsonl {
                        Ok(edn)
                    } else {
                        Err("history.edn and history.jsonl differ".to_owned())
                    }
                }),
        };
        parsed.map_err(|message| self.invalid("history.edn", message))
    }

    /// Reads a node's ledger. A node that never recovered from a torn write leaves arbitrary bytes,
    /// which are a finding for the checkers and no reason to skip them.
    fn ledger(&self, name: &str) -> Result<Vec<Record>, RunError> {
        let bytes = self.optional(name, fs::read)?;
        let bytes = bytes.ok_or_else(|| self.invalid(name, "is missing".to_owned()))?;
        let text = String::from_utf8_lossy(&bytes);
        Ok(lines(&text).map(Record::read).collect())
    }

    fn text(&self, name: &str) -> Result<Option<String>, RunError> {
        self.optional(name, fs::read_to_string)
    }

    /// Reads a file. Returns `None` if it does not exist.
    fn optional<T>(
        &self,
        name: &str,
        read: impl Fn(PathBuf) -> std::io::Result<T>,
    ) -> Result<Option<T>, RunError> {
        match read(self.0.join(name)) {
            Ok(contents) => Ok(Some(contents)),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.invalid(name, error.to_string())),
        }
    }

    fn parse<T>(
        &self,
        name: &str,
        read: impl Fn(&str) -> Result<T, String>,
    ) -> Result<T, RunError> {
        let text = self.text(name)?;
        let text = text.ok_or_else(|| self.invalid(name, "is missing".to_owned()))?;
        read(&text).map_err(|message| self.invalid(name, message))
    }

    /// Parses one JSON value per line. A missing file counts as empty.
    fn lines<T: for<'de> Deserialize<'de>>(&self, name: &str) -> Result<Vec<T>, RunError> {
        let text = self.text(name)?.unwrap_or_default();
        let read = |(at, line): (usize, &str)| {
            let value: Result<T, _> = serde_json::from_str::<Value>(line).and_then(T::deserialize);
            value.map_err(|error| self.invalid(name, format!("line {}: {error}", at + 1)))
        };
        lines(&text).enumerate().map(read).collect()
    }

    fn invalid(&self, name: &str, message: String) -> RunError {
        let path = self.0.join(name);
        RunError { path, message }
    }
}
