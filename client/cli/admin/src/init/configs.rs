//! The text of the configuration files, and the directories of those who work with a cluster.

use anyhow::ensure;

use super::credentials::{CA, METRICS_TOKEN};
use super::plan::{BackupMode, Host, OPERATORS, Plan, Platform, Role, Tenant};
use super::ports::Port;
use super::tree::FileTree;
use crate::files::{
    AnchorFile, ClientFile, Destination, GatewayAuth, GatewayFile, Index, NodeAddresses, NodeFile,
    NodeIdentity, NodeKeys, Route, Tls,
};
use crate::service_list::{self, Service};

pub(super) const POLICY: &str = "operator/policy";
pub(super) const OPERATOR_CLIENT: &str = "operator/client.toml";
/// The files with which an anchor makes the backup.
pub(super) const BACKUP_CLIENT: &str = "backup-client.toml";
pub(super) const BACKUP_TOKEN: &str = "backup.token";
const OPERATOR_TOKEN: &str = "operator.token";
const TENANT_POLICY: &str = "tenant/policy";

/// Reads the trust policy, which exists once the cluster is initialized.
pub(super) fn read_policy(tree: &FileTree<'_>, plan: &Plan) -> anyhow::Result<Option<String>> {
    if !tree.has(POLICY)? {
        // Without it, the chart's values would turn the services off.
        ensure!(
            !tree.written.digests.contains_key(TENANT_POLICY),
            "`{}` is missing: bring it back, or write it again with `candor cluster policy`",
            tree.path(POLICY).display()
        );
        return Ok(None);
    }

    let text = tree.text(POLICY)?;
    let origin = plan.origin.as_str();
    let has_keys = |line: &str| line.split_whitespace().take(2).eq(["keyset", origin]);
    ensure!(
        text.lines().any(has_keys),
        "`{}` is not a trust policy for `{origin}`: write it again with `candor cluster policy`",
        tree.path(POLICY).display()
    );
    Ok(Some(text.to_string()))
}

/// Writes the operator's and the officers' client configurations, and copies of the CA certificate.
pub(super) fn write_for_people(
    tree: &mut FileTree<'_>,
    plan: &Plan,
    policy: Option<&str>,
    services: &[Service],
) -> anyhow::Result<()> {
    for directory in ["operator", "monitoring"] {
        tree.copy(CA, &format!("{directory}/ca.crt"))?;
    }

    let operator = client(plan, OPERATORS, OPERATOR_TOKEN, "checkpoint.note");
    tree.put(OPERATOR_CLIENT, operator)?;
    let services = service_list::to_text(services)?;
    tree.put(&format!("operator/{}", service_list::FILE), services)?;

    for tenant in plan.tenants() {
        tree.copy(CA, &tenant.file("ca.crt"))?;
        tree.copy(CA, &format!("{}/ca.crt", tenant.applications_directory))?;
        let officer = client(plan, tenant.name, "token", "checkpoint.note");
        tree.put(&tenant.file("client.toml"), officer)?;
        if let Some(policy) = policy {
            tree.put(&tenant.file("policy"), policy)?;
        }
    }
    Ok(())
}

/// Returns what `candor doctor` checks beside the nodes. With `has_trail`, the ledger shows who reads it.
pub(super) fn services(plan: &Plan, has_trail: bool) -> Vec<Service> {
    let mut services = Vec::new();
    for host in &plan.hosts {
        for &role in &host.roles {
            let mut service = Service::new(role.name(), &host.name);
            let url = |port, path| Some(format!("https://{}{path}", host.address(port)));
            let is_chart = plan.platform == Platform::Kubernetes;
            match role {
                Role::Gateway => service.url = url(plan.port(Port::Gateway), "/readyz"),
                Role::Console => service.url = url(plan.port(Port::Console), "/readyz"),
                Role::Anchor if !is_chart => service.url = url(plan.port(Port::Anchor), "/livez"),
                Role::Backup if plan.listens(role) => {
                    let address = backup_address(plan, host);
                    service.url = Some(format!("https://{address}/health/backup"));
                    service.token_file = Some(format!("../{METRICS_TOKEN}").into());
                }
                Role::Backup if plan.backup_mode == BackupMode::Continuous => {}
                Role::Feed => service.actor = has_trail.then(|| role.name().to_owned()),
                // The doctor learns of these from the nodes.
                Role::Node | Role::Anchor | Role::Backup => continue,
            }
            services.push(service);
        }
    }
    services
}

