//! What names a computation.

use candor_client::{FieldsWithParameters, FingerprintFields, Parameters};
use candor_ledger::fingerprint::FieldError;
use pyo3::prelude::*;
use pyo3::types::{PyBool, PyDict, PyFloat, PyInt, PyString};

use crate::errors::refused;

/// The conditions of a computation. Two that differ in anything never share a result.
#[pyclass(frozen, module = "candor")]
pub(crate) struct Fields {
    pub(crate) fields: FieldsWithParameters,
}

#[pymethods]
impl Fields {
    /// Of a request to a model, as JSON.
    #[staticmethod]
    fn of_request(
        py: Python<'_>,
        body: &str,
        model_version: String,
        hardware_class: String,
    ) -> PyResult<Self> {
        let fields = FieldsWithParameters::of_request(body, model_version, hardware_class);
        let fields = fields.map_err(|error| refused(py, error))?;
        Ok(Self { fields })
    }

    /// Of named values: the seven fields, and parameters beside them.
    #[staticmethod]
    fn of_dict(py: Python<'_>, named: &Bound<'_, PyDict>) -> PyResult<Self> {
        let mut fields = FieldsWithParameters::default();
        let seven = &mut fields.fields;
        let mut parameters = Parameters::new();
        for (name, value) in named.iter() {
            let name: String = name.extract()?;
            let member = match name.as_str() {
                "model_name" => &mut seven.model_name,
                "model_version" => &mut seven.model_version,
                "prompt_hash" => &mut seven.prompt_hash,
                "temperature" => &mut seven.temperature,
                "top_p" => &mut seven.top_p,
                "system_prompt_hash" => &mut seven.system_prompt_hash,
                "hardware_class" => &mut seven.hardware_class,
                _ => {
                    parameters = with(py, parameters, &name, &value)?;
                    continue;
                }
            };
            if !value.is_none() {
                *member = value.str()?.to_string();
            }
        }
        fields.parameters = parameters;
        Ok(Self { fields })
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

/// Adds what Python calls a text, a number or a truth value.
fn with(
    py: Python<'_>,
    parameters: Parameters,
    name: &str,
    value: &Bound<'_, PyAny>,
) -> PyResult<Parameters> {
    let refuse = |problem: String| {
        let field = "parameters";
        refused(py, FieldError { field, problem })
    };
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
        // The shortest text that Python reads as the same number.
        let text = value.str()?.to_string();
        let added = parameters.with_decimal(name, &text);
        return added
            .map_err(|problem| refuse(format!("hold `{name}`, which is unusable: {problem}")));
    }
    Err(refuse(format!(
        "hold `{name}`, which is neither a text nor a number nor a truth value: give its JSON text"
    )))
}
