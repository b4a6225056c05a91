//! Stores the replica in an S3 bucket, where it survives this machine and other programs can read
//! it.
//!
//! ```text
//! ledger                  the origin and tenant of the replicated ledger
//! v2/segments/…           the same files as in the local directory
//! v2/by-time/…/N.csv      the name of each segment, in its partition: a bucket has no links
//! v2/summaries/DAY.json   a daily summary: signed checkpoint, record counts and segment digests
//! ```
//!
//! Only an expiry replaces objects. With object lock enabled, nobody can change or delete them before
//! their retention period ends, including the cluster's operator.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use candor_client::Client;
use candor_ledger::digest::sha256_parts;
use candor_ledger::ids::Seq;
use candor_runtime::now;
use candor_storage::file;
use futures::TryStreamExt as _;
use object_store::path::Path as ObjectPath;
use object_store::{Error, ObjectStore, ObjectStoreExt as _, PutMode};
use serde_json::json;
use tokio::sync::Mutex;
use tokio::task::block_in_place;

mod expiry;
pub(crate) mod recent;

use crate::replica::derived::{self, Key};
use crate::replica::partitions::{self, partition};
use crate::replica::segment::Segment;
use crate::replica::store::ReplicaMismatch;
use crate::replica::{Replica, Snapshot};
use crate::reports::table::Table;
use crate::sql::saved;
use crate::sql::{Engine, Limits};
use crate::uploads::Versions;

/// The key prefix. It changes whenever the Parquet columns change.
const VERSION: &str = "v2";

/// The staging directory for downloaded segments until they are verified.
const STAGING_DIR: &str = "fetched";

const LIMITS: Limits = Limits {
    memory_bytes: 256 << 20,
    time: Duration::from_mins(1),
};

/// A location such as `s3://bucket/prefix`, configured by the standard environment variables
/// (`AWS_ACCESS_KEY_ID`, `AWS_ENDPOINT_URL` and so on).
pub(crate) struct Bucket {
    store: std::sync::Arc<dyn ObjectStore>,
    /// The same location, through which the versions of objects are deleted.
    versions: Option<Versions>,
    state: Mutex<Option<UploadState>>,
}

/// The objects known to be in the bucket.
struct UploadState {
    names: BTreeSet<String>,
    /// The replica's end and the date at the last complete upload.
    up_to: Option<(Seq, String)>,
}

impl Bucket {
    pub(crate) fn open(address: &str) -> anyhow::Result<Self> {
        Ok(Self {
            store: candor_storage::Remote::open(address)?.store(),
            versions: Some(Versions::open(address)?),
            state: Mutex::default(),
        })
    }

    /// Restores the replica into a directory that has none yet. The bucket is not trusted: its
    /// segments are used only after they are verified against the ledger.
    pub(crate) async fn restore(
        &self,
        folder: &Path,
        client: &Client,
        key: &Key,
        entries: u64,
    ) -> anyhow::Result<()> {
        if folder.join("segments").exists() {
            return Ok(());
        }

        let objects = self.list().await?;
        let is_file = |name: &&String| name.starts_with(VERSION) && name.contains("/segments/");
        let files: Vec<_> = objects.iter().filter(is_file).collect();

        // The first segment determines the number of entries per segment, so it is required.
        if !objects.contains(&format!("{VERSION}/segments/{:012}.parquet", 0)) {
            return Ok(());
        }

        let staging = folder.join(STAGING_DIR);
        if staging.exists() {
            fs::remove_dir_all(&staging)?;
        }

        fs::create_dir_all(staging.join("segments"))?;
        for (index, name) in files.iter().enumerate() {
            let bytes = self.store.get(&name.as_str().into()).await?.bytes().await?;
            let relative = name.trim_start_matches(VERSION).trim_start_matches('/');
            file::replace(&staging.join(relative), &bytes)?;
            if (index + 1).is_multiple_of(100) {
                tracing::info!("downloaded {} of {} files", index + 1, files.len());
            }
        }

        let refreshed = Replica::open(client.clone(), key, &staging, entries)?
            .refresh()
            .await;
        if let Err(error) = &refreshed
            && error.is::<ReplicaMismatch>()
        {
            tracing::error!("{error}");
            bail!(
                "the replica in the bucket does not match the ledger and was not used: \
                     choose another prefix with `--bucket`"
            );
        }

        refreshed?;
        for name in [derived::DIRECTORY, partitions::DIRECTORY] {
            // These may be left from deleted segments, and the next refresh rebuilds what is missing.
            let _ = fs::remove_dir_all(folder.join(name));
            let _ = fs::rename(staging.join(name), folder.join(name));
        }

        fs::rename(staging.join("segments"), folder.join("segments"))?;
        file::sync_directory(folder)?;
        Ok(fs::remove_dir_all(&staging)?)
    }

