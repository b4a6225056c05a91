#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "test")]

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use candor_ledger::ids::Seq;
use candor_runtime::now;
use datafusion::arrow::array::RecordBatch;
use futures::TryStreamExt as _;
use object_store::memory::InMemory;
use object_store::{ObjectStore, ObjectStoreExt as _};
use parquet::arrow::arrow_reader::ParquetRecordBatchReaderBuilder;
use serde_json::json;

use super::Publisher;
use super::manifest::Manifest;
use super::store::LedgerStore;
use super::tables::Table;
use crate::testing::{
    Ledger, SEGMENT_ENTRIES, assert_contains, error_text, has_text, rows, tables, with_ledger,
};

const DAY: Duration = Duration::from_hours(24);

#[derive(Clone)]
struct Bucket(Arc<dyn ObjectStore>);

impl Bucket {
    fn new() -> Self {
        Self(Arc::new(InMemory::new()))
    }

    /// Publishes as a new process would, and checks the entries against the console's.
    async fn publish(&self, ledger: &Ledger) -> anyhow::Result<Manifest> {
        let replica = ledger.replica().await;
        let mut publisher = Publisher::new(Arc::clone(&self.0), SEGMENT_ENTRIES);
        publisher.publish_if_due(&replica).await?;

        let empty = Manifest::empty(ledger.client.origin(), ledger.client.tenant());
        let manifest = self.of(&empty).latest_manifest().await?.unwrap();
        let tables = tables(&replica).await;
        let expected = tables.query("SELECT seq FROM entries ORDER BY seq", Vec::new(), None);
        assert_eq!(self.seqs(&manifest).await, numbers(&expected.await?));
        Ok(manifest)
    }

    fn of(&self, ledger: &Manifest) -> LedgerStore {
        LedgerStore::new(Arc::clone(&self.0), ledger)
    }

    /// Lists the objects whose path contains a text.
    async fn paths(&self, part: &str) -> BTreeSet<String> {
        let objects: Vec<_> = self.0.list(None).try_collect().await.unwrap();
        let paths = objects.iter().map(|object| object.location.to_string());
        paths
            .filter(|path| path.contains(part) && !path.ends_with("schema.parquet"))
            .collect()
    }

    async fn read(&self, paths: BTreeSet<String>) -> Vec<RecordBatch> {
        let mut batches = Vec::new();
        for path in paths {
            let object = self.0.get(&path.into()).await.unwrap();
            let file = ParquetRecordBatchReaderBuilder::try_new(object.bytes().await.unwrap());
            batches.extend(file.unwrap().build().unwrap().map(Result::unwrap));
        }
        batches
    }

    async fn current(&self, manifest: &Manifest, table: Table) -> Vec<RecordBatch> {
        let names = manifest.files_of(table, None);
        let paths = names.map(|name| self.of(manifest).path(table, name));
        self.read(paths.collect()).await
    }

    /// Returns the entries that a query sees if it has chosen this manifest.
    async fn seqs(&self, manifest: &Manifest) -> Vec<u64> {
        let mut seqs = numbers(&self.read(self.paths("/entries/").await).await);
        assert!(seqs.is_sorted_by(|left, right| left < right), "{seqs:?}");
        seqs.retain(|seq| *seq < manifest.merged);
        seqs.extend(numbers(&self.current(manifest, Table::Recent).await));
        seqs.retain(|seq| *seq >= manifest.first_entry);
        seqs.sort_unstable();
        seqs
    }

    async fn remove_unused_after(&self, ledger: &Manifest, minutes: u64) {
        let later = now().plus_millis(minutes * 60_000);
        self.of(ledger).remove_unused(later).await.unwrap();
    }
}

fn numbers(batches: &[RecordBatch]) -> Vec<u64> {
    let seqs = rows(batches, "seq");
    seqs.iter().map(|seq| seq.parse().unwrap()).collect()
}

#[test]
fn each_entry_counts_once_through_merges_crashes_and_clean_ups() {
    with_ledger(async |ledger| {
        let bucket = Bucket::new();
        ledger.add(json!({"id": "a"}));
        ledger.add(json!({"id": "foreign", "tenant": "other"}));
        bucket.publish(&ledger).await.unwrap();
        ledger.add(json!({"id": "b"}));
        let before_merge = bucket.publish(&ledger).await.unwrap();
        let seen = bucket.seqs(&before_merge).await;
        assert_eq!(bucket.paths("/recent/").await.len(), 2);

        // The process dies after it has uploaded everything but the manifest.
        ledger.add(json!({"id": "c"}));
        ledger.advance(DAY);
        ledger.add(json!({"id": "d"}));
        bucket.publish(&ledger).await.unwrap();
        let last = bucket.paths("/manifests/").await.pop_last().unwrap();
        bucket.0.delete(&last.into()).await.unwrap();
        assert_eq!(bucket.seqs(&before_merge).await, seen);

        ledger.fill_segment();
        ledger.add(json!({"id": "e"}));
        let latest = bucket.publish(&ledger).await.unwrap();
        assert_eq!(bucket.paths("day=2025-05-14/").await.len(), 1);
        assert_eq!(bucket.paths("day=2025-05-15/").await.len(), 1);
        assert_contains(
            &error_text(bucket.of(&latest).commit(latest).await),
            "another console",
        );

        // A running query keeps its files, and later only those of the last manifest remain.
        bucket.remove_unused_after(&before_merge, 59).await;
        assert_eq!(bucket.seqs(&before_merge).await, seen);
        bucket.remove_unused_after(&before_merge, 121).await;
        assert_eq!(bucket.paths("/manifests/").await.len(), 1);
        assert_eq!(bucket.paths("/recent/").await.len(), 1);

        ledger.replica().await.remove(Seq(SEGMENT_ENTRIES)).unwrap();
        let pruned = bucket.publish(&ledger).await.unwrap();
        bucket.remove_unused_after(&pruned, 121).await;
        assert_eq!(bucket.paths("day=2025-05-14/").await.len(), 0);
        assert_eq!(bucket.seqs(&pruned).await.len(), 1);
        let missing = bucket.of(&pruned).find_missing(&pruned).await;
        assert_eq!(missing.unwrap(), None);
    });
}

