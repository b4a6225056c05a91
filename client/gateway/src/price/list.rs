//! The price list that ships with the gateway. `prices/make_list.py` generates it.

use std::sync::LazyLock;

use super::{Money, Price, PriceRule, Usage};

const TEXT: &str = include_str!("../../prices/list.tsv");

/// Each provider's sections of the list, in the order in which they are searched, with patterns for
/// its hosts and for its names in telemetry.
#[rustfmt::skip]
const PROVIDERS: [(&[&str], &str); 8] = [
    (&["anthropic"], "anthropic anthropic.messages api.anthropic.com"),
    (&["aws"], "aws amazon-bedrock aws.bedrock bedrock bedrock-runtime.*.amazonaws.com"),
    (&["azure", "openai", "anthropic"], "azure azure.ai.openai azure.chat azure.embeddings azure.responses *.openai.azure.com *.cognitiveservices.azure.com *.services.ai.azure.com"),
    (&["google", "anthropic"], "google gemini vertex_ai google.generative-ai google.vertex.chat vertex.anthropic.messages gcp.gemini gcp.gen_ai gcp.vertex_ai generativelanguage.googleapis.com *aiplatform.googleapis.com"),
    (&["groq"], "groq groq.chat api.groq.com"),
    (&["mistral"], "mistral mistral.chat mistral_ai mistralai api.mistral.ai"),
    (&["openai"], "openai openai.chat openai.embedding openai.responses api.openai.com *.api.openai.com"),
    (&["x-ai"], "x-ai x_ai xai xai.chat xai.responses api.x.ai"),
];

/// The names under which providers report their usual service.
const STANDARD_TIERS: [&str; 4] = ["auto", "default", "on_demand", "standard"];

static ROWS: LazyLock<Vec<PriceRow>> = LazyLock::new(|| rows().flatten().collect());

/// The prices of a model from one day on, for calls above one size.
struct PriceRow {
    section: &'static str,
    /// Alternatives, separated by spaces. Each is patterns joined by `&`, of which `!` negates one.
    names: &'static str,
    since: &'static str,
    input_above: u64,
    /// Whether audio, images or video have other prices than text.
    prices_media: bool,
    rule: PriceRule,
}

fn rows() -> impl Iterator<Item = Option<PriceRow>> {
    // The first line after the comments names the columns.
    TEXT.lines()
        .filter(|line| !line.starts_with("# "))
        .skip(1)
        .map(PriceRow::parse)
}

impl PriceRow {
    fn parse(line: &'static str) -> Option<Self> {
        let mut columns = line.split('\t');
        let section = columns.next()?;
        let since = columns.next()?;
        let above = columns.next()?;

        let mut price = || columns.next()?.parse::<Price>().ok();
        let rule = PriceRule {
            model: String::new(),
            service_tier: None,
            input: price()?,
            cached_input: price(),
            cache_write: price(),
            cache_write_1h: price(),
            cache_write_12h: None,
            output: price()?,
        };

        Some(Self {
            prices_media: columns.next()? == "yes",
            names: columns.next()?,
            input_above: above.parse().ok()?,
            section,
            since,
            rule,
        })
    }

    fn has_name(&self, name: &str) -> bool {
        let holds = |pattern: &str| match pattern.strip_prefix('!') {
            Some(pattern) => !matches(pattern.as_bytes(), name.as_bytes()),
            None => matches(pattern.as_bytes(), name.as_bytes()),
        };
        self.names
            .split(' ')
            .any(|alternative| alternative.split('&').all(holds))
    }
}

/// Returns the list's name, which has its date.
pub(super) fn name() -> &'static str {
    let first = TEXT.lines().next().unwrap_or_default();
    first.trim_start_matches("# ")
}

/// Checks whether the list knows a provider by this name.
pub(crate) fn is_provider(name: &str) -> bool {
    sections(name).is_some()
}

/// Returns the cost of a call, unless the list lacks a price that it depends on.
pub(super) fn cost(usage: &Usage<'_>) -> Option<Money> {
    let sections = sections(usage.provider?)?;
    let mut names: Vec<_> = usage.names().collect();
    if sections == ["aws"] {
        // Bedrock's price depends on the prefix of the requested name, such as `global.`.
        names.reverse();
    }

    let model = names.into_iter().find_map(|name| {
        let name = name.to_ascii_lowercase();
        sections.iter().find_map(|section| {
            ROWS.iter()
                .find(|row| row.section == *section && row.has_name(&name))
        })
    })?;

    // Dates in RFC 3339 sort as text. The last row that applies wins.
    let time = usage.occurred.to_string();
    let input = usage.tokens.input.unwrap_or(0);
    let row = ROWS.iter().rfind(|row| {
        row.section == model.section
            && row.names == model.names
            && row.since <= time.as_str()
            && (row.input_above == 0 || input > row.input_above)
    })?;
    if usage.has_media && row.prices_media {
        return None;
    }

    let Money { picos } = row.rule.cost(&usage.tokens);
    let tier = usage.service_tier.map(str::to_ascii_lowercase);
    let picos = match tier.as_deref() {
        None => picos,
        Some(tier) if STANDARD_TIERS.contains(&tier) => picos,
        Some("batch") if matches!(row.section, "anthropic" | "openai") => picos / 2,
        Some(_) => return None,
    };
    Some(Money { picos })
}

/// Returns the sections of the list that apply to a provider's name or host.
fn sections(provider: &str) -> Option<&'static [&'static str]> {
    let provider = provider.to_ascii_lowercase();
    let is_named = |pattern: &str| matches(pattern.as_bytes(), provider.as_bytes());
    PROVIDERS
        .into_iter()
        .find(|(_, patterns)| patterns.split(' ').any(is_named))
        .map(|(sections, _)| sections)
}

/// Matches a pattern in which `*` stands for any text, and `#` for a digit.
fn matches(pattern: &[u8], text: &[u8]) -> bool {
    match (pattern, text) {
        ([], _) => text.is_empty(),
        ([b'*'], _) => true,
        ([b'*', rest @ ..], _) => {
            (0..=text.len()).any(|skipped| matches(rest, text.split_at(skipped).1))
        }
        ([b'#', rest @ ..], [digit, text @ ..]) => digit.is_ascii_digit() && matches(rest, text),
        ([wanted, rest @ ..], [byte, text @ ..]) => wanted == byte && matches(rest, text),
        (_, []) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_parses_and_belongs_to_a_provider() {
        let is_used = |row: PriceRow| {
            PROVIDERS
                .iter()
                .any(|(sections, _)| sections.contains(&row.section))
        };
        assert!(rows().all(|row| row.is_some_and(is_used)));
        assert!(ROWS.len() > 400 && name().starts_with("list-20"));
    }
}
