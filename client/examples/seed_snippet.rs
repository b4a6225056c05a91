//! The two usual places where a pipeline uses Candor: around the model call, and when someone asks
//! how an output was produced.
#![expect(
    clippy::duration_suboptimal_units,
    reason = "seconds are the more familiar unit"
)]

use std::time::Duration;

use candor_client::{AuditTrail, Client, FieldsWithParameters, HARDWARE_UNDISCLOSED};
use serde_json::{Value, json};

type Result<T> = std::result::Result<T, candor_client::Error>;

async fn inference_with_audit(client: &Client, request: &Value) -> Result<String> {
    // Every field of the request counts: a different `max_tokens` is a different cache entry
    let body = request.to_string();
    let fields = FieldsWithParameters::of_request(&body, "2024-07-18", HARDWARE_UNDISCLOSED)?;

    // Check cache with signature verification
    if let Some(verified_result) = client.get_verified(&fields).await? {
        return Ok(verified_result);
    }

    // Cache miss — run inference
    let output = call_llm(request).await?;

    // Store with attestation — triple PQ signatures + audit log entry
    client
        .set_attested(&fields, &output, Duration::from_secs(3600))
        .await?;

    Ok(output)
}

async fn compliance_report(client: &Client, fingerprint: &str) -> Result<AuditTrail> {
    client.auditlog(fingerprint).await
}

/// Stands in for a call to a real model.
async fn call_llm(request: &Value) -> Result<String> {
    tokio::time::sleep(Duration::from_millis(100)).await;
    Ok(format!("an answer to {request}"))
}

#[tokio::main]
async fn main() -> Result<()> {
    let client = Client::from_env()?;
    let request = json!({
        "model": "gpt-4o-mini",
        "messages": [
            {"role": "system", "content": "Be brief."},
            {"role": "user", "content": "Capital of France?"},
        ],
        "max_tokens": 20,
        "temperature": 0,
    });
    for _ in 0..2 {
        println!("{}", inference_with_audit(&client, &request).await?);
    }
    if let Some(fingerprint) = std::env::args().nth(1) {
        println!(
            "{} events",
            compliance_report(&client, &fingerprint)
                .await?
                .entries
                .len()
        );
    }
    Ok(())
}
