//! The flags and the output that `candor ops tenant` and `candor token` share.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use candor_client::{Client, Config, TenantKey};
use candor_ledger::escape::escaped;
use candor_ledger::time::Micros;
use clap::Args;
use comfy_table::Table;
use comfy_table::presets::NOTHING;

use crate::common::session::{Connection, read_text};

/// The flags that select the cluster and the administrator's token.
#[derive(Args)]
pub(crate) struct AdminFlags {
    #[command(flatten)]
    pub(crate) connection: Connection,
    /// File with the token to use in place of the configuration's.
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

impl AdminFlags {
    /// See [`Connection::prefer`].
    pub(crate) fn prefer(&mut self, name: &str) {
        if self.token_file.is_none() {
            self.connection.prefer(name);
        }
    }

    /// Returns the configuration, without the files that another process may be using.
    pub(crate) fn settings(&self) -> anyhow::Result<Config> {
        let mut settings = self.connection.settings()?;
        settings.checkpoint_file = None;
        if let Some(path) = &self.token_file {
            settings.token = Some(read_text(path)?.trim().to_owned());
        }
        Ok(settings)
    }

    pub(crate) fn client(&self) -> anyhow::Result<Client> {
        Ok(self.connection.builder(self.settings()?)?.build()?)
    }

    /// Returns a client that acts as another tenant, with a token for it.
    pub(crate) fn client_of(
        &self,
        tenant: &str,
        token: &str,
        key: Option<Arc<TenantKey>>,
    ) -> anyhow::Result<Client> {
        let mut settings = self.settings()?;
        tenant.clone_into(&mut settings.tenant);
        settings.token = Some(token.to_owned());
        settings.tenant_key = key;
        Ok(self.connection.builder(settings)?.build()?)
    }
}

/// Returns the time after a duration from now.
pub(crate) fn time_after(duration: Duration) -> Micros {
    let end = Duration::from_micros(candor_runtime::now().0).saturating_add(duration);
    Micros(u64::try_from(end.as_micros()).unwrap_or(u64::MAX)).min(Micros::MAX)
}

/// Renders rows in aligned columns. The cells come from a node, and so are escaped.
pub(crate) fn table<const N: usize>(
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> String {
    let mut table = Table::new();
    table.load_style(NOTHING);
    table.set_header(header);
    for row in rows {
        table.add_row(row.map(|cell| escaped(&cell).to_string()));
    }

    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt()
}
