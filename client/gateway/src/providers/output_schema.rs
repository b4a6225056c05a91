//! Recognises a request for structured output, and a tool that is only its schema.
//!
//! Libraries such as instructor offer the model one tool, force it to call that, and read its
//! arguments as the answer. Nothing runs. If the arguments are invalid, they send the complaint back
//! as the tool's result. A forced tool with any other result did run.

use serde_json::Value;

/// Where the providers' requests list their tools. Gemini nests its list in the usual one.
const LISTS: [&str; 4] = [
    "/tools/0/functionDeclarations",
    "/tools",
    "/functions",
    "/toolConfig/tools",
];

const NAMES: [&str; 3] = ["/name", "/function/name", "/toolSpec/name"];

/// The members that force a call by being there.
const FORCING: [&str; 5] = [
    "/function_call/name",
    "/tool_choice/function/name",
    "/tool_choice/name",
    "/toolConfig/toolChoice/any",
    "/toolConfig/toolChoice/tool",
];

/// Those that do so with the value `any` or `required`.
const MODES: [&str; 3] = [
    "/tool_choice",
    "/tool_choice/type",
    "/toolConfig/functionCallingConfig/mode",
];

/// Parts of the results with which instructor, Pydantic AI and `LangChain` answer such a call.
const REPLIES: [&str; 5] = [
    "final result processed",
    "fix the errors",
    "fix your mistakes",
    "returning structured response",
    "validation error",
];

/// The members by which a request names the format of the answer's text.
const FORMATS: [&str; 8] = [
    "/format",
    "/generationConfig/responseMimeType",
    "/generation_config/response_mime_type",
    "/outputConfig/textFormat/type",
    "/output_config/format/type",
    "/output_format/type",
    "/response_format/type",
    "/text/format/type",
];

const JSON_FORMATS: [&str; 4] = ["application/json", "json", "json_object", "json_schema"];

/// The form that a request requires of the answer's text.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TextFormat {
    #[default]
    Any,
    Json,
}

impl TextFormat {
    pub(super) fn of(body: &Value) -> Self {
        let mut names = FORMATS
            .iter()
            .filter_map(|path| body.pointer(path)?.as_str());
        // Ollama takes the schema itself.
        let has_schema = body.get("format").is_some_and(Value::is_object);
        if has_schema || names.any(|name| JSON_FORMATS.contains(&name)) {
            Self::Json
        } else {
            Self::Any
        }
    }
}

/// Returns the name of a request's only tool, if the model must call it.
pub(super) fn forced_tool(body: &Value) -> Option<&str> {
    let tools = LISTS
        .iter()
        .find_map(|path| body.pointer(path)?.as_array())?;
    let [tool] = tools.as_slice() else {
        return None;
    };

    let mut modes = MODES.iter().filter_map(|path| body.pointer(path)?.as_str());
    let is_forced = FORCING.iter().any(|path| body.pointer(path).is_some())
        || modes.any(|mode| matches!(mode, "any" | "ANY" | "required"));
    if !is_forced || body.pointer("/tools/1").is_some() {
        return None;
    }
    NAMES.iter().find_map(|path| tool.pointer(path)?.as_str())
}

/// Returns whether the result of a forced tool only says whether its arguments were valid.
pub(crate) fn is_validation_result(text: &str) -> bool {
    let text = text.to_lowercase();
    REPLIES.iter().any(|reply| text.contains(reply))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::forced_tool;

    #[test]
    fn only_a_sole_tool_that_the_model_must_call_can_be_a_schema() {
        let claim = json!({"type": "function", "function": {"name": "Claim"}});
        for body in [
            json!({"tools": [claim], "tool_choice": claim}),
            json!({"tools": [claim], "tool_choice": "required"}),
            json!({"tools": [{"name": "Claim"}], "tool_choice": {"type": "tool", "name": "Claim"}}),
            json!({"toolConfig": {"tools": [{"toolSpec": {"name": "Claim"}}], "toolChoice": {"any": {}}}}),
        ] {
            assert_eq!(forced_tool(&body), Some("Claim"), "{body}");
        }
        for body in [
            json!({"tools": [claim]}),
            json!({"tools": [claim], "tool_choice": "auto"}),
            json!({"tools": [claim, {"name": "refund"}], "tool_choice": claim}),
        ] {
            assert_eq!(forced_tool(&body), None, "{body}");
        }
    }
}
