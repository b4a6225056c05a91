//! A recorded trace: model requests and their outputs, in JSON Lines format.

use std::path::Path;

use anyhow::{Context as _, bail};
use candor_client::{FieldsWithParameters, FingerprintFields, Parameters, prompt_hash};
use candor_ledger::fingerprint::FieldError;
use candor_services::files::read_text;
use serde::Deserialize;
use serde_json::{Map, Value};

/// The built-in trace: 517 real inferences of SmolLM2-135M-Instruct.
const EMBEDDED: &str = include_str!("../../../../examples/data/trace.jsonl");

/// A request and the model's output. Other keys in the file are ignored.
#[derive(Clone, Debug, Deserialize)]
pub struct Request {
    pub(crate) model_name: String,
    pub(crate) model_version: String,
    #[serde(default)]
    pub(crate) model_checksum: Option<String>,
    pub(crate) prompt: String,
    /// `None` if the request had no system prompt.
    #[serde(default)]
    pub(crate) system_prompt: Option<String>,
    /// A decimal string, or `None` if the provider's default was used.
    #[serde(default)]
    pub(crate) temperature: Option<String>,
    #[serde(default)]
    pub(crate) top_p: Option<String>,
    #[serde(default)]
    pub(crate) hardware_class: String,
    #[serde(default)]
    pub(crate) parameters: Map<String, Value>,
    pub(crate) output: String,
    pub(crate) prompt_tokens: u64,
    pub(crate) completion_tokens: u64,
    pub(crate) latency_ms: u64,
}

/// Parses the built-in trace.
pub fn embedded() -> anyhow::Result<Vec<Request>> {
    parse(EMBEDDED).context("the embedded trace")
}

/// Reads a trace from a file.
pub fn read(path: &Path) -> anyhow::Result<Vec<Request>> {
    parse(&read_text(path)?).with_context(|| format!("`{}`", path.display()))
}

fn parse(text: &str) -> anyhow::Result<Vec<Request>> {
    let mut requests = Vec::new();
    for (index, line) in text
        .lines()
        .enumerate()
        .filter(|(_, line)| !line.trim().is_empty())
    {
        let line_number = index + 1;
        let request: Request =
            serde_json::from_str(line).with_context(|| format!("line {line_number}"))?;
        request
            .fields()
            .with_context(|| format!("line {line_number}"))?;
        requests.push(request);
    }

    if requests.is_empty() {
        bail!("the trace contains no requests");
    }
    Ok(requests)
}

impl Request {
    /// Returns the fingerprint fields of the request.
    pub(crate) fn fields(&self) -> Result<FieldsWithParameters, FieldError> {
        Ok(self.fields_with(self.parameters()?))
    }

    /// Returns the fingerprint fields with one extra parameter, which yields a different
    /// fingerprint.
    #[cfg(feature = "dev")]
    pub(crate) fn fields_with_parameter(
        &self,
        name: &str,
        value: &str,
    ) -> Result<FieldsWithParameters, FieldError> {
        Ok(self.fields_with(self.parameters()?.with(name, value)))
    }

    fn parameters(&self) -> Result<Parameters, FieldError> {
        Parameters::parse(&Value::Object(self.parameters.clone()).to_string())
    }

    fn fields_with(&self, parameters: Parameters) -> FieldsWithParameters {
        let system = self.system_prompt.as_ref().map(prompt_hash);
        let fields = FingerprintFields {
            model_name: self.model_name.clone(),
            model_version: self.model_version.clone(),
            prompt_hash: prompt_hash(&self.prompt),
            temperature: self.temperature.clone().unwrap_or_default(),
            top_p: self.top_p.clone().unwrap_or_default(),
            system_prompt_hash: system.unwrap_or_default(),
            hardware_class: self.hardware_class.clone(),
        };
        fields.with_parameters(parameters)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use std::collections::BTreeSet;

    use candor_client::Fields as _;

    use super::*;

    #[test]
    fn the_embedded_trace_has_the_documented_number_of_fingerprints() {
        let requests = embedded().unwrap();
        let fingerprints: BTreeSet<String> = requests
            .iter()
            .map(|request| {
                let fields = request.fields().unwrap().to_fingerprint_fields().unwrap();
                fields.fingerprint().to_string()
            })
            .collect();
        assert_eq!((requests.len(), fingerprints.len()), (517, 417));
    }

    #[test]
    fn errors_name_the_invalid_line() {
        let good = EMBEDDED.lines().next().unwrap();
        let parse_error = |text: &str| format!("{:#}", parse(text).err().unwrap());
        assert!(parse_error(&format!("{good}\n{{}}\n")).contains("line 2"));
        let invalid = good.replace("\"min_p\": \"0.05\"", "\"min_p\": 0.05");
        assert_ne!(invalid, good);
        assert!(parse_error(&invalid).contains("parameters"));
        assert!(parse_error("\n").contains("no request"));
    }
}
