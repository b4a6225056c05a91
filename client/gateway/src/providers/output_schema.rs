//! Recognises a tool that is only a schema for structured output.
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
