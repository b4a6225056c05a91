//! `candor ops tenant create`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use candor_client::{Caller, Client, Fault, KeyRing, TenantKey};
use candor_ledger::entry::tenant::{Change, RegisteredKey};
use serde_json::json;

use super::describe_quota;
use super::size::Quota;
use crate::common::admin::{AdminFlags, time_after};
use crate::common::output::Output;
use crate::common::secrets::{fill_random, write_secret};

/// The actor that registers the key.
const CREATION: &str = "tenant-creation";
const TOKEN_LIFETIME: Duration = Duration::from_mins(10);

pub(super) async fn run(
    name: &str,
    Quota(bytes): Quota,
    key_file: Option<&Path>,
    flags: &AdminFlags,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let admin = flags.client()?;
    let key = Arc::new(TenantKey::generate(name, &mut fill_random)?);
    let default = PathBuf::from(format!("{}.key", name.replace('/', "-")));
    let path = key_file.unwrap_or(&default);

    // The error about a key file that exists would hide this one.
    let tenants = admin.admin().tenants().await?.tenants;
    if path.exists() && tenants.iter().any(|tenant| tenant.name == name) {
        bail!("tenant `{name}` exists already");
    }
    write_secret(path, &key.to_secret_text())?;

    // The result is `Ok(false)` if the tenant exists already.
    let created = admin.admin().create_tenant(name, bytes).await;
    let file = path.display();
    match created {
        Ok(true) => {}
        Err(error) if error.fault() == Fault::World => {
            return Err(error).context(format!("if the tenant was created, `{file}` is its key"));
        }
        refused => {
            // Nothing was written with the key, and it could be mistaken for the tenant's own.
            drop(fs::remove_file(path));
            refused?;
            bail!("tenant `{name}` exists already");
        }
    }

    register(&admin, flags, key).await.with_context(|| {
        format!(
            "created tenant `{name}` with the key `{file}`, which is not registered before the first \
             write with it"
        )
    })?;

    let fields = json!({ "tenant": name, "quota_bytes": bytes, "tenant_key_file": path });
    output.print(fields, || {
        format!(
            "created tenant {name} with {}\nwrote {file}: back it up, because no content can be read \
             without it",
            describe_quota(bytes)
        )
    })
}

/// Registers the key as the tenant, with a token that exists only for the duration.
async fn register(admin: &Client, flags: &AdminFlags, key: Arc<TenantKey>) -> anyhow::Result<()> {
    let mut holder = Caller::default();
    key.tenant().clone_into(&mut holder.tenant);
    CREATION.clone_into(&mut holder.actor);
    holder.rights = vec!["append".to_owned()];
    holder.expires = Some(time_after(TOKEN_LIFETIME));
    let (secret, token) = admin.admin().create_token(&holder).await?;

    let work = async {
        let id = key.id();
        let check = KeyRing::from(Arc::clone(&key)).check(&id);
        let mut change = Change::default();
        change.key = check.map(|check| RegisteredKey::new(&id, check));

        let client = flags.client_of(&holder.tenant, &secret, Some(Arc::clone(&key)))?;
        anyhow::Ok(client.change_register(change).await?)
    };
    let outcome = work.await;

    let revoked = admin.admin().revoke_tokens(&[token.id]).await;
    outcome?;
    revoked?;
    Ok(())
}
