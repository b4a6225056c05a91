//! The flags that make up a fingerprint.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use candor_client::{
    Fields, FieldsWithParameters, FingerprintFields, Parameters, ResultOnlyFields,
};
use candor_ledger::decimal::Decimal;
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::SemanticMatch;
use candor_ledger::fingerprint::{FieldError, FingerprintFields as Computation};
use candor_ledger::internal::without_bom;
use candor_ledger::text::{self, TextError};
use clap::{Args, ValueEnum};
use serde_json::Value;

use crate::common::error::Usage;
use crate::common::session;

/// The fingerprint fields: everything that can change a computation's output.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Fingerprint")]
pub(crate) struct FieldArgs {
    /// Cache pattern, which determines the fields in the fingerprint.
    #[arg(long, value_enum, default_value_t = Pattern::Exact)]
    pub(crate) pattern: Pattern,
    /// JSON file with the complete request body sent to the model (chat completions, completions,
    /// responses or messages).
    ///
    /// Every field is part of the fingerprint, except those that cannot change the response, such
    /// as `stream` and `user`. Replaces all fingerprint flags except --model-version,
    /// --hardware-class and --param.
    #[arg(long, value_name = "FILE", conflicts_with_all = [
        "pattern", "model_name", "prompts", "system_prompts", "temperature", "top_p",
    ])]
    pub(crate) request: Option<PathBuf>,
    /// Model name as the provider spells it, or the model's path.
    #[arg(long, value_name = "NAME")]
    pub(crate) model_name: Option<String>,
    /// Exact model version or checkpoint.
    #[arg(long, value_name = "VERSION")]
    pub(crate) model_version: Option<String>,
    /// Complete prompt as sent to the model; only its hash leaves this machine. With `--pattern
    /// semantic`, the canonical prompt.
    #[arg(long, value_name = "TEXT", group = "prompts")]
    pub(crate) prompt: Option<String>,
    /// Digest of the prompt: `sha3-256:`, `sha-256:` or `hmac-sha3-256:` followed by 64 hex digits.
    /// Bare digits are read as SHA3-256.
    #[arg(long, value_name = "DIGEST", group = "prompts")]
    pub(crate) prompt_hash: Option<String>,
    /// File with the prompt, byte for byte as sent.
    #[arg(long, value_name = "FILE", group = "prompts")]
    pub(crate) prompt_file: Option<PathBuf>,
    /// Strip a byte-order mark and trailing newlines from --prompt-file.
    #[arg(long, requires = "prompt_file")]
    pub(crate) trim: bool,
    /// System prompt. Omit it if there was none; an empty one gives a different fingerprint.
    #[arg(long, value_name = "TEXT", group = "system_prompts")]
    pub(crate) system_prompt: Option<String>,
    /// Digest of the system prompt, in the format of --prompt-hash.
    #[arg(long, value_name = "DIGEST", group = "system_prompts")]
    pub(crate) system_prompt_hash: Option<String>,
    /// Sampling temperature. Omit it if the provider's default was used; that gives a different
    /// fingerprint than any number.
    #[arg(long, value_name = "DECIMAL", allow_hyphen_values = true)]
    pub(crate) temperature: Option<String>,
    /// Nucleus sampling threshold. Omit it if the provider's default was used.
    #[arg(long, value_name = "DECIMAL", allow_hyphen_values = true)]
    pub(crate) top_p: Option<String>,
    /// Hardware that ran the model, such as `a100-80gb`, or `undisclosed` if the provider does not
    /// say.
    #[arg(long, value_name = "CLASS")]
    pub(crate) hardware_class: Option<String>,
    /// Any other parameter that can change the output. Repeatable.
    ///
    /// Integers, `true` and `false` keep their type; everything else is a string. Quote a string
    /// that looks like a number: `stop='"7"'`.
    #[arg(long = "param", value_name = "NAME=VALUE", value_parser = parse_parameter)]
    pub(crate) parameters: Vec<Parameter>,
    /// Prompt that was actually submitted (`--pattern semantic` only).
    #[arg(long, value_name = "TEXT", group = "originals")]
    pub(crate) original_prompt: Option<String>,
    /// Digest of the original prompt (`--pattern semantic` only).
    #[arg(long, value_name = "DIGEST", group = "originals")]
    pub(crate) original_prompt_hash: Option<String>,
    /// Similarity of the original prompt to the canonical prompt (`--pattern semantic` only).
    #[arg(long, value_name = "DECIMAL")]
    pub(crate) similarity: Option<String>,
    /// Kind of computation, such as `fraud-score` (`--pattern result-only` only).
    #[arg(long, value_name = "NAME")]
    pub(crate) computation_type: Option<String>,
}

