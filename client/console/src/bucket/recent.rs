//! Uploads the entries that do not fill a segment yet, as `v2/recent/FIRST-END.parquet`.
//!
//! Objects are never overwritten, so each upload holds only the entries after the previous one.

use std::time::{Duration, Instant};

use super::{Bucket, VERSION};
use crate::replica::Replica;
use crate::replica::store::encode;

/// An idle ledger still grows, and a locked bucket keeps every object.
const INTERVAL: Duration = Duration::from_mins(5);

/// Uploads segments as they fill, and newer entries at intervals.
pub(crate) struct Uploader {
    bucket: Bucket,
    last_recent_upload: Option<Instant>,
}

impl Uploader {
    pub(crate) fn new(bucket: Bucket) -> Self {
        Self {
            bucket,
            last_recent_upload: None,
        }
    }

    pub(crate) async fn upload(&mut self, replica: &Replica) -> anyhow::Result<()> {
        self.bucket.upload(replica).await?;
        if self
            .last_recent_upload
            .is_none_or(|time| time.elapsed() >= INTERVAL)
        {
            self.upload_recent(replica).await?;
            self.last_recent_upload = Some(Instant::now());
        }
        Ok(())
    }

    /// Uploads the entries of the tail that no earlier object has.
    async fn upload_recent(&self, replica: &Replica) -> anyhow::Result<()> {
        let mut state = self.bucket.state.lock().await;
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
        self.bucket
            .create_object(&mut state.names, &name, encode(&rows)?)
            .await
    }
}