    /// Uploads new segments, and a summary once a day.
    pub(crate) async fn upload(&self, replica: &Replica) -> anyhow::Result<()> {
        let mut state = self.state.lock().await;
        let mut uploaded = match state.take() {
            Some(uploaded) => uploaded,
            None => self.load_state(replica).await?,
        };

        // After a failure, the state is loaded again.
        self.remove_expired(replica, &mut uploaded.names).await?;

        // Nothing is due until a segment fills or the day changes.
        let day: String = now().to_string().chars().take("YYYY-MM-DD".len()).collect();
        let up_to = Some((Seq(replica.snapshot()?.tail.seqs.start), day.clone()));
        let result = if uploaded.up_to == up_to {
            Ok(())
        } else {
            self.upload_new(replica, &mut uploaded.names, &day).await
        };

        if result.is_ok() {
            uploaded.up_to = up_to;
        }
        *state = Some(uploaded);
        result
    }

    /// Lists the bucket, and claims it for this ledger. Fails if it holds another one.
    async fn load_state(&self, replica: &Replica) -> anyhow::Result<UploadState> {
        let mut names = self.list().await?;
        self.create_object(&mut names, "ledger", replica.ledger().into())
            .await?;
        Ok(UploadState { names, up_to: None })
    }

    /// Uploads the segments that the bucket lacks, and the day's summary if it has none.
    async fn upload_new(
        &self,
        replica: &Replica,
        uploaded: &mut BTreeSet<String>,
        day: &str,
    ) -> anyhow::Result<()> {
        let snapshot = replica.snapshot()?;
        let mut digests = BTreeMap::new();
        for segment in snapshot.segments.iter() {
            let digest = self.upload_segment(uploaded, segment).await?;
            digests.insert(format!("{:012}", segment.seqs.start), digest);
        }

        let name = format!("{VERSION}/summaries/{day}.json");
        if uploaded.contains(&name) {
            return Ok(());
        }

        let summary = json!({
            "ledger": replica.ledger(),
            "entries": snapshot.checkpoint.size().0,
            "sealed": snapshot.checkpoint.sealed().to_string(),
            "checkpoint": snapshot.checkpoint.note().encode(),
            "records": count_records(replica, &snapshot).await?,
            "files": digests,
        });
        self.create_object(uploaded, &name, serde_json::to_vec_pretty(&summary)?)
            .await
    }

    /// Uploads the objects of a segment that the bucket lacks, and returns its digest.
    async fn upload_segment(
        &self,
        uploaded: &mut BTreeSet<String>,
        segment: &Segment,
    ) -> anyhow::Result<String> {
        let file = segment.path().zip(segment.digest());
        let (path, digest) = file.context("the tail is not a file")?;
        let stem = format!("{:012}", segment.seqs.start);
        let partition = partition(segment.outline.recorded);

        let name = format!("{VERSION}/segments/{stem}.sha256");
        if !uploaded.contains(&name) {
            self.create_object(uploaded, &name, hex::encode(digest).into())
                .await?;
        }

        let name = format!("{VERSION}/segments/{stem}.parquet");
        if !uploaded.contains(&name) {
            block_in_place(|| segment.check())?;
            self.create_object(uploaded, &name, fs::read(path)?).await?;
        }

        let name = format!("{VERSION}/{}/{partition}/{stem}.csv", partitions::DIRECTORY);
        if !uploaded.contains(&name) {
            let row = format!("file,first_entry\n{stem}.parquet,{}\n", segment.seqs.start);
            self.create_object(uploaded, &name, row.into()).await?;
        }

        Ok(hex::encode(digest))
    }

    /// Writes an object unless it exists, and adds its name to `uploaded`.
    async fn create_object(
        &self,
        uploaded: &mut BTreeSet<String>,
        name: &str,
        bytes: Vec<u8>,
    ) -> anyhow::Result<()> {
        let location = ObjectPath::from(name);
        let digest = sha256_parts(&[&bytes]);
        let put = self
            .store
            .put_opts(&location, bytes.into(), PutMode::Create.into());
        match put.await {
            Ok(_) => {}
            // Another console uploaded it first. Summaries may differ; other objects must be
            // identical.
            Err(Error::AlreadyExists { .. }) if name.contains("/summaries/") => {}
            Err(Error::AlreadyExists { .. }) => {
                let existing = self.store.get(&location).await?.bytes().await?;
                if sha256_parts(&[&existing]) != digest {
                    bail!("`{name}` in the bucket differs from the local replica");
                }
            }
            Err(error) => {
                return Err(error).with_context(|| format!("cannot write `{name}` to the bucket"));
            }
        }

        uploaded.insert(name.to_owned());
        Ok(())
    }

    async fn list(&self) -> anyhow::Result<BTreeSet<String>> {
        let mut names = BTreeSet::new();
        let mut objects = self.store.list(None);
        while let Some(object) = objects.try_next().await.context("cannot list the bucket")? {
            names.insert(object.location.into());
        }
        Ok(names)
    }
}

/// Counts the records of each kind.
async fn count_records(
    replica: &Replica,
    snapshot: &Snapshot,
) -> anyhow::Result<BTreeMap<String, u64>> {
    let engine = Engine::new(LIMITS)?;
    let tables = engine
        .tables(snapshot, Some(replica.client.tenant()), None)
        .await?;

    let table = Table::from_saved_query(&tables, &saved::find("counts")?).await?;
    let counts = table.rows.iter().filter_map(|row| {
        let kind = row.first()?;
        let count = row.get(1)?;
        Some((kind.text.clone(), count.text.parse().ok()?))
    });
    Ok(counts.collect())
}
