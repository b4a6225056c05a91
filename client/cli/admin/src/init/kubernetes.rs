//! Writes the Secrets and the values of the Helm chart.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Map, Value, json};

use super::configs;
use super::credentials::{CA, CLIENT_CA, LOG_KEY, METRICS_TOKEN, TENANT_KEY, TOKENS, UPSTREAM_KEY};
use super::plan::{BackupMode, Plan, Role};
use super::render::Renderer;
use super::tree::FileTree;

pub(super) fn write(
    tree: &mut FileTree<'_>,
    renderer: &Renderer<'_>,
    policy: Option<&str>,
) -> anyhow::Result<()> {
    let plan = renderer.plan;
    let list = |items| json!({ "apiVersion": "v1", "kind": "List", "items": items });

    for (name, document) in [
        ("secrets", list(secrets(tree, renderer)?)),
        // A file of their own, because cert-manager can take its place.
        ("certificates", list(certificate_secrets(tree, plan)?)),
        ("values", chart_values(renderer, policy)?),
    ] {
        let text = serde_json::to_string_pretty(&document)? + "\n";
        tree.put(&format!("kubernetes/{name}.json"), text)?;
    }
    Ok(())
}

/// Returns the Secrets with the keys and tokens.
fn secrets(tree: &FileTree<'_>, renderer: &Renderer<'_>) -> anyhow::Result<Vec<Value>> {
    let plan = renderer.plan;
    let mut items = Vec::new();
    for (suffix, key, file) in [
        ("log-key", "log.key", LOG_KEY),
        ("tokens", "tokens", TOKENS),
        ("client-ca", "ca.crt", CLIENT_CA),
        ("tenant-key", "tenant.key", TENANT_KEY),
        ("metrics", "token", METRICS_TOKEN),
    ] {
        items.push(secret(tree, plan, suffix, &[(key, file)])?);
    }

    for (host, role) in plan.processes().filter(|(_, role)| *role != Role::Node) {
        let token = host.file(role, "token");
        let own_files = renderer.sources(tree, host, role)?;
        let mut files = vec![("token", token.as_str())];
        files.extend(
            own_files
                .iter()
                .map(|(name, path)| (name.as_str(), path.as_str())),
        );
        if role == Role::Gateway && renderer.has_upstream_key {
            files.push(("upstream.key", UPSTREAM_KEY));
        }
        items.push(secret(tree, plan, role.name(), &files)?);
    }
    Ok(items)
}

fn certificate_secrets(tree: &FileTree<'_>, plan: &Plan) -> anyhow::Result<Vec<Value>> {
    let mut items = vec![secret(tree, plan, "tls", &[("ca.crt", CA)])?];
    for (host, role) in plan
        .processes()
        .filter(|(_, role)| role.accepts_connections())
    {
        let pod = host.node_id.map(|pod| pod.to_string());
        let suffix = format!("{}-tls", pod.as_deref().unwrap_or(role.name()));
        let (certificate, key) = role.tls_files();
        let certificate = host.file(role, certificate);
        let key = host.file(role, key);
        let files = [("tls.crt", certificate.as_str()), ("tls.key", &key)];
        items.push(secret(tree, plan, &suffix, &files)?);
    }
    Ok(items)
}

/// Returns a Secret. `files` pairs each of its keys with the file that has the value.
fn secret(
    tree: &FileTree<'_>,
    plan: &Plan,
    suffix: &str,
    files: &[(&str, &str)],
) -> anyhow::Result<Value> {
    let mut data = Map::new();
    for (key, file) in files {
        let encoded = BASE64_STANDARD.encode(&*tree.bytes(file)?);
        data.insert((*key).to_owned(), encoded.into());
    }

    let metadata = json!({ "name": secret_name(plan, suffix), "namespace": plan.namespace });
    Ok(json!({ "apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data }))
}

fn chart_values(renderer: &Renderer<'_>, policy: Option<&str>) -> anyhow::Result<Value> {
    let plan = renderer.plan;
    let gateway =
        configs::gateway_routes(&plan.first_tenant(), renderer.has_upstream_key).to_text();
    let gateway = renderer.chart_config(Role::Gateway, gateway)?;
    let anchor = renderer.chart_config(Role::Anchor, configs::chart_anchor(plan))?;

    let name = |suffix| secret_name(plan, suffix);
    // The clients of the cluster cannot start before there is a policy.
    let enabled = policy.is_some();

    let mut values = json!({
        "replicas": plan.hosts_with(Role::Node).count(),
        "secrets": {
            "logKey": name("log-key"), "tokens": name("tokens"), "tls": name("tls"),
            "clientCa": name("client-ca"), "tenantKey": name("tenant-key"),
        },
        "certificate": { "perPod": true },
        "monitoring": { "tokenSecret": name("metrics") },
        "policy": policy.unwrap_or_default(),
        "tenant": plan.tenant,
        "permanentFields": plan.permanent_fields,
        "gateway": {
            "enabled": enabled, "secret": name("gateway"),
            "config": gateway,
        },
        "console": { "enabled": enabled, "secret": name("console") },
        "anchor": {
            "enabled": enabled, "secret": name("anchor"),
            "config": anchor,
        },
        "backup": {
            "enabled": enabled, "secret": name("backup"),
            "location": plan.backup_to.as_deref().unwrap_or_default(),
            "continuous": plan.backup_mode == BackupMode::Continuous,
        },
    });

    // Without settings, the key is left to another file of values.
    let node = renderer.chart_config(Role::Node, String::new())?;
    if !node.is_empty()
        && let Some(values) = values.as_object_mut()
    {
        values.insert("config".to_owned(), node.into());
    }
    Ok(values)
}

fn secret_name(plan: &Plan, suffix: &str) -> String {
    format!("{}-{suffix}", plan.release)
}
