//! The checks of what makes the nodes refuse a sound client: expiring tokens, missing rights
//! and full quotas.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use candor_client::access::messages::{Tenant, TokenStatus};
use candor_client::{Caller, Client};
use candor_node::api::token_expiry;
use indicatif::DecimalBytes;

use super::report::{Check, Finding};
use super::{Installation, age, format_roughly, now};

/// A quota gets a warning once less than this part of it is left.
const QUOTA_LEFT_DIVISOR: u64 = 10;

/// The actors of the generated services that erase. No upgrade gives them a right.
const ERASING_SERVICES: [(&str, &str); 2] = [
    (
        "gateway",
        "erase a call that it links to an erased person later",
    ),
    ("console", "run retention on a schedule"),
];

pub(super) async fn check_tokens(installation: &Installation<'_>) -> anyhow::Result<Vec<Finding>> {
    let tokens = connect(installation).await?.admin().tokens().await;
    let tokens = tokens.context("cannot list the tokens")?;

    let now = now();
    let action = "give it a new token, or revoke the old one if it is no longer needed: \
                  docs/operate/tenants.md";
    let mut findings = Vec::new();
    for ((tenant, actor), expires) in token_expiry::by_actor(&tokens, now) {
        let name = format!("the last token of `{actor}` (tenant `{tenant}`)");
        if expires <= now {
            let since = format_roughly(age(expires));
            findings.push(Check::Tokens.warning(format!("{name} expired {since} ago"), action));
        } else if expires < now.plus_millis(token_expiry::NOTICE_MS) {
            let left = format_roughly(Duration::from_micros(expires.0 - now.0));
            findings.push(Check::Tokens.warning(format!("{name} expires in {left}"), action));
        }
    }

    for (actor, work) in ERASING_SERVICES {
        let mut lacking = BTreeSet::new();
        let mut able = BTreeSet::new();
        let active = tokens
            .iter()
            .filter(|token| token.status() == TokenStatus::Active);
        for holder in active
            .map(Caller::of)
            .filter(|holder| holder.actor == actor)
        {
            let tenants = if holder.may("write") {
                &mut able
            } else {
                &mut lacking
            };
            tenants.insert(holder.tenant);
        }

        for tenant in lacking.difference(&able) {
            findings.push(Check::Tokens.warning(
                format!(
                    "`{actor}` (tenant `{tenant}`) lacks the right `write`, so it cannot {work}"
                ),
                "add that right to its line in the token file: docs/operate/upgrades.md",
            ));
        }
    }

    if findings.is_empty() {
        findings.push(Check::Tokens.ok("no actor loses its access within a week"));
    }
    Ok(findings)
}

pub(super) async fn check_quotas(installation: &Installation<'_>) -> anyhow::Result<Vec<Finding>> {
    let list = connect(installation).await?.admin().tenants().await;
    let list = list.context("cannot list the tenants")?;

    let mut findings: Vec<_> = list.tenants.iter().filter_map(check_quota).collect();
    if findings.is_empty() {
        findings.push(Check::Quotas.ok("no tenant has a quota"));
    } else if list.uncounted_entries > 0 {
        let message = format!(
            "the leader has yet to count {} entries",
            list.uncounted_entries
        );
        findings.push(Check::Quotas.unknown(message, "run the command again"));
    }
    Ok(findings)
}

fn check_quota(tenant: &Tenant) -> Option<Finding> {
    if tenant.removed {
        return None;
    }

    let quota = tenant.quota_bytes?;
    let sizes = [
        tenant.entry_bytes,
        tenant.content_bytes,
        tenant.output_bytes,
    ];
    let used = sizes.into_iter().fold(0, u64::saturating_add);
    let name = &tenant.name;
    let state = format!(
        "`{name}` has used {} of its quota of {}",
        DecimalBytes(used),
        DecimalBytes(quota)
    );

    let action = "raise it with `candor ops tenant quota`";
    Some(match quota.saturating_sub(used) {
        0 => Check::Quotas.failed(format!("{state}, so its records are refused"), action),
        left if left < quota / QUOTA_LEFT_DIVISOR => Check::Quotas.warning(state, action),
        _ => Check::Quotas.ok(state),
    })
}

async fn connect(installation: &Installation<'_>) -> anyhow::Result<Client> {
    let status = installation
        .nodes
        .newest_status()
        .context("no node responded")?;
    ensure!(status.leader_id.is_some(), "there is no leader");
    installation.cluster.admin_client().await
}
