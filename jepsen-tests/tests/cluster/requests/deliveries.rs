//! An entry for a read stands for a value that was delivered.

use candor_client::{ChangeOptions, Fields, GetOptions, Lookup, NewRecord};
use candor_jepsen::harness::directories::list_files;
use candor_jepsen::workload::TTL;
use candor_ledger::entry::{Op, Subject};
use futures::future::join_all;

use super::super::common::{fields, patient_client, single_node};

#[tokio::test(flavor = "multi_thread")]
async fn hits_that_exceed_one_response_all_arrive_and_have_one_entry_each() {
    let cluster = single_node().await;
    let client = patient_client(&cluster, 1);
    let request = fields(1);
    let output = vec![b'x'; 300_000];
    client.set_attested(&request, &output, TTL).await.unwrap();

    let batch: [&(dyn Fields + Sync); 250] = [&request; 250];
    let options = GetOptions::default();
    let mut lookups = client.get_batch(&batch, options).await.unwrap();
    lookups.extend(join_all((0..40).map(|_| client.get(&request, options))).await);
    for lookup in lookups {
        assert!(matches!(lookup.unwrap(), Lookup::Hit(hit) if *hit.value() == output));
    }

    let entries = cluster.entries(1).unwrap();
    let hits = entries
        .iter()
        .filter(|entry| entry.op() == Op::CacheReadHit);
    assert_eq!(hits.count(), 290);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_content_that_cannot_be_read_leaves_no_entry() {
    let cluster = single_node().await;
    let subject = Subject::Decision("loan-1".to_owned());
    let record = NewRecord::new(subject, "decision", "candor.decision/1", r#"{"model":"m"}"#);
    let record = record.unwrap().with("prompt", "text/plain", "a loan?");
    let writer = patient_client(&cluster, 1);
    let recorded = writer.add_record(record, ChangeOptions::default()).await;
    let seq = recorded.unwrap().seq();

    let values = cluster.folder(1).join("values");
    for name in list_files(&values).unwrap() {
        let file = values.join(name);
        let len = std::fs::read(&file).unwrap().len();
        std::fs::write(file, vec![0xff; len]).unwrap();
    }

    let reader = cluster.client_builder("service-a", 1).unwrap();
    let reader = reader.retries_max(3).build().unwrap();
    let error = reader.read_content(seq, "prompt").await.unwrap_err();
    assert!(error.to_string().contains("damaged"), "{error}");

    let entries = cluster.entries(1).unwrap();
    assert!(entries.iter().all(|entry| entry.op() != Op::RecordRead));
}
