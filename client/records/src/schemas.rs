//! The JSON Schema files.

/// The definitions that the other schemas refer to.
pub(crate) const COMMON: &str = include_str!("../schemas/common-1.json");

/// The schemas, by record kind.
pub(crate) const SCHEMAS: [(&str, &str); 15] = [
    ("access", include_str!("../schemas/access-1.json")),
    ("agent", include_str!("../schemas/agent-1.json")),
    ("api_call", include_str!("../schemas/api_call-1.json")),
    (
        "cluster_event",
        include_str!("../schemas/cluster_event-1.json"),
    ),
    ("decision", include_str!("../schemas/decision-1.json")),
    ("hold", include_str!("../schemas/hold-1.json")),
    ("inference", include_str!("../schemas/inference-1.json")),
    ("model", include_str!("../schemas/model-1.json")),
    ("outcome", include_str!("../schemas/outcome-1.json")),
    ("removal", include_str!("../schemas/removal-1.json")),
    ("review", include_str!("../schemas/review-1.json")),
    (
        "semantic_block",
        include_str!("../schemas/semantic_block-1.json"),
    ),
    (
        "semantic_check",
        include_str!("../schemas/semantic_check-1.json"),
    ),
    (
        "semantic_prompt",
        include_str!("../schemas/semantic_prompt-1.json"),
    ),
    ("tool", include_str!("../schemas/tool-1.json")),
];