/// Returns the address of the process that makes a host's continuous backup.
fn backup_address(plan: &Plan, host: &Host) -> String {
    match plan.hosts_with(Role::Anchor).next() {
        // compose.yaml mounts the backup's files in the anchor's container.
        Some(anchor) if plan.platform == Platform::Compose => {
            anchor.address(plan.port(Port::Anchor))
        }
        _ if plan.anchor_backs_up(host) => host.address(plan.port(Port::Anchor)),
        _ => host.address(plan.port(Port::Backup)),
    }
}

/// Returns a `client.toml`. Only the clients of the deployment's tenants have a key.
pub(super) fn client(plan: &Plan, tenant: &str, token: &str, checkpoint: &str) -> String {
    let url = |host: &Host, port| format!("https://{}", host.address(port));
    let endpoints = plan
        .hosts_with(Role::Node)
        .map(|host| url(host, plan.port(Port::Client)));
    let mut file = ClientFile::new(endpoints.collect(), tenant, token);
    file.ca_file = Some("ca.crt".into());
    file.checkpoint_file = Some(checkpoint.into());

    let own_tenant = plan.tenants().find(|other| other.name == tenant);
    if let Some(tenant) = &own_tenant {
        file.tenant_key_file = Some("tenant.key".into());
        file.permanent_fields = Some(tenant.permanent_fields.to_vec());
    }
    // `candor token create` passes the operator's on to the configurations that it writes.
    if own_tenant.is_some() || token == OPERATOR_TOKEN {
        let anchor = plan.hosts_with(Role::Anchor).next();
        file.index = anchor.map(|anchor| url(anchor, plan.port(Port::Index)));
    }
    file.to_text()
}

/// Returns a `node.toml`.
pub(super) fn node(plan: &Plan, host: &Host, id: u64) -> String {
    // Under Compose the volume may hold keys from a rotation, which only a copying node uses.
    let (folder, copy) = match plan.platform {
        Platform::Systemd => ("/var/lib/candor", Some(false)),
        _ => ("/data/node", None),
    };

    let file = NodeFile {
        node: NodeIdentity {
            id,
            folder: folder.into(),
        },
        listen: NodeAddresses {
            client: host.listen_address(plan.port(Port::Client)),
            peer: host.listen_address(plan.port(Port::Peer)),
            http: Some(host.listen_address(plan.port(Port::Http))),
        },
        advertise: Some(NodeAddresses {
            client: host.address(plan.port(Port::Client)),
            peer: host.address(plan.port(Port::Peer)),
            http: None,
        }),
        tls: Some(Tls {
            ca: Some("tls/ca.crt".into()),
            client_ca: Some("tls/client-ca.crt".into()),
            ..tls_of(Role::Node)
        }),
        keys: NodeKeys {
            tokens: "tokens".into(),
            log: Some("log.key".into()),
            copy,
        },
    };
    file.to_text()
}

/// Returns a `gateway.toml`.
pub(super) fn gateway(plan: &Plan, host: &Host, has_upstream_key: bool) -> String {
    let file = GatewayFile {
        listen: Some(host.listen_address(plan.port(Port::Gateway))),
        client: Some("client.toml".into()),
        folder: Some("/var/lib/candor-gateway/journal".into()),
        tls: Some(tls_of(Role::Gateway)),
        ..gateway_routes(&plan.tenant_of(host), has_upstream_key)
    };
    file.to_text()
}

