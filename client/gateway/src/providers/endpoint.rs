//! The endpoint that a request addresses, and the operations that endpoints perform.

use axum::http::Method;

/// Resources whose `POST` requests store or count something without running a model.
const AUXILIARY_RESOURCES: [&str; 24] = [
    "apply-template",
    "assistants",
    "batches",
    "cachedContents",
    "containers",
    "conversations",
    "detokenize",
    "fileSearchStores",
    "files",
    "fine_tuning",
    "lora-adapters",
    "organization",
    "organizations",
    "props",
    "skills",
    "slots",
    "tokenize",
    "traces",
    "tunedModels",
    "uploads",
    "utils",
    "vaults",
    "vector_stores",
    "webhook_endpoints",
];

/// Further resources that can be read or deleted.
const STORED_RESOURCES: [&str; 5] = ["chat", "interactions", "messages", "models", "responses"];

/// The kind of work that an endpoint does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    Chat,
    /// The Responses API's summary of a conversation.
    Compact,
    Completions,
    /// Bedrock's common format for all models.
    Converse,
    /// Answers to closed questions, with their probabilities.
    Decisions,
    Embeddings,
    GenerateContent,
    StreamGenerateContent,
    Images,
    Interactions,
    /// Bedrock with a model's own format.
    Invoke,
    Messages,
    Responses,
    Speech,
    Transcriptions,
    /// Runs no model: a listing, an upload, a token count.
    Auxiliary,
    /// An endpoint that the gateway does not know, and whose outcome it therefore cannot judge.
    Unknown,
}

impl Operation {
    /// Returns the name used in records and metrics.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Chat => "chat",
            Self::Compact => "compact",
            Self::Completions => "completions",
            Self::Converse => "converse",
            Self::Decisions => "decisions",
            Self::Embeddings => "embeddings",
            Self::GenerateContent | Self::StreamGenerateContent => "generate_content",
            Self::Images => "images",
            Self::Interactions => "interactions",
            Self::Invoke => "invoke",
            Self::Messages => "messages",
            Self::Responses => "responses",
            Self::Speech => "speech",
            Self::Transcriptions => "transcriptions",
            Self::Auxiliary | Self::Unknown => "other",
        }
    }

    /// Checks whether the gateway knows the formats well enough to cache a response. All these
    /// operations respond with JSON or a stream of JSON.
    pub(super) fn is_cacheable(self) -> bool {
        !matches!(
            self,
            Self::Images | Self::Speech | Self::Transcriptions | Self::Auxiliary | Self::Unknown
        )
    }
}

/// The path and query of a request, relative to its route.
pub(super) struct Endpoint<'a> {
    pub(super) segments: Vec<&'a str>,
    query: &'a str,
}

impl<'a> Endpoint<'a> {
    pub(super) fn new(path: &'a str, query: Option<&'a str>) -> Self {
        Self {
            segments: path.split('/').filter(|part| !part.is_empty()).collect(),
            query: query.unwrap_or_default(),
        }
    }

    /// Returns the segments after the base path, which differs between servers: `/v1`, `/api/v1`,
    /// `/v1beta/openai`, `/openai/deployments/NAME` and so on.
    pub(super) fn resource(&self) -> &[&'a str] {
        let segments = self.segments.as_slice();
        if let ["openai", "deployments", _, rest @ ..] | ["deployments", _, rest @ ..] = segments {
            return rest;
        }

        let after_version = segments
            .iter()
            .position(|segment| is_version(segment))
            .map_or(0, |index| index + 1);
        match segments.get(after_version..).unwrap_or_default() {
            ["projects", _, "locations", _, rest @ ..] if rest.first() == Some(&"interactions") => {
                rest
            }
            ["openai" | "api", rest @ ..] | rest => rest,
        }
    }

    pub(super) fn has_version(&self) -> bool {
        self.segments.iter().any(|segment| is_version(segment))
    }

    /// Returns the value of a query parameter, as it was sent.
    pub(super) fn parameter(&self, name: &str) -> Option<&'a str> {
        self.query
            .split('&')
            .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    }

    /// Checks whether a request other than a `POST` addresses something that providers store.
    pub(super) fn is_stored_resource(&self) -> bool {
        self.resource()
            .first()
            .is_some_and(|first| STORED_RESOURCES.contains(first))
    }

    /// Checks for the requests with which clients prepare a model call. None changes anything.
    pub(super) fn prepares_model_call(&self, method: &Method) -> bool {
        match (method.as_str(), self.segments.as_slice()) {
            ("GET", ["inference-profiles", _])
            | (
                "POST",
                ["guardrail", _, "version", _, "apply"]
                | [.., "messages", "count_tokens"]
                | [.., "responses", "input_tokens"]
                | [.., "count-tokens" | "count-tokens:rawPredict"],
            ) => true,
            ("POST", [.., last]) => last.ends_with(":countTokens"),
            _ => false,
        }
    }

    /// Classifies a `POST` to an endpoint that no provider parses.
    pub(super) fn unparsed_operation(&self) -> Operation {
        let is_auxiliary = match self.resource() {
            ["messages", "count_tokens" | "batches"]
            | ["responses", "input_tokens"]
            | ["chat", "completions", _]
            | [.., "cancel"] => true,
            ["threads", rest @ ..] => !rest.contains(&"runs"),
            [first, ..] => AUXILIARY_RESOURCES.contains(first),
            [] => false,
        };
        if is_auxiliary {
            Operation::Auxiliary
        } else {
            Operation::Unknown
        }
    }
}

/// Recognises segments such as `v1` and `v1beta`.
fn is_version(segment: &str) -> bool {
    matches!(segment.as_bytes(), [b'v', b'0'..=b'9', ..])
}
