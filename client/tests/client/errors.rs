//! Callers can classify an error without reading its message.

use std::time::Duration;

use candor_client::internal::{ErrorExt as _, LastFailure};
use candor_client::{Error, ErrorCode, GetOptions, Unproven};
use candor_ledger::ids::TreeSize;
use candor_proto::error_metadata;
use candor_test_support::mock::{self, MockCluster, lock};
use tonic::Status;

use crate::{assert_code, fields, keys, with_paris};

fn rejection(code: &str, message: &str) -> Error {
    Error::Rejected {
        code: code.to_owned(),
        message: message.to_owned(),
        field: None,
        endpoint: "a node".to_owned(),
    }
}

#[test]
fn outages_and_retriable_codes_are_transient_and_failed_verifications_are_not() {
    for &code in ErrorCode::ALL {
        let error = rejection(code.as_str(), "");
        assert_eq!(error.error_code(), Some(code));
        assert_eq!(error.is_transient(), code.is_retriable(), "{code}");
    }

    let unknown = rejection("OF_A_LATER_RELEASE", "");
    assert_eq!(unknown.error_code(), None);
    assert!(!unknown.is_transient());

    let outage = Error::Unavailable {
        last: String::new(),
    };
    assert!(outage.is_transient());

    let lag = Error::Stale {
        seen: TreeSize(0),
        problem: String::new(),
    };
    assert!(lag.is_transient());

    let unproven = Error::Unproven {
        endpoint: "a node".to_owned(),
        problem: Unproven::Missing("a proof"),
    };
    assert!(!unproven.is_transient());
}

#[tokio::test]
async fn the_marker_of_an_erased_content_counts_whatever_the_message() {
    let (cluster, client) = with_paris().await;
    for (metadata, is_erased) in [
        (vec![(error_metadata::ERASED, "true")], true),
        (Vec::new(), false),
    ] {
        lock(&cluster).gate = Some(Box::new(move |cluster, _, _| {
            Some(cluster.refused_with(ErrorCode::InvalidField, &metadata))
        }));
        let outcome = client.get(&fields("erased?"), GetOptions::default()).await;
        let error = outcome.unwrap_err();
        assert_eq!(
            (error.code(), error.is_erased()),
            ("INVALID_FIELD", is_erased)
        );
    }
}

#[tokio::test]
async fn a_timeout_of_the_last_attempt_does_not_hide_the_cause() {
    let cluster = MockCluster::new(&keys()).shared();
    let endpoints = [mock::serve(&cluster).await];
    let client = mock::builder(&[&cluster], &endpoints)
        .timeout(Duration::from_secs(30))
        .retries_max(1)
        .build()
        .unwrap();

    // A follower passes on the timeout of a forwarded call, before the client's own time is up.
    let mut is_first = true;
    lock(&cluster).gate = Some(Box::new(move |cluster, _, _| {
        if std::mem::take(&mut is_first) {
            return Some(cluster.refused(ErrorCode::ArchiveUnavailable));
        }
        Some(Status::cancelled("Timeout expired"))
    }));

    let outcome = client.get(&fields("old?"), GetOptions::default()).await;
    let error = assert_code(outcome, "UNAVAILABLE");
    let cause = error.last_failure().and_then(LastFailure::code);
    assert_eq!(cause, Some(ErrorCode::ArchiveUnavailable), "{error}");
}
