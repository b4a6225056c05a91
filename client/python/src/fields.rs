//! The fields that identify an inference in the cache.

use candor_client::{
    self as sdk, FieldsWithParameters, Parameters, ResultOnlyFields, SemanticFields,
};
use candor_ledger::digest::{TaggedDigest, sha3_256};
use candor_ledger::entry::SemanticMatch;
use candor_ledger::fingerprint::{FieldError, FingerprintFields};
use candor_ledger::internal::FieldErrorExt as _;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyDict, PyFloat, PyInt, PyString};

use crate::errors::field_exception;

/// The cache key of an inference: its model, prompt and parameters. Requests that differ in any
/// field never share a result.
#[pyclass(frozen, from_py_object, module = "candor")]
#[derive(Clone)]
pub(crate) struct Fields(Pattern);

#[derive(Clone)]
enum Pattern {
    Exact(FieldsWithParameters),
    Semantic(SemanticFields),
    ResultOnly(ResultOnlyFields),
}

/// The prompt that was asked in place of a canonical one.
#[derive(FromPyObject)]
enum Original {
    Fields(Py<Fields>),
    Text(String),
}

#[pymethods]
impl Fields {
    /// Builds the key from the JSON body of a request to a model.
    #[staticmethod]
    fn from_request(
        py: Python<'_>,
        body: &str,
        model_version: String,
        hardware_class: String,
    ) -> PyResult<Self> {
        let fields = FieldsWithParameters::of_request(body, model_version, hardware_class)
            .map_err(|error| field_exception(py, error))?;
        Ok(Self(Pattern::Exact(fields)))
    }

    /// Builds the key from a dict of the seven standard fields and any further parameters.
    #[staticmethod]
    fn from_dict(py: Python<'_>, values: &Bound<'_, PyDict>) -> PyResult<Self> {
        let mut fields = FieldsWithParameters::default();
        let standard = &mut fields.fields;
        let mut parameters = Parameters::new();
        for (name, value) in values.iter() {
            let name: String = name.extract()?;
            let field = match name.as_str() {
                "model_name" => &mut standard.model_name,
                "model_version" => &mut standard.model_version,
                "prompt_hash" => &mut standard.prompt_hash,
                "temperature" => &mut standard.temperature,
                "top_p" => &mut standard.top_p,
                "system_prompt_hash" => &mut standard.system_prompt_hash,
                "hardware_class" => &mut standard.hardware_class,
                _ => {
                    parameters = with_parameter(py, parameters, &name, &value)?;
                    continue;
                }
            };
            if !value.is_none() {
                *field = value.str()?.to_string();
            }
        }

        fields.parameters = parameters;
        Ok(Self(Pattern::Exact(fields)))
    }

    /// Builds a key that says nothing about the input.
    #[staticmethod]
    fn result_only(
        py: Python<'_>,
        computation_type: String,
        model_version: String,
        hardware_class: String,
        values: &Bound<'_, PyDict>,
    ) -> PyResult<Self> {
        let mut parameters = Parameters::new();
        for (name, value) in values.iter() {
            parameters = with_parameter(py, parameters, &name.extract::<String>()?, &value)?;
        }

        Ok(Self(Pattern::ResultOnly(ResultOnlyFields {
            model_version,
            computation_type,
            parameters,
            hardware_class,
        })))
    }

    /// Makes this the key of a canonical prompt.
    fn semantic(&self, py: Python<'_>, original: Original, similarity: String) -> PyResult<Self> {
        let not_exact = |field| {
            let problem = "must be the key of one prompt, such as from `request_fields`";
            field_exception(py, FieldError::new(field, problem))
        };
        let Pattern::Exact(canonical) = self.0.clone() else {
            return Err(not_exact("canonical"));
        };

        let original = match original {
            Original::Text(text) => TaggedDigest::sha3(sha3_256(text.as_bytes())).to_string(),
            Original::Fields(fields) => match &fields.get().0 {
                Pattern::Exact(exact) => exact.fields.prompt_hash.clone(),
                _ => return Err(not_exact("original")),
            },
        };
        Ok(Self(Pattern::Semantic(
            canonical.semantic(original, similarity),
        )))
    }

    fn __repr__(&self) -> String {
        let fields = match &self.0 {
            Pattern::Exact(exact) => &exact.fields,
            Pattern::Semantic(semantic) => &semantic.canonical.fields,
            Pattern::ResultOnly(fields) => {
                return format!(
                    "Fields(computation_type={:?}, ...)",
                    fields.computation_type
                );
            }
        };
        format!(
            "Fields(model_name={:?}, model_version={:?}, ...)",
            fields.model_name, fields.model_version
        )
    }
}

impl sdk::Fields for Fields {
    fn to_fingerprint_fields(&self) -> Result<FingerprintFields, FieldError> {
        match &self.0 {
            Pattern::Exact(fields) => fields.to_fingerprint_fields(),
            Pattern::Semantic(fields) => fields.to_fingerprint_fields(),
            Pattern::ResultOnly(fields) => fields.to_fingerprint_fields(),
        }
    }

    fn semantic_match(&self) -> Result<Option<SemanticMatch>, FieldError> {
        match &self.0 {
            Pattern::Semantic(fields) => fields.semantic_match(),
            _ => Ok(None),
        }
    }
}

/// Adds a parameter given as a Python `str`, `int`, `float` or `bool`.
fn with_parameter(
    py: Python<'_>,
    parameters: Parameters,
    name: &str,
    value: &Bound<'_, PyAny>,
) -> PyResult<Parameters> {
    let invalid = |problem: String| {
        let field = "parameters";
        field_exception(py, FieldError { field, problem })
    };

    // In Python a `bool` is also an `int`, so it comes first.
    if value.is_instance_of::<PyBool>() {
        return Ok(parameters.with(name, value.extract::<bool>()?));
    }
    if let Ok(number) = value.extract::<i64>() {
        return Ok(parameters.with(name, number));
    }
    if value.is_instance_of::<PyString>() {
        return Ok(parameters.with(name, value.extract::<String>()?));
    }
    if value.is_instance_of::<PyInt>() || value.is_instance_of::<PyFloat>() {
        // `str()` gives the shortest text that parses back to the same number.
        let text = value.str()?.to_string();
        let added = parameters.with_decimal(name, &text);
        return added
            .map_err(|error| invalid(format!("has an invalid value for `{name}`: {error}")));
    }

    Err(invalid(format!(
        "has an unsupported value for `{name}`: pass a str, int, float or bool, or use \
             json.dumps(value)"
    )))
}
