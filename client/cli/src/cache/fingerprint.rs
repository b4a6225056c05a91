//! The conditions of a computation as flags.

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
use candor_ledger::text::{self, TextError};
use clap::{Args, ValueEnum};
use serde_json::Value;

use crate::common::error::Usage;
use crate::common::session;

/// The conditions of the computation: everything that can change its output.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Fingerprint")]
pub(crate) struct FieldArgs {
    /// What names the computation.
    #[arg(long, value_enum, default_value_t = Pattern::Exact)]
    pub(crate) pattern: Pattern,
    /// File with the whole request, as JSON, that goes to the model: chat completions, completions,
    /// responses or messages. Everything in it counts but what cannot change the answer, such as
    /// `stream` and `user`. It replaces all flags but --model-version, --hardware-class and --param.
    #[arg(long, value_name = "FILE", conflicts_with_all = [
        "pattern", "model_name", "prompts", "system_prompts", "temperature", "top_p",
    ])]
    pub(crate) request: Option<PathBuf>,
    /// The model as its provider calls it, or its path.
    #[arg(long, value_name = "NAME")]
    pub(crate) model_name: Option<String>,
    /// Its exact version or checkpoint.
    #[arg(long, value_name = "VERSION")]
    pub(crate) model_version: Option<String>,
    /// The whole prompt as sent; only its hash leaves this machine. With `--pattern semantic` the
    /// canonical prompt.
    #[arg(long, value_name = "TEXT", group = "prompts")]
    pub(crate) prompt: Option<String>,
    /// The prompt's digest: `sha3-256:`, `sha-256:` or `hmac-sha3-256:` and 64 hex digits, or the
    /// bare digits of a SHA3-256.
    #[arg(long, value_name = "DIGEST", group = "prompts")]
    pub(crate) prompt_hash: Option<String>,
    /// File with the prompt, byte by byte as sent.
    #[arg(long, value_name = "FILE", group = "prompts")]
    pub(crate) prompt_file: Option<PathBuf>,
    /// Take what editors add to --prompt-file as no part of the prompt: a byte-order mark, and line
    /// ends at the end.
    #[arg(long, requires = "prompt_file")]
    pub(crate) trim: bool,
    /// The system prompt; leave it out when there was none, which differs from an empty one.
    #[arg(long, value_name = "TEXT", group = "system_prompts")]
    pub(crate) system_prompt: Option<String>,
    /// The system prompt's digest, as --prompt-hash.
    #[arg(long, value_name = "DIGEST", group = "system_prompts")]
    pub(crate) system_prompt_hash: Option<String>,
    /// Sampling temperature as decimal text; leave it out when the provider chose, which differs
    /// from every number.
    #[arg(long, value_name = "DECIMAL", allow_hyphen_values = true)]
    pub(crate) temperature: Option<String>,
    /// Nucleus sampling bound, as --temperature.
    #[arg(long, value_name = "DECIMAL", allow_hyphen_values = true)]
    pub(crate) top_p: Option<String>,
    /// What the model ran on, such as `a100-80gb`; `undisclosed` when its provider does not say.
    #[arg(long, value_name = "CLASS")]
    pub(crate) hardware_class: Option<String>,
    /// Anything else that can change the output; repeat it. Whole numbers, `true` and `false` are
    /// taken as such, all else as text; quote a text that looks like a number: `stop='"7"'`.
    #[arg(long = "param", value_name = "NAME=VALUE", value_parser = parse_parameter)]
    pub(crate) parameters: Vec<Parameter>,
    /// With `--pattern semantic`: the prompt that was really asked.
    #[arg(long, value_name = "TEXT", group = "originals")]
    pub(crate) original_prompt: Option<String>,
    /// With `--pattern semantic`: its digest.
    #[arg(long, value_name = "DIGEST", group = "originals")]
    pub(crate) original_prompt_hash: Option<String>,
    /// With `--pattern semantic`: how similar it is to the canonical prompt, decimal text.
    #[arg(long, value_name = "DECIMAL")]
    pub(crate) similarity: Option<String>,
    /// With `--pattern result-only`: what was computed, such as `fraud-score`.
    #[arg(long, value_name = "NAME")]
    pub(crate) computation_type: Option<String>,
}

