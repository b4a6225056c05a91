//! Counts the uses of each model version, from the segments' stored totals.

use std::collections::{BTreeMap, BTreeSet};

use candor_ledger::time::Micros;
use tokio::task::{block_in_place, consume_budget};

use crate::replica::outline::Span;
use crate::totals::{self, Total};
use crate::web::page::filter::PageFilter;
use crate::web::page::view::View;

#[derive(Default)]
pub(super) struct UseCounts {
    pub(super) decisions: u64,
    pub(super) calls: u64,
}

/// Returns the uses in a period, by stored name and version. A version that was used only at other
/// times has zeros.
pub(super) async fn count(
    view: &View,
    period: Span,
) -> anyhow::Result<BTreeMap<(String, String), UseCounts>> {
    let mut uses = BTreeMap::<_, UseCounts>::new();
    let mut answered = BTreeSet::new();
    for part in view.snapshot.parts() {
        for total in block_in_place(|| totals::stored(part))? {
            if let Some(version) = selected_version(&total, &view.filter) {
                if total.calls == 0 || total.decisions > 0 || total.failed < total.calls {
                    answered.insert(version.clone());
                }
                uses.entry(version).or_default();
            }
        }

        for total in block_in_place(|| totals::within(part, period, |_| 0))? {
            let model = total.stored_model.as_deref();
            if let Some(version) = selected_version(&total, &view.filter)
                && view.filter.counts(model, total.environment.as_deref())
            {
                let counts = uses.entry(version).or_default();
                counts.decisions += u64::from(total.decisions);
                counts.calls += u64::from(total.calls);
            }
        }
        consume_budget().await;
    }

    let always = Span {
        first: 0,
        last: u64::MAX,
    };
    for (span, is_counted) in [(always, false), (period, true)] {
        for total in view.tables.cache_totals(span, Micros::MAX.0).await? {
            if let Some(version) = selected_version(&total, &view.filter) {
                let counts = uses.entry(version).or_default();
                if is_counted {
                    counts.calls += u64::from(total.calls);
                }
            }
        }
    }

    // Calls that all failed before a version answered are no version of their own.
    uses.retain(|key @ (_, version), _| !version.is_empty() || answered.contains(key));
    Ok(uses)
}

/// Returns a total's name and version, if it has a model and passes the filter.
fn selected_version(total: &Total, filter: &PageFilter) -> Option<(String, String)> {
    let model = total.stored_model.as_deref()?;
    let version = total.stored_version.as_deref().unwrap_or_default();
    let is_selected = filter.matches(Some(model), total.environment.as_deref());
    is_selected.then(|| (model.to_owned(), version.to_owned()))
}
