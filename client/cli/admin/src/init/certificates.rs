//! Issues the certificates of a deployment, and rotates their CA.

use std::path::Path;

use anyhow::Context as _;
use rcgen::{ExtendedKeyUsagePurpose, KeyPair};
use sha2::{Digest as _, Sha256};

use super::credentials::{CA, CA_KEY, read_or_create_key};
use super::plan::{Host, Plan, Platform, Role};
use super::tree::{FileTree, Step};
use crate::ca::{self, IssuingCa};
use crate::certs;

/// The CA that a rotation brings in. The operator may put a company's there.
const NEXT_CA: &str = "offline/next-ca.crt";
pub(super) const NEXT_CA_KEY: &str = "offline/next-ca.key";

/// The certificate of one process.
struct Certificate {
    role: Role,
    path: String,
    key: String,
    names: Vec<String>,
}

impl Certificate {
    fn all(plan: &Plan) -> impl Iterator<Item = Self> {
        let servers = plan.processes().filter(|(_, role)| plan.listens(*role));
        servers.map(|(host, role)| {
            let (certificate, key) = role.tls_files();
            Self {
                role,
                path: host.file(role, certificate),
                key: host.file(role, key),
                names: names(plan, host, role),
            }
        })
    }

    /// Whether it exists, and the CAs that will stay accept it.
    fn is_accepted(&self, tree: &FileTree<'_>) -> anyhow::Result<bool> {
        let is_switched = tree.written.ca_rotation == Some(Step::Switch) && tree.has(NEXT_CA)?;
        let cas = tree.text(if is_switched { NEXT_CA } else { CA })?;
        Ok(tree
            .text(&self.path)
            .is_ok_and(|text| ca::is_accepted(&text, &cas)))
    }

    fn is_current(&self, tree: &FileTree<'_>) -> anyhow::Result<bool> {
        let has_names = tree.written.certificates.get(&self.path) == Some(&self.names);
        Ok(has_names && tree.has(&self.key)? && self.is_accepted(tree)?)
    }

    fn sign(&self, authority: &IssuingCa, key: &KeyPair) -> anyhow::Result<String> {
        let mut usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        // With this usage, a service on a node's host could pass for that node on the peer port.
        if self.role == Role::Node {
            usages.push(ExtendedKeyUsagePurpose::ClientAuth);
        }

        let subject = format!("Candor {}", self.role.name());
        let params = certs::certificate_params(&self.names, &subject, certs::DAYS, &usages)?;
        let failed = || format!("no certificate for {}", self.names.join(", "));
        authority.issue(&params, key).with_context(failed)
    }
}

/// Tries the CA on every certificate that a run will issue, before that run changes anything.
/// `retired` lists the directories that start anew.
pub(super) fn try_ca(
    tree: &FileTree<'_>,
    plan: &Plan,
    renew: bool,
    retired: &[String],
) -> anyhow::Result<()> {
    for certificate in Certificate::all(plan) {
        let path = Path::new(&certificate.path);
        let is_retired = retired.iter().any(|directory| path.starts_with(directory));
        let is_due = renew || !certificate.is_current(tree)?;
        if is_retired || (is_due && !tree.is_edited(&certificate.path)?) {
            certificate.sign(&load_ca(tree)?, &KeyPair::generate()?)?;
        }
    }
    Ok(())
}

