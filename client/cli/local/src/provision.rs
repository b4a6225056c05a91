//! The steps of a first start that `candor dev` and `candor serve` share. Each can be repeated.

use std::path::Path;

use candor_client::Client;
use candor_ledger::entry::tenant::{Change, RegisteredKey};
use candor_node::api::principal::Right;
use candor_node::api::tokens::{new_token, token_line};
use candor_services::files::read_text;
use candor_services::secrets::{fill_random, write_secret};
use candor_storage::file::AtomicWrite;

/// Creates a token in `file`, unless that exists, and lists it in the nodes' token file.
pub(crate) fn add_token(
    tokens: &Path,
    file: &Path,
    tenant: &str,
    actor: &str,
    rights: &[Right],
) -> anyhow::Result<()> {
    if file.exists() {
        return Ok(());
    }

    let mut random = [0; 32];
    fill_random(&mut random);
    let token = new_token(random);

    let mut lines = String::new();
    if tokens.exists() {
        lines.extend(read_text(tokens)?.lines().flat_map(|line| [line, "\n"]));
    }
    lines.push_str(&token_line(&token, tenant, actor, rights));

    // In this order, an interruption leaves at worst a line that no token matches.
    AtomicWrite::new(tokens).private().write(lines)?;
    write_secret(file, &token)
}

/// Registers the tenant key, unless the tenant has a register or the ledger cannot have one.
pub(crate) async fn register_key(client: &Client) -> anyhow::Result<()> {
    let key = client.key_ring().and_then(|ring| {
        let id = ring.current()?.id();
        Some(RegisteredKey::new(&id, ring.check(&id)?))
    });

    if key.is_some()
        && client
            .register()
            .await?
            .is_some_and(|register| !register.exists())
    {
        let mut change = Change::default();
        change.key = key;
        client.change_register(change).await?;
    }
    Ok(())
}
