//! The kinds and fields that release 0.2.0 added to the `/1` schemas.
//!
//! Programs written for 0.1.0 (rules 3) may use these names for data of their own. The lists are
//! closed: a further field or check needs a new schema version.

/// The kinds that had no schema.
pub const KINDS: [&str; 7] = [
    "agent_step",
    "guardrail",
    "import_retraction",
    "prompt_template",
    "retrieval",
    "tool_permission",
    "user_prompt",
];

/// The fields that every kind gained.
const COMMON_FIELDS: [&str; 3] = ["stated_capture", "stated_source", "stated_source_seq"];

/// Returns the fields that were added to a kind which already had a schema.
pub fn fields(kind: &str) -> impl Iterator<Item = &'static str> + use<> {
    let specific: &[&str] = match kind {
        "agent" => &["approval_policy", "sandbox_policy"],
        "api_call" => &["response_id"],
        "decision" => &["score"],
        "inference" => &[
            "price_source",
            "provider_region",
            "provider_usage",
            "service_tier",
        ],
        "model" => &[
            "document_digest",
            "document_kind",
            "document_title",
            "document_url",
        ],
        "tool" => &[
            "http_status",
            "mcp_client",
            "mcp_server",
            "mcp_session",
            "mcp_transport",
            "round",
            "tool_hash",
            "tools_hash",
        ],
        _ => &[],
    };
    specific.iter().copied().chain(COMMON_FIELDS)
}
