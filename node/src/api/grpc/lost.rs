//! Tells a content that was lost before a restore from one that is damaged on this node.

use candor_ledger::entry::Body;
use candor_ledger::ids::Seq;
use candor_ledger::rules;

use super::Api;
use super::convert::parse_entry;
use crate::cluster::events;
use crate::env::Env;
use crate::error::{ApiError, ErrorCode};

impl<E: Env> Api<E> {
    /// Returns the error for a content of the record `seq` that this node lacks. The restore erases
    /// lost contents, so one that is lost and still asked for is under a legal hold.
    pub(super) fn missing_content(&self, seq: Seq) -> ApiError {
        if let Some(restore) = self.restore_without_contents_of(seq) {
            let message = format!(
                "the content was lost with the nodes: the restore in entry {restore} had only the \
                 record"
            );
            return ApiError::field("role", message);
        }

        self.cluster.metrics.withheld_damaged.inc();
        let message = "the content is missing or damaged on this node";
        ApiError::new(ErrorCode::StorageDamaged, message)
    }

    fn restore_without_contents_of(&self, seq: Seq) -> Option<Seq> {
        let subject = events::restores();
        let restores = rules::lifecycle(&*self.ledger.state.read(), events::TENANT, &subject);
        let mut next = Some(restores.ok()??.last);
        while let Some(at) = next.filter(|at| *at > seq) {
            let entry = parse_entry(&self.ledger.reader.entry(at).ok()?).ok()?;
            if let Body::RecordAdd(add) = &entry.body {
                let number = |name| add.record.get(name)?.as_u64();
                let continued = number("backup_size")?..number("size").unwrap_or(0);
                if continued.contains(&seq.0) && number("lost_under_hold") > Some(0) {
                    return Some(at);
                }
            }
            next = entry.subject_prev;
        }
        None
    }
}
