#![allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "test")]

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use candor_ledger::digest::sha256_parts;
use candor_ledger::ids::Seq;
use candor_test_support::mock::lock;
use datafusion::arrow::array::RecordBatch;
use serde_json::json;

use super::derived::Key;
use super::filter::{Filter, KeyColumn};
use super::rows::{EntryRow, table};
use super::segment::Segment;
use super::store::{SegmentStore, encode};
use super::{CheckResult, Rechecker, Replica, key_index, lifecycles};
use crate::sql::Engine;
use crate::testing::{Ledger, assert_contains, error_text, rows, tables, with_ledger};

const SECOND_SEGMENT: &str = "segments/000000000064.parquet";

/// Fills three segments and a part of the fourth.
fn fill(ledger: &Ledger) {
    for at in 0..200 {
        ledger.add(json!({"id": format!("d{at}"), "prediction": "declined"}));
    }
}

fn files(folder: &Path) -> Vec<(String, Vec<u8>)> {
    let files = fs::read_dir(folder.join("segments")).unwrap().map(|file| {
        let file = file.unwrap();
        let name = file.file_name().into_string().unwrap();
        (name, fs::read(file.path()).unwrap())
    });
    let mut files: Vec<_> = files.collect();
    files.sort();
    files
}

async fn checked(replica: &Replica) -> String {
    match replica.check().await.unwrap() {
        CheckResult::Valid(summary) => format!("valid: {summary}"),
        CheckResult::Invalid(error) => format!("invalid: {error}"),
    }
}

async fn count(replica: &Replica, condition: &str) -> anyhow::Result<String> {
    let engine = Engine::new(crate::REPORT_LIMITS)?;
    let snapshot = replica.snapshot()?;
    let tables = engine.tables(&snapshot, Some("acme"), None).await?;
    let sql = format!("SELECT COUNT(*) AS n FROM entries WHERE {condition}");
    Ok(rows(&tables.query(&sql, Vec::new(), None).await?, "n").concat())
}

/// Lists the partitions' files, after checking that each is a segment and no copy.
fn partitioned(ledger: &Ledger) -> Vec<String> {
    let folder = ledger.folder().join("by-time");
    let list = |folder| {
        fs::read_dir(folder)
            .unwrap()
            .map(|entry| entry.unwrap().path())
    };
    let files = list(folder.clone()).flat_map(list).flat_map(list);
    let names = files.map(|file| {
        let segment = ledger
            .folder()
            .join("segments")
            .join(file.file_name().unwrap());
        assert_eq!(
            file.metadata().unwrap().ino(),
            segment.metadata().unwrap().ino()
        );
        file.strip_prefix(&folder).unwrap().display().to_string()
    });
    let mut names: Vec<_> = names.collect();
    names.sort();
    names
}

#[test]
fn a_field_fills_its_column_only_if_it_has_the_type_and_other_tenants_are_hashes() {
    with_ledger(async |ledger| {
        let records = json!([
            {"id": "a", "model": "m", "model_version": 3, "confidence": 0.25, "override": true,
             "tokens": {"input": 7}, "policy": {"id": "p1"}, "occurred": "2020-01-02T03:04:05+01:00"},
            {"id": "b", "model": ["m"], "confidence": "high", "override": "yes",
             "tokens": {"input": -7}, "occurred": "yesterday", "content": "why"},
            {"id": "model:credit/2", "kind": "model"},
            {"id": "secret", "tenant": "other"},
        ]);
        ledger.add_all(&json!({}), &records);
        ledger.erase("b", "why");

        let snapshot = ledger.replica().await.snapshot().unwrap();
        let engine = Engine::new(crate::REPORT_LIMITS).unwrap();
        let tables = engine.tables(&snapshot, None, None).await.unwrap();
        let sql = "SELECT *, hidden IS NOT NULL AND line IS NULL AS is_hash, \
            COUNT(content) OVER (PARTITION BY content) AS same_content \
            FROM entries WHERE seq BETWEEN 3 AND 7 ORDER BY seq";
        let result = tables.query(sql, Vec::new(), None).await.unwrap();
        let columns = "decision,model,model_version,confidence,overridden,tokens_input,policy,\
            occurred,approver,is_hash,same_content";
        let expected = [
            "a,m,3,0.25,true,7,p1,2020-01-02T02:04:05Z,,false,0",
            "b,,,,,,,,,false,2",
            ",credit,2,,,,,,,false,0",
            ",,,,,,,,,true,0",
            "b,,,,,,,,dpo,false,2",
        ];
        assert_eq!(rows(&result, columns), expected);
    });
}

