//! Adds a witness or a time-stamp authority: tries it, and then names it in the anchor's
//! configuration and in the trust policy.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use candor_client::{Client, VerifiedCheckpoint};
use candor_ledger::escape::escaped;
use candor_ledger::head::Head;
use candor_ledger::policy::Policy;
use candor_storage::file;
use prometheus_client::registry::Registry;
use tokio::time::{Instant, sleep};
use toml::Value;

use super::authority::AuthorityClient;
use super::config::{self, Config};
use super::http::Http;
use super::metrics::Metrics;
use super::pause::Pause;
use super::task::refuse_drill;
use super::witness::{Refusal, WitnessClient};
use super::{create_head_key, heads, policy};
use crate::files::{read_certificate, read_text};
use crate::recovery::with_comments;

const HEAD_KEY_FILE: &str = "head.key";
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub struct NewParty {
    pub name: String,
    pub url: String,
    pub kind: PartyKind,
}

#[derive(Debug)]
pub enum PartyKind {
    Witness {
        key: String,
        is_checker: bool,
        /// How long its operator may take to register the ledger.
        wait: Duration,
    },
    Authority {
        certificate: PathBuf,
    },
}

/// Adds a party to the configuration at `path` and to the policy in `trust`, which change only if it
/// has answered. `tell` gets what a witness's operator must do. Returns the new policy.
pub async fn add_party(
    party: &NewParty,
    path: &Path,
    trust: &Path,
    tell: fn(&str),
) -> anyhow::Result<Policy> {
    let old = Config::read(path)?;
    let policy =
        Policy::parse(&read_text(trust)?).with_context(|| format!("`{}`", trust.display()))?;
    let config = party.added_to(&old)?;

    let client = Client::from_config(&config.client)?;
    let is_own = policy
        .keysets()
        .iter()
        .any(|keys| keys.origin() == client.origin());
    ensure!(
        is_own,
        "`{}` is the policy of another ledger",
        trust.display()
    );
    let checkpoint = client.checkpoint(None).await?;
    refuse_drill(&client, &checkpoint).await?;

    let http = Http::new(config.timeout)?;
    let pause = Pause::new(RETRY_INTERVAL);
    match &party.kind {
        PartyKind::Witness { wait, .. } => {
            let heads = config.heads.as_ref().context("the witness has no table")?;
            // The key stays after a failure, because the witness may be about to register it.
            if old.heads.is_none() && !heads.key.exists() {
                create_head_key(client.origin(), &heads.key)?;
            }
            let witness = party
                .witness_in(&config)
                .context("the witness has no table")?;
            let witness = WitnessClient::new(witness.clone(), http, pause);
            try_witness(witness, &heads.key, &client, &checkpoint, *wait, tell).await?;
        }
        PartyKind::Authority { certificate } => {
            let mut authority = party
                .authority_in(&config)
                .context("the authority has no table")?
                .clone();
            let copy = std::mem::replace(&mut authority.certificate, certificate.clone());
            let metrics = Metrics::register(&mut Registry::default());
            let note = checkpoint.note().encode();
            AuthorityClient::new(&authority, &http, pause, &metrics)?
                .stamp(note.as_bytes(), checkpoint.sealed())
                .await?;
            file::replace(&copy, fs::read(certificate)?)?;
        }
    }

    // The trial may have taken minutes, in which somebody else may have added a party.
    let config = party.added_to(&Config::read(path)?)?;
    let policy_text = read_text(trust)?;
    let extended = policy::extend(&Policy::parse(&policy_text)?, &config)
        .with_context(|| format!("cannot add it to `{}`", trust.display()))?;

    // In this order, a crash leaves no policy that requires a party whom nobody asks.
    let (_, text) = &config.source;
    file::replace(path, text)?;
    file::replace(trust, with_comments(&extended.to_text(), &policy_text))?;
    Ok(extended)
}

