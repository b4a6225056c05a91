//! Recomputes every index run during a full replay.

use std::cell::RefCell;
use std::rc::Rc;

use candor_ledger::entry::reserved;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::index::{Checker, IndexError, Run, Summary};
use candor_ledger::replay::{ReadEntry, Replay};
use candor_ledger::verify::{Fault, Finding};
use candor_storage::index::Temporary;
use serde_json::{Value, json};

use crate::report::count;

/// The index check of one replay.
pub(crate) struct Recomputation(Rc<RefCell<CheckerState>>);

enum CheckerState {
    Checking(Box<Checker>),
    /// Temporary storage has failed. That matters only if the ledger has an index.
    Failed(String),
    /// The auditor has opted out, or a finding has ended the check.
    Stopped,
}

impl Recomputation {
    /// Makes the replay report false runs, unless `skip` is set.
    pub(crate) fn attach(replay: &mut Replay<'_>, skip: bool) -> Self {
        if skip {
            replay.remark("the index was not recomputed (--skip-index)".to_owned());
            return Self(Rc::new(RefCell::new(CheckerState::Stopped)));
        }

        let state = Rc::new(RefCell::new(match Checker::open(Temporary::new()) {
            Ok(checker) => CheckerState::Checking(Box::new(checker)),
            Err(error) => CheckerState::Failed(error.to_string()),
        }));
        let shared = Rc::clone(&state);
        replay.check_each(move |read| shared.borrow_mut().push(read));
        Self(state)
    }

    /// Adds the runs, if there were any, to the list of what was checked.
    pub(crate) fn add_to_text(&self, checked: &str) -> String {
        match self.summary().filter(|summary| summary.runs > 0) {
            Some(summary) => format!("{checked}, {}", count(summary.runs, "index run")),
            None => checked.to_owned(),
        }
    }

    /// Adds the key `index` to a report. It is null unless every run was recomputed.
    pub(crate) fn add_to_json(&self, mut report: Value) -> Value {
        let index = self
            .summary()
            .map(|summary| json!({ "runs": summary.runs, "covered": summary.covered.0 }));
        if let Some(report) = report.as_object_mut() {
            report.insert("index".to_owned(), index.into());
        }
        report
    }

    /// Returns the newest index record that could not be recomputed, because entries have expired.
    pub(crate) fn unchecked(&self) -> Option<Seq> {
        match &*self.0.borrow() {
            CheckerState::Checking(checker) => checker.unchecked(),
            _ => None,
        }
    }

    /// Says which index records could not be recomputed, if any.
    pub(crate) fn caveat(&self) -> Option<String> {
        let seq = self.unchecked()?;
        Some(format!(
            "the index records up to entry {seq} were not all recomputed: their entries have expired"
        ))
    }

    fn summary(&self) -> Option<Summary> {
        match &*self.0.borrow() {
            CheckerState::Checking(checker) => Some(checker.summary()),
            _ => None,
        }
    }
}

impl CheckerState {
    /// Checks the next entry. Returns a finding, once, if an index run is false or cannot be
    /// checked.
    fn push(&mut self, read: &ReadEntry) -> Option<Finding> {
        if let Self::Checking(checker) = self {
            match checker.push_read(read) {
                Ok(()) => return None,
                Err(IndexError::FalseRun(finding)) => {
                    *self = Self::Stopped;
                    return Some(*finding);
                }
                Err(error) => *self = Self::Failed(error.to_string()),
            }
        }

        let Self::Failed(error) = self else {
            return None;
        };

        // Report the failure at the first index run, since a ledger without one needs no check.
        if read.record()?.kind != reserved::INDEX {
            return None;
        }
        let entry = read.entry().filter(|entry| Run::of(entry).is_some())?;

        let problem = format!(
            "{}; set TMPDIR to a directory with free space, or pass --skip-index",
            escaped(error)
        );
        *self = Self::Stopped;
        Some(Finding::at(
            Fault::NotUnderstood,
            "index-not-checked",
            entry.seq,
            problem,
        ))
    }
}
