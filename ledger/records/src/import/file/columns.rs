//! Reads named columns of a file as text, without mapping them to records.

use std::fs::File;
use std::io;
use std::ops::ControlFlow;

use candor_ledger::escape::escaped;

use super::RowReader;
use crate::import::mapping::{Mapper, Mapping, resolve};

/// Calls `visit` with each row's values in the named columns. An empty cell is `None`.
///
/// # Errors
/// If the file or one of its rows is invalid, or a column has no value in any row.
pub fn read_columns<const N: usize>(
    file: File,
    names: [&str; N],
    mut visit: impl FnMut([Option<String>; N]),
) -> io::Result<()> {
    let mapper = Mapper::new(&Mapping::default()).map_err(io::Error::other)?;
    let mut row_error = None;
    let mut unseen = names.to_vec();
    let mut headings = Vec::new();

    RowReader::open(file)?.read(&mapper, &mut |row, _| {
        let columns = match row.columns {
            Ok(columns) => columns,
            Err(error) => {
                row_error = Some(format!("line {}: {error}", row.line));
                return ControlFlow::Break(());
            }
        };
        if headings.is_empty() {
            headings.extend(columns.iter().map(|(name, _)| escaped(name).to_string()));
        }

        visit(names.map(|name| {
            let value = resolve(&columns, name)?;
            let text = value
                .as_str()
                .map_or_else(|| value.to_string(), |text| text.trim().to_owned());
            if text.is_empty() {
                return None;
            }
            unseen.retain(|other| *other != name);
            Some(text)
        }));
        ControlFlow::Continue(())
    })?;

    if let Some(error) = row_error {
        return Err(io::Error::other(error));
    }
    if let Some(name) = unseen.first() {
        let name = escaped(name);
        let headings = headings.join(", ");
        return Err(io::Error::other(format!(
            "the column `{name}` is missing or empty; the columns are: {headings}"
        )));
    }
    Ok(())
}
