//! Creates the keys, tokens and certificates that a deployment does not have yet.

use std::path::Path;

use anyhow::{Context as _, ensure};
use candor_client::{KeyRing, TenantKey};
use candor_ledger::signature::SigningKeys;
use candor_node::principal::{Right, Tokens, new_token, token_line};
use rcgen::{ExtendedKeyUsagePurpose, KeyPair};

use super::plan::{Grant, Host, OFFICER, OPERATORS, Plan, Platform, Role};
use super::tree::FileTree;
use crate::certs::{self, Authority};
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
    if !tree.has(TENANT_KEY)? {
        let key = TenantKey::generate(&plan.tenant, &mut fill_random)?;
        tree.create(TENANT_KEY, &key.to_secret_text())?;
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

    let originals = [CA, CLIENT_CA, LOG_KEY, TENANT_KEY, TOKENS].map(str::to_owned);
    tree.written.originals.extend(originals);
    if tree.has(UPSTREAM_KEY)? {
        tree.written.originals.insert(UPSTREAM_KEY.to_owned());
    }
    Ok(())
}

/// Refuses the keys of another ledger or tenant. Keys that a KMS has wrapped cannot be checked.
fn check_keys(tree: &FileTree<'_>, plan: &Plan) -> anyhow::Result<()> {
    let text = |name| tree.text(name).unwrap_or_default();
    let keys = SigningKeys::parse_secret_text(&text(LOG_KEY)).ok();
    let ring = KeyRing::parse_secret_text(&text(TENANT_KEY)).ok();
    let origin = keys.as_ref().map(|keys| keys.key_set().origin());
    let tenant = ring.as_ref().map(KeyRing::tenant);

    for (name, found, wanted) in [
        (LOG_KEY, origin, &plan.origin),
        (TENANT_KEY, tenant, &plan.tenant),
    ] {
        if let Some(found) = found {
            ensure!(
                found == wanted,
                "`{}` is for `{found}`, not `{wanted}`",
                tree.path(name).display()
            );
        }
    }
    Ok(())
}

/// Copies the provider's API key into the deployment, and retires a different earlier one.
fn store_upstream_key(tree: &mut FileTree<'_>, path: &Path) -> anyhow::Result<()> {
    let key = zeroize::Zeroizing::new(read_text(path)?);
    ensure!(!key.trim().is_empty(), "`{}` is empty", path.display());
    if tree.has(UPSTREAM_KEY)? && tree.text(UPSTREAM_KEY)? == key {
        return Ok(());
    }

    tree.retire(UPSTREAM_KEY)?;
    tree.create(UPSTREAM_KEY, &key)
}

/// Takes the tokens in a directory out of the token file, and retires the directory.
pub(super) fn retire(tree: &mut FileTree<'_>, directory: &str) -> anyhow::Result<()> {
    let hashes: Vec<_> = tree
        .written
        .tokens
        .iter()
        .filter(|(path, _)| Path::new(path).starts_with(directory))
        .flat_map(|(_, hashes)| hashes)
        .collect();
    let is_other_token = |line: &&str| !hashes.iter().any(|hash| *hash == token_hash(line));

    let text = tree.text(TOKENS)?;
    let remaining: String = text.split_inclusive('\n').filter(is_other_token).collect();
    if remaining != *text {
        tree.replace(TOKENS, remaining)?;
    }
    tree.retire(directory)
}

/// Creates the missing tokens. One that exists stays as it is, even if it has been revoked.
pub(super) fn issue_tokens(tree: &mut FileTree<'_>, plan: &Plan) -> anyhow::Result<()> {
    let invalid = format!("`{}`", tree.path(TOKENS).display());
    Tokens::parse(&tree.text(TOKENS)?).context(invalid)?;

    let operator = Grant::new(OPERATORS, "operate,admin,audit-all");
    issue_token(tree, "operator/operator.token", "operator", operator)?;
    let officer = Grant::new(&plan.tenant, "read,write,audit");
    issue_token(tree, "tenant/token", OFFICER, officer)?;
    let metrics = Grant::new(OPERATORS, "metrics");
    issue_token(tree, METRICS_TOKEN, "prometheus", metrics)?;

    for name in &plan.applications {
        let file = format!("applications/{name}.token");
        // Its file may be deleted once the application has it.
        if !tree.written.tokens.contains_key(&file) {
            issue_token(tree, &file, name, Grant::new(&plan.tenant, "gateway"))?;
        }
    }

    for (host, role) in plan.processes() {
        if let Some(grant) = role.grant(plan) {
            issue_token(tree, &host.file(role, "token"), role.name(), grant)?;
        }
    }
    Ok(())
}

