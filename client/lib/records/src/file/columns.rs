//! Reads named columns of a file as text, without mapping them to records.

use std::fs::File;
use std::io;
use std::ops::ControlFlow;

use candor_ledger::escape::escaped;

use super::RowReader;
use crate::mapping::{Mapper, Mapping, resolve};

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
    let mut invalid = None;
    let mut unseen = names.to_vec();
    let mut headings = Vec::new();
    RowReader::open(file)?.read(&mapper, &mut |row, _| {
        let columns = match row.columns {
            Ok(columns) => columns,
            Err(error) => {
                invalid = Some(format!("line {}: {error}", row.line));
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
            unseen.retain(|other| text.is_empty() || *other != name);
            Some(text).filter(|text| !text.is_empty())
        }));
        ControlFlow::Continue(())
    })?;

    let missing = unseen.first().map(|name| {
        let name = escaped(name);
        let headings = headings.join(", ");
        format!("the column `{name}` is missing or empty; the columns are: {headings}")
    });
    invalid
        .or(missing)
        .map_or(Ok(()), |error| Err(io::Error::other(error)))
}