#[test]
fn an_interrupted_replica_resumes_to_the_same_bytes_and_has_each_entry_once() {
    with_ledger(async |ledger| {
        fill(&ledger);
        ledger.replica().await;
        let folder = ledger.folder();
        let complete = files(ledger.folder());
        assert_eq!(complete.len(), 3 * 2 + 1);

        // The process died between a digest and its segment.
        for name in ["000000000128.parquet", "tail.parquet"] {
            fs::remove_file(folder.join("segments").join(name)).unwrap();
        }
        let replica = ledger.replica_in(folder).await;
        assert!(files(folder) == complete);

        let sql = "SELECT COUNT(*) AS n, COUNT(DISTINCT decision) AS ids FROM decisions";
        let counts = tables(&replica).await.query(sql, Vec::new(), None).await;
        assert_eq!(rows(&counts.unwrap(), "n,ids"), ["200,200"]);
        assert_contains(
            &checked(&replica).await,
            "valid: the 192 stored entries match",
        );
        assert!(matches!(replica.audit().await, Ok(CheckResult::Valid(_))));

        let key = Key::new(b"secret");
        let open = |tenant| SegmentStore::open(folder, (ledger.client.origin(), tenant), &key, 500);
        assert_eq!(open(ledger.client.tenant()).unwrap().entries, 64);
        assert_contains(&error_text(open("other")), "holds a replica of");
    });
}

#[test]
fn a_changed_segment_is_detected_even_with_a_fitting_digest() {
    with_ledger(async |ledger| {
        fill(&ledger);
        let replica = ledger.replica().await;
        let segment = ledger.folder().join(SECOND_SEGMENT);
        ledger.damage_segment(64);
        assert_contains(
            &error_text(count(&replica, "TRUE").await),
            "64.parquet` is corrupt",
        );
        assert_contains(&error_text(replica.snapshot()), "64.parquet` is corrupt");
        assert_contains(&checked(&replica).await, "64.parquet` is corrupt");

        let lines = lock(&ledger.cluster).entries.clone();
        let batch = |seqs: std::ops::Range<usize>, prediction: &str| {
            let line = |line| {
                str::from_utf8(line)
                    .unwrap()
                    .replace("declined", prediction)
            };
            let rows = lines[seqs]
                .iter()
                .map(|value| EntryRow::disclosed(line(value)).unwrap());
            table(Seq(64), &rows.collect::<Vec<_>>()).unwrap()
        };
        let genuine = batch(64..128, "declined");
        let rewritten = batch(64..128, "approved");
        let mut columns = genuine.columns().to_vec();
        let at = genuine.schema().index_of("prediction").unwrap();
        columns[at] = rewritten.column(at).clone();

        let other_column = RecordBatch::try_new(genuine.schema(), columns).unwrap();
        for (rows, expected) in [
            (other_column, "its columns do not match its entries"),
            (genuine.slice(1, 63), "its columns do not match its entries"),
            (genuine.slice(0, 63), "does not have 64 entries"),
            (batch(128..192, "declined"), "do not match the ledger"),
            (rewritten, "do not match the ledger"),
            (genuine, "valid: the 192 stored entries match"),
        ] {
            let bytes = encode(&rows).unwrap();
            let digest = hex::encode(sha256_parts(&[&bytes]));
            fs::write(segment.with_extension("sha256"), digest).unwrap();
            fs::write(&segment, bytes).unwrap();
            assert_contains(&checked(&replica).await, expected);
            // Neither this process nor a new one answers from the file.
            let is_genuine = expected.starts_with("valid");
            assert_eq!(count(&replica, "TRUE").await.is_ok(), is_genuine);
            let started = ledger.replica_with(ledger.folder(), "secret").await;
            assert_eq!(started.is_ok(), is_genuine);
        }
    });
}

