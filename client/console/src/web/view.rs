//! The data that one page reads.

use super::Console;
use crate::replica::Snapshot;
use crate::sql::Tables;

/// The tables of the console's tenant at one snapshot.
pub(super) struct View {
    pub(super) snapshot: Snapshot,
    pub(super) tables: Tables,
}

impl Console {
    /// Returns a view of the entries of the console's tenant.
    pub(super) async fn view(&self) -> anyhow::Result<View> {
        let snapshot = self.replica.snapshot()?;
        let tenant = self.replica.client.tenant();
        let tables = self.engine.tables(&snapshot, Some(tenant), None).await?;
        Ok(View { snapshot, tables })
    }
}