/// What some editors write before a text.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// What names a computation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Pattern {
    /// The whole prompt.
    Exact,
    /// A canonical prompt that stands for many.
    Semantic,
    /// Nothing about the input: a record for audit that never answers a lookup.
    ResultOnly,
}

/// One `--param`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Parameter {
    name: String,
    value: ParameterValue,
    /// The number that an unquoted text spells in another way: `2048` for `2048.0`.
    number: Option<Decimal>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum ParameterValue {
    Bool(bool),
    Int(i64),
    Text(String),
}

/// The flags, checked and in the one spelling that is hashed.
pub(crate) struct Conditions {
    fields: Computation,
    semantic: Option<SemanticMatch>,
}

impl Fields for Conditions {
    fn to_fingerprint_fields(&self) -> Result<Computation, FieldError> {
        Ok(self.fields.clone())
    }

    fn semantic_match(&self) -> Result<Option<SemanticMatch>, FieldError> {
        Ok(self.semantic.clone())
    }
}

impl FieldArgs {
    /// Whether any flag that names a computation was given.
    pub(crate) fn any(&self) -> bool {
        self.pattern != Pattern::Exact
            || self.model_name.is_some()
            || self.model_version.is_some()
            || self.prompt.is_some()
            || self.prompt_hash.is_some()
            || self.prompt_file.is_some()
            || self.request.is_some()
    }

    /// The conditions that the flags say.
    ///
    /// # Errors
    /// Names the flag that is missing, does not belong to the pattern, or cannot be read.
    pub(crate) fn conditions(&self) -> anyhow::Result<Conditions> {
        self.refuse_foreign()?;
        self.check_parameters()?;
        if let Some(file) = &self.request {
            return conditions(&self.of_request(file)?);
        }
        match self.pattern {
            Pattern::Exact => conditions(&self.exact()?),
            Pattern::Semantic => {
                let original = text_or_digest(
                    self.original_prompt.as_deref(),
                    self.original_prompt_hash.as_deref(),
                );
                let original = need(original, "--original-prompt or --original-prompt-hash")?;
                let similarity = need(self.similarity.clone(), "--similarity")?;
                conditions(&self.exact()?.semantic(original, similarity))
            }
            Pattern::ResultOnly => conditions(&ResultOnlyFields {
                model_version: need(self.model_version.clone(), "--model-version")?,
                computation_type: need(self.computation_type.clone(), "--computation-type")?,
                parameters: self.parameters(),
                hardware_class: need(self.hardware_class.clone(), "--hardware-class")?,
            }),
        }
    }

    fn exact(&self) -> anyhow::Result<FieldsWithParameters> {
        let prompt = match &self.prompt_file {
            Some(file) => Some(digest_of(&self.prompt_in(file)?)),
            None => text_or_digest(self.prompt.as_deref(), self.prompt_hash.as_deref()),
        };
        let system = text_or_digest(
            self.system_prompt.as_deref(),
            self.system_prompt_hash.as_deref(),
        );
        let fields = FingerprintFields {
            model_name: need(self.model_name.clone(), "--model-name")?,
            model_version: need(self.model_version.clone(), "--model-version")?,
            prompt_hash: need(prompt, "--prompt, --prompt-hash or --prompt-file")?,
            temperature: self.temperature.clone().unwrap_or_default(),
            top_p: self.top_p.clone().unwrap_or_default(),
            system_prompt_hash: system.unwrap_or_default(),
            hardware_class: need(self.hardware_class.clone(), "--hardware-class")?,
        };
        Ok(fields.with_parameters(self.parameters()))
    }

    /// The conditions that a request states, and the parameters beside it.
    fn of_request(&self, file: &Path) -> anyhow::Result<FieldsWithParameters> {
        let version = need(self.model_version.clone(), "--model-version")?;
        let hardware = need(self.hardware_class.clone(), "--hardware-class")?;
        let body = session::text_of(file)?;
        let mut fields = FieldsWithParameters::of_request(body, version, hardware)?;
        for parameter in &self.parameters {
            let before = fields.parameters.clone();
            fields.parameters = parameter.add_to(fields.parameters);
            if fields.parameters.len() == before.len() {
                let name = &parameter.name;
                let problem = format!("`--param {name}`: the request has a `{name}` already");
                return Err(Usage(problem).into());
            }
        }
        Ok(fields)
    }