#[test]
fn a_pruned_replica_stays_verifiable_and_says_what_it_lacks() {
    with_ledger(async |ledger| {
        fill(&ledger);
        let replica = ledger.replica().await;
        let segment = ledger.folder().join(SECOND_SEGMENT);
        let bytes = fs::read(&segment).unwrap();
        assert_eq!(replica.segment_end_before(Seq(63)), None);

        let until = replica.segment_end_before(Seq(191)).unwrap();
        replica.remove(until).unwrap();
        // The process died before it had deleted this one.
        fs::write(&segment, bytes).unwrap();
        let replica = ledger.replica_in(ledger.folder()).await;
        assert!(!segment.exists());
        assert_contains(
            &checked(&replica).await,
            "valid: the 192 stored entries match",
        );
        assert!(matches!(replica.audit().await, Ok(CheckResult::Valid(_))));
        assert_contains(
            &replica.snapshot().unwrap().as_of(),
            "excluding the first 128",
        );
        assert_eq!(count(&replica, "seq < 128").await.unwrap(), "0");
        assert_eq!(ledger.derived(".verified").len(), 1);
        assert_eq!(partitioned(&ledger).len(), 2);
    });
}

#[test]
fn a_replica_without_derived_files_is_verified_once_and_partitioned() {
    with_ledger(async |ledger| {
        ledger.fill_segment();
        ledger.add(json!({"id": "a"}));
        ledger.advance(Duration::from_hours(48));
        ledger.fill_segment();
        ledger.replica().await;
        let expected = [
            "first_day=1970-01-01/last_day=2149-01-01/tail.parquet",
            "first_day=2025-05-14/last_day=2025-05-14/000000000000.parquet",
            "first_day=2025-05-14/last_day=2025-05-16/000000000064.parquet",
        ];
        assert_eq!(partitioned(&ledger), expected);
        for names in [&["by-time"][..], &["by-time", "derived"]] {
            for name in names {
                fs::remove_dir_all(ledger.folder().join(name)).unwrap();
            }
            ledger.replica().await;
            assert_eq!(partitioned(&ledger), expected);
        }

        // A start reads no old segment, unless its key is not the one that vouches for it.
        ledger.damage_segment(64);
        let replica = ledger.replica().await;
        let other = ledger.replica_with(ledger.folder(), "other").await;
        assert_contains(&error_text(other), "64.parquet` is corrupt");

        // Each step reads one file, and a new process goes on with the next.
        let step = async || Rechecker::new(&replica).step(&replica).await.unwrap();
        assert!(matches!(step().await, CheckResult::Valid(_)));
        assert!(matches!(step().await, CheckResult::Invalid(it) if it.contains("64.parquet")));
        fs::remove_file(ledger.folder().join(SECOND_SEGMENT)).unwrap();
        replica.refresh().await.unwrap();
        assert!(matches!(step().await, CheckResult::Valid(_)));
        assert_eq!(partitioned(&ledger), expected);
    });
}

#[test]
fn the_audit_goes_through_the_segments_in_overlapping_windows() {
    with_ledger(async |ledger| {
        fill(&ledger);
        let replica = ledger.replica().await;
        let mut rechecker = Rechecker::new(&replica);
        assert!(!rechecker.audit_window(&replica, 128).await.unwrap());
        assert!(rechecker.audit_window(&replica, 128).await.unwrap());
    });
}

#[test]
fn a_query_opens_only_the_segments_that_can_match() {
    with_ledger(async |ledger| {
        let records = json!([
            {"id": "a", "person": "p1", "candor_persons": ["p2"], "trace_id": "t", "model": "m"},
            {"id": "b", "kind": "review", "override": true, "occurred": "2020-01-01"},
        ]);
        ledger.add_all(&json!({}), &records);
        ledger.fill_segment();
        ledger.advance(Duration::from_hours(48));
        ledger.fill_segment();

        let conditions = [
            "decision = 'a'",
            "decision IN ('a', 'w', 'x', 'y', 'z')",
            "subject = 'decision:b'",
            "trace_id = 't' OR decision = 'x'",
            "concerns(line, 'p0,p2')",
            "kind = 'review'",
            "model <> 'x'",
            "overridden",
            "seq IN (3, 1000, 1001, 1002)",
            "seq > 3 AND seq <= 4",
            "time < '2025-05-15' AND prediction IS NULL AND upper(decision) = 'A'",
            "LEAST(occurred, time) BETWEEN CAST('2020-01-01' AS TIMESTAMPTZ) AND CAST('2020-01-01' AS TIMESTAMPTZ)",
        ];
        let replica = ledger.replica().await;
        for is_damaged in [false, true] {
            if is_damaged {
                ledger.damage_segment(64);
            }
            for condition in conditions {
                assert_eq!(
                    count(&replica, condition).await.unwrap(),
                    "1",
                    "{condition}"
                );
            }
        }

        assert_contains(
            &error_text(count(&replica, "decision = 'filler'").await),
            "is corrupt",
        );
    });
}

