//! `candor ops keys tenant`: a tenant's key ring, and its register in the ledger.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use candor_client::{Client, Gap, KeyError, KeyRing, TenantKey};
use candor_ledger::entry::tenant::{Change, Register, RegisteredKey};
use candor_ledger::escape::escaped;
use clap::{ArgGroup, Subcommand};
use serde_json::json;

use super::ring_file::{RingFile, read_ring};
use super::wrapping::Wrapping;
use crate::common::error::Usage;
use crate::common::output::{Lines, Output};
use crate::common::secrets::write_secret;
use crate::common::session::{self, Connection, LostKeys};

#[derive(Subcommand)]
pub(crate) enum Command {
    /// List the tenant's keys and settings.
    Show {
        #[command(flatten)]
        connection: Connection,
    },
    /// Generate a new key, add it to the key ring, and register it.
    ///
    /// The ring is the file that `tenant_key_file` names. It keeps all earlier keys, for reading,
    /// searching and erasing. After an interruption, run the command again.
    Rotate {
        #[command(flatten)]
        lost: LostKeys,
        #[command(flatten)]
        connection: Connection,
    },
    /// Register existing keys, and add them to the key ring.
    ///
    /// Searches, erasures and proofs then need these keys. The key that writes stays the same.
    Register {
        /// Key file or key ring, with mode 0600. Default: the configured ring.
        file: Option<PathBuf>,
        #[command(flatten)]
        connection: Connection,
    },
    /// Forbid further writing with a key.
    ///
    /// This cannot be undone. Keep the key in the ring: searches and erasures still need it.
    Retire {
        /// ID of the key.
        id: String,
        #[command(flatten)]
        connection: Connection,
    },
    /// Change the tenant's settings.
    #[command(group(ArgGroup::new("settings").required(true).multiple(true)))]
    Set {
        /// Whether the nodes refuse a person who is not under a registered key that the entry names.
        /// Upgrade all clients first.
        #[arg(long, group = "settings", value_name = "BOOL")]
        strict: Option<bool>,
        /// Whether all IDs that differ only in letter case are one person, and not only e-mail addresses.
        #[arg(long, group = "settings", value_name = "BOOL")]
        fold_case: Option<bool>,
        #[command(flatten)]
        connection: Connection,
    },
    /// Write an auditor's key ring, which computes pseudonyms and cannot decrypt contents.
    ///
    /// Use it as `tenant_key_file` to search, or with `candor verify --tenant-key`. Write a
    /// new one after each rotation.
    Auditor {
        /// File to create. It must not exist.
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
        /// Key ring to derive it from. Default: the configured ring.
        #[arg(long, value_name = "FILE")]
        ring: Option<PathBuf>,
        /// Client configuration file. Default: `$CANDOR_CONFIG`, then `./.candor-dev/client.toml`,
        /// then `./ledger`.
        #[arg(long, value_name = "FILE", conflicts_with = "ring")]
        config: Option<PathBuf>,
    },
}

pub(super) fn run(command: Command, output: Output) -> anyhow::Result<ExitCode> {
    session::block_on(async {
        let (connection, headline) = match command {
            Command::Auditor { out, ring, config } => {
                return write_auditor_ring(&out, ring, config.as_deref());
            }
            Command::Show { connection } => (connection, None),
            Command::Rotate { lost, connection } => {
                let headline = rotate(&connection, &lost.ids).await?;
                (connection, Some(headline))
            }
            Command::Register { file, connection } => {
                let headline = register_keys(&connection, file.as_deref()).await?;
                (connection, Some(headline))
            }
            Command::Retire { id, connection } => {
                let headline = retire(&connection.client()?, id).await?;
                (connection, Some(headline))
            }
            Command::Set {
                strict,
                fold_case,
                connection,
            } => {
                let mut change = Change::default();
                change.strict = strict;
                change.fold_case = fold_case;
                connection.client()?.change_register(change).await?;
                (connection, None)
            }
        };

        show(&connection.client()?, headline, output).await
    })
}

