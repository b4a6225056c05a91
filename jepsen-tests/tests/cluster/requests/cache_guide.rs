//! Runs the Rust example of the cache guide verbatim.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use candor_client::{Client, Error, FieldsWithParameters, HARDWARE_UNDISCLOSED};
use serde_json::{Value, json};

use super::super::common::single_node;

/// A mock model that stops at `max_tokens` and counts its calls.
fn response(request: &str, model_calls: &AtomicU32) -> String {
    model_calls.fetch_add(1, Ordering::Relaxed);
    let request: Value = serde_json::from_str(request).unwrap();
    let tokens = request["max_tokens"].as_u64().unwrap();
    "word ".repeat(usize::try_from(tokens).unwrap())
}

#[rustfmt::skip]
#[expect(clippy::duration_suboptimal_units, reason = "verbatim from the guide")]
async fn example(client: &Client, request: String, model_calls: &AtomicU32) -> anyhow::Result<String> {
    let call_llm = async |request: &String| Ok::<_, Error>(response(request, model_calls));
// The whole JSON request counts, so another `max_tokens` never gets this answer.
let fields = FieldsWithParameters::of_request(&request, "2024-07-18", HARDWARE_UNDISCLOSED)?;
let output: String = client
    .get_or_compute(&fields, Duration::from_secs(3600), || call_llm(&request))
    .await?;
    Ok(output)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_guides_example_never_serves_a_response_made_with_another_max_tokens() {
    let guide = include_str!("../../../../docs/guides/cache.md");
    let code = guide
        .split("```")
        .find_map(|part| part.strip_prefix("rust\n"));
    let copied = include_str!("cache_guide.rs").contains(code.unwrap());
    assert!(copied, "the guide has another example: copy it here");

    let of_sdk = include_str!("../../../../client/src/lib.rs");
    assert!(
        of_sdk.contains("//! let fields = FieldsWithParameters::of_request(request, "),
        "the SDK's first example must take the whole request too"
    );

    let cluster = single_node().await;
    let client = cluster.client("service-a").unwrap();
    let model_calls = AtomicU32::new(0);
    for round in ["the model answers", "the ledger answers"] {
        for max_tokens in [20, 2_000, 21] {
            let request = json!({
                "model": "gpt-4o-mini",
                "messages": [{"role": "user", "content": "Tell me about Paris."}],
                "max_tokens": max_tokens,
                "temperature": 0,
            });
            let response = example(&client, request.to_string(), &model_calls)
                .await
                .unwrap();
            assert_eq!(response.split_whitespace().count(), max_tokens, "{round}");
        }
        assert_eq!(model_calls.load(Ordering::Relaxed), 3, "{round}");
    }
}