/// Creates a token unless its file exists, and notes its hash in the manifest.
fn issue_token(
    tree: &mut FileTree<'_>,
    file: &str,
    actor: &str,
    grant: Grant<'_>,
) -> anyhow::Result<()> {
    let rights = grant
        .rights
        .split(',')
        .map(Right::parse)
        .collect::<Option<Vec<_>>>()
        .expect("invariant: the rights are constants");
    let line = |token: &str| token_line(token, grant.tenant, actor, &rights);

    if !tree.has(file)? {
        let mut random = [0; 32];
        fill_random(&mut random);
        let token = new_token(random);

        let text = tree.text(TOKENS)?;
        let lines: String = text.lines().flat_map(|line| [line, "\n"]).collect();
        // The hash comes first: without its token it is harmless, and the next run starts over.
        tree.replace(TOKENS, lines + &line(&token))?;
        tree.create(file, &format!("{token}\n"))?;
    }

    let hash = token_hash(&line(tree.text(file)?.trim())).to_owned();
    let hashes = tree.written.tokens.entry(file.to_owned()).or_default();
    hashes.insert(hash);
    Ok(())
}

/// Returns the hash with which a line of the token file starts.
fn token_hash(line: &str) -> &str {
    line.split_ascii_whitespace().next().unwrap_or_default()
}

/// Issues the certificates that are missing or lack a name, and with `renew` all others too. One
/// that the operator has put in place stays.
pub(super) fn issue_certificates(
    tree: &mut FileTree<'_>,
    plan: &Plan,
    renew: bool,
) -> anyhow::Result<()> {
    for (host, role) in plan
        .processes()
        .filter(|(_, role)| role.accepts_connections())
    {
        let (certificate, key) = role.tls_files();
        let certificate = host.file(role, certificate);
        let key = host.file(role, key);
        let names = certificate_names(plan, host, role);
        if tree.is_edited(&certificate)? {
            if renew {
                tree.not_renewed.insert(certificate);
            }
            continue;
        }

        let is_current = tree.has(&certificate)?
            && tree.has(&key)?
            && tree.written.certificates.get(&certificate) == Some(&names);
        if is_current && !renew {
            continue;
        }

        let hint = "new certificates need the CA's key: bring it back, and run `candor init` again";
        let authority = certs::load_ca(&tree.path(CA)).context(hint)?;
        let key = read_or_create_key(tree, &key)?;
        tree.put(
            &certificate,
            sign_certificate(&authority, &key, &names, role)?,
        )?;
        tree.written.certificates.insert(certificate, names);
    }
    Ok(())
}

/// Reads a TLS key, which is created if it is missing.
fn read_or_create_key(tree: &mut FileTree<'_>, name: &str) -> anyhow::Result<KeyPair> {
    if !tree.has(name)? {
        tree.create(name, &KeyPair::generate()?.serialize_pem())?;
    }
    let invalid = format!("cannot use `{}`", tree.path(name).display());
    KeyPair::from_pem(&tree.text(name)?).context(invalid)
}

fn certificate_names(plan: &Plan, host: &Host, role: Role) -> Vec<String> {
    let mut names = vec![host.name.clone()];
    match (plan.platform, role) {
        (Platform::Systemd, _) => {}
        (Platform::Kubernetes, Role::Node) => names.push(plan.service_name("")),
        // For published and forwarded ports.
        _ => names.push("localhost".to_owned()),
    }

    if let Some(aliases) = plan.aliases.get(&role) {
        names.extend(aliases.iter().cloned());
    }
    names
}

fn sign_certificate(
    authority: &Authority,
    key: &KeyPair,
    names: &[String],
    role: Role,
) -> anyhow::Result<String> {
    let mut usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    // With this usage, a service on a node's host could pass for that node on the peer port.
    if role == Role::Node {
        usages.push(ExtendedKeyUsagePurpose::ClientAuth);
    }

    let subject = format!("Candor {}", role.name());
    let params = certs::certificate_params(names, &subject, certs::DAYS, &usages)?;
    Ok(params.signed_by(key, authority)?.pem())
}
