//! A year of a support assistant: model calls, cache hits, an outage, and runs of a refund agent.

use candor_client::{FingerprintFields, HARDWARE_UNDISCLOSED, NewContent, prompt_hash};
use candor_ledger::entry::Subject;
use candor_ledger::time::Micros;
use candor_records::mandate::Tail;
use serde_json::{Value, json};

use super::lender::ERASED;
use super::models::{self, Version};
use super::year::{Actor, DAYS, Year, customer, digest, extend};

const TIMEOUT_MS: u64 = 10_000;

/// The ages in days at which the provider had an outage.
const OUTAGE: std::ops::RangeInclusive<u64> = 138..=143;

/// A version, its usual latency in milliseconds, and its prices per million input and output tokens.
#[derive(Clone, Copy)]
struct Offer {
    version: Version,
    latency_ms: u64,
    prices: (u64, u64),
}

const fn offer(number: &'static str, since: u64, latency_ms: u64, prices: (u64, u64)) -> Offer {
    let version = Version {
        model: "synthetic-support-llm",
        number,
        since,
        accuracy: "0.93",
    };
    Offer {
        version,
        latency_ms,
        prices,
    }
}

const OFFERS: [Offer; 2] = [
    offer("1", DAYS, 1_300, (5, 20)),
    offer("2", 120, 750, (3, 15)),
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

/// A step of the refund agent: its kind, its name, the step that caused it, and its start and
/// duration in milliseconds. Steps are numbered from 1.
type Step = (&'static str, &'static str, Option<u64>, u64, u64);

const AGENT_STEPS: [Step; 9] = [
    ("agent", "refund-agent", None, 0, 6_400),
    ("inference", "plan the refund", Some(1), 20, 1_250),
    ("tool", "get_account", Some(1), 1_300, 180),
    ("agent", "fee-checker", Some(1), 1_500, 2_300),
    ("tool", "list_payments", Some(4), 1_520, 340),
    (
        "inference",
        "check the fee against the payments",
        Some(4),
        1_900,
        1_850,
    ),
    ("tool", "issue_refund", Some(1), 3_850, 1_100),
    ("tool", "post_to_account", Some(7), 3_950, 820),
    ("inference", "write the reply", Some(1), 5_000, 1_350),
];

/// One customer's request.
struct Chat {
    subject: Subject,
    person: String,
    trace_id: String,
    offer: Offer,
}

struct Generator<'y> {
    year: &'y mut Year,
    chats: u64,
    calls: u64,
}

pub(super) fn generate(year: &mut Year) -> anyhow::Result<()> {
    let mut generator = Generator {
        year,
        chats: 0,
        calls: 0,
    };
    let mut current: Option<Offer> = None;
    for age in (0..=DAYS).rev() {
        if let Some(next) = OFFERS.into_iter().find(|one| one.version.since == age) {
            let replaces = current.replace(next).map(|old| old.version);
            generator.release(next, replaces)?;
        }
        if let Some(offer) = current {
            generator.day(age, offer)?;
        }
    }
    Ok(())
}

