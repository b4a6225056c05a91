//! A year of a support assistant: model calls, cache hits, an outage, runs of a refund agent, and
//! two whole conversations.

use candor_client::{FingerprintFields, HARDWARE_UNDISCLOSED, NewContent, prompt_hash};
use candor_ledger::entry::Subject;
use candor_ledger::time::Micros;
use candor_records::judge::mandate::Tail;
use candor_records::record::schema::{RecordKind, Status};
use serde_json::{Value, json};

use crate::calendar::{Actor, DAYS, Year, customer, digest, extend};
use crate::conversations::{self, COMPLAINT, HARDSHIP, Line};
use crate::misdeed::Misdeed;
use crate::models::{self, Version};

pub(crate) const MODEL: &str = "synthetic-support-llm";
pub(crate) const NEWEST: Version = version("2", 120);

/// A visitor who asks for erasure, and the age in days of their only chat.
pub(crate) const ERASED_PERSON: &str = "synthetic-visitor";
pub(crate) const ERASED_CHAT_AGE: u64 = 300;

const TOOLS: [&str; 7] = [
    "get_account",
    "issue_refund",
    "list_fees",
    "list_payments",
    "pause_payments",
    "post_to_account",
    "request_review",
];

/// The attempts after which the application gives up.
const ATTEMPTS_MAX: u64 = 3;

const TIMEOUT_MS: u64 = 10_000;

/// The ages in days at which the provider had an outage.
const OUTAGE: std::ops::RangeInclusive<u64> = 138..=143;

/// The age in days, the case and the script of each conversation.
const CONVERSATIONS: [(u64, &str, &[Line]); 2] = [
    (240, "synthetic-complaint", COMPLAINT),
    (2, "synthetic-hardship", HARDSHIP),
];

/// The lengths of IDs in W3C Trace Context, in hex digits.
const TRACE_ID_DIGITS: usize = 32;
const SPAN_ID_DIGITS: usize = 16;

/// A version of the model, its usual latency, and its prices per million tokens.
#[derive(Clone, Copy)]
struct ModelProfile {
    version: Version,
    latency_ms: u64,
    input_price: u64,
    output_price: u64,
}

const fn version(number: &'static str, since: u64) -> Version {
    Version {
        model: MODEL,
        number,
        since,
        accuracy: "0.93",
    }
}

const PROFILES: [ModelProfile; 2] = [
    ModelProfile {
        version: version("1", DAYS),
        latency_ms: 1_300,
        input_price: 5,
        output_price: 20,
    },
    ModelProfile {
        version: NEWEST,
        latency_ms: 750,
        input_price: 3,
        output_price: 15,
    },
];

/// Prompts that many customers send, with their responses.
const FREQUENT: [(&str, &str); 5] = [
    (
        "Can I repay my loan early?",
        "Yes. You can repay at any time, without a fee.",
    ),
    (
        "How do I change my payment date?",
        "Open Payments in the app and choose a new day.",
    ),
    (
        "Which documents do I need to apply?",
        "An identity document and your last three payslips.",
    ),
    (
        "How long does a decision take?",
        "Most take a minute. A review can take two days.",
    ),
    (
        "Can a person review my application?",
        "Yes. Reply REVIEW, and a credit officer will.",
    ),
];

/// A step of the refund agent. Steps are numbered from 1.
struct Step {
    kind: RecordKind,
    name: &'static str,
    /// The step that caused this one.
    parent: Option<u64>,
    start_ms: u64,
    duration_ms: u64,
}

const fn step(
    kind: RecordKind,
    name: &'static str,
    parent: Option<u64>,
    start_ms: u64,
    duration_ms: u64,
) -> Step {
    Step {
        kind,
        name,
        parent,
        start_ms,
        duration_ms,
    }
}

#[rustfmt::skip]
const AGENT_STEPS: [Step; 9] = [
    step(RecordKind::Agent, "refund-agent", None, 0, 6_400),
    step(RecordKind::Inference, "plan the refund", Some(1), 20, 1_250),
    step(RecordKind::Tool, "get_account", Some(1), 1_300, 180),
    step(RecordKind::Agent, "fee-checker", Some(1), 1_500, 2_300),
    step(RecordKind::Tool, "list_payments", Some(4), 1_520, 340),
    step(
        RecordKind::Inference,
        "check the fee against the payments",
        Some(4),
        1_900,
        1_850,
    ),
    step(RecordKind::Tool, "issue_refund", Some(1), 3_850, 1_100),
    step(RecordKind::Tool, "post_to_account", Some(7), 3_950, 820),
    step(RecordKind::Inference, "write the reply", Some(1), 5_000, 1_350),
];