/// Brings a new key into the ring and the register. Returns the headline to print.
async fn rotate(connection: &Connection, lost: &[String]) -> anyhow::Result<String> {
    let (path, wrapping) = configured_ring(&connection.file()?)?;
    let file = RingFile::lock(&path, wrapping)?;
    let ring = file.read()?;
    let client = connection.client()?;
    let current = Arc::clone(ring.current().ok_or(KeyError::Auditor)?);
    let register = require_register(&client).await?;

    // A rotation from an outdated copy would leave nobody with all keys.
    let is_missing = |key: &&RegisteredKey| !ring.holds(key) && !lost.contains(&key.id);
    let missing: Vec<_> = register
        .keys()
        .iter()
        .filter(is_missing)
        .map(|key| Gap::MissingKey(key.id.clone()))
        .collect();
    LostKeys::explain(Gap::ensure_no_missing_key(&missing).map_err(Into::into))?;

    match require_lasting_holds(&client).await {
        // Whoever has lost a key may be unable to set such a hold again.
        Err(error) if !lost.is_empty() => eprintln!("warning: {error:#}"),
        checked => checked?,
    }

    let next = file.next_key(ring.tenant())?;
    let ring = ring.with_last(Arc::clone(&next))?;

    // The ring has the key before the ledger demands it, and writes with it only afterwards.
    file.write(&ring.clone().with_last(current)?)?;
    register_all(&client, &register, &ring).await?;
    file.write(&ring)?;
    file.forget_next_key()?;

    Ok(format!(
        "rotated to tenant key {}\n\
         Back up `{}`, copy it to every client of the tenant, and restart those that run. Until then \
         they write with their old key, and cannot search for persons. The cache starts empty under \
         the new key.",
        next.id(),
        file.name()
    ))
}

/// Fails if a hold on a person would not cover their cases under a new key.
async fn require_lasting_holds(client: &Client) -> anyhow::Result<()> {
    let Some(holds) = candor_client::internal::holds_without_id(client).await? else {
        eprintln!(
            "warning: this token may not search, so nothing checked for holds that 0.6.0 set on \
             persons: set those again, or they miss the later cases"
        );
        return Ok(());
    };
    ensure!(
        holds.is_empty(),
        "these holds know their person only under the present key, and would miss the later cases: {}. \
         Set each again with `candor hold set --person ID`, by the person's own ID, or lift it",
        candor_client::internal::list_cases(&holds)
    );
    Ok(())
}

/// Registers the keys of a file, or else of the configured ring. Returns the headline to print.
async fn register_keys(connection: &Connection, key_file: Option<&Path>) -> anyhow::Result<String> {
    let (path, wrapping) = configured_ring(&connection.file()?)?;
    let client = connection.client()?;
    let register = require_register(&client).await?;
    let keys = match key_file {
        Some(key_file) => read_ring(key_file, &Wrapping::default())?,
        None => read_ring(&path, &wrapping)?,
    };

    let own = client.key_ring().and_then(KeyRing::current);
    if own.is_none() || keys.current().is_none() {
        return Err(KeyError::Auditor.into());
    }

    if let Some(key_file) = key_file {
        let file = RingFile::lock(&path, wrapping)?;
        let merged = merge(file.read()?, &keys).with_context(|| {
            let key_file = key_file.display();
            let tenant = client.tenant();
            format!("`{key_file}` does not fit the key ring of tenant `{tenant}`")
        })?;
        if let Some(ring) = merged {
            file.write(&ring)?;
        }
    }

    register_all(&client, &register, &keys).await?;
    // Once there is a key, the client's own no longer registers itself.
    if register.keys().is_empty()
        && let Some(own) = own
    {
        let register = require_register(&client).await?;
        register_all(&client, &register, &KeyRing::from(Arc::clone(own))).await?;
    }
    Ok(format!("registered tenant key {}", keys.ids().join(", ")))
}

/// Adds keys to a ring, before its last. Returns `None` if it has them all.
fn merge(mut ring: KeyRing, keys: &KeyRing) -> anyhow::Result<Option<KeyRing>> {
    let current = Arc::clone(ring.current().ok_or(KeyError::Auditor)?);
    let count = ring.ids().len();
    for key in full_keys(keys) {
        ring = ring.with_last(Arc::clone(key))?;
    }

    let ring = ring.with_last(current)?;
    if ring.ids().len() > count {
        Ok(Some(ring))
    } else {
        Ok(None)
    }
}

/// Returns the keys that can encrypt and decrypt. An auditor's ring has none.
fn full_keys(ring: &KeyRing) -> impl Iterator<Item = &Arc<TenantKey>> {
    ring.ids().into_iter().filter_map(|id| ring.key(&id))
}

/// Registers the keys of a ring that are not registered yet.
async fn register_all(client: &Client, register: &Register, ring: &KeyRing) -> anyhow::Result<()> {
    for id in ring.ids() {
        if let Some(known) = register.key(&id) {
            ensure!(ring.holds(known), "another key has the ID `{id}` already");
            continue;
        }

        let mut change = Change::default();
        change.key = ring.check(&id).map(|check| RegisteredKey::new(&id, check));
        client.change_register(change).await?;
    }
    Ok(())
}