/// A cache pattern.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Pattern {
    /// Match on the complete prompt.
    Exact,
    /// Match on a canonical prompt that represents many similar prompts.
    Semantic,
    /// Record the result for audit without its input; lookups never return it.
    ResultOnly,
}

/// A parsed `--param`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Parameter {
    name: String,
    value: ParameterValue,
    /// The canonical form of an unquoted string that is a number in another notation: `2048` for
    /// `2048.0`.
    number: Option<Decimal>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ParameterValue {
    Bool(bool),
    Int(i64),
    Text(String),
}

/// The validated fingerprint fields, in the canonical form that is hashed.
pub(crate) struct ValidatedFields {
    fields: Computation,
    semantic: Option<SemanticMatch>,
}

impl Fields for ValidatedFields {
    fn to_fingerprint_fields(&self) -> Result<Computation, FieldError> {
        Ok(self.fields.clone())
    }

    fn semantic_match(&self) -> Result<Option<SemanticMatch>, FieldError> {
        Ok(self.semantic.clone())
    }
}

impl FieldArgs {
    /// Returns whether any flag that identifies a computation was given.
    pub(crate) fn has_identifying_flag(&self) -> bool {
        self.pattern != Pattern::Exact
            || self.model_name.is_some()
            || self.model_version.is_some()
            || self.prompt.is_some()
            || self.prompt_hash.is_some()
            || self.prompt_file.is_some()
            || self.request.is_some()
    }

    /// Validates the flags and returns the fingerprint fields.
    ///
    /// # Errors
    /// Fails if a flag is missing, invalid or not part of the pattern. The error names the flag.
    pub(crate) fn validate(&self) -> anyhow::Result<ValidatedFields> {
        self.reject_unused_flags()?;
        self.check_parameters()?;
        if let Some(file) = &self.request {
            return validate(&self.request_fields(file)?);
        }

        match self.pattern {
            Pattern::Exact => validate(&self.exact_fields()?),
            Pattern::Semantic => {
                let original = digest_from_flags(
                    self.original_prompt.as_deref(),
                    self.original_prompt_hash.as_deref(),
                );
                let original = require(original, "--original-prompt or --original-prompt-hash")?;
                let similarity = require(self.similarity.clone(), "--similarity")?;
                validate(&self.exact_fields()?.semantic(original, similarity))
            }
            Pattern::ResultOnly => validate(&ResultOnlyFields {
                model_version: require(self.model_version.clone(), "--model-version")?,
                computation_type: require(self.computation_type.clone(), "--computation-type")?,
                parameters: self.parameters(),
                hardware_class: require(self.hardware_class.clone(), "--hardware-class")?,
            }),
        }
    }

    fn exact_fields(&self) -> anyhow::Result<FieldsWithParameters> {
        let prompt = match &self.prompt_file {
            Some(file) => Some(prompt_digest(&self.read_prompt(file)?)),
            None => digest_from_flags(self.prompt.as_deref(), self.prompt_hash.as_deref()),
        };
        let system = digest_from_flags(
            self.system_prompt.as_deref(),
            self.system_prompt_hash.as_deref(),
        );

        let fields = FingerprintFields {
            model_name: require(self.model_name.clone(), "--model-name")?,
            model_version: require(self.model_version.clone(), "--model-version")?,
            prompt_hash: require(prompt, "--prompt, --prompt-hash or --prompt-file")?,
            temperature: self.temperature.clone().unwrap_or_default(),
            top_p: self.top_p.clone().unwrap_or_default(),
            system_prompt_hash: system.unwrap_or_default(),
            hardware_class: require(self.hardware_class.clone(), "--hardware-class")?,
        };
        Ok(fields.with_parameters(self.parameters()))
    }

