//! The copy in a bucket too: there it outlives this machine, and other programs read it.
//!
//! ```text
//! ledger                  whose copy it is
//! v2/segments/…           the files, as they lie in the folder; other releases may have other columns
//! v2/summaries/DAY.json   what there was that day: a signed checkpoint, counts, and the digest of each file
//! ```
//!
//! Nothing there is written over. In a bucket that locks its objects, nobody can change or remove them before their
//! time, whoever runs the cluster included.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use candor_client::Client;
use candor_ledger::digest::sha256_parts;
use candor_ledger::ids::Seq;
use futures::TryStreamExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::path::Path as Name;
use object_store::{ClientConfigKey, Error, ObjectStore as _, ObjectStoreExt as _, PutMode};
use serde_json::json;
use tokio::sync::Mutex;

use crate::replica::store::write_whole;
use crate::replica::{Checked, Copy, Seen, now};
use crate::reports::table::Table;
use crate::sql::saved;
use crate::sql::{Engine, Limits};

/// Changes with the columns of the files.
const VERSION: &str = "v2";

/// A file passes a slow line in that time.
const TIMEOUT: &str = "10 minutes";

/// Holds what comes from the bucket until it is checked.
const FETCHED: &str = "fetched";

const LIMITS: Limits = Limits {
    memory_bytes: 256 << 20,
    time: Duration::from_mins(1),
};

/// A place such as `s3://bucket/prefix`. The usual variables say the rest: `AWS_ACCESS_KEY_ID`, `AWS_ENDPOINT_URL`.
pub(crate) struct Bucket {
    store: AmazonS3,
    prefix: String,
    sent: Mutex<Option<Sent>>,
}

/// What is known to be there.
struct Sent {
    names: BTreeSet<String>,
    /// Up to which entry, and on which day, all was sent.
    up_to: Option<(Seq, String)>,
}

impl Bucket {
    pub(crate) fn open(address: &str) -> anyhow::Result<Self> {
        let place = address.strip_prefix("s3://");
        let place = place
            .with_context(|| format!("`{address}` is no address like `s3://bucket/prefix`"))?;
        let (bucket, prefix) = place.split_once('/').unwrap_or((place, ""));
        let timeout = AmazonS3ConfigKey::Client(ClientConfigKey::Timeout);
        let store = AmazonS3Builder::from_env()
            .with_bucket_name(bucket)
            .with_config(timeout, TIMEOUT)
            // A bucket that locks its objects takes none without.
            .with_checksum_algorithm(Checksum::SHA256);
        Ok(Self {
            store: store
                .build()
                .with_context(|| format!("cannot open `{address}`"))?,
            prefix: prefix.trim_matches('/').to_owned(),
            sent: Mutex::default(),
        })
    }

    /// Fills a folder that has no copy yet. Whoever can write to the bucket is not believed: what comes from there counts
    /// once it was held against the ledger.
    pub(crate) async fn fill(
        &self,
        folder: &Path,
        client: &Client,
        entries: u64,
    ) -> anyhow::Result<()> {
        if folder.join("segments").exists() {
            return Ok(());
        }
        let there = self.list().await?;
        let is_file = |name: &&String| name.starts_with(VERSION) && name.contains("/segments/");
        let files: Vec<_> = there.iter().filter(is_file).collect();
        // Without the first one, nobody knows how many entries each file has.
        if !there.contains(&format!("{VERSION}/segments/{:012}.parquet", 0)) {
            return Ok(());
        }
        let draft = folder.join(FETCHED);
        if draft.exists() {
            fs::remove_dir_all(&draft)?;
        }
        fs::create_dir_all(draft.join("segments"))?;
        for (at, name) in files.iter().enumerate() {
            let bytes = self.store.get(&self.name(name)).await?.bytes().await?;
            let own = name.trim_start_matches(VERSION).trim_start_matches('/');
            write_whole(&draft.join(own), &bytes)?;
            if (at + 1).is_multiple_of(100) {
                eprintln!("{} of {} files", at + 1, files.len());
            }
        }
        let copy = Copy::open(client.clone(), &draft, entries)?;
        copy.refresh().await?;
        if let Checked::Differs(problem) = copy.check().await? {
            eprintln!("{problem}");
            bail!(
                "what the bucket has is not used, for it is not what the ledger has: name another prefix with `--bucket`"
            );
        }
        drop(copy);
        fs::rename(draft.join("segments"), folder.join("segments"))?;
        Ok(fs::remove_dir_all(&draft)?)
    }

