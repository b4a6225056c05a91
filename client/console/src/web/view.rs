//! The data that one page reads.

use super::Console;
use super::filter::PageFilter;
use super::prices::Prices;
use crate::replica::Snapshot;
use crate::replica::outline::Span;
use crate::sql::{Tables, seq_condition};

/// The tables of the console's tenant at one snapshot.
pub(super) struct View {
    pub(super) snapshot: Snapshot,
    pub(super) tables: Tables,
    /// The restriction that `tables` has. It does not apply to `snapshot`.
    pub(super) filter: PageFilter,
    /// The code of the currency of all amounts. It is empty until somebody has set it.
    pub(super) currency: String,
}

impl Console {
    /// Returns a view of the entries of the console's tenant.
    pub(super) async fn view(&self) -> anyhow::Result<View> {
        self.filtered_view(PageFilter::default()).await
    }

    pub(super) async fn filtered_view(&self, filter: PageFilter) -> anyhow::Result<View> {
        self.filtered_view_of(filter, None).await
    }

    /// With a period, the filter skips the segments outside it. Only query that period then, and
    /// no reviews, whose decisions may be earlier.
    pub(super) async fn filtered_view_of(
        &self,
        filter: PageFilter,
        period: Option<Span>,
    ) -> anyhow::Result<View> {
        let snapshot = self.replica.snapshot()?;
        let mut within = "TRUE".to_owned();
        if let Some(period) = period {
            let parts = snapshot.parts().filter(|part| {
                let occurred = part.outline.occurred;
                occurred.is_some_and(|span| span.overlaps(period))
            });
            within = seq_condition(parts.map(|part| part.seqs.clone()));
        }

        let tenant = Some(self.replica.client.tenant());
        let tables = self.engine.tables(&snapshot, tenant, filter.scope(within));
        Ok(View {
            tables: tables.await?,
            snapshot,
            filter,
            // The cache's page reports a file that cannot be read.
            currency: Prices::read(&self.folder).unwrap_or_default().currency,
        })
    }
}