    /// Builds the fields from a request body and any additional `--param` flags.
    fn request_fields(&self, file: &Path) -> anyhow::Result<FieldsWithParameters> {
        let version = require(self.model_version.clone(), "--model-version")?;
        let hardware = require(self.hardware_class.clone(), "--hardware-class")?;
        let body = session::read_text(file)?;
        let mut fields = FieldsWithParameters::of_request(body, version, hardware)?;

        for parameter in &self.parameters {
            let count_before = fields.parameters.len();
            fields.parameters = parameter.add_to(fields.parameters);
            // A parameter that adds nothing has the name of one in the request.
            if fields.parameters.len() == count_before {
                let name = &parameter.name;
                let error = format!("`--param {name}` conflicts with `{name}` in the request file");
                return Err(Usage(error).into());
            }
        }
        Ok(fields)
    }

    /// Reads the prompt from a file, and warns about invisible bytes that change its hash.
    fn read_prompt(&self, file: &Path) -> anyhow::Result<Vec<u8>> {
        let path = file.display();
        let bytes = std::fs::read(file).with_context(|| format!("cannot read `{path}`"))?;
        let mut trimmed = without_bom(&bytes);
        while let [rest @ .., b'\r' | b'\n'] = trimmed {
            trimmed = rest;
        }

        if text::read(&bytes) == Err(TextError::Utf16) {
            eprintln!("note: `{path}` is UTF-16 or binary and is hashed as is; save it as UTF-8");
        } else if trimmed.windows(2).any(|pair| pair == b"\r\n") {
            eprintln!(
                "note: `{path}` has CRLF line endings; the same text with LF has a different \
                 fingerprint"
            );
        }

        if self.trim {
            return Ok(trimmed.to_vec());
        }
        if trimmed.len() < bytes.len() {
            eprintln!(
                "note: the byte-order mark or trailing newline in `{path}` is part of the \
                     prompt; use `--trim` to strip it"
            );
        }
        Ok(bytes)
    }

    fn parameters(&self) -> Parameters {
        self.parameters
            .iter()
            .fold(Parameters::new(), |parameters, parameter| {
                parameter.add_to(parameters)
            })
    }

    /// Warns about non-canonical numbers and rejects duplicate names, since only one value per name
    /// can enter the fingerprint.
    fn check_parameters(&self) -> Result<(), Usage> {
        for Parameter { name, number, .. } in &self.parameters {
            if let Some(number) = number {
                eprintln!(
                    "note: `--param {name}` is treated as a string, not as the number \
                         {number}; for the number, write `{name}={number}`"
                );
            }
        }

        let mut names = BTreeSet::new();
        for Parameter { name, .. } in &self.parameters {
            if !names.insert(name) {
                return Err(Usage(format!("`--param {name}` is given twice")));
            }
        }
        Ok(())
    }

    /// Rejects flags that the pattern has no field for, which would otherwise be ignored silently.
    fn reject_unused_flags(&self) -> Result<(), Usage> {
        let semantic = self.pattern == Pattern::Semantic;
        let result_only = self.pattern == Pattern::ResultOnly;
        for (is_set, is_allowed, flag) in [
            (
                self.original_prompt.is_some(),
                semantic,
                "--original-prompt",
            ),
            (
                self.original_prompt_hash.is_some(),
                semantic,
                "--original-prompt-hash",
            ),
            (self.similarity.is_some(), semantic, "--similarity"),
            (
                self.computation_type.is_some(),
                result_only,
                "--computation-type",
            ),
            (self.model_name.is_some(), !result_only, "--model-name"),
            (self.prompt.is_some(), !result_only, "--prompt"),
            (self.prompt_hash.is_some(), !result_only, "--prompt-hash"),
            (self.prompt_file.is_some(), !result_only, "--prompt-file"),
            (
                self.system_prompt.is_some(),
                !result_only,
                "--system-prompt",
            ),
            (
                self.system_prompt_hash.is_some(),
                !result_only,
                "--system-prompt-hash",
            ),
            (self.temperature.is_some(), !result_only, "--temperature"),
            (self.top_p.is_some(), !result_only, "--top-p"),
        ] {
            if is_set && !is_allowed {
                let pattern = self.pattern.to_possible_value();
                let pattern = pattern.as_ref().map_or("", |value| value.get_name());
                return Err(Usage(format!(
                    "`{flag}` cannot be used with `--pattern {pattern}`"
                )));
            }
        }
        Ok(())
    }
}