    /// The bytes that count as the prompt. Two files that look alike can differ in what editors add.
    fn prompt_in(&self, file: &Path) -> anyhow::Result<Vec<u8>> {
        let shown = file.display();
        let bytes = std::fs::read(file).with_context(|| format!("cannot read `{shown}`"))?;
        let inner = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&bytes);
        let end = inner.iter().rposition(|byte| !b"\r\n".contains(byte));
        let inner = inner.get(..end.map_or(0, |end| end + 1)).unwrap_or(inner);
        if text::read(&bytes) == Err(TextError::Utf16) {
            eprintln!(
                "note: `{shown}` is UTF-16, or no text, and counts as it is: save it as UTF-8"
            );
        } else if inner.windows(2).any(|two| two == b"\r\n") {
            eprintln!("note: `{shown}` has CRLF at line ends; with LF it is another prompt");
        }
        if self.trim {
            return Ok(inner.to_vec());
        }
        if inner.len() < bytes.len() {
            eprintln!(
                "note: the byte-order mark or last line end of `{shown}` counts as part of the \
                 prompt; `--trim` leaves it out"
            );
        }
        Ok(bytes)
    }

    fn parameters(&self) -> Parameters {
        self.parameters
            .iter()
            .fold(Parameters::new(), |all, parameter| parameter.add_to(all))
    }

    /// Of two values of one name only one could enter the fingerprint.
    fn check_parameters(&self) -> Result<(), Usage> {
        for Parameter { name, number, .. } in &self.parameters {
            if let Some(number) = number {
                eprintln!(
                    "note: `--param {name}` is taken as text, which is not the number {number}; for \
                     that, write `{name}={number}`"
                );
            }
        }
        let mut names = BTreeSet::new();
        match self.parameters.iter().find(|one| !names.insert(&one.name)) {
            Some(twice) => Err(Usage(format!("`--param {}` is given twice", twice.name))),
            None => Ok(()),
        }
    }

    /// A flag that the pattern has no field for would be lost in silence.
    fn refuse_foreign(&self) -> Result<(), Usage> {
        let semantic = self.pattern == Pattern::Semantic;
        let result_only = self.pattern == Pattern::ResultOnly;
        for (given, allowed, flag) in [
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
            if given && !allowed {
                let pattern = self.pattern.to_possible_value();
                let pattern = pattern.as_ref().map_or("", |value| value.get_name());
                return Err(Usage(format!(
                    "`{flag}` has no place in the pattern `{pattern}`"
                )));
            }
        }
        Ok(())
    }
}

impl Parameter {
    fn add_to(&self, all: Parameters) -> Parameters {
        let name = self.name.clone();
        match &self.value {
            ParameterValue::Bool(value) => all.with(name, *value),
            ParameterValue::Int(value) => all.with(name, *value),
            ParameterValue::Text(value) => all.with(name, value.as_str()),
        }
    }
}

/// The digest of a text as it is hashed into a fingerprint.
pub(crate) fn digest_of(bytes: &[u8]) -> String {
    TaggedDigest::sha3(sha3_256(bytes)).to_string()
}

fn conditions(fields: &dyn Fields) -> anyhow::Result<Conditions> {
    Ok(Conditions {
        fields: fields.to_fingerprint_fields()?,
        semantic: fields.semantic_match()?,
    })
}

fn text_or_digest(text: Option<&str>, digest: Option<&str>) -> Option<String> {
    text.map(|text| digest_of(text.as_bytes()))
        .or_else(|| digest.map(ToOwned::to_owned))
}

fn need<T>(value: Option<T>, flag: &str) -> Result<T, Usage> {
    value.ok_or_else(|| Usage(format!("{flag} is needed")))
}

