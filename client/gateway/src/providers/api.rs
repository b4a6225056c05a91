//! Identifies the provider and the operation of a request.

use axum::http::{HeaderMap, HeaderName, Method, StatusCode};
use serde_json::Value;

use super::anthropic::Anthropic;
use super::azure::Azure;
use super::bedrock::Bedrock;
use super::endpoint::{Endpoint, Operation};
use super::gemini::Gemini;
use super::interactions;
use super::ollama::Ollama;
use super::openai::OpenAi;
use super::provider::Provider;

/// The headers in which callers send their keys.
pub(crate) const CREDENTIAL_HEADERS: [&str; 6] = [
    "authorization",
    "api-key",
    "x-api-key",
    "x-goog-api-key",
    "x-litellm-api-key",
    "ocp-apim-subscription-key",
];

/// The query parameters in which callers send their keys.
pub(crate) const CREDENTIAL_PARAMETERS: [&str; 5] = [
    "key",
    "api-key",
    "api_key",
    "access_token",
    "subscription-key",
];

/// The API that a request calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Api {
    Known(ProviderId, Operation),
    /// An unknown endpoint of an unknown provider. Its errors have `OpenAI`'s format.
    Other,
}

/// A provider, in a form that can be copied and compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProviderId {
    Anthropic,
    Azure,
    Bedrock,
    Gemini,
    Ollama,
    OpenAi,
}

impl ProviderId {
    /// The order of detection. `OpenAI` is last, because many servers imitate it under any path.
    const ALL: [Self; 6] = [
        Self::Bedrock,
        Self::Ollama,
        Self::Anthropic,
        Self::Gemini,
        Self::Azure,
        Self::OpenAi,
    ];

    fn provider(self) -> &'static dyn Provider {
        match self {
            Self::Anthropic => &Anthropic,
            Self::Azure => &Azure,
            Self::Bedrock => &Bedrock,
            Self::Gemini => &Gemini,
            Self::Ollama => &Ollama,
            Self::OpenAi => &OpenAi,
        }
    }
}

impl Api {
    /// Identifies the API. `path` follows the route's prefix and has no query.
    pub(crate) fn detect(method: &Method, path: &str, headers: &HeaderMap) -> Self {
        let endpoint = Endpoint::new(path, None);
        let (id, mut operation) = ProviderId::ALL
            .into_iter()
            .find_map(|id| Some((id, id.provider().detect(&endpoint, headers)?)))
            .unwrap_or_else(|| (ProviderId::OpenAi, endpoint.unparsed_operation()));

        // Detection assumes a `POST`. Other methods on a known resource run no model.
        let is_known_resource = operation != Operation::Unknown || endpoint.is_stored_resource();
        if method != Method::POST && is_known_resource {
            operation = Operation::Auxiliary;
        }

        match (id, operation) {
            (ProviderId::OpenAi, Operation::Unknown) => Self::Other,
            _ => Self::Known(id, operation),
        }
    }

    /// Returns the operation name used in records and metrics.
    pub(crate) fn name(self) -> &'static str {
        self.operation().name()
    }

    /// Checks whether the call is known to run a model.
    pub(crate) fn is_inference(self) -> bool {
        !matches!(self.operation(), Operation::Auxiliary | Operation::Unknown)
    }

    pub(crate) fn is_embeddings(self) -> bool {
        self.operation() == Operation::Embeddings
    }

    /// Checks whether a request may use the gateway's cloud role, which can usually do much more
    /// than call models.
    pub(crate) fn may_use_identity(self, method: &Method, path: &str) -> bool {
        self.is_inference() || Endpoint::new(path, None).prepares_model_call(method)
    }

    /// Checks whether the gateway knows the endpoint, and so can tell that a call succeeded.
    pub(crate) fn is_known(self) -> bool {
        self.operation() != Operation::Unknown
    }

    /// Checks whether requests name a deployment in place of a model.
    pub(crate) fn names_deployments(self) -> bool {
        matches!(self, Self::Known(ProviderId::Azure, _))
    }

    /// Returns the header in which the provider expects a route's key.
    pub(crate) fn key_header(self, key: &str, _headers: &HeaderMap) -> (HeaderName, String) {
        self.provider().key_header(key)
    }

    /// Builds an error in the shape that the provider's SDKs read.
    pub(crate) fn error_body(self, status: StatusCode, code: &str, message: &str) -> Value {
        self.provider().error_body(status, code, message)
    }

    /// Frames an error body so that the provider's SDKs raise it in the middle of a stream.
    pub(crate) fn error_event(self, body: &Value) -> Vec<u8> {
        match self {
            Self::Known(_, Operation::Interactions) => interactions::error_event(body),
            Self::Known(ProviderId::Gemini, Operation::Chat) => OpenAi.error_event(body),
            _ => self.provider().error_event(body),
        }
    }

    pub(super) fn provider(self) -> &'static dyn Provider {
        match self {
            Self::Known(id, _) => id.provider(),
            Self::Other => &OpenAi,
        }
    }

    pub(super) fn operation(self) -> Operation {
        match self {
            Self::Known(_, operation) => operation,
            Self::Other => Operation::Unknown,
        }
    }

    /// Returns whether the gateway reads the body of such a request.
    pub(crate) fn is_parsed(self) -> bool {
        self.operation() != Operation::Auxiliary
    }
}
