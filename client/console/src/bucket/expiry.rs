//! Replaces the objects that have expired entries.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::Context as _;
use axum::body::Bytes;
use candor_ledger::digest::sha256_parts;
use object_store::ObjectStoreExt as _;
use tokio::task::block_in_place;

use super::{Bucket, VERSION};
use crate::replica::hide::hide_in_file;
use crate::replica::store::encode;
use crate::replica::{Replica, Snapshot};
use crate::uploads::{Destination, UploadStatus, is_immutable, replace};

impl Bucket {
    /// Makes the bucket follow the replica's removals. `names` becomes the list of its objects.
    pub(super) async fn remove_expired(
        &self,
        replica: &Replica,
        names: &mut BTreeSet<String>,
    ) -> anyhow::Result<()> {
        let snapshot = replica.snapshot()?;
        let removal = snapshot.expiries.last_removal();
        let mut status = UploadStatus::open(Destination::Bucket, &snapshot)?;
        if !status.needs_rewrite(removal) {
            return Ok(());
        }

        // Another console may have uploaded some. The replica may have pruned others.
        *names = self.list().await?;
        let mut unreached = Vec::new();
        for name in &*names {
            if let Some(seqs) = entries_of(name, replica.segment_entries())
                && snapshot.expiries.has_any_since(seqs, status.finished)
            {
                let replaced = self.replace(name, &snapshot).await;
                unreached.extend(replaced.with_context(|| {
                    format!("cannot remove expired entries from `{name}` in the bucket")
                })?);
            }
        }

        status.note_rewrite(removal, unreached);
        status.note_cleanup(Vec::new());
        status.write(Destination::Bucket, &snapshot)
    }

    /// Returns a sentence if the former object stays.
    async fn replace(&self, name: &str, snapshot: &Snapshot) -> anyhow::Result<Option<String>> {
        let stored = self.store.get(&name.into()).await?.bytes().await?;

        // Even an object without such entries can have an earlier version with them.
        let expired = &snapshot.expiries.positions;
        let bytes = match block_in_place(|| hide_in_file(stored.clone(), expired))? {
            Some(rows) => Bytes::from(block_in_place(|| encode(&rows))?),
            None => stored,
        };
        let digest = hex::encode(sha256_parts(&[&bytes]));

        let refusal = match replace(&*self.store, self.versions.as_ref(), name, bytes).await {
            Err(error) if is_immutable(&error) => {
                return Ok(Some(format!("`{name}` cannot be replaced: {error}")));
            }
            replaced => replaced?,
        };

        if let Some(stem) = name.strip_suffix(".parquet")
            && name.contains("/segments/")
        {
            let digest_name = format!("{stem}.sha256");
            self.store.put(&digest_name.into(), digest.into()).await?;
        }
        Ok(refusal)
    }
}

/// Returns the positions that an object has, if it has entries.
fn entries_of(name: &str, segment_entries: u64) -> Option<Range<u64>> {
    let name = name.strip_prefix(VERSION)?.strip_suffix(".parquet")?;
    if let Some(first) = name.strip_prefix("/segments/") {
        let first: u64 = first.parse().ok()?;
        return Some(first..first.saturating_add(segment_entries));
    }

    let (first, end) = name.strip_prefix("/recent/")?.split_once('-')?;
    Some(first.parse().ok()?..end.parse().ok()?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]

    use std::sync::Arc;

    use object_store::memory::InMemory;
    use serde_json::json;

    use super::*;
    use crate::bucket::recent::Uploader;
    use crate::testing::{has_text, with_ledger};

    #[test]
    fn no_object_of_the_bucket_has_an_expired_case() {
        with_ledger(async |ledger| {
            ledger.allow_expiry(&json!({"rule": [{"name": "r", "days": 0, "category": "trial"}]}));
            ledger.add(json!({"id": "loan-17", "category": "trial"}));
            ledger.fill_segment();
            ledger.add(json!({"id": "loan-17", "kind": "outcome"}));

            let store = Arc::new(InMemory::new());
            let open = || Bucket {
                store: Arc::<InMemory>::clone(&store),
                versions: None,
                state: tokio::sync::Mutex::default(),
            };
            let replica = ledger.replica().await;
            let mut uploader = Uploader::new(Some(open()), None).unwrap();
            uploader.upload(&replica).await.unwrap();

            let count_objects = async |text: &str| {
                let mut count = 0;
                for name in open().list().await.unwrap() {
                    let object = store.get(&name.into()).await.unwrap();
                    count += usize::from(has_text(object.bytes().await.unwrap(), text));
                }
                count
            };
            assert_eq!(count_objects("loan-17").await, 2);

            ledger.expire(&replica).await;
            uploader.upload(&replica).await.unwrap();
            assert_eq!(count_objects("loan-17").await, 0);
            assert_eq!(count_objects("filler").await, 1);

            let name = "segments/000000000000.parquet";
            let object = store.get(&format!("{VERSION}/{name}").into()).await;
            let object = object.unwrap().bytes().await.unwrap();
            assert_eq!(object, std::fs::read(ledger.folder().join(name)).unwrap());
        });
    }
}
