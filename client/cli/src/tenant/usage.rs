//! `candor ops tenant list` and `candor ops tenant usage`.

use std::process::ExitCode;

use anyhow::{Context as _, bail};
use candor_client::Client;
use candor_client::access::messages::Tenant;
use indicatif::BinaryBytes;
use serde_json::{Value, json};

use crate::common::admin::table;
use crate::common::output::{Count, Lines, Output};

/// The number of responses without progress after which the count is taken to be stuck.
const STALLS_MAX: u32 = 20;

pub(super) async fn list(client: &Client, output: Output) -> anyhow::Result<ExitCode> {
    let tenants = fetch_tenants(client).await?;
    let listed: Vec<_> = tenants.iter().map(to_json).collect();
    output.print(json!({ "tenants": listed }), || {
        let row = |tenant: &Tenant| {
            let entries = Count(tenant.entries);
            let used = BinaryBytes(used_bytes(tenant));
            let status = status(tenant).to_owned();
            [
                tenant.name.clone(),
                status,
                entries.to_string(),
                used.to_string(),
                format_quota(tenant),
            ]
        };
        table(
            ["tenant", "status", "entries", "used", "quota"],
            tenants.iter().map(row),
        )
    })
}

pub(super) async fn show(client: &Client, name: &str, output: Output) -> anyhow::Result<ExitCode> {
    let tenant = find(client, name).await?;
    output.print(to_json(&tenant), || {
        let count = Count(tenant.entries);
        let size = BinaryBytes(tenant.entry_bytes);
        let mut text = Lines::default();
        text.push(format_args!(
            "used       {}",
            BinaryBytes(used_bytes(&tenant))
        ));
        text.push(format_args!("quota      {}", format_quota(&tenant)));
        text.push(format_args!("status     {}", status(&tenant)));
        text.push(format_args!("entries    {size} ({count} entries)"));
        text.push(format_args!(
            "contents   {}",
            BinaryBytes(tenant.content_bytes)
        ));
        text.push(format_args!(
            "outputs    {}",
            BinaryBytes(tenant.output_bytes)
        ));
        text.into_text()
    })
}

pub(super) async fn find(client: &Client, name: &str) -> anyhow::Result<Tenant> {
    fetch_tenants(client)
        .await?
        .into_iter()
        .find(|tenant| tenant.name == name)
        .with_context(|| format!("tenant `{name}` does not exist: see `candor ops tenant list`"))
}

/// Waits until the figures are complete. A node takes about a second over each incomplete response.
async fn fetch_tenants(client: &Client) -> anyhow::Result<Vec<Tenant>> {
    let mut fewest_uncounted = u64::MAX;
    let mut stalls = 0;
    loop {
        let response = client.admin().tenants().await?;
        let uncounted = response.uncounted_entries;
        if uncounted == 0 {
            return Ok(response.tenants);
        }
        // Only the first incomplete response is announced.
        if fewest_uncounted == u64::MAX {
            eprintln!(
                "the leader is counting: {} entries are left",
                Count(uncounted)
            );
        }

        if uncounted < fewest_uncounted {
            fewest_uncounted = uncounted;
            stalls = 0;
        } else {
            stalls += 1;
        }
        if stalls == STALLS_MAX {
            bail!(
                "the leader makes no progress with {} entries left to count: see its log",
                Count(uncounted)
            );
        }
    }
}

fn to_json(tenant: &Tenant) -> Value {
    json!({
        "tenant": tenant.name,
        "status": status(tenant),
        "quota_bytes": tenant.quota_bytes,
        "used_bytes": used_bytes(tenant),
        "entries": tenant.entries,
        "entry_bytes": tenant.entry_bytes,
        "content_bytes": tenant.content_bytes,
        "output_bytes": tenant.output_bytes,
    })
}

fn used_bytes(tenant: &Tenant) -> u64 {
    let values = tenant.content_bytes.saturating_add(tenant.output_bytes);
    tenant.entry_bytes.saturating_add(values)
}

fn format_quota(tenant: &Tenant) -> String {
    tenant
        .quota_bytes
        .map_or_else(|| "none".to_owned(), |bytes| BinaryBytes(bytes).to_string())
}

fn status(tenant: &Tenant) -> &'static str {
    match tenant.quota_bytes {
        _ if tenant.removed => "removed",
        Some(quota) if used_bytes(tenant) >= quota => "full",
        _ => "active",
    }
}
