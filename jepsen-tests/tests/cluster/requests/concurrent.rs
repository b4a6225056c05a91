//! Writes that share a call keep their own outcomes.

use std::time::Duration;

use candor_client::{ChangeOptions, Error, NewRecord};
use candor_jepsen::harness::Setup;
use candor_jepsen::workload::TTL;
use candor_ledger::entry::{Op, Subject};
use candor_node::api::principal::Right;
use futures::future::join_all;

use super::super::common::{PROGRAM, fields, output, patient_client, set};

#[tokio::test]
async fn a_write_that_is_refused_does_not_fail_those_that_travel_with_it() {
    let setup = Setup::new(PROGRAM).nodes(1).without_failover();
    let setup = setup.principal("acme", "appender", &[Right::Append]);
    let cluster = setup.bootstrap().await.unwrap();
    let client = patient_client(&cluster, 1);
    set(&client, 0).await;

    let store = async |number| {
        let ttl = match number {
            1 => Duration::from_hours(1_000_000),
            _ => TTL,
        };
        let output = output(number + 1);
        client.set_attested(&fields(number), output, ttl).await
    };
    let stored = join_all((0..20).map(store)).await;
    assert!(stored[0].as_ref().unwrap().is_conflict());
    let Err(Error::Rejected { field, .. }) = &stored[1] else {
        panic!("{:?}", stored[1]);
    };
    assert_eq!(field.as_deref(), Some("item.ttl_ms"));
    for outcome in &stored[2..] {
        assert!(outcome.as_ref().unwrap().recorded.sealed.is_some());
    }

    // This token may not lift a hold.
    let appender = cluster.client("appender").unwrap();
    let add = async |number| {
        let (kind, fields) = match number {
            3 => ("hold", r#"{"action":"lift","approver":"dpo"}"#),
            _ => ("decision", r#"{"model":"risk"}"#),
        };
        let subject = Subject::Decision(format!("loan-{number}"));
        let record = NewRecord::new(subject, kind, &format!("candor.{kind}/1"), fields).unwrap();
        let prepared = appender.prepare_records(vec![record]);
        let outcomes = appender.add_prepared(&prepared, ChangeOptions::default());
        outcomes.await.remove(0)
    };
    let mut added = join_all((0..20).map(add)).await;
    assert_eq!(added.remove(3).unwrap_err().code(), "PERMISSION_DENIED");
    for outcome in added {
        assert!(outcome.unwrap().sealed.is_some());
    }

    let entries = cluster.entries(1).unwrap();
    let count = |op| entries.iter().filter(|entry| entry.op() == op).count();
    assert_eq!(count(Op::CacheWrite), 19);
    assert_eq!(count(Op::CacheWriteConflict), 1);
    assert_eq!(count(Op::RecordAdd), 19);
}
