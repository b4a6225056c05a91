//! The mapper of an import, for the columns of a data frame.

use std::collections::BTreeMap;

use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

use crate::connection::Connection;

/// The members of [`candor_records::FrameRow`], in order.
type RawRow = (String, Vec<(String, String, String)>);

/// See [`candor_records::FrameMapper`].
#[pyclass(module = "candor")]
pub(crate) struct FrameMapper(candor_records::FrameMapper);

#[pymethods]
impl FrameMapper {
    #[new]
    fn new(
        kind: &str,
        names: Vec<String>,
        chosen: BTreeMap<String, Option<String>>,
        constants: Vec<String>,
    ) -> PyResult<Self> {
        candor_records::FrameMapper::new(kind, names, &chosen, &constants)
            .map(Self)
            .map_err(PyValueError::new_err)
    }

    #[getter]
    fn stated(&self) -> BTreeMap<String, String> {
        self.0.stated().clone()
    }

    fn map(
        &mut self,
        py: Python<'_>,
        connection: &Connection,
        rows: Vec<String>,
    ) -> PyResult<(Vec<RawRow>, Vec<String>)> {
        let mapped = py.detach(|| self.0.map(&rows, &connection.settings.privacy));
        let (rows, warnings) = mapped.map_err(PyValueError::new_err)?;
        let rows = rows.into_iter().map(|row| (row.converted, row.recognised));
        Ok((rows.collect(), warnings))
    }
}