impl Parameter {
    fn add_to(&self, parameters: Parameters) -> Parameters {
        let name = self.name.clone();
        match &self.value {
            ParameterValue::Bool(value) => parameters.with(name, *value),
            ParameterValue::Int(value) => parameters.with(name, *value),
            ParameterValue::Text(value) => parameters.with(name, value.as_str()),
        }
    }
}

/// Returns the tagged digest with which a prompt enters a fingerprint.
pub(crate) fn prompt_digest(bytes: &[u8]) -> String {
    TaggedDigest::sha3(sha3_256(bytes)).to_string()
}

fn validate(fields: &dyn Fields) -> anyhow::Result<ValidatedFields> {
    Ok(ValidatedFields {
        fields: fields.to_fingerprint_fields()?,
        semantic: fields.semantic_match()?,
    })
}

/// Returns the digest of the text if that is given, and otherwise the given digest.
fn digest_from_flags(text: Option<&str>, digest: Option<&str>) -> Option<String> {
    text.map(|text| prompt_digest(text.as_bytes()))
        .or_else(|| digest.map(ToOwned::to_owned))
}

fn require<T>(value: Option<T>, flag: &str) -> Result<T, Usage> {
    value.ok_or_else(|| Usage(format!("{flag} is required")))
}

fn parse_parameter(text: &str) -> Result<Parameter, String> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE")?;
    if name.is_empty() {
        return Err("expected a name before the `=`".to_owned());
    }

    let digits = value.strip_prefix('-').unwrap_or(value);
    let number = Decimal::normalise(value).ok();
    let value = match value {
        "true" => ParameterValue::Bool(true),
        "false" => ParameterValue::Bool(false),
        _ if !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) => {
            // An integer wider than 64 bits becomes a string, as it does in the SDK.
            match value.parse() {
                Ok(number) => ParameterValue::Int(number),
                Err(_) => ParameterValue::Text(value.to_owned()),
            }
        }
        _ if value.starts_with('"') => match serde_json::from_str(value) {
            Ok(Value::String(text)) => ParameterValue::Text(text),
            _ => return Err(format!("`{value}` is not a valid JSON string")),
        },
        _ => ParameterValue::Text(value.to_owned()),
    };

    let is_non_canonical =
        |number: &Decimal| matches!(&value, ParameterValue::Text(text) if text != number.as_str());
    Ok(Parameter {
        name: name.to_owned(),
        number: number.filter(is_non_canonical),
        value,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestArgs {
        #[command(flatten)]
        fields: FieldArgs,
    }

    fn parse_flags(flags: &str) -> FieldArgs {
        TestArgs::try_parse_from(["x"].into_iter().chain(flags.split(' ')))
            .unwrap()
            .fields
    }

    fn error_message(flags: &str) -> String {
        parse_flags(flags).validate().err().unwrap().to_string()
    }

    const EXACT: &str = "--model-name m --model-version 1 --prompt hello --hardware-class c";

    #[test]
    fn flags_give_the_same_fingerprint_as_the_sdk() {
        let flags = format!(
            "{EXACT} --temperature 0.70 --top-p 1e0 --param seed=7 --param json=true --param stop=x"
        );
        let parameters = Parameters::new()
            .with("seed", 7)
            .with("json", true)
            .with("stop", "x");
        let fields = FingerprintFields {
            model_name: "m".to_owned(),
            model_version: "1".to_owned(),
            prompt_hash: candor_client::prompt_hash("hello"),
            temperature: "0.7".to_owned(),
            top_p: "1".to_owned(),
            hardware_class: "c".to_owned(),
            ..FingerprintFields::default()
        };
        let by_sdk = fields
            .with_parameters(parameters)
            .to_fingerprint_fields()
            .unwrap();
        let by_flags = parse_flags(&flags).validate().unwrap().fields;
        assert_eq!(by_flags.fingerprint(), by_sdk.fingerprint());
    }

    #[test]
    fn parameters_are_typed_and_big_numbers_are_not_rounded() {
        let value = |text: &str| parse_parameter(text).unwrap().value;
        assert_eq!(value("a=-7"), ParameterValue::Int(-7));
        assert_eq!(value("a=false"), ParameterValue::Bool(false));
        assert_eq!(value("a=0.5"), ParameterValue::Text("0.5".to_owned()));
        assert_eq!(value("a=\"7\""), ParameterValue::Text("7".to_owned()));
        assert_eq!(value("a=b=c"), ParameterValue::Text("b=c".to_owned()));
        assert_eq!(value("a="), ParameterValue::Text(String::new()));

        let number = |text: &str| parse_parameter(text).unwrap().number;
        assert_eq!(number("a=2048.0").unwrap().as_str(), "2048");
        for text in ["a=2048", "a=0.5", "a=\"2048.0\"", "a=x"] {
            assert_eq!(number(text), None, "{text}");
        }

        for text in ["a", "=1", "a=\"b"] {
            assert!(parse_parameter(text).is_err(), "{text}");
        }
        let written = |n: &str| {
            let fields = parse_flags(&format!("{EXACT} --param n={n}"))
                .exact_fields()
                .unwrap();
            fields.parameters.to_text()
        };
        for seed in ["9007199254740993", "18446744073709551615"] {
            assert_eq!(written(seed), format!(r#"{{"n":"{seed}"}}"#));
        }

        let duplicate = error_message(&format!("{EXACT} --param seed=1 --param seed=2"));
        assert!(
            duplicate.contains("`--param seed` is given twice"),
            "{duplicate}"
        );
    }

    #[test]
    fn the_complete_request_is_hashed_and_a_prompt_file_can_be_trimmed() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            path.display().to_string()
        };
        let fingerprint = |words: &str| parse_flags(words).validate().unwrap().fields.fingerprint();
        let request = |name: &str, max_tokens: u32| {
            let body = format!(r#"{{"model":"m","prompt":"x","max_tokens":{max_tokens}}}"#);
            let path = file(name, &body);
            format!("--model-version 1 --hardware-class c --request {path}")
        };
        let short = request("short", 20);
        let long = request("long", 2_000);
        assert_ne!(fingerprint(&short), fingerprint(&long));

        let provider = format!("{short} --param provider=a");
        assert_ne!(fingerprint(&short), fingerprint(&provider));
        assert!(error_message(&format!("{short} --param max_tokens=1")).contains("max_tokens"));
        let both = format!("x {short} --temperature 1");
        assert!(TestArgs::try_parse_from(both.split(' ')).is_err());

        let base = EXACT.replace("--prompt hello ", "");
        let saved = file("prompt", "\u{feff}hello\r\n");
        let trimmed = format!("{base} --trim --prompt-file {saved}");
        assert_eq!(fingerprint(&trimmed), fingerprint(EXACT));
        let untrimmed = format!("{base} --prompt-file {saved}");
        assert_ne!(fingerprint(&untrimmed), fingerprint(EXACT));
    }

    #[test]
    fn errors_name_the_missing_or_conflicting_flag() {
        assert!(error_message("--model-name m").contains("--model-version"));
        assert!(error_message("--model-name m --model-version 1").contains("--prompt"));
        assert!(error_message(&format!("{EXACT} --temperature warm")).contains("temperature"));
        assert!(error_message(&format!("{EXACT} --similarity 1")).contains("--similarity"));
        assert!(
            error_message(&format!("{EXACT} --pattern semantic")).contains("--original-prompt")
        );

        let result_only = "--pattern result-only --model-version 1 --hardware-class c";
        assert!(error_message(result_only).contains("--computation-type"));
        assert!(error_message(&format!("{result_only} --prompt x")).contains("--prompt"));
        assert!(
            parse_flags(&format!("{result_only} --computation-type score"))
                .validate()
                .is_ok()
        );
    }
}
