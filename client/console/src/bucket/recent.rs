//! Uploads the entries that do not fill a segment yet, as `v2/recent/FIRST-END.parquet`.
//!
//! Only an expiry replaces objects, so each upload holds only the entries after the previous one.

use std::time::{Duration, Instant};

use super::{Bucket, VERSION};
use crate::publish::Publisher;
use crate::replica::Replica;
use crate::replica::store::encode;

/// An idle ledger still grows, and a locked bucket keeps every object.
const INTERVAL: Duration = Duration::from_mins(5);

/// Uploads segments as they fill. At intervals, it uploads newer entries and publishes the tables.
pub(crate) struct Uploader {
    bucket: Option<Bucket>,
    publisher: Option<Publisher>,
    last_recent_upload: Option<Instant>,
}

impl Uploader {
    /// Returns `None` if there is nowhere to upload to.
    pub(crate) fn new(bucket: Option<Bucket>, publisher: Option<Publisher>) -> Option<Self> {
        (bucket.is_some() || publisher.is_some()).then_some(Self {
            bucket,
            publisher,
            last_recent_upload: None,
        })
    }

    /// A failure of one destination does not hold up the other.
    pub(crate) async fn upload(&mut self, replica: &Replica) -> anyhow::Result<()> {
        let stored = self.store(replica).await;
        let published = match &mut self.publisher {
            Some(publisher) => publisher.publish_if_due(replica).await,
            None => Ok(()),
        };
        stored.and(published)
    }

    async fn store(&mut self, replica: &Replica) -> anyhow::Result<()> {
        let Some(bucket) = &self.bucket else {
            return Ok(());
        };

        bucket.upload(replica).await?;
        if self
            .last_recent_upload
            .is_none_or(|time| time.elapsed() >= INTERVAL)
        {
            bucket.upload_recent(replica).await?;
            self.last_recent_upload = Some(Instant::now());
        }
        Ok(())
    }
}

impl Bucket {
    /// Uploads the entries of the tail that no earlier object has.
    async fn upload_recent(&self, replica: &Replica) -> anyhow::Result<()> {
        let mut state = self.state.lock().await;
        let Some(state) = state.as_mut() else {
            return Ok(());
        };

        let tail = replica.snapshot()?.tail;
        let start = tail.seqs.start;
        let rows = tail.all_rows()?;
        let prefix = format!("{VERSION}/recent/");
        let end = tail.seqs.end;

        let uploaded_ends = state.names.iter().filter_map(|name| {
            name.strip_prefix(&prefix)?
                .strip_suffix(".parquet")?
                .split_once('-')?
                .1
                .parse::<u64>()
                .ok()
        });
        let first = uploaded_ends
            .filter(|uploaded_end| *uploaded_end <= end)
            .fold(start, u64::max);
        if first == end {
            return Ok(());
        }

        let rows = rows.slice((first - start).try_into()?, (end - first).try_into()?);
        let name = format!("{prefix}{first:012}-{end:012}.parquet");
        self.create_object(&mut state.names, &name, encode(&rows)?)
            .await
    }
}