async fn try_witness(
    mut witness: WitnessClient,
    key_file: &Path,
    client: &Client,
    checkpoint: &VerifiedCheckpoint,
    wait: Duration,
    tell: fn(&str),
) -> anyhow::Result<()> {
    let key = heads::read_key(key_file)?;
    let name = witness.config.name.clone();
    let mut registration = Some(format!(
        "The witness does not know this ledger yet. Its operator must register:\n  origin  {}\n  key     {}\n\
         Waiting for that. You can also stop now, and run this command again afterwards.",
        client.origin(),
        key.verifier_key()
    ));

    let deadline = Instant::now() + wait;
    let mut tree = Head::of(checkpoint.checkpoint());
    loop {
        let head = key.sign(&tree)?;
        let size = tree.size;
        let refusal = match witness.refusal_while_paused() {
            Some(refusal) => refusal,
            None => match witness
                .submit(&head, size, |old| client.consistency_path(old, size))
                .await
            {
                Ok(_) => return Ok(()),
                Err(refusal) => refusal,
            },
        };

        let may_pass = match refusal {
            Refusal::UnknownKey(_) | Refusal::UnknownLog(_) => {
                registration.take().inspect(|text| tell(text));
                true
            }
            // Registering a ledger may take a restart.
            Refusal::Unreachable(_) => registration.is_none(),
            Refusal::Busy(_) => true,
            _ => false,
        };
        if !may_pass || Instant::now() >= deadline {
            bail!(
                "the witness `{name}` did not cosign: {}",
                escaped(&refusal.to_string())
            );
        }
        sleep(RETRY_INTERVAL).await;
        tree = Head::of(client.checkpoint(None).await?.checkpoint());
    }
}

impl NewParty {
    /// Returns a configuration with this party. One that has it already stays as it is.
    fn added_to(&self, old: &Config) -> anyhow::Result<Config> {
        let (path, text) = &old.source;
        let name = Value::from(self.name.as_str());
        let url = Value::from(self.url.as_str());
        let has_url = |known: &reqwest::Url| self.url.parse().as_ref() == Ok(known);

        let (is_same, table) = match &self.kind {
            PartyKind::Witness {
                key, is_checker, ..
            } => {
                let is_same = self.witness_in(old).map(|known| {
                    has_url(&known.url)
                        && known.key.to_string() == key.trim()
                        && known.checker == *is_checker
                });
                let heads = match old.heads {
                    Some(_) => String::new(),
                    None => format!("[heads]\nkey = \"{HEAD_KEY_FILE}\"\n\n"),
                };
                let key = Value::from(key.trim());
                let table = format!(
                    "{heads}[[heads.witness]]\nname = {name}\nurl = {url}\nkey = {key}\nchecker = {is_checker}\n"
                );
                (is_same, table)
            }
            PartyKind::Authority { certificate } => {
                let pinned = read_certificate(certificate)?;
                let is_same = self.authority_in(old).map(|known| {
                    has_url(&known.url)
                        && read_certificate(&known.certificate).is_ok_and(|own| own == pinned)
                });
                let copy = Value::from(format!("tsa-{}.crt", self.name));
                let table = format!(
                    "[[timestamps.authority]]\nname = {name}\nurl = {url}\ncertificate = {copy}\n"
                );
                (is_same, table)
            }
        };

        match is_same {
            None => Config::in_file(path, format!("{text}\n{table}"))
                .with_context(|| format!("its table would make `{}` invalid", path.display())),
            Some(true) => Config::in_file(path, text.clone()),
            Some(false) => bail!(
                "`{}` has another party named {name}: choose another name, or edit that file",
                path.display()
            ),
        }
    }

    fn witness_in<'c>(&self, config: &'c Config) -> Option<&'c config::Witness> {
        let witnesses = &config.heads.as_ref()?.witnesses;
        witnesses.iter().find(|witness| witness.name == self.name)
    }

    fn authority_in<'c>(&self, config: &'c Config) -> Option<&'c config::Authority> {
        let authorities = &config.timestamps.as_ref()?.authorities;
        authorities
            .iter()
            .find(|authority| authority.name == self.name)
    }
}