/// Describes a gateway's callers and routes, which is the part that the chart takes as a value.
pub(super) fn gateway_routes(tenant: &Tenant<'_>, has_upstream_key: bool) -> GatewayFile {
    // The pattern admits later tokens from `candor token create` without a new configuration.
    let callers = tenant.applications.iter().cloned();
    let callers = callers.chain(["app-*".to_owned()]).collect();

    GatewayFile {
        auth: Some(GatewayAuth { callers }),
        routes: vec![Route {
            name: "default".into(),
            upstream: tenant.upstream.into(),
            key_file: has_upstream_key.then(|| "upstream.key".into()),
        }],
        ..GatewayFile::default()
    }
}

/// Returns an `anchor.toml`.
pub(super) fn anchor(plan: &Plan, host: &Host) -> String {
    let tls = tls_of(Role::Anchor);
    let backup = Destination {
        client: Some(BACKUP_CLIENT.into()),
        ..destination(plan.backup_to.as_deref(), "/var/lib/candor-anchor/backup")
    };

    let file = AnchorFile {
        daily: Some(destination(
            plan.anchors_to.as_deref(),
            "/var/lib/candor-anchor/anchors",
        )),
        index: Some(Index {
            listen: host.listen_address(plan.port(Port::Index)),
            host: Some(host.name.clone()),
            ca_file: Some("ca.crt".into()),
            certificate_file: Some(tls.certificate),
            key_file: Some(tls.key),
        }),
        backup: plan.anchor_backs_up(host).then_some(backup),
        ..service_file(host, Role::Anchor, plan.port(Port::Anchor))
    };
    file.to_text()
}

/// Returns the part of `anchor.toml` that the chart takes as a value.
pub(super) fn chart_anchor(plan: &Plan) -> String {
    let file = AnchorFile {
        daily: Some(destination(plan.anchors_to.as_deref(), "/data/anchors")),
        ..AnchorFile::default()
    };
    file.to_text()
}

/// Returns the `backup.toml` of a continuous backup that has a process of its own.
pub(super) fn backup(plan: &Plan, host: &Host) -> String {
    let file = AnchorFile {
        backup: Some(destination(
            plan.backup_to.as_deref(),
            "/var/lib/candor-backup/backup",
        )),
        ..service_file(host, Role::Backup, plan.port(Port::Backup))
    };
    file.to_text()
}

/// Describes what the anchor and the backup have in common.
fn service_file(host: &Host, role: Role, port: u16) -> AnchorFile {
    AnchorFile {
        client: Some("client.toml".into()),
        state: Some(format!("/var/lib/candor-{}", role.name())),
        listen: Some(host.listen_address(port)),
        metrics_token_file: Some("prometheus.token".into()),
        tls: Some(tls_of(role)),
        ..AnchorFile::default()
    }
}

fn tls_of(role: Role) -> Tls {
    let (certificate, key) = role.tls_files();
    Tls::new(certificate, key)
}

fn destination(chosen: Option<&str>, default: &str) -> Destination {
    Destination {
        to: chosen.unwrap_or(default).to_owned(),
        client: None,
    }
}

/// Returns the variables that a role's unit reads, if it needs any.
pub(super) fn environment(plan: &Plan, host: &Host, role: Role) -> Option<String> {
    match role {
        Role::Console => Some(format!(
            "OPTIONS=--listen {} --tls-certificate /etc/candor/console/tls.crt \
             --tls-key /etc/candor/console/tls.key\n",
            host.listen_address(plan.port(Port::Console))
        )),
        Role::Backup if !plan.listens(role) => {
            plan.backup_to.as_ref().map(|to| format!("LOCATION={to}\n"))
        }
        Role::Feed => plan
            .feed_to
            .as_ref()
            .map(|url| format!("DESTINATION=--otlp {url}\n")),
        Role::Node | Role::Gateway | Role::Anchor | Role::Backup => None,
    }
}
