//! The settings of a route's semantic cache.

use std::path::PathBuf;

use candor_ledger::internal::name_problem;
use reqwest::Url;
use serde::Deserialize;

/// The rules by which a route serves the response to a similar prompt.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SemanticSettings {
    /// Whether matches may be served.
    #[serde(default)]
    pub mode: SemanticMode,
    /// The base URL of an `OpenAI`-compatible API with `/embeddings`.
    pub encoder_url: String,
    /// The name of the embedding model.
    pub encoder_model: String,
    /// The revision of that model. Vectors of different revisions are never compared.
    pub encoder_revision: String,
    /// A file with the encoder's API key.
    pub encoder_key_file: Option<PathBuf>,
    /// The longest time that the encoder may delay a call, in milliseconds.
    #[serde(default = "encoder_timeout_ms")]
    pub encoder_timeout_ms: u32,
    /// The route of a chat model that compares responses. Without one, they must be equal.
    pub judge_route: Option<String>,
    /// The model to request on that route.
    pub judge_model: Option<String>,
    /// The lowest cosine similarity of a match.
    #[serde(default = "threshold")]
    pub threshold: f64,
    /// The least by which a match must be nearer than any prompt with a different response.
    #[serde(default = "margin")]
    pub margin: f64,
    /// The highest acceptable share of wrong hits.
    #[serde(default = "false_hit_budget")]
    pub false_hit_budget: f64,
    /// The number of checks from which the share of wrong hits is estimated.
    #[serde(default = "block_checks")]
    pub block_checks: u32,
    /// The share of served hits that are checked.
    #[serde(default = "check_rate")]
    pub check_rate: f64,
    /// Whether one person's prompt may be matched with another's.
    #[serde(default)]
    pub across_persons: bool,
    /// The length of the longest prompt that is matched, in characters.
    #[serde(default = "max_prompt_chars")]
    pub max_prompt_chars: usize,
    /// The most prompts in the route's index.
    #[serde(default = "max_prompts")]
    pub max_prompts: usize,
}

/// Whether a route serves its semantic matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum SemanticMode {
    /// Matches are only measured.
    #[default]
    Shadow,
    /// Matches are served while their measured error rate is within the budget.
    Serve,
}

/// The largest block of checks.
const BLOCK_CHECKS_MAX: u32 = 100_000;

impl SemanticSettings {
    /// Returns the encoder's name in fingerprints and records.
    pub(crate) fn encoder(&self) -> String {
        format!("{}@{}", self.encoder_model, self.encoder_revision)
    }

    /// Returns the URL of the embeddings endpoint.
    pub(crate) fn embeddings_url(&self) -> Result<Url, String> {
        let mut url = super::parse_http_url(&self.encoder_url).ok_or(
            "invalid `encoder_url`: expected an HTTP or HTTPS URL, such as `https://api.openai.com/v1`",
        )?;
        url.set_path(&format!("{}/embeddings", url.path().trim_end_matches('/')));
        Ok(url)
    }

    pub(super) fn validate(&self) -> Result<(), String> {
        self.embeddings_url()?;
        if let Some(problem) = name_problem(&self.encoder()) {
            return Err(format!("`encoder_model` with `encoder_revision` {problem}"));
        }
        if self.judge_route.is_some() != self.judge_model.is_some() {
            return Err("set both `judge_route` and `judge_model`, or neither".to_owned());
        }

        for (key, value) in [
            ("threshold", self.threshold),
            ("margin", self.margin),
            ("false_hit_budget", self.false_hit_budget),
            ("check_rate", self.check_rate),
        ] {
            if !(0.0..=1.0).contains(&value) {
                return Err(format!(
                    "invalid `{key}` {value}: expected a number from 0 to 1"
                ));
            }
        }

        // A budget of 1 sets no limit, so it needs no checks.
        if self.false_hit_budget >= 1.0 {
            return Ok(());
        }
        if self.check_rate == 0.0 || self.false_hit_budget == 0.0 {
            return Err("`check_rate` and `false_hit_budget` must be above 0".to_owned());
        }

        // With 95% confidence, n checks without a failure bound the rate by 1 - 0.05^(1/n).
        let needed = 0.05_f64.log(1.0 - self.false_hit_budget).ceil();
        if f64::from(self.block_checks) < needed || self.block_checks > BLOCK_CHECKS_MAX {
            return Err(format!(
                "invalid `block_checks` {}: a `false_hit_budget` of {} needs at least {needed}, \
                 and the limit is {BLOCK_CHECKS_MAX}",
                self.block_checks, self.false_hit_budget
            ));
        }
        Ok(())
    }
}

fn encoder_timeout_ms() -> u32 {
    1_000
}

fn threshold() -> f64 {
    0.8
}

fn margin() -> f64 {
    0.1
}

fn false_hit_budget() -> f64 {
    0.03
}

fn block_checks() -> u32 {
    300
}

fn check_rate() -> f64 {
    0.05
}

fn max_prompt_chars() -> usize {
    250
}

fn max_prompts() -> usize {
    20_000
}