fn parse_parameter(text: &str) -> Result<Parameter, String> {
    let (name, value) = text.split_once('=').ok_or("want NAME=VALUE")?;
    if name.is_empty() {
        return Err("want a name before the `=`".to_owned());
    }
    let digits = value.strip_prefix('-').unwrap_or(value);
    let number = Decimal::normalise(value).ok();
    let value = match value {
        "true" => ParameterValue::Bool(true),
        "false" => ParameterValue::Bool(false),
        _ if !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit()) => {
            // What has more than 64 bits is text, as the SDK makes of every big number.
            match value.parse() {
                Ok(number) => ParameterValue::Int(number),
                Err(_) => ParameterValue::Text(value.to_owned()),
            }
        }
        _ if value.starts_with('"') => match serde_json::from_str(value) {
            Ok(Value::String(text)) => ParameterValue::Text(text),
            _ => return Err(format!("`{value}` is not a quoted JSON text")),
        },
        _ => ParameterValue::Text(value.to_owned()),
    };
    let is_other =
        |number: &Decimal| matches!(&value, ParameterValue::Text(text) if text != number.as_str());
    Ok(Parameter {
        name: name.to_owned(),
        number: number.filter(is_other),
        value,
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        fields: FieldArgs,
    }

    fn line(words: &str) -> FieldArgs {
        Line::try_parse_from(["x"].into_iter().chain(words.split(' ')))
            .unwrap()
            .fields
    }

    fn refused(words: &str) -> String {
        line(words).conditions().err().unwrap().to_string()
    }

    const EXACT: &str = "--model-name m --model-version 1 --prompt hello --hardware-class c";

    #[test]
    fn flags_say_the_same_as_the_sdk() {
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
        let by_flags = line(&flags).conditions().unwrap().fields;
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
            let fields = line(&format!("{EXACT} --param n={n}")).exact().unwrap();
            fields.parameters.to_text()
        };
        for seed in ["9007199254740993", "18446744073709551615"] {
            assert_eq!(written(seed), format!(r#"{{"n":"{seed}"}}"#));
        }
        let twice = refused(&format!("{EXACT} --param seed=1 --param seed=2"));
        assert!(twice.contains("`--param seed` is given twice"), "{twice}");
    }

    #[test]
    fn a_request_counts_whole_and_what_editors_add_to_a_prompt_can_be_left_out() {
        let folder = tempfile::tempdir().unwrap();
        let file = |name: &str, text: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, text).unwrap();
            path.display().to_string()
        };
        let fingerprint = |words: &str| line(words).conditions().unwrap().fields.fingerprint();
        let request = |name: &str, max_tokens: u32| {
            let body = format!(r#"{{"model":"m","prompt":"x","max_tokens":{max_tokens}}}"#);
            let path = file(name, &body);
            format!("--model-version 1 --hardware-class c --request {path}")
        };
        let (short, long) = (request("short", 20), request("long", 2_000));
        assert_ne!(fingerprint(&short), fingerprint(&long));
        let provider = format!("{short} --param provider=a");
        assert_ne!(fingerprint(&short), fingerprint(&provider));
        assert!(refused(&format!("{short} --param max_tokens=1")).contains("max_tokens"));
        let both = format!("x {short} --temperature 1");
        assert!(Line::try_parse_from(both.split(' ')).is_err());

        let base = EXACT.replace("--prompt hello ", "");
        let saved = file("prompt", "\u{feff}hello\r\n");
        let trimmed = format!("{base} --trim --prompt-file {saved}");
        assert_eq!(fingerprint(&trimmed), fingerprint(EXACT));
        let as_it_is = format!("{base} --prompt-file {saved}");
        assert_ne!(fingerprint(&as_it_is), fingerprint(EXACT));
    }

    #[test]
    fn what_is_missing_or_out_of_place_is_named() {
        assert!(refused("--model-name m").contains("--model-version"));
        assert!(refused("--model-name m --model-version 1").contains("--prompt"));
        assert!(refused(&format!("{EXACT} --temperature warm")).contains("temperature"));
        assert!(refused(&format!("{EXACT} --similarity 1")).contains("--similarity"));
        assert!(refused(&format!("{EXACT} --pattern semantic")).contains("--original-prompt"));
        let result_only = "--pattern result-only --model-version 1 --hardware-class c";
        assert!(refused(result_only).contains("--computation-type"));
        assert!(refused(&format!("{result_only} --prompt x")).contains("--prompt"));
        assert!(
            line(&format!("{result_only} --computation-type score"))
                .conditions()
                .is_ok()
        );
    }
}
