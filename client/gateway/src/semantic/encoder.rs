//! Gets a prompt's embedding from an `OpenAI`-compatible endpoint.

use std::time::{Duration, Instant};

use axum::http::header;
use parking_lot::Mutex;
use reqwest::Url;
use serde::Deserialize;
use serde_json::json;

use super::index::Vector;
use crate::config::SemanticSettings;

/// The time for which calls skip the encoder after it has failed, so that few wait for a timeout.
const PAUSE: Duration = Duration::from_secs(2);

const RESPONSE_BYTES_MAX: usize = 1 << 20;

pub(super) struct Encoder {
    url: Url,
    pub(super) key: Option<String>,
    model: String,
    timeout: Duration,
    failed_at: Mutex<Option<Instant>>,
}

#[derive(Deserialize)]
struct Embeddings {
    data: [Embedding; 1],
}

#[derive(Deserialize)]
struct Embedding {
    embedding: Vec<f32>,
}

impl Encoder {
    pub(super) fn new(settings: &SemanticSettings, key: Option<String>) -> Result<Self, String> {
        Ok(Self {
            url: settings.embeddings_url()?,
            key,
            model: settings.encoder_model.clone(),
            timeout: Duration::from_millis(settings.encoder_timeout_ms.into()),
            failed_at: Mutex::default(),
        })
    }

    /// Returns the embedding of `text`, or `None` if the encoder is unavailable.
    pub(super) async fn encode(&self, http: &reqwest::Client, text: &str) -> Option<Vector> {
        let failed_at = *self.failed_at.lock();
        if failed_at.is_some_and(|time| time.elapsed() < PAUSE) {
            return None;
        }

        match self.request(http, text).await {
            Ok(vector) => Some(vector),
            Err(problem) => {
                tracing::warn!(
                    problem,
                    "the encoder failed; calls are not matched semantically"
                );
                *self.failed_at.lock() = Some(Instant::now());
                None
            }
        }
    }

    async fn request(&self, http: &reqwest::Client, text: &str) -> Result<Vector, String> {
        let describe = |error: reqwest::Error| error.without_url().to_string();
        let body = json!({ "model": self.model, "input": text, "encoding_format": "float" });
        let mut request = http.post(self.url.clone()).timeout(self.timeout);
        if let Some(key) = &self.key {
            request = request.bearer_auth(key);
        }

        let mut response = request
            .header(header::CONTENT_TYPE, "application/json")
            .body(body.to_string())
            .send()
            .await
            .and_then(reqwest::Response::error_for_status)
            .map_err(describe)?;

        let mut bytes = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(describe)? {
            bytes.extend_from_slice(&chunk);
            if bytes.len() > RESPONSE_BYTES_MAX {
                return Err(format!("the response exceeds {RESPONSE_BYTES_MAX} bytes"));
            }
        }

        let Embeddings {
            data: [Embedding { embedding }],
        } = serde_json::from_slice(&bytes)
            .map_err(|_| "expected one embedding, as a list of numbers")?;
        Vector::new(embedding).ok_or_else(|| "the embedding is zero or not finite".to_owned())
    }
}