/// Issues the certificates that are missing, lack a name or are not accepted, and with `renew` all
/// others too. One that the operator has put in place stays.
pub(super) fn issue(tree: &mut FileTree<'_>, plan: &Plan, renew: bool) -> anyhow::Result<()> {
    let mut has_invalid = false;
    for certificate in Certificate::all(plan) {
        let path = &certificate.path;
        tree.derived.insert(path.clone());
        if tree.is_edited(path)? {
            // Browsers and applications may trust other CAs, but nodes and their clients do not.
            let needs_our_ca = matches!(certificate.role, Role::Node | Role::Anchor);
            if needs_our_ca && !certificate.is_accepted(tree)? {
                tree.warnings.push(format!(
                    "`{}` is your own, and the deployment's CA does not accept it: replace it, or \
                     delete it to get a new one",
                    tree.path(path).display()
                ));
            } else if renew {
                tree.not_renewed.insert(path.clone());
            }
            continue;
        }
        if !renew && certificate.is_current(tree)? {
            continue;
        }

        has_invalid |= tree.has(path)? && !certificate.is_accepted(tree)?;
        let authority = load_ca(tree)?;
        let key = read_or_create_key(tree, &certificate.key)?;
        tree.put(path, certificate.sign(&authority, &key)?)?;
        tree.written
            .certificates
            .insert(certificate.path, certificate.names);
    }

    if has_invalid && matches!(tree.written.ca_rotation, None | Some(Step::Finish)) {
        tree.warnings.push(format!(
            "some certificates had expired or were not from a CA in `{CA}`, and were replaced: \
             their hosts fail until all are installed, which `--rotate-ca` avoids for a new CA"
        ));
    }
    Ok(())
}

/// Takes a step of the CA's rotation. Each can be repeated.
pub(super) fn rotate(tree: &mut FileTree<'_>, plan: &Plan, step: Step) -> anyhow::Result<()> {
    match step {
        Step::Start => trust_next_ca(tree, plan)?,
        Step::Switch if tree.has(NEXT_CA_KEY)? => {
            tree.retire(CA_KEY)?;
            tree.rename(NEXT_CA_KEY, CA_KEY)?;
        }
        // The key is offline, unless this step is being repeated.
        Step::Switch => {
            let next = tree.text(NEXT_CA)?;
            let key = KeyPair::generate()?;
            for certificate in Certificate::all(plan) {
                let issued = load_ca(tree).and_then(|authority| certificate.sign(&authority, &key));
                anyhow::ensure!(
                    issued.is_ok_and(|issued| ca::is_accepted(&issued, &next)),
                    "`{}` is missing: bring it back for this run",
                    tree.path(NEXT_CA_KEY).display()
                );
            }
        }
        Step::Finish if tree.has(NEXT_CA)? => {
            tree.keep_copy(CA)?;
            tree.rename(NEXT_CA, CA)?;
        }
        Step::Finish => {}
    }

    tree.written.ca_rotation = Some(step);
    Ok(())
}

fn trust_next_ca(tree: &mut FileTree<'_>, plan: &Plan) -> anyhow::Result<()> {
    if !tree.has(NEXT_CA)? {
        let key = read_or_create_key(tree, NEXT_CA_KEY)?;
        // Some clients try only the first CA of a name.
        let id = hex::encode(Sha256::digest(key.public_key_raw()));
        let params = certs::ca_params(&format!("{} {id:.8}", certs::CA_NAME))?;
        tree.create(NEXT_CA, &params.self_signed(&key)?.pem())?;
    }

    let authority = IssuingCa::load(&tree.path(NEXT_CA))?;
    for certificate in Certificate::all(plan) {
        certificate.sign(&authority, &KeyPair::generate()?)?;
    }

    let trusted = tree.text(CA)?;
    let next = tree.text(NEXT_CA)?;
    if !trusted.contains(next.trim()) {
        tree.replace(CA, format!("{}\n{}\n", trusted.trim(), next.trim()))?;
    }
    Ok(())
}

fn load_ca(tree: &FileTree<'_>) -> anyhow::Result<IssuingCa> {
    anyhow::ensure!(
        tree.has(CA_KEY)?,
        "new certificates need the CA's key `{}`: bring it back, and run `candor ops init` again",
        tree.path(CA_KEY).display()
    );
    IssuingCa::load(&tree.path(CA))
}

fn names(plan: &Plan, host: &Host, role: Role) -> Vec<String> {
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
