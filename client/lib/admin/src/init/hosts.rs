//! Fills the directory of each host.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use anyhow::Context as _;

use super::configs;
use super::credentials::{CA, CLIENT_CA, LOG_KEY, METRICS_TOKEN, TENANT_KEY, TOKENS, UPSTREAM_KEY};
use super::plan::{Host, Plan, Platform, Role};
use super::tree::FileTree;

/// The name and the text of a file in `deploy/systemd`.
macro_rules! shipped {
    ($name:literal) => {
        (
            $name,
            include_str!(concat!("../../../../../deploy/systemd/", $name)),
        )
    };
}

pub(super) fn write(
    tree: &mut FileTree<'_>,
    plan: &Plan,
    policy: Option<&str>,
) -> anyhow::Result<()> {
    let has_units = plan.platform == Platform::Systemd;
    for (host, role) in plan.processes() {
        // Only a node has no token.
        match role.grant(plan) {
            Some(grant) => write_client(tree, plan, host, role, grant.tenant, policy)?,
            None => write_node(tree, plan, host)?,
        }
        if has_units {
            write_service(tree, plan, host, role)?;
        }
    }

    if has_units {
        for host in &plan.hosts {
            write_installer(tree, plan, host)?;
        }
    }
    Ok(())
}

fn write_node(tree: &mut FileTree<'_>, plan: &Plan, host: &Host) -> anyhow::Result<()> {
    let file = |name| host.file(Role::Node, name);
    let id = host.node_id.context("the plan has a node without an ID")?;
    tree.put(&file("node.toml"), configs::node(plan, host, id))?;
    tree.copy_key(LOG_KEY, &file("log.key"))?;
    tree.copy(TOKENS, &file("tokens"))?;
    tree.copy(CA, &file("tls/ca.crt"))?;
    tree.copy(CLIENT_CA, &file("tls/client-ca.crt"))
}

/// Writes the files with which a service connects to the nodes.
fn write_client(
    tree: &mut FileTree<'_>,
    plan: &Plan,
    host: &Host,
    role: Role,
    tenant: &str,
    policy: Option<&str>,
) -> anyhow::Result<()> {
    let file = |name| host.file(role, name);
    let checkpoint = match plan.platform {
        Platform::Systemd => format!("/var/lib/candor-{}/checkpoint.note", role.name()),
        _ => "/data/checkpoint.note".to_owned(),
    };
    let config = configs::client(plan, tenant, "token", &checkpoint);
    tree.put(&file("client.toml"), config)?;
    tree.copy(CA, &file("ca.crt"))?;

    if role.needs_tenant_key() {
        tree.copy_key(TENANT_KEY, &file("tenant.key"))?;
    }
    if role == Role::Gateway && tree.has(UPSTREAM_KEY)? {
        tree.copy(UPSTREAM_KEY, &file("upstream.key"))?;
    }
    if role == Role::Anchor {
        tree.copy(METRICS_TOKEN, &file("prometheus.token"))?;
    }
    if let Some(policy) = policy {
        tree.put(&file("policy"), policy)?;
    }
    Ok(())
}

/// Writes a role's units, and the settings that only they use.
fn write_service(
    tree: &mut FileTree<'_>,
    plan: &Plan,
    host: &Host,
    role: Role,
) -> anyhow::Result<()> {
    let file = |name| host.file(role, name);
    let units: &[(&str, &str)] = match role {
        Role::Node => &[shipped!("candor.service")],
        Role::Gateway => &[shipped!("candor-gateway.service")],
        Role::Console => &[shipped!("candor-console.service")],
        Role::Anchor => &[shipped!("candor-anchor.service")],
        Role::Backup => &[
            shipped!("candor-backup.service"),
            shipped!("candor-backup.timer"),
        ],
        Role::Feed => &[shipped!("candor-feed.service")],
    };
    for (name, text) in units {
        tree.put(&file(name), text)?;
    }

    if role == Role::Gateway {
        let config = configs::gateway(plan, host, tree.has(UPSTREAM_KEY)?);
        tree.put(&file("gateway.toml"), config)?;
    }
    if role == Role::Anchor {
        tree.put(&file("anchor.toml"), configs::anchor(plan, host))?;
    }
    if let Some(variables) = configs::environment(plan, host, role) {
        tree.put(&file("environment"), variables)?;
    }
    Ok(())
}

fn write_installer(tree: &mut FileTree<'_>, plan: &Plan, host: &Host) -> anyhow::Result<()> {
    let directory = host.directory();
    let identity = format!("{} in deployment {}\n", host.name, plan.id);
    for (name, text) in [
        ("identity", identity.as_str()),
        shipped!("candor.sysusers"),
        shipped!("install"),
    ] {
        tree.put(&format!("{directory}/{name}"), text)?;
    }

    let script = tree.path(&format!("{directory}/install"));
    fs::set_permissions(&script, Permissions::from_mode(0o700))
        .with_context(|| format!("cannot make `{}` executable", script.display()))
}
