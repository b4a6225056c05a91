//! Creates the keys that a deployment does not have yet.

use std::path::Path;

use anyhow::{Context as _, ensure};
use candor_client::{KeyRing, TenantKey};
use candor_ledger::signature::SigningKeys;
use rcgen::KeyPair;
use zeroize::Zeroizing;

use super::plan::Plan;
use super::tree::FileTree;
use crate::{ca, certs};
use candor_services::files::read_text;
use candor_services::secrets::fill_random;

pub(super) const CA: &str = "offline/ca.crt";
pub(super) const CA_KEY: &str = "offline/ca.key";
pub(super) const CLIENT_CA: &str = "offline/client-ca.crt";
pub(super) const CLIENT_CA_KEY: &str = "offline/client-ca.key";
pub(super) const LOG_KEY: &str = "offline/log.key";
pub(super) const UPSTREAM_KEY: &str = "offline/upstream.key";
pub(super) const TENANT_KEY: &str = "tenant/tenant.key";
pub(super) const TOKENS: &str = "operator/tokens";
pub(super) const METRICS_TOKEN: &str = "monitoring/prometheus.token";

/// How every key file begins that is neither wrapped nor encrypted.
const PLAIN_KEY_START: &[u8] = b"candor-";

/// Creates the keys from which all else derives. Those that exist are used as they are.
pub(super) fn create_keys(
    tree: &mut FileTree<'_>,
    plan: &Plan,
    upstream_key: Option<&Path>,
) -> anyhow::Result<()> {
    for name in &tree.written.originals {
        if name == UPSTREAM_KEY && upstream_key.is_some() {
            continue;
        }
        ensure!(
            tree.has(name)?,
            "`{}` is missing, and a new one would not fit the cluster: bring it back for this run",
            tree.path(name).display()
        );
    }

    check_keys(tree, plan)?;
    if let Some(path) = upstream_key {
        store_upstream_key(tree, path)?;
    }
    if !tree.has(LOG_KEY)? {
        let keys = SigningKeys::generate(&plan.origin, &mut fill_random)?;
        tree.create(LOG_KEY, &keys.to_secret_text())?;
    }
    for tenant in plan.tenants() {
        let file = tenant.key_file();
        if !tree.has(&file)? {
            let key = TenantKey::generate(tenant.name, &mut fill_random)?;
            tree.create(&file, &key.to_secret_text())?;
        }
        tree.written.originals.insert(file);
    }

    for (file, key, name) in [
        (CA, CA_KEY, certs::CA_NAME),
        (CLIENT_CA, CLIENT_CA_KEY, certs::CLIENT_CA_NAME),
    ] {
        if !tree.has(file)? {
            let key = read_or_create_key(tree, key)?;
            tree.create(file, &certs::ca_params(name)?.self_signed(&key)?.pem())?;
        }
    }

    if !tree.has(TOKENS)? {
        tree.create(TOKENS, "")?;
    }

    let originals = [CA, CLIENT_CA, LOG_KEY, TOKENS].map(str::to_owned);
    tree.written.originals.extend(originals);
    if tree.has(UPSTREAM_KEY)? {
        tree.written.originals.insert(UPSTREAM_KEY.to_owned());
    }
    Ok(())
}

/// Refuses damaged keys, and those of another ledger or tenant. Keys that a KMS has wrapped cannot be
/// checked.
fn check_keys(tree: &FileTree<'_>, plan: &Plan) -> anyhow::Result<()> {
    let damaged = |name: &str| {
        let path = tree.path(name);
        format!(
            "`{}` is truncated or damaged: restore it from your copy",
            path.display()
        )
    };
    let check = |name: &str, found: &str, wanted: &str| {
        let path = tree.path(name);
        ensure!(
            found == wanted,
            "`{}` is for `{found}`, not `{wanted}`",
            path.display()
        );
        Ok(())
    };

    if let Some(text) = read_if_plain(tree, LOG_KEY)? {
        let keys = SigningKeys::parse_secret_text(&text).with_context(|| damaged(LOG_KEY))?;
        check(LOG_KEY, keys.key_set().origin(), &plan.origin)?;
    }
    for tenant in plan.tenants() {
        let file = tenant.key_file();
        if let Some(text) = read_if_plain(tree, &file)? {
            let ring = KeyRing::parse_secret_text(&text).with_context(|| damaged(&file))?;
            check(&file, ring.tenant(), tenant.name)?;
        }
    }
    Ok(())
}

/// Reads a key file that starts like a plain one, however little of it is left.
fn read_if_plain(tree: &FileTree<'_>, name: &str) -> anyhow::Result<Option<Zeroizing<String>>> {
    if !tree.has(name)? {
        return Ok(None);
    }

    let bytes = tree.bytes(name)?;
    let start = bytes.trim_ascii();
    let is_plain = start.starts_with(PLAIN_KEY_START) || PLAIN_KEY_START.starts_with(start);
    is_plain.then(|| tree.text(name)).transpose()
}

/// Copies the provider's API key into the deployment, and retires a different earlier one.
fn store_upstream_key(tree: &mut FileTree<'_>, path: &Path) -> anyhow::Result<()> {
    let key = Zeroizing::new(read_text(path)?);
    ensure!(!key.trim().is_empty(), "`{}` is empty", path.display());
    if tree.has(UPSTREAM_KEY)? && tree.text(UPSTREAM_KEY)? == key {
        return Ok(());
    }

    tree.retire(UPSTREAM_KEY)?;
    tree.create(UPSTREAM_KEY, &key)
}

/// Reads a TLS key, which is created if it is missing.
pub(super) fn read_or_create_key(tree: &mut FileTree<'_>, name: &str) -> anyhow::Result<KeyPair> {
    if !tree.has(name)? {
        tree.create(name, &KeyPair::generate()?.serialize_pem())?;
    }
    ca::parse_key(&tree.text(name)?, &tree.path(name))
}