#[test]
fn a_file_that_was_deleted_from_the_bucket_is_published_again() {
    with_ledger(async |ledger| {
        let bucket = Bucket::new();
        ledger.add(json!({"id": "a"}));
        ledger.advance(DAY);
        ledger.add(json!({"id": "b"}));
        bucket.publish(&ledger).await.unwrap();
        let mut manifest = bucket.publish(&ledger).await.unwrap();

        for table in ["/entries/", "/recent/"] {
            let path = bucket.paths(table).await.pop_last().unwrap();
            bucket.0.delete(&path.as_str().into()).await.unwrap();
            let missing = bucket.of(&manifest).find_missing(&manifest).await;
            assert_eq!(missing.unwrap(), Some(path));
            manifest = bucket.publish(&ledger).await.unwrap();
        }
    });
}

#[test]
fn later_records_change_the_results_of_a_merged_day_and_rewrite_only_what_they_touch() {
    with_ledger(async |ledger| {
        let bucket = Bucket::new();
        let decisions = json!([
            {"id": "waits", "review_required": true},
            {"id": "wrong", "source_id": "row"},
        ]);
        ledger.add_all(&json!({"model": "m", "model_version": "1"}), &decisions);
        ledger.fill_segment();
        let first = bucket.publish(&ledger).await.unwrap();

        ledger.advance(DAY);
        let later = json!([
            {"id": "waits", "kind": "review", "action": "override"},
            {"id": "wrong", "kind": "import_retraction", "retracted_entries": [4]},
        ]);
        ledger.add_all(&json!({}), &later);
        let second = bucket.publish(&ledger).await.unwrap();
        assert!(first.files.is_subset(&second.files));

        for (table, columns, expected) in [
            (Table::Marks, "seq,is_retracted,is_copy", "4,true,false"),
            (Table::Reviews, "decision_seq,is_override", "3,true"),
            (
                Table::RequiredReviews,
                "seq,block,is_waiting",
                "3,0,true 3,64,false",
            ),
            (
                Table::UnapprovedUses,
                "seq,block,is_removed",
                "3,0,false 4,0,false 4,64,true",
            ),
        ] {
            let published = rows(&bucket.current(&second, table).await, columns);
            assert_eq!(published.join(" "), expected, "{columns}");
        }

        // Another list of approvers can change any verdict, but no mark.
        ledger.write("approvers", "risk");
        let third = bucket.publish(&ledger).await.unwrap();
        let mut kept: Vec<_> = second.files.intersection(&third.files).collect();
        kept.retain(|name| !name.starts_with("entries-"));
        assert!(kept[0].starts_with("marks-") && kept[1].starts_with("recent-"));
        assert_eq!(kept.len(), 2);
    });
}

#[test]
fn a_ledger_that_has_lost_published_entries_publishes_nothing() {
    let bucket = Bucket::new();
    let same_bucket = bucket.clone();
    with_ledger(async move |ledger| {
        ledger.add(json!({"id": "lost"}));
        same_bucket.publish(&ledger).await.unwrap();
    });

    with_ledger(async move |restored| {
        let before = bucket.paths("").await;
        // It is shorter at first, and then has other entries.
        for _ in 0..2 {
            let error = error_text(bucket.publish(&restored).await);
            assert_contains(&error, "lacks entries that were published");
            restored.add(json!({"id": "other"}));
        }
        assert_eq!(bucket.paths("").await, before);
    });
}

#[test]
fn no_published_file_has_an_expired_case_after_two_publications() {
    with_ledger(async |ledger| {
        let bucket = Bucket::new();
        let count_files = async |text: &str| {
            let mut count = 0;
            for path in bucket.paths("").await {
                let object = bucket.0.get(&path.into()).await.unwrap();
                count += usize::from(has_text(object.bytes().await.unwrap(), text));
            }
            count
        };

        ledger.allow_expiry(&json!({"rule": [{"name": "r", "days": 0, "category": "trial"}]}));
        ledger.advance(DAY);
        ledger.add(json!({"id": "loan-17", "category": "trial"}));
        ledger.advance(DAY);
        ledger.add(json!({"id": "loan-17", "kind": "review", "action": "override"}));
        ledger.fill_segment();
        ledger.add(json!({"id": "loan-17", "kind": "outcome"}));
        bucket.publish(&ledger).await.unwrap();
        assert!(count_files("loan-17").await >= 3);

        ledger.expire(&ledger.replica().await).await;
        for _ in 0..2 {
            bucket.publish(&ledger).await.unwrap();
        }
        assert_eq!(count_files("loan-17").await, 0);
    });
}