#[test]
fn a_lookup_reads_merged_files_and_no_segments_own_filter() {
    with_ledger(async |ledger| {
        for number in 0..21 {
            ledger.add(json!({"id": format!("only-{number}")}));
            ledger.add(json!({"id": format!("shared-{}", number % 10)}));
            ledger.fill_segment();
        }

        let replica = ledger.replica().await;
        let found = |ids: &[&str]| {
            let ids = Filter::from_values(ids.iter().copied());
            let segments = replica.snapshot().unwrap().segments;
            let found = key_index::find(&segments, KeyColumn::Decision, &ids).unwrap();
            let numbers = found.iter().map(|segment| segment.seqs.start / 64);
            numbers.collect::<Vec<_>>()
        };
        let check = || {
            assert_eq!(found(&["only-3", "only-17", "absent"]), [3, 17]);
            assert_eq!(found(&["shared-0"]), [0, 10, 20]);
            assert_eq!(found(&["filler"]).len(), 21);
        };
        check();

        // What a lookup needs and lacks, it writes again: one file for each run of 16, 4 and 1.
        let files = || [".decision-filter", "-index-4", "-index-16"].map(|end| ledger.derived(end));
        assert_eq!(files().map(|files| files.len()), [21, 5, 1]);
        for file in [&files()[0][..], &files()[1][..4]].concat() {
            fs::remove_file(file).unwrap();
        }
        check();
        assert_eq!(files().map(|files| files.len()), [1, 1, 1]);

        // A changed file is merged again, and not believed.
        for file in files().concat() {
            let mut bytes = fs::read(&file).unwrap();
            bytes.iter_mut().step_by(20).for_each(|byte| *byte ^= 1);
            fs::write(file, bytes).unwrap();
        }
        check();

        replica.remove(Seq(2 * 64)).unwrap();
        assert_eq!(found(&["shared-0", "only-2"]), [2, 10, 20]);
    });
}

#[test]
fn the_full_audit_follows_a_lifecycle_from_one_window_into_another() {
    with_ledger(async |ledger| {
        ledger.add(json!({"id": "long"}));
        fill(&ledger);
        ledger.add(json!({"id": "long"}));
        ledger.fill_segment();
        let replica = ledger.replica().await;
        let result = replica.audit_in_windows(128).await;
        assert!(matches!(result, Ok(CheckResult::Valid(_))));

        // The same entries, except that the case starts a second time.
        let mut segments = replica.snapshot().unwrap().segments.to_vec();
        let last = segments.pop().unwrap();
        let seqs: Vec<_> = last.seqs.clone().collect();
        let lines = last.lines_at(&seqs).unwrap();
        let restart = |line: &str| {
            let mut row = EntryRow::disclosed(line.to_owned()).unwrap();
            if let EntryRow::Disclosed(entry, line) = &mut row
                && line.contains("decision:long")
            {
                entry.n = 1;
                entry.subject_prev = None;
                *line = String::from_utf8(entry.encode()).unwrap();
            }
            row
        };
        let rows: Vec<_> = lines.texts("line").values().map(restart).collect();
        let rows = table(Seq(192), &rows).unwrap();
        segments.push(Segment::tail(192, rows, &last.derived).into());

        let violation = lifecycles::find_violation(&segments, 128).unwrap();
        assert_contains(
            &violation.unwrap(),
            "entry 3 of the same subject has ordinal 1",
        );
    });
}