/// Forbids writing with a key. Returns the headline to print.
async fn retire(client: &Client, id: String) -> anyhow::Result<String> {
    let register = require_register(client).await?;
    let headline = format!("retired tenant key {id}");
    if register.key(&id).is_none() {
        let id = escaped(&id);
        bail!("tenant key `{id}` is not registered: `candor ops keys tenant show` lists the keys");
    }
    if !register.is_usable(&id) {
        return Ok(headline);
    }

    let own = client.key_ring().and_then(KeyRing::current);
    let is_other_usable_key = |key: &RegisteredKey| key.id != id && register.is_usable(&key.id);
    ensure!(
        own.is_none_or(|own| own.id() != id) && register.keys().iter().any(is_other_usable_key),
        "tenant key `{id}` is the one that writes: run `candor ops keys tenant rotate` first"
    );

    let mut change = Change::default();
    change.retire = Some(id);
    client.change_register(change).await?;
    Ok(headline)
}

fn write_auditor_ring(
    out: &Path,
    ring: Option<PathBuf>,
    config: Option<&Path>,
) -> anyhow::Result<ExitCode> {
    let (path, wrapping) = match ring {
        Some(path) => (path, Wrapping::default()),
        None => configured_ring(&candor_client::internal::owner::find_config(config)?)?,
    };
    let ring = read_ring(&path, &wrapping)?;
    write_secret(out, &ring.for_auditor().to_secret_text())?;
    eprintln!(
        "wrote {}; keep it secret, because it confirms guesses of names and prompts",
        out.display()
    );
    Ok(ExitCode::SUCCESS)
}

/// One key in the output of `show`.
struct KeyRow {
    id: String,
    state: &'static str,
    in_ring: bool,
    /// Whether this client writes with it.
    is_current: bool,
}

/// Lists the registered keys, and then those that only the ring has.
fn key_rows(register: &Register, ring: Option<&KeyRing>) -> Vec<KeyRow> {
    let current = ring.and_then(KeyRing::current).map(|key| key.id());
    let row = |id: String, state, in_ring| KeyRow {
        is_current: in_ring && current.as_ref() == Some(&id),
        id,
        state,
        in_ring,
    };

    let mut rows = Vec::new();
    for key in register.keys() {
        let state = if register.is_usable(&key.id) {
            "registered"
        } else {
            "retired"
        };
        let in_ring = ring.is_some_and(|ring| ring.holds(key));
        rows.push(row(key.id.clone(), state, in_ring));
    }

    for id in ring.map(KeyRing::ids).unwrap_or_default() {
        if register.key(&id).is_none() {
            let in_ring = true;
            rows.push(row(id, "unregistered", in_ring));
        }
    }
    rows
}

async fn show(
    client: &Client,
    headline: Option<String>,
    output: Output,
) -> anyhow::Result<ExitCode> {
    let register = client.register().await?;
    let can_register = register.is_some();
    let register = register.unwrap_or_default();

    let keys = key_rows(&register, client.key_ring());
    let listed = keys.iter().map(|key| {
    json!({ "id": key.id, "state": key.state, "in_ring": key.in_ring, "writes": key.is_current })
    });

    let setting = |value: bool| register.exists().then_some(value);
    let strict = setting(register.is_strict());
    let fold_case = setting(register.folds_case());
    let fields = json!({
        "tenant": client.tenant(),
        "can_register": can_register,
        "keys": listed.collect::<Vec<_>>(),
        "strict": strict,
        "fold_case": fold_case,
    });

    output.print(fields, || {
        let mut text = Lines::default();
        if let Some(headline) = &headline {
            text.push(format_args!("{headline}\n"));
        }

        text.push(format_args!("tenant     {}", escaped(client.tenant())));
        for key in &keys {
            let note = if key.is_current {
                ", current"
            } else if key.in_ring {
                ""
            } else {
                ", missing from this client's ring"
            };
            text.push(format_args!("key        {}  {}{note}", key.id, key.state));
        }

        match strict.zip(fold_case) {
            Some((strict, fold_case)) => {
                text.push(format_args!("strict     {strict}\nfold case  {fold_case}"));
            }
            None if can_register => text.push("register   none until its first use"),
            None => text.push(format_args!("register   {}", KeyError::NoRegister)),
        }
        text.into_text()
    })
}

async fn require_register(client: &Client) -> Result<Register, candor_client::Error> {
    Ok(client.register().await?.ok_or(KeyError::NoRegister)?)
}

/// Returns the path of a client configuration's key ring, and how that file is wrapped.
fn configured_ring(config: &Path) -> anyhow::Result<(PathBuf, Wrapping)> {
    let connection = candor_client::Connection::read(config)?;
    let path = connection.tenant_key_file;
    let wrapping = Wrapping {
        unwrap: connection.tenant_key_unwrap,
        wrap: connection.tenant_key_wrap,
        wrap_setting: "tenant_key_wrap_command",
    };
    let problem = "the configuration has no `tenant_key_file`: set it to the tenant's key ring, or \
                   to a first key from `candor ops keys generate --purpose tenant`";
    Ok((path.ok_or_else(|| Usage(problem.to_owned()))?, wrapping))
}
