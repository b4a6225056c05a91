//! Judges a decision's timeline against the approvals of its models.

use candor_ledger::time::Micros;
use candor_records::judge::mandate::{Approvals, Judgement};

use crate::response::story::Story;

impl Story {
    /// Judges whether the case was within what was approved. `approvers` lists the actors whose
    /// approvals you accept. If it is empty, the tenant's role `approve` alone decides.
    ///
    /// The model's events come from a node's search, which is not proved to be complete. The
    /// console and the auditor work on all entries, so only they can rule out a withheld event.
    /// [`Client::judge`](crate::Client::judge) also counts a chat's strays.
    pub fn judge(&self, approvers: &[String]) -> Judgement {
        self.case()
            .verdict(&self.approvals(), approvers, self.as_of())
    }

    /// Returns the time up to which the entries are known.
    pub(crate) fn as_of(&self) -> Micros {
        match &self.trail.checkpoint {
            Some(checkpoint) => checkpoint.sealed(),
            None => Micros::default(),
        }
    }

    /// Returns the approvals of the models involved.
    pub fn approvals(&self) -> Approvals {
        let mut approvals = Approvals::default();
        for event in &self.models {
            approvals.add(&event.entry);
        }
        approvals
    }
}
