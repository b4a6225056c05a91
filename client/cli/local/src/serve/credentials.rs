//! Creates the keys, tokens and certificates that a ledger's directory does not have yet.
//!
//! No secret is ever replaced, so a start finishes what an interrupted one began.

use std::net::Ipv4Addr;
use std::path::Path;

use anyhow::{Context as _, ensure};
use candor_admin::certs;
use candor_client::TenantKey;
use candor_ledger::entry::reserved;
use candor_ledger::signature::SigningKeys;
use candor_node::api::principal::Right;
use candor_node::api::tokens::token_line;
use candor_services::files::read_text;
use candor_services::secrets::{fill_random, read_secret, write_secret};
use candor_storage::file::{self, AtomicWrite};
use rcgen::{ExtendedKeyUsagePurpose, KeyPair};

use super::layout::{self, OPERATORS, TENANT};
use crate::provision::add_token;

const ADMINISTRATOR: &str = "administrator";

/// With `audit`, the console's link signs the administrator in.
const ADMINISTRATOR_RIGHTS: [Right; 4] = [Right::Read, Right::Write, Right::Audit, Right::Admin];

pub(super) fn create_missing() -> anyhow::Result<()> {
    file::create_private_directory(file::parent(Path::new(layout::CA)))?;
    // Once a node has run, new keys would not fit. Whatever needs a lost one reports that.
    if !Path::new(layout::DATA).exists() && !Path::new(layout::POLICY).exists() {
        create_ledger_keys()?;
    }

    create_tokens()?;
    issue_certificates()
}

/// Keeps Git from offering the directory's keys and tokens for a commit.
pub(super) fn hide_from_git() -> std::io::Result<()> {
    file::replace(Path::new(layout::GITIGNORE), "*\n")
}

fn create_ledger_keys() -> anyhow::Result<()> {
    file::sync_directory(Path::new(".."))?;
    hide_from_git()?;

    let log_key = Path::new(layout::LOG_KEY);
    if !log_key.exists() {
        let mut id = [0; 8];
        fill_random(&mut id);
        let origin = format!("candor.local/{}", hex::encode(id));
        let keys = SigningKeys::generate(&origin, &mut fill_random)?;
        write_secret(log_key, &keys.to_secret_text())?;
    }

    let tenant_key = Path::new(layout::TENANT_KEY);
    if !tenant_key.exists() {
        let key = TenantKey::generate(TENANT, &mut fill_random)?;
        write_secret(tenant_key, &key.to_secret_text())?;
    }
    Ok(())
}

fn create_tokens() -> anyhow::Result<()> {
    use Right::{Admin, Anchor, Audit, AuditAll, Backup, Operate, Read, Write};

    let tokens = Path::new(layout::TOKENS);
    ensure!(
        tokens.exists() || !Path::new(layout::CLIENT_TOKEN).exists(),
        "`{}` is missing: bring it back from your copy",
        layout::TOKENS
    );

    let add = |file, tenant, actor, rights: &[Right]| {
        add_token(tokens, Path::new(file), tenant, actor, rights)
    };
    add(layout::CLIENT_TOKEN, TENANT, "owner", &[Read, Write, Audit])?;
    // It erases what it learns of late.
    add(layout::GATEWAY_TOKEN, TENANT, "gateway", &[Read, Write])?;
    // Programs act as the owner, and must not be able to appoint their own approvers.
    add(
        layout::ADMINISTRATOR_TOKEN,
        TENANT,
        ADMINISTRATOR,
        &ADMINISTRATOR_RIGHTS,
    )?;
    add(
        layout::ANCHOR_TOKEN,
        reserved::TENANT,
        "anchor",
        &[Anchor, AuditAll],
    )?;
    add(
        layout::OPERATOR_TOKEN,
        OPERATORS,
        "operator",
        &[Operate, Admin, AuditAll, Backup],
    )
}

/// Gives the administrator of a directory of release 0.3.0 the rights that a new one has.
pub(super) fn let_administrator_sign_in() -> anyhow::Result<()> {
    let token = read_secret(Path::new(layout::ADMINISTRATOR_TOKEN))?;
    let line = |rights: &[Right]| token_line(token.trim(), TENANT, ADMINISTRATOR, rights);
    let former = line(&[Right::Read, Right::Write, Right::Admin]);
    let current = line(&ADMINISTRATOR_RIGHTS);

    let path = Path::new(layout::TOKENS);
    let lines = read_text(path)?.replace(former.trim(), current.trim());
    ensure!(
        lines.contains(current.trim()),
        "the administrator's line in `{}` was edited: add the right `audit` to it yourself",
        layout::TOKENS
    );
    Ok(AtomicWrite::new(path).private().write(lines)?)
}

/// Issues both certificates again for the same keys, so that nobody has to renew them.
///
/// Loopback needs TLS because of the machine's other users: they could otherwise speak on the peer
/// port, or collect tokens on the port of a node that is down.
fn issue_certificates() -> anyhow::Result<()> {
    let ca_key = read_or_create_key(layout::CA_KEY)?;
    let ca = certs::ca_params(certs::CA_NAME)?;
    file::replace(Path::new(layout::CA), ca.self_signed(&ca_key)?.pem())?;

    let hosts = [Ipv4Addr::LOCALHOST.to_string()];
    let usages = [
        ExtendedKeyUsagePurpose::ServerAuth,
        ExtendedKeyUsagePurpose::ClientAuth,
    ];
    let key = read_or_create_key(layout::CERTIFICATE_KEY)?;
    let certificate = certs::certificate_params(&hosts, "Candor node", certs::CA_DAYS, &usages)?
        .signed_by(&key, &certs::Authority::new(ca, ca_key))?;
    Ok(file::replace(
        Path::new(layout::CERTIFICATE),
        certificate.pem(),
    )?)
}

fn read_or_create_key(name: &str) -> anyhow::Result<KeyPair> {
    let path = Path::new(name);
    if !path.exists() {
        write_secret(path, &KeyPair::generate()?.serialize_pem())?;
    }
    KeyPair::from_pem(&read_secret(path)?).with_context(|| format!("cannot use `{name}`"))
}
