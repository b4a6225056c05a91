//! Chooses the files that the search box reads, so that its cost does not grow with the ledger.

use std::collections::BTreeMap;

use candor_client::internal::find::IdQuery;
use candor_records::record::names;

use crate::replica::Snapshot;
use crate::replica::filter::{Filter, KeyColumn};
use crate::sql::seq_condition;
use crate::web::page::recent::RECENT_ENTRIES;

/// The newest files of one value that are read. An API key or a long case can be in all of them.
const FILES_MAX: usize = 4;

pub(super) struct Extent {
    /// An SQL condition on `seq`.
    pub(super) condition: String,
    /// Whether it leaves files out. Parts of IDs and counts are then incomplete.
    pub(super) is_partial: bool,
}

impl Extent {
    pub(super) fn all() -> Self {
        Self {
            condition: "TRUE".to_owned(),
            is_partial: false,
        }
    }

    /// Selects the newest entries, and the files that have the text as a whole ID or name.
    pub(super) fn indexed(
        snapshot: &Snapshot,
        text: &str,
        ids: &IdQuery,
        fingerprint: &str,
    ) -> anyhow::Result<Self> {
        if snapshot.tail.seqs.end - snapshot.first.0 <= RECENT_ENTRIES {
            return Ok(Self::all());
        }

        let stored = names::name(text);
        let values = Filter::from_values(ids.values().chain([text, &stored, fingerprint]));

        let mut parts = Vec::new();
        for column in [
            KeyColumn::Decision,
            KeyColumn::Id,
            KeyColumn::Subject,
            KeyColumn::Trace,
        ] {
            parts.extend(
                snapshot
                    .parts_with(column, &values, u64::MAX)?
                    .into_iter()
                    .rev()
                    .take(FILES_MAX),
            );
        }
        let with_model = snapshot.parts().rev().filter(|part| {
            part.outline
                .may_have("model", |model| model == text || model == stored)
        });
        parts.extend(with_model.take(FILES_MAX).cloned());

        let ranges: BTreeMap<_, _> = parts
            .iter()
            .map(|part| (part.seqs.start, part.seqs.clone()))
            .collect();
        Ok(Self {
            condition: seq_condition(ranges.into_values()),
            is_partial: true,
        })
    }
}
