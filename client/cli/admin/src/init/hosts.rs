//! Fills the directory of each host.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;

use anyhow::Context as _;

use super::credentials::{CA, CLIENT_CA, LOG_KEY, METRICS_TOKEN, TOKENS, UPSTREAM_KEY};
use super::plan::{Host, Plan, Platform, Role};
use super::render::Renderer;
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
    renderer: &Renderer<'_>,
    policy: Option<&str>,
) -> anyhow::Result<()> {
    let plan = renderer.plan;
    let has_units = plan.platform == Platform::Systemd;
    for (host, role) in plan.processes() {
        if role == Role::Node {
            write_node(tree, host)?;
        } else {
            write_client(tree, renderer, host, role, policy)?;
        }
        if has_units {
            for (name, text) in units(plan, role) {
                tree.put(&host.file(role, name), text)?;
            }
        }

        for config in renderer.configs(host, role) {
            tree.put(&config.path(), renderer.render(&config)?)?;
        }
        for (name, bytes) in renderer.own_files(tree, host, role)? {
            tree.put(&host.file(role, &name), &*bytes)?;
        }
    }

    if has_units {
        for host in &plan.hosts {
            write_installer(tree, plan, host)?;
        }
    }
    Ok(())
}

fn write_node(tree: &mut FileTree<'_>, host: &Host) -> anyhow::Result<()> {
    let file = |name| host.file(Role::Node, name);
    tree.copy_key(LOG_KEY, &file("log.key"))?;
    tree.copy(TOKENS, &file("tokens"))?;
    tree.copy(CA, &file("tls/ca.crt"))?;
    tree.copy(CLIENT_CA, &file("tls/client-ca.crt"))
}

/// Writes the files with which a service connects to the nodes.
fn write_client(
    tree: &mut FileTree<'_>,
    renderer: &Renderer<'_>,
    host: &Host,
    role: Role,
    policy: Option<&str>,
) -> anyhow::Result<()> {
    let plan = renderer.plan;
    let file = |name| host.file(role, name);
    tree.copy(CA, &file("ca.crt"))?;

    if role.needs_tenant_key() {
        tree.copy_key(&plan.tenant_of(host).key_file(), &file("tenant.key"))?;
    }
    if role == Role::Gateway && renderer.gets_upstream_key(host) {
        tree.copy(UPSTREAM_KEY, &file("upstream.key"))?;
    }
    if matches!(role, Role::Anchor | Role::Backup) && plan.listens(role) {
        tree.copy(METRICS_TOKEN, &file("prometheus.token"))?;
    }
    if let Some(policy) = policy {
        tree.put(&file("policy"), policy)?;
    }
    Ok(())
}

fn units(plan: &Plan, role: Role) -> &'static [(&'static str, &'static str)] {
    match role {
        Role::Node => &[shipped!("candor.service")],
        Role::Gateway => &[shipped!("candor-gateway.service")],
        Role::Console => &[shipped!("candor-console.service")],
        Role::Anchor => &[shipped!("candor-anchor.service")],
        Role::Backup if plan.listens(role) => &[shipped!("candor-continuous-backup.service")],
        Role::Backup => &[
            shipped!("candor-backup.service"),
            shipped!("candor-backup.timer"),
        ],
        Role::Feed => &[shipped!("candor-feed.service")],
    }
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