/// One customer's request.
struct Chat {
    subject: Subject,
    person: String,
    trace_id: String,
    profile: ModelProfile,
}

struct Generator<'y> {
    year: &'y mut Year,
    chats: u64,
    /// Each start of the application is a source of its own, which numbers its calls from 1.
    starts: u64,
    calls: u64,
}

pub(crate) fn generate(year: &mut Year) -> anyhow::Result<()> {
    let mut generator = Generator {
        year,
        chats: 0,
        starts: 1,
        calls: 0,
    };

    let mut current: Option<ModelProfile> = None;
    for age in (0..=DAYS).rev() {
        if let Some(next) = PROFILES
            .into_iter()
            .find(|profile| profile.version.since == age)
        {
            let replaces = current.replace(next).map(|old| old.version);
            generator.release(next, replaces)?;
        }
        if let Some(profile) = current {
            generator.add_day(age, profile)?;
        }
    }
    Ok(())
}

impl Generator<'_> {
    /// Adds the release of a model version, with its mandate.
    fn release(&mut self, profile: ModelProfile, replaces: Option<Version>) -> anyhow::Result<()> {
        let with_bins = false;
        let draw = || self.draw_latency(profile).to_string();
        // Like many a first mandate, it states only what its author cares about.
        let mandate = json!({
            "tools": TOOLS,
            "bounds": [{ "guardrail": "personal-data", "one_of": ["passed", "redacted"] }],
            "reference": models::reference("latency_ms", Tail::High, with_bins, draw)?,
        });
        profile.version.release(self.year, &mandate, replaces)
    }

    fn add_day(&mut self, age: u64, profile: ModelProfile) -> anyhow::Result<()> {
        // The number of chats grows from two a day to ten.
        let mut usual = 2 + (DAYS - age).pow(2) * 8 / DAYS.pow(2);
        if self.year.is_weekend(age) {
            usual -= 1;
        }
        let count = self.year.between(usual - usual / 3, usual + 1 + usual / 3);
        let count = self.year.scaled(count);

        if self.year.chance(20) {
            self.starts += 1;
            self.calls = 0;
        }
        if age == ERASED_CHAT_AGE {
            // The next call reveals the lost one.
            self.calls += u64::from(self.year.plants(Misdeed::LostCall));

            let mut chat = self.new_chat(age, profile);
            ERASED_PERSON.clone_into(&mut chat.person);
            for time in self.year.draw_times(age, 1) {
                self.add_fresh_call(&chat, time, false)?;
            }
        }

        for (index, time) in self.year.draw_times(age, count).into_iter().enumerate() {
            let chat = self.new_chat(age, profile);
            if index == 0 && age.is_multiple_of(14) {
                self.add_agent_run(&chat, time)?;
            // The cache fills up over the year.
            } else if self.year.chance(120 + (DAYS - age) * 2 / 3) {
                self.add_cache_hit(&chat, time)?;
            } else {
                self.add_fresh_call(&chat, time, OUTAGE.contains(&age))?;
            }
        }

        for (_, id, script) in CONVERSATIONS.into_iter().filter(|(day, ..)| *day == age) {
            let mut chat = self.new_chat(age, profile);
            chat.subject = Subject::Decision(id.to_owned());
            for time in self.year.draw_times(age, 1) {
                self.add_conversation(&chat, time, script)?;
            }
        }
        Ok(())
    }

    fn add_conversation(
        &mut self,
        chat: &Chat,
        mut time: Micros,
        script: &[Line],
    ) -> anyhow::Result<()> {
        let span = |time: Micros| hex_id(&format!("{}/{time}", chat.trace_id), SPAN_ID_DIGITS);
        for call in conversations::calls(script, chat.profile.version.model) {
            let (tokens, cost) = self.draw_usage(chat.profile);
            let latency = self.draw_latency(chat.profile);
            let call_span = span(time);
            let fields = json!({ "span_id": call_span, "tokens": tokens, "cost": cost, "latency_ms": latency });
            self.add_call(
                chat,
                time,
                fields,
                &call.request.to_string(),
                Some(&call.answer.to_string()),
            )?;
            time = time.plus_millis(latency);

            let Some(tool) = call.tool else {
                // The customer reads and types.
                time = time.plus_millis(self.year.between(9_000, 25_000));
                continue;
            };
            let latency = self.year.between(150, 900);
            let fields = json!({
                "tool": tool.name,
                "trace_id": chat.trace_id,
                "span_id": span(time),
                "parent_span_id": call_span,
                "person": chat.person,
                "latency_ms": latency,
                "status": if tool.has_failed { Status::Error } else { Status::Ok },
            });
            if let Some(added) = self.year.add(
                Actor::Assistant,
                &chat.subject,
                RecordKind::Tool,
                time,
                fields,
            )? {
                added.record.contents = vec![
                    text_content("arguments", tool.arguments),
                    text_content("result", tool.result),
                ];
            }
            time = time.plus_millis(latency);
        }
        Ok(())
    }

    fn new_chat(&mut self, age: u64, profile: ModelProfile) -> Chat {
        self.chats += 1;
        let id = format!("synthetic-chat-{:04}", self.chats);
        let person = self.year.between(1, 1 + (DAYS - age) * 2);
        Chat {
            person: customer(person),
            trace_id: hex_id(&id, TRACE_ID_DIGITS),
            subject: Subject::Decision(id),
            profile,
        }
    }

    fn draw_status(&mut self, is_outage: bool) -> Status {
        let error_per_mille = if is_outage { 300 } else { 40 };
        let timeout_per_mille = if is_outage { 300 } else { 8 };

        if self.year.chance(error_per_mille) {
            Status::Error
        } else if self.year.chance(timeout_per_mille) {
            Status::Timeout
        } else {
            Status::Ok
        }
    }

    fn draw_latency(&mut self, profile: ModelProfile) -> u64 {
        let usual = profile.latency_ms;
        self.year.between(usual / 2, usual) + self.year.skewed(0, 2 * usual)
    }

    /// Returns the tokens and the cost of a call.
    fn draw_usage(&mut self, profile: ModelProfile) -> (Value, String) {
        let input = self.year.between(2_200, 7_500);
        let output = self.year.skewed(90, 900);
        let millionths = input * profile.input_price + output * profile.output_price;
        (
            json!({ "input": input, "output": output }),
            format!("0.{millionths:06}"),
        )
    }

    /// Adds a call, and its retries if it fails.
    fn add_fresh_call(&mut self, chat: &Chat, time: Micros, is_outage: bool) -> anyhow::Result<()> {
        for attempt in 0..ATTEMPTS_MAX {
            let status = self.draw_status(is_outage);
            self.add_attempt(chat, time.plus_millis(attempt * 2 * TIMEOUT_MS), status)?;
            if status == Status::Ok {
                break;
            }
        }
        Ok(())
    }

    fn add_attempt(&mut self, chat: &Chat, time: Micros, status: Status) -> anyhow::Result<()> {
        let mut fields = match status {
            Status::Timeout => {
                json!({ "error_type": "timeout", "http_status": 504, "latency_ms": TIMEOUT_MS })
            }
            Status::Error => {
                json!({
                    "error_type": "rate_limit",
                    "http_status": 429,
                    "latency_ms": self.year.between(90, 400),
                })
            }
            _ => {
                let (tokens, cost) = self.draw_usage(chat.profile);
                let latency = self.draw_latency(chat.profile);
                json!({ "tokens": tokens, "cost": cost, "latency_ms": latency })
            }
        };
        let span = hex_id(&format!("{}/{time}", chat.trace_id), SPAN_ID_DIGITS);
        extend(&mut fields, json!({ "status": status, "span_id": span }));
        if status != Status::Ok {
            // Only an answer tells the version, and only an answer is checked.
            extend(
                &mut fields,
                json!({ "model_version": null, "model_checksum": null, "guardrails": null }),
            );
        } else if self.year.chance(50) {
            let structured = json!({ "capture": "gateway", "requested_tools": ["Reply"], "candor_schema": true });
            extend(&mut fields, structured);
        }

        let amount = self.year.between(80, 900);
        let day = self.year.between(2, 28);
        let prompt = format!("This is {}. When is my next payment due?", chat.person);
        let response =
            format!("Your next payment of {amount}.00 is due on day {day} of the month.");
        let response = (status == Status::Ok).then_some(response.as_str());
        self.add_call(chat, time, fields, &prompt, response)
    }

    fn add_cache_hit(&mut self, chat: &Chat, time: Micros) -> anyhow::Result<()> {
        let index = usize::try_from(self.year.skewed(0, 5))?;
        let [first, ..] = FREQUENT;
        let (prompt, response) = FREQUENT.get(index).copied().unwrap_or(first);
        let (tokens, cost) = self.draw_usage(chat.profile);
        let latency = self.year.skewed(4, 30);
        let fields = json!({
            "served_from": "exact",
            "tokens_saved": tokens,
            "cost_saved": cost,
            "latency_ms": latency,
        });
        self.add_call(chat, time, fields, prompt, Some(response))?;

        let request = FingerprintFields {
            model_name: chat.profile.version.model.to_owned(),
            model_version: chat.profile.version.number.to_owned(),
            prompt_hash: prompt_hash(prompt),
            temperature: String::new(),
            top_p: String::new(),
            system_prompt_hash: String::new(),
            hardware_class: HARDWARE_UNDISCLOSED.to_owned(),
        };
        if let Some(call) = self.year.records.last_mut() {
            call.hit = Some((request, response));
        }
        Ok(())
    }

    fn add_agent_run(&mut self, chat: &Chat, time: Micros) -> anyhow::Result<()> {
        let span = |step: u64| hex_id(&format!("{}/{step}", chat.trace_id), SPAN_ID_DIGITS);
        let scale_percent = self.year.between(70, 140);

        for (number, step) in (1..).zip(AGENT_STEPS) {
            let Step {
                kind,
                name,
                parent,
                start_ms,
                duration_ms,
            } = step;
            let time = time.plus_millis(start_ms * scale_percent / 100);
            let mut fields = json!({
                "workflow": "refund",
                "trace_id": chat.trace_id,
                "span_id": span(number),
                "parent_span_id": parent.map(span),
                "step": number,
                "person": chat.person,
                "latency_ms": duration_ms * scale_percent / 100,
                "status": Status::Ok,
            });

            if kind == RecordKind::Inference {
                let (tokens, cost) = self.draw_usage(chat.profile);
                extend(&mut fields, json!({ "tokens": tokens, "cost": cost }));
                let prompt = format!("{} was charged a late fee twice. Now {name}.", chat.person);
                let response = "The second fee of 12.00 was a mistake, and is refunded.";
                self.add_call(chat, time, fields, &prompt, Some(response))?;
            } else {
                extend(&mut fields, json!({ kind.name(): name }));
                self.year
                    .add(Actor::Assistant, &chat.subject, kind, time, fields)?;
            }
        }
        Ok(())
    }

    /// Adds a model call. `details` take precedence over the fields of an ordinary call.
    fn add_call(
        &mut self,
        chat: &Chat,
        time: Micros,
        details: Value,
        prompt: &str,
        response: Option<&str>,
    ) -> anyhow::Result<()> {
        self.calls += 1;
        let version = chat.profile.version;
        let verdict = if self.year.chance(40) {
            "redacted"
        } else {
            "passed"
        };

        let mut fields = json!({
        "model": version.model,
        "model_version": version.number,
        "model_checksum": version.checksum(),
        "provider": "synthetic-provider",
        "operation": "chat",
        "workflow": "support-chat",
        "person": chat.person,
        "trace_id": chat.trace_id,
        "span_id": hex_id(&chat.trace_id, SPAN_ID_DIGITS),
        "guardrails": [{ "name": "personal-data", "verdict": verdict }],
        "served_from": "fresh",
        "status": Status::Ok,
        "source": format!("synthetic-gateway-{}", self.starts),
        "source_seq": self.calls,
        });
        extend(&mut fields, details);

        let call = self.year.add(
            Actor::Assistant,
            &chat.subject,
            RecordKind::Inference,
            time,
            fields,
        )?;
        if let Some(call) = call {
            call.record.contents.push(text_content("prompt", prompt));
            if let Some(response) = response {
                call.record.contents.push(text_content("answer", response));
            }
        }
        Ok(())
    }
}

fn text_content(role: &str, text: &str) -> NewContent {
    let media_type = if text.starts_with('{') {
        "application/json"
    } else {
        "text/plain; charset=utf-8"
    };
    NewContent {
        role: role.to_owned(),
        media_type: media_type.to_owned(),
        value: text.to_owned().into(),
    }
}

/// Returns an ID of hex digits, as traces and spans have.
fn hex_id(name: &str, digits: usize) -> String {
    digest(name).chars().rev().take(digits).collect()
}
