//! The record of which logs misbehaved. Such a log is never cosigned again, even after a restart.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use candor_ledger::escape::escaped;
use candor_ledger::ids::{Seq, TreeSize};
use candor_ledger::internal::base64;
use candor_ledger::tree::{NodeHash, consistency_path, inclusion_path, root_at};
use parking_lot::Mutex;

use super::error::WatchError;
use super::metrics::{Metrics, origin_label};
use super::state_dir::{StateDir, origin_hash};
use super::tree::TreeFile;
use crate::misbehaviour::{FORMAT, Misbehaviour, Proof};

/// The explanation of each log's misbehaviour, by origin.
pub(super) struct Alarms {
    dir: Arc<StateDir>,
    metrics: Arc<Metrics>,
    raised: Mutex<BTreeMap<String, String>>,
}

/// A misbehaviour that was found, before it is written.
#[derive(Debug)]
pub(super) struct Accusation {
    pub(super) explanation: String,
    pub(super) proof: Proof,
}

/// A signed note with the size that it states.
pub(super) type SizedNote<'a> = (&'a str, TreeSize);

fn file_name(origin: &str) -> String {
    format!("misbehaviour/{}.json", origin_hash(origin))
}

impl Alarms {
    /// Loads the alarms of these logs.
    pub(super) fn load<'a>(
        dir: Arc<StateDir>,
        metrics: Arc<Metrics>,
        origins: impl Iterator<Item = &'a str>,
    ) -> Result<Self, WatchError> {
        let mut raised = BTreeMap::new();
        for origin in origins {
            let file = dir.read(&file_name(origin))?;
            let gauge = metrics.misbehaviour.get_or_create(&origin_label(origin));
            gauge.set(file.is_some().into());
            if let Some(text) = file {
                let explanation = match serde_json::from_str::<Misbehaviour>(&text) {
                    Ok(file) => file.explanation,
                    Err(_) => "see the file".to_owned(),
                };
                raised.insert(origin.to_owned(), explanation);
            }
        }

        Ok(Self {
            dir,
            metrics,
            raised: Mutex::new(raised),
        })
    }

    /// Returns how a log misbehaved, if it did.
    pub(super) fn explanation(&self, origin: &str) -> Option<String> {
        self.raised.lock().get(origin).cloned()
    }

    pub(super) fn proof_path(&self, origin: &str) -> PathBuf {
        self.dir.path(&file_name(origin))
    }

    /// Stops cosigning a log, and writes the proof. Only a log's first proof is kept.
    pub(super) fn raise(&self, origin: &str, accusation: Accusation, changes: Vec<String>) {
        let mut raised = self.raised.lock();
        if raised.contains_key(origin) {
            return;
        }

        let Accusation { explanation, proof } = accusation;
        raised.insert(origin.to_owned(), explanation.clone());
        let label = origin_label(origin);
        self.metrics.misbehaviour.get_or_create(&label).set(1);

        let file = Misbehaviour {
            format: FORMAT.to_owned(),
            origin: origin.to_owned(),
            explanation,
            proof,
            changes,
        };
        let mut text = serde_json::to_string_pretty(&file)
            .expect("invariant: strings and numbers are valid JSON");
        text.push('\n');
        if let Err(error) = self.dir.write(&file_name(origin), &text) {
            // The proof may be impossible to obtain again.
            eprintln!("candor-audit: cannot save the proof, so it follows here: {error}\n{text}");
        }
        self.print_alarm(origin, &file.explanation);
    }

    /// Reports every misbehaviour that is on record.
    pub(super) fn print_all(&self) {
        for (origin, explanation) in &*self.raised.lock() {
            self.print_alarm(origin, explanation);
        }
    }

    fn print_alarm(&self, origin: &str, explanation: &str) {
        eprintln!(
            "candor-audit: MISBEHAVIOUR of {}: {}; it is no longer cosigned, and the proof is in {}",
            escaped(origin),
            escaped(explanation),
            self.proof_path(origin).display()
        );
    }
}

impl Accusation {
    /// Proves that the note `smaller` is not a prefix of `larger`, whose tree is given.
    pub(super) fn fork(
        explanation: String,
        (smaller, size): SizedNote<'_>,
        (larger, larger_size): SizedNote<'_>,
        tree: &TreeFile,
    ) -> io::Result<Self> {
        let path = consistency_path(tree, size, larger_size).map_err(io::Error::other)?;
        let proof = Proof::Fork {
            smaller: smaller.to_owned(),
            larger: larger.to_owned(),
            root: root_at(tree, size)?.to_string(),
            path: path.iter().map(NodeHash::to_string).collect(),
        };
        Ok(Self { explanation, proof })
    }

    /// Proves that the log signed an entry.
    pub(super) fn entry(
        explanation: String,
        seq: Seq,
        line: &[u8],
        (note, size): SizedNote<'_>,
        tree: &TreeFile,
    ) -> io::Result<Self> {
        let path = inclusion_path(tree, seq, size).map_err(io::Error::other)?;
        let proof = Proof::Entry {
            note: note.to_owned(),
            index: seq.0,
            entry: base64(line),
            path: path.iter().map(NodeHash::to_string).collect(),
        };
        Ok(Self { explanation, proof })
    }
}