impl Generator<'_> {
    fn release(&mut self, offer: Offer, replaces: Option<Version>) -> anyhow::Result<()> {
        let draw = || match self.status(false) {
            "timeout" => TIMEOUT_MS.to_string(),
            _ => self.latency(offer).to_string(),
        };
        let mandate = json!({
            "category": "support",
            "requires": { "fields": ["trace_id", "status"], "contents": ["prompt"] },
            "bounds": [{ "guardrail": "personal-data", "one_of": ["passed", "redacted"] }],
            "authorities": [{ "name": "support-desk", "decide": [Actor::Assistant.name()], "review": ["service-a"] }],
            "reference": models::reference("latency_ms", Tail::High, false, draw)?,
        });
        offer.version.release(self.year, &mandate, replaces)
    }

    fn day(&mut self, age: u64, offer: Offer) -> anyhow::Result<()> {
        let usual =
            2 + (DAYS - age).pow(2) * 8 / DAYS.pow(2) - u64::from(self.year.is_weekend(age));
        let count = self.year.between(usual - usual / 3, usual + 1 + usual / 3);
        for (at, time) in self.year.times(age, count).into_iter().enumerate() {
            let chat = self.chat(age, offer);
            if at == 0 && age.is_multiple_of(14) {
                self.agent_run(&chat, time)?;
            // The cache fills up over the year.
            } else if self.year.chance(120 + (DAYS - age) * 2 / 3) {
                self.cache_hit(&chat, time)?;
            } else {
                self.fresh_call(&chat, time, OUTAGE.contains(&age))?;
            }
        }
        Ok(())
    }

    fn chat(&mut self, age: u64, offer: Offer) -> Chat {
        self.chats += 1;
        let id = format!("synthetic-chat-{:04}", self.chats);
        // Erasing a person also erases the cached responses that they were served.
        let person = ERASED + 1 + self.year.between(0, (DAYS - age) * 2);
        Chat {
            person: customer(person),
            trace_id: hex_id(&id, 32),
            subject: Subject::Decision(id),
            offer,
        }
    }

    fn status(&mut self, is_outage: bool) -> &'static str {
        let (errors, timeouts) = if is_outage { (300, 300) } else { (12, 8) };
        if self.year.chance(errors) {
            "error"
        } else if self.year.chance(timeouts) {
            "timeout"
        } else {
            "ok"
        }
    }

    fn latency(&mut self, offer: Offer) -> u64 {
        let usual = offer.latency_ms;
        self.year.between(usual / 2, usual) + self.year.skewed(0, 2 * usual)
    }

    /// Returns the tokens and the cost of a call.
    fn usage(&mut self, offer: Offer) -> (Value, String) {
        let input = self.year.between(2_200, 7_500);
        let output = self.year.skewed(90, 900);
        let millionths = input * offer.prices.0 + output * offer.prices.1;
        (
            json!({ "input": input, "output": output }),
            format!("0.{millionths:06}"),
        )
    }

    fn fresh_call(&mut self, chat: &Chat, time: Micros, is_outage: bool) -> anyhow::Result<()> {
        let status = self.status(is_outage);
        let mut fields = match status {
            "timeout" => {
                json!({ "error_type": "timeout", "http_status": 504, "latency_ms": TIMEOUT_MS })
            }
            "error" => {
                json!({ "error_type": "overloaded", "http_status": 503, "latency_ms": self.year.between(90, 400) })
            }
            _ => {
                let (tokens, cost) = self.usage(chat.offer);
                json!({ "tokens": tokens, "cost": cost, "latency_ms": self.latency(chat.offer) })
            }
        };
        extend(&mut fields, json!({ "status": status }));

        let amount = self.year.between(80, 900);
        let day = self.year.between(2, 28);
        let prompt = format!("This is {}. When is my next payment due?", chat.person);
        let response =
            format!("Your next payment of {amount}.00 is due on day {day} of the month.");
        let response = (status == "ok").then_some(response.as_str());
        self.call(chat, time, fields, (&prompt, response))
    }

    fn cache_hit(&mut self, chat: &Chat, time: Micros) -> anyhow::Result<()> {
        let at = usize::try_from(self.year.skewed(0, 5))?;
        let [first, ..] = FREQUENT;
        let (prompt, response) = FREQUENT.get(at).copied().unwrap_or(first);
        let (tokens, cost) = self.usage(chat.offer);
        let latency = self.year.skewed(4, 30);
        let fields = json!({ "served_from": "exact", "tokens_saved": tokens, "cost_saved": cost, "latency_ms": latency });
        self.call(chat, time, fields, (prompt, Some(response)))?;
        let request = FingerprintFields {
            model_name: chat.offer.version.model.to_owned(),
            model_version: chat.offer.version.number.to_owned(),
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

    fn agent_run(&mut self, chat: &Chat, time: Micros) -> anyhow::Result<()> {
        let span = |step: u64| hex_id(&format!("{}/{step}", chat.trace_id), 16);
        let percent = self.year.between(70, 140);
        for (step, (kind, name, parent, start, duration)) in (1..).zip(AGENT_STEPS) {
            let time = time.plus_millis(start * percent / 100);
            let mut fields = json!({
                "workflow": "refund",
                "trace_id": chat.trace_id,
                "span_id": span(step),
                "parent_span_id": parent.map(span),
                "step": step,
                "person": chat.person,
                "latency_ms": duration * percent / 100,
                "status": "ok",
            });
            if kind == "inference" {
                let (tokens, cost) = self.usage(chat.offer);
                extend(&mut fields, json!({ "tokens": tokens, "cost": cost }));
                let prompt = format!("{} was charged a late fee twice. Now {name}.", chat.person);
                let response = "The second fee of 12.00 was a mistake, and is refunded.";
                self.call(chat, time, fields, (&prompt, Some(response)))?;
            } else {
                extend(&mut fields, json!({ kind: name }));
                self.year
                    .add(Actor::Assistant, (&chat.subject, kind), time, fields)?;
            }
        }
        Ok(())
    }

    /// Adds a model call. `details` take precedence over the fields of an ordinary call.
    fn call(
        &mut self,
        chat: &Chat,
        time: Micros,
        details: Value,
        (prompt, response): (&str, Option<&str>),
    ) -> anyhow::Result<()> {
        self.calls += 1;
        let version = chat.offer.version;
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
            "category": "support",
            "workflow": "support-chat",
            "person": chat.person,
            "trace_id": chat.trace_id,
            "span_id": hex_id(&chat.trace_id, 16),
            "guardrails": [{ "name": "personal-data", "verdict": verdict }],
            "served_from": "fresh",
            "status": "ok",
            "source": "synthetic-gateway",
            "source_seq": self.calls,
            // Identifies the call after an interruption, when a cache hit has another `read_seq`.
            "source_id": digest(&format!("call {}", self.calls)),
        });
        extend(&mut fields, details);

        let call = self
            .year
            .add(Actor::Assistant, (&chat.subject, "inference"), time, fields)?;
        let texts = [("prompt", Some(prompt)), ("answer", response)];
        let contents = texts.into_iter().filter_map(|(role, text)| {
            Some(NewContent {
                role: role.to_owned(),
                media_type: "text/plain; charset=utf-8".to_owned(),
                value: text?.to_owned().into(),
            })
        });
        if let Some(call) = call {
            call.record.contents.extend(contents);
        }
        Ok(())
    }
}

/// Returns an ID of hex digits, as traces and spans have.
fn hex_id(name: &str, digits: usize) -> String {
    digest(name).chars().rev().take(digits).collect()
}
