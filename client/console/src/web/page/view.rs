//! The data that one page reads.

use tokio::task::block_in_place;

use super::filter::PageFilter;
use super::prices::Prices;
use crate::replica::Snapshot;
use crate::replica::outline::Span;
use crate::sql::Tables;
use crate::web::Console;

/// The tables of the console's tenant at one snapshot.
pub(in crate::web) struct View {
    pub(in crate::web) snapshot: Snapshot,
    pub(in crate::web) tables: Tables,
    /// The restriction that `tables` has. It does not apply to `snapshot`.
    pub(in crate::web) filter: PageFilter,
    /// The code of the currency of all amounts. It is empty until somebody has set it.
    pub(in crate::web) currency: String,
}

impl Console {
    /// Returns a view of the entries of the console's tenant.
    pub(in crate::web) async fn view(&self) -> anyhow::Result<View> {
        self.filtered_view(PageFilter::default()).await
    }

    pub(in crate::web) async fn filtered_view(&self, filter: PageFilter) -> anyhow::Result<View> {
        self.filtered_view_of(filter, None).await
    }

    /// With a period, the filter also skips the segments outside it. Only query that period then,
    /// and no reviews, whose decisions may be earlier.
    pub(in crate::web) async fn filtered_view_of(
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
