//! The JSON Schema files.

/// The definitions that the other schemas refer to.
pub const COMMON: &str = include_str!("../json/common-1.json");

/// The kind and the schema of the records of a tenant's register. It is not among [`SCHEMAS`],
/// because its fields mean nothing in a caller's records.
pub const TENANT: (&str, &str) = ("candor.tenant", include_str!("../json/tenant-1.json"));

/// The schemas, by record kind.
pub const SCHEMAS: [(&str, &str); 22] = [
    ("access", include_str!("../json/access-1.json")),
    ("agent", include_str!("../json/agent-1.json")),
    ("agent_step", include_str!("../json/agent_step-1.json")),
    ("api_call", include_str!("../json/api_call-1.json")),
    (
        "cluster_event",
        include_str!("../json/cluster_event-1.json"),
    ),
    ("decision", include_str!("../json/decision-1.json")),
    ("guardrail", include_str!("../json/guardrail-1.json")),
    ("hold", include_str!("../json/hold-1.json")),
    (
        "import_retraction",
        include_str!("../json/import_retraction-1.json"),
    ),
    ("inference", include_str!("../json/inference-1.json")),
    ("model", include_str!("../json/model-1.json")),
    ("outcome", include_str!("../json/outcome-1.json")),
    (
        "prompt_template",
        include_str!("../json/prompt_template-1.json"),
    ),
    ("removal", include_str!("../json/removal-1.json")),
    ("retrieval", include_str!("../json/retrieval-1.json")),
    ("review", include_str!("../json/review-1.json")),
    (
        "semantic_block",
        include_str!("../json/semantic_block-1.json"),
    ),
    (
        "semantic_check",
        include_str!("../json/semantic_check-1.json"),
    ),
    (
        "semantic_prompt",
        include_str!("../json/semantic_prompt-1.json"),
    ),
    ("tool", include_str!("../json/tool-1.json")),
    (
        "tool_permission",
        include_str!("../json/tool_permission-1.json"),
    ),
    ("user_prompt", include_str!("../json/user_prompt-1.json")),
];
