//! Writes a run's directory, in the format that `candor-jepsen check` reads.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::Context as _;
use serde::Serialize;

use super::recorder::Recording;
use crate::check::Plan;

/// All inputs of the checkers.
#[derive(Debug)]
pub struct RunFiles<'a> {
    /// The plan.
    pub plan: &'a Plan,
    /// The recorded history and proofs.
    pub recording: &'a Recording,
    /// The trust policy's text.
    pub policy: &'a str,
    /// Each node's final entries, as lines without their LF.
    pub chains: BTreeMap<u64, Vec<Vec<u8>>>,
    /// The entries of each removed node at the time of its removal.
    pub left: BTreeMap<u64, Vec<Vec<u8>>>,
}

impl RunFiles<'_> {
    /// Writes the run. The plan is written last, so an incomplete directory cannot be read as a
    /// run.
    ///
    /// # Errors
    /// Fails if a file cannot be written.
    pub fn write(&self, folder: &Path) -> anyhow::Result<()> {
        fs::create_dir_all(folder)?;
        let write = |name: &str, bytes: &[u8]| {
            let path = folder.join(name);
            fs::write(&path, bytes).with_context(|| path.display().to_string())
        };

        let history = &self.recording.history;
        write("history.edn", history.to_edn().as_bytes())?;
        write("history.jsonl", history.to_jsonl().as_bytes())?;
        write("checkpoints.jsonl", &lines(&self.recording.checkpoints)?)?;
        write("receipts.jsonl", &lines(&self.recording.receipts)?)?;
        write("policy", self.policy.as_bytes())?;
        write("blamed.jsonl", &lines(&self.recording.blamed)?)?;

        for (prefix, ledgers) in [("chain", &self.chains), ("left", &self.left)] {
            for (node, entries) in ledgers {
                let entries: Vec<u8> = entries
                    .iter()
                    .flat_map(|entry| [entry, &b"\n"[..]].concat())
                    .collect();
                write(&format!("{prefix}-{node}.jsonl"), &entries)?;
            }
        }

        write("run.json", &serde_json::to_vec_pretty(self.plan)?)
    }
}

fn lines<T: Serialize>(items: &[T]) -> anyhow::Result<Vec<u8>> {
    let mut text = Vec::new();
    for item in items {
        serde_json::to_writer(&mut text, item)?;
        text.push(b'\n');
    }
    Ok(text)
}
