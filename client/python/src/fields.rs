//! The fields that identify an inference in the cache.

use candor_client::{FieldsWithParameters, FingerprintFields, Parameters};
use candor_ledger::fingerprint::FieldError;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyDict, PyFloat, PyInt, PyString};

use crate::errors::field_exception;

/// The cache key of an inference: its model, prompt and parameters. Requests that differ in any
/// field never share a result.
#[pyclass(frozen, module = "candor")]
pub(crate) struct Fields {
    pub(crate) fields: FieldsWithParameters,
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
        Ok(Self { fields })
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
        Ok(Self { fields })
    }

    /// The former name of `from_request`.
    #[staticmethod]
    fn of_request(
        py: Python<'_>,
        body: &str,
        model_version: String,
        hardware_class: String,
    ) -> PyResult<Self> {
        Self::from_request(py, body, model_version, hardware_class)
    }

    /// The former name of `from_dict`.
    #[staticmethod]
    fn of_dict(py: Python<'_>, named: &Bound<'_, PyDict>) -> PyResult<Self> {
        Self::from_dict(py, named)
    }

    fn __repr__(&self) -> String {
        let FingerprintFields {
            model_name,
            model_version,
            ..
        } = &self.fields.fields;
        format!("Fields(model_name={model_name:?}, model_version={model_version:?}, ...)")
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
