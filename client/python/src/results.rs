//! Verified answers as Python sees them.

use bytes::Bytes;
use candor_client as sdk;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use pyo3::types::PyBytes;

/// A verified entry of the ledger.
#[pyclass(frozen, module = "candor")]
pub(crate) struct Recorded {
    recorded: sdk::Recorded,
}

#[pymethods]
impl Recorded {
    /// Its place in the ledger.
    #[getter]
    fn seq(&self) -> u64 {
        self.recorded.seq().0
    }

    /// When it was recorded, by the ledger's time.
    #[getter]
    fn time(&self) -> String {
        self.recorded.entry.time.to_string()
    }

    /// What it is about.
    #[getter]
    fn subject(&self) -> String {
        self.recorded.entry.subject.to_string()
    }

    /// The entry itself.
    #[getter]
    fn entry<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        from_json(py, &self.recorded.line)
    }

    /// Whether three signatures and the proof that it lies under them were checked.
    #[getter]
    fn sealed(&self) -> bool {
        self.recorded.sealed.is_some()
    }

    /// Entry and proof in the form that anyone can check offline.
    fn receipt(&self) -> Option<String> {
        let receipt = self.recorded.receipt()?;
        Some(String::from_utf8_lossy(&receipt.encode()).into_owned())
    }

    fn __repr__(&self) -> String {
        let (subject, seq) = (self.subject(), self.seq());
        let sealed = if self.sealed() { "True" } else { "False" };
        format!("Recorded(subject={subject:?}, seq={seq}, sealed={sealed})")
    }
}

/// The verified history of one subject, oldest first.
#[pyclass(frozen, module = "candor")]
pub(crate) struct AuditTrail {
    trail: sdk::AuditTrail,
}

#[pymethods]
impl AuditTrail {
    /// The entries.
    #[getter]
    fn events<'py>(&self, py: Python<'py>) -> PyResult<Vec<Bound<'py, PyAny>>> {
        let events = self.trail.entries.iter();
        events.map(|event| from_json(py, &event.line)).collect()
    }

    /// What the history does not prove.
    #[getter]
    fn caveat(&self) -> String {
        self.trail.caveat()
    }

    /// The sealed entries in the form that `candor-audit verify` checks offline.
    fn evidence(&self) -> PyResult<String> {
        let evidence = self.trail.evidence(&[]);
        let evidence = evidence.map_err(|problem| PyValueError::new_err(problem.to_string()))?;
        Ok(evidence.render())
    }

    fn __len__(&self) -> usize {
        self.trail.entries.len()
    }

    fn __str__(&self) -> String {
        sdk::ComplianceReport::of(self.trail.clone()).to_string()
    }

    fn __repr__(&self) -> String {
        let (subject, len) = (self.trail.subject.to_string(), self.trail.entries.len());
        format!("AuditTrail(subject={subject:?}, {len} events)")
    }
}

/// A page of entries that were found, the newest first.
#[pyclass(frozen, module = "candor")]
pub(crate) struct Found {
    found: sdk::Found,
}

#[pymethods]
impl Found {
    /// The entries.
    #[getter]
    fn entries(&self) -> Vec<Recorded> {
        let entries = self.found.entries.iter().cloned();
        entries.map(Recorded::from).collect()
    }

    /// The size of the ledger up to which the search is complete, by the node's word.
    #[getter]
    fn size(&self) -> Option<u64> {
        let under = self.found.checkpoint.as_ref()?;
        Some(under.size().0)
    }

    fn __repr__(&self) -> String {
        format!("Found({} entries)", self.found.entries.len())
    }
}

impl Found {
    pub(crate) fn next(&self) -> Option<sdk::NextPage> {
        self.found.next.clone()
    }
}

impl From<sdk::Recorded> for Recorded {
    fn from(recorded: sdk::Recorded) -> Self {
        Self { recorded }
    }
}

impl From<sdk::AuditTrail> for AuditTrail {
    fn from(trail: sdk::AuditTrail) -> Self {
        Self { trail }
    }
}

impl From<sdk::Found> for Found {
    fn from(found: sdk::Found) -> Self {
        Self { found }
    }
}

/// Bytes, or a text where they are said to be one.
pub(crate) struct Value {
    pub(crate) media_type: String,
    pub(crate) value: Bytes,
}

impl<'py> IntoPyObject<'py> for Value {
    type Target = PyAny;
    type Output = Bound<'py, PyAny>;
    type Error = PyErr;

    fn into_pyobject(self, py: Python<'py>) -> PyResult<Bound<'py, PyAny>> {
        let is_text = self.media_type.starts_with("text/") || self.media_type.contains("json");
        match std::str::from_utf8(&self.value) {
            Ok(text) if is_text => Ok(text.into_pyobject(py)?.into_any()),
            _ => Ok(PyBytes::new(py, &self.value).into_any()),
        }
    }
}

fn from_json<'py>(py: Python<'py>, line: &[u8]) -> PyResult<Bound<'py, PyAny>> {
    py.import("json")?.call_method1("loads", (line,))
}
