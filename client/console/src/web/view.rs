//! The data that one page reads.

use tokio::task::block_in_place;

use super::Console;
use super::filter::PageFilter;
use super::prices::Prices;
use crate::replica::Snapshot;
use crate::replica::outline::Span;
use crate::sql::Tables;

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

    /// With a period, the filter also skips the segments outside it. Only query that period then,
    /// and no reviews, whose decisions may be earlier.
    pub(super) async fn filtered_view_of(
        &self,
        filter: PageFilter,
        period: Option<Span>,
    ) -> anyhow::Result<View> {
        let snapshot = self.replica.snapshot()?;
        let scope = block_in_place(|| filter.scope(&snapshot, period))?;
        let tenant = Some(self.replica.client.tenant());
        let tables = self.engine.tables(&snapshot, tenant, scope);
        Ok(View {
            tables: tables.await?,
            snapshot,
            filter,
            // The cache's page reports a file that cannot be read.
            currency: Prices::read(&self.folder).unwrap_or_default().currency,
        })
    }
}