    /// Sends what is not there yet, and once a day a summary.
    pub(crate) async fn send(&self, copy: &Copy) -> anyhow::Result<()> {
        let mut sent = self.sent.lock().await;
        let mut known = match sent.take() {
            Some(known) => known,
            None => self.begin(copy).await?,
        };
        let day: String = now().to_string().chars().take(10).collect();
        let up_to = Some((copy.end(), day.clone()));
        let done = if known.up_to == up_to {
            Ok(())
        } else {
            self.send_new(copy, &mut known.names, &day).await
        };
        if done.is_ok() {
            known.up_to = up_to;
        }
        *sent = Some(known);
        done
    }

    async fn begin(&self, copy: &Copy) -> anyhow::Result<Sent> {
        let mut names = self.list().await?;
        self.put(&mut names, "ledger", copy.ledger().into()).await?;
        Ok(Sent { names, up_to: None })
    }

    async fn send_new(
        &self,
        copy: &Copy,
        known: &mut BTreeSet<String>,
        day: &str,
    ) -> anyhow::Result<()> {
        let seen = copy.seen()?;
        let mut digests = BTreeMap::new();
        for file in &seen.segments {
            let path = Path::new(file);
            let name = path.file_stem().unwrap_or_default().to_string_lossy();
            for kind in ["sha256", "parquet"] {
                let name = format!("{VERSION}/segments/{name}.{kind}");
                if !known.contains(&name) {
                    self.put(known, &name, fs::read(path.with_extension(kind))?)
                        .await?;
                }
            }
            digests.insert(
                name.into_owned(),
                fs::read_to_string(path.with_extension("sha256"))?,
            );
        }
        let name = format!("{VERSION}/summaries/{day}.json");
        if known.contains(&name) {
            return Ok(());
        }
        let summary = json!({
            "ledger": copy.ledger(),
            "entries": seen.under.size().0,
            "sealed": seen.under.sealed().to_string(),
            "checkpoint": seen.under.note().encode(),
            "records": counts(copy, &seen).await?,
            "files": digests,
        });
        self.put(known, &name, serde_json::to_vec_pretty(&summary)?)
            .await
    }

    async fn put(
        &self,
        known: &mut BTreeSet<String>,
        name: &str,
        bytes: Vec<u8>,
    ) -> anyhow::Result<()> {
        let (place, digest) = (self.name(name), sha256_parts(&[&bytes]));
        let put = self
            .store
            .put_opts(&place, bytes.into(), PutMode::Create.into());
        match put.await {
            Ok(_) => {}
            // Another console was first. It has written the same, or somebody has put something else there.
            Err(Error::AlreadyExists { .. }) if name.contains("/summaries/") => {}
            Err(Error::AlreadyExists { .. }) => {
                let own = self.store.get(&place).await?.bytes().await?;
                if sha256_parts(&[&own]) != digest {
                    bail!("`{name}` in the bucket differs from this copy");
                }
            }
            Err(problem) => {
                return Err(problem)
                    .with_context(|| format!("cannot write `{name}` to the bucket"));
            }
        }
        known.insert(name.to_owned());
        Ok(())
    }

    async fn list(&self) -> anyhow::Result<BTreeSet<String>> {
        let prefix = self.name("");
        let mut names = BTreeSet::new();
        let mut objects = self.store.list(Some(&prefix));
        while let Some(object) = objects.try_next().await.context("cannot list the bucket")? {
            let own = object.location.as_ref().strip_prefix(prefix.as_ref());
            names.extend(own.map(|name| name.trim_start_matches('/').to_owned()));
        }
        Ok(names)
    }

    fn name(&self, name: &str) -> Name {
        Name::from(format!("{}/{name}", self.prefix))
    }
}

/// How many records there are of each kind.
async fn counts(copy: &Copy, seen: &Seen) -> anyhow::Result<BTreeMap<String, u64>> {
    let engine = Engine::new(LIMITS)?;
    let tables = engine
        .tables(seen, Some(copy.client.tenant()), None)
        .await?;
    let counts = Table::answer(&tables, &saved::find("counts")?).await?;
    let counts = counts.rows.iter().filter_map(|row| {
        let (kind, count) = (row.first()?, row.get(1)?);
        Some((kind.text.clone(), count.text.parse().ok()?))
    });
    Ok(counts.collect())
}
