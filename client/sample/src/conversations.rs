//! Conversations with the support assistant, as the requests and answers of a chat API.

use candor_ledger::internal::base64;
use serde_json::{Value, json};

const SYSTEM_PROMPT: &str = "You are the support assistant of Synthetic Bank. Be brief and kind.\n\
    Check an account before you speak about it. Refund a fee of up to 25.00 if it was our mistake, \
    once the customer has agreed. Pass everything else to a credit officer.";

const STATEMENT: &[u8] = include_bytes!("statement.png");

/// One line of a script.
#[derive(Clone, Copy)]
pub(crate) enum Line {
    User(&'static str),
    UserWithStatement(&'static str),
    Assistant(&'static str),
    Tool(ToolUse),
}

#[derive(Clone, Copy)]
pub(crate) struct ToolUse {
    pub(crate) name: &'static str,
    pub(crate) arguments: &'static str,
    pub(crate) result: &'static str,
    pub(crate) has_failed: bool,
}

/// One model call, and the tool that it asked for.
pub(crate) struct Call {
    pub(crate) request: Value,
    pub(crate) answer: Value,
    pub(crate) tool: Option<ToolUse>,
}

pub(crate) const COMPLAINT: &[Line] = &[
    Line::UserWithStatement("You charged me a late fee twice this month. Here is my statement."),
    Line::Tool(ToolUse {
        name: "list_fees",
        arguments: r#"{"loan": "L-2041"}"#,
        result: r#"{"days_late": 2, "fees": [{"id": "F-77", "amount": "12.00"}, {"id": "F-78", "amount": "12.00"}]}"#,
        has_failed: false,
    }),
    Line::Assistant(
        "You are right, and I am sorry. Your payment was two days late, so one fee applies. \
         The second is our mistake. Shall I refund it?",
    ),
    Line::User("Yes, to my current account."),
    Line::Tool(ToolUse {
        name: "issue_refund",
        arguments: r#"{"fee": "F-78", "amount": "12.00", "to": "current account"}"#,
        result: r#"{"refund": "R-5512", "arrives_in_days": 2}"#,
        has_failed: false,
    }),
    Line::Assistant("Done. 12.00 will reach you within two days, under the reference R-5512."),
    Line::User("Will this hurt my credit score?"),
    Line::Assistant("No. We report only payments that are more than 30 days late."),
];

pub(crate) const HARDSHIP: &[Line] = &[
    Line::User(
        "I lost my job last week. Can I pause the payments on loan L-3307 for three months?",
    ),
    Line::Tool(ToolUse {
        name: "pause_payments",
        arguments: r#"{"loan": "L-3307", "months": 3}"#,
        result: "A pause of more than one month needs a credit officer.",
        has_failed: true,
    }),
    Line::Assistant(
        "I am sorry to hear that. I cannot grant three months myself, but I can:\n\n\
         1. pause one payment now, or\n2. ask a credit officer, who answers within two days.",
    ),
    Line::User("Please ask a person."),
    Line::Tool(ToolUse {
        name: "request_review",
        arguments: r#"{"loan": "L-3307", "topic": "a pause of three months"}"#,
        result: r#"{"ticket": "T-918"}"#,
        has_failed: false,
    }),
    Line::Assistant("I have passed it on as ticket T-918. No fee is charged while you wait."),
];

/// Returns the calls that play a script. Each request repeats the conversation so far.
pub(crate) fn calls(script: &[Line], model: &str) -> Vec<Call> {
    let mut messages = vec![json!({ "role": "system", "content": SYSTEM_PROMPT })];
    let mut calls = Vec::new();
    for line in script {
        let message = line.to_message();
        let tool = match line {
            Line::Tool(tool) => Some(*tool),
            _ => None,
        };
        if matches!(line, Line::Assistant(_) | Line::Tool(_)) {
            calls.push(Call {
                request: json!({ "model": model, "messages": messages }),
                answer: json!({ "model": model, "choices": [{ "index": 0, "message": message }] }),
                tool,
            });
        }

        messages.push(message);
        if let Some(tool) = tool {
            messages
                .push(json!({ "role": "tool", "tool_call_id": tool.name, "content": tool.result }));
        }
    }
    calls
}

impl Line {
    fn to_message(self) -> Value {
        match self {
            Self::User(text) => json!({ "role": "user", "content": text }),
            Self::UserWithStatement(text) => {
                let url = format!("data:image/png;base64,{}", base64(STATEMENT));
                let image = json!({ "type": "image_url", "image_url": { "url": url } });
                json!({ "role": "user", "content": [{ "type": "text", "text": text }, image] })
            }
            Self::Assistant(text) => json!({ "role": "assistant", "content": text }),
            Self::Tool(tool) => {
                let function = json!({ "name": tool.name, "arguments": tool.arguments });
                let call = json!({ "id": tool.name, "type": "function", "function": function });
                json!({ "role": "assistant", "tool_calls": [call] })
            }
        }
    }
}
