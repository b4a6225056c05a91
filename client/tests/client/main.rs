//! Tests of the client against honest and dishonest mock clusters.
#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::needless_pass_by_value,
    clippy::assigning_clones,
    clippy::items_after_statements,
    clippy::semicolon_if_nothing_returned,
    clippy::duration_suboptimal_units,
    clippy::too_many_lines,
    unreachable_pub,
    reason = "test"
)]

mod dishonest;
mod errors;
mod follower;
mod history;
mod honest;
mod point_in_time;
mod privacy;
mod range;
mod reference;
mod retries;
mod trails;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use candor_client::{Client, Error, FingerprintFields};
use candor_test_support::mock::{self, Keys, MockCluster, Shared};

pub const HOUR: Duration = Duration::from_secs(3_600);

/// Returns the keys that all honest clusters share, because generating keys is slow.
pub fn keys() -> Arc<Keys> {
    static KEYS: OnceLock<Arc<Keys>> = OnceLock::new();
    Arc::clone(KEYS.get_or_init(|| Keys::new("honest")))
}

/// Returns fingerprint fields that differ only in the prompt.
pub fn fields(prompt: &str) -> FingerprintFields {
    FingerprintFields {
        model_name: "gpt-4-0613".to_owned(),
        model_version: "checkpoint-20260501".to_owned(),
        prompt_hash: hex::encode(candor_ledger::digest::sha3_256(prompt.as_bytes())),
        temperature: "0.70".to_owned(),
        top_p: "1.0".to_owned(),
        system_prompt_hash: String::new(),
        hardware_class: "a100-80gb".to_owned(),
    }
}

/// Starts a cluster with one result under `fields("Capital of France?")`, and a client for it.
pub async fn with_paris() -> (Shared, Client) {
    let cluster = MockCluster::new(&keys()).shared();
    let client = mock::client(&[&cluster], &[mock::serve(&cluster).await]);
    client
        .set_attested(&fields("Capital of France?"), "Paris", HOUR)
        .await
        .unwrap();
    (cluster, client)
}

pub fn assert_code<T: std::fmt::Debug>(outcome: Result<T, Error>, code: &str) -> Error {
    let error = outcome.expect_err("the call should have failed");
    assert_eq!(error.code(), code, "{error}");
    error
}
