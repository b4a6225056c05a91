//! Reads one worksheet of an Excel workbook, cell by cell.

use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::ops::ControlFlow;

use calamine::{DataRef, Reader as _, SheetVisible, Xlsx};

use super::table::{HEADER_WITHIN, ShortRows, Table, clean, find_header};
use super::{
    FILE_BYTES_MAX, Layout, ROW_BYTES_MAX, RunLimit, Sink, check_size, invalid, row_too_long,
};
use crate::import::mapping::Mapper;

/// Every part but the worksheets is held in memory. Above all, that is the table of texts.
const RESIDENT_BYTES_MAX: u64 = 128 << 20;

/// Excel's own limit.
const COLUMNS_MAX: usize = 16_384;

/// Decompresses every part once, because the sizes that an archive declares can be false.
pub(super) fn check_sizes(file: &File) -> io::Result<()> {
    let mut archive = zip::ZipArchive::new(file)?;
    let mut total = 0;
    let mut resident = 0;

    for index in 0..archive.len() {
        let part = archive.by_index(index)?;
        let is_resident = !String::from_utf8_lossy(part.name_raw()).starts_with("xl/worksheets/");
        check_size(total + part.size())?;

        let limit = if is_resident {
            RESIDENT_BYTES_MAX
        } else {
            FILE_BYTES_MAX
        };
        let len = io::copy(&mut part.take(limit + 1), &mut RunLimit::new(b"<"))?;

        total += len;
        if is_resident {
            resident += len;
        }
        check_size(total)?;
        if resident > RESIDENT_BYTES_MAX {
            return Err(invalid(
                "the workbook has more than 128 MiB of text: save the sheet as CSV",
            ));
        }
    }
    Ok(())
}

pub(super) fn read(file: &File, mapper: &Mapper, sink: &mut Sink<'_>) -> io::Result<()> {
    let mut rows = Vec::new();
    each_row(file, mapper, &mut |_, cells| {
        rows.push(cells);
        if rows.len() < HEADER_WITHIN {
            ControlFlow::Continue(())
        } else {
            ControlFlow::Break(())
        }
    })?;

    let (header_index, _) =
        find_header(&rows, mapper).ok_or_else(|| invalid("the sheet is empty"))?;
    let mut table = Table::new(rows.swap_remove(header_index));
    let mut index = 0;
    each_row(file, mapper, &mut |line, cells| {
        index += 1;
        if index <= header_index + 1 {
            return ControlFlow::Continue(());
        }
        match table.row(line, cells, ShortRows::Accept) {
            Some(row) => sink(row, Layout::default()),
            None => ControlFlow::Continue(()),
        }
    })
}

/// Calls `visit` with the number and the cells of each row that is not empty.
fn each_row(
    file: &File,
    mapper: &Mapper,
    visit: &mut dyn FnMut(u64, Vec<String>) -> ControlFlow<()>,
) -> io::Result<()> {
    let unreadable = |error| {
        invalid(format!(
            "it is an archive, but not a valid xlsx workbook ({error})"
        ))
    };
    let mut workbook = Xlsx::new(BufReader::new(file)).map_err(unreadable)?;
    let sheet = choose_sheet(&workbook, mapper.mapping().sheet.as_deref())?;
    let mut reader = workbook
        .worksheet_cells_reader(&sheet)
        .map_err(unreadable)?;

    let mut line = 0;
    let mut cells = Vec::new();
    let mut len = 0;
    while let Some(cell) = reader.next_cell().map_err(unreadable)? {
        let (row, column) = cell.get_position();
        if u64::from(row) + 1 != line {
            if !cells.is_empty() && visit(line, std::mem::take(&mut cells)).is_break() {
                return Ok(());
            }
            line = u64::from(row) + 1;
            len = 0;
        }

        let text = cell_text(cell.get_value());
        let column = usize::try_from(column).unwrap_or(usize::MAX);
        len += text.len();
        if len > ROW_BYTES_MAX || column >= COLUMNS_MAX {
            return Err(row_too_long(line));
        }
        if !text.is_empty() {
            cells.resize(column.max(cells.len()), String::new());
            cells.push(text);
        }
    }

    if !cells.is_empty() {
        let _ = visit(line, cells);
    }
    Ok(())
}

fn choose_sheet(workbook: &Xlsx<BufReader<&File>>, wanted: Option<&str>) -> io::Result<String> {
    let sheets = workbook
        .sheets_metadata()
        .iter()
        .filter(|sheet| wanted.is_some() || sheet.visible == SheetVisible::Visible);
    let names: Vec<&str> = sheets.map(|sheet| sheet.name.as_str()).collect();
    match (wanted, names.as_slice()) {
        (Some(name), _) if names.contains(&name) => Ok(name.to_owned()),
        (None, [name]) => Ok((*name).to_owned()),
        _ => {
            let names = candor_ledger::escape::escaped(&names.join("`, `")).to_string();
            Err(invalid(format!(
                "pass `--sheet` with one of its sheets: `{names}`"
            )))
        }
    }
}

fn cell_text(value: &DataRef<'_>) -> String {
    match value {
        DataRef::Empty => String::new(),
        DataRef::Bool(flag) => flag.to_string(),
        DataRef::Int(number) => number.to_string(),
        // Excel keeps 15 digits. In this form, a longer id is rejected as rounded.
        DataRef::Float(number) if number.abs() >= 1e15 => format!("{number:E}").replace('E', "E+"),
        DataRef::Float(number) => number.to_string(),
        DataRef::Error(error) => error.to_string(),
        DataRef::SharedString(text) => clean(text),
        DataRef::String(text) | DataRef::DateTimeIso(text) | DataRef::DurationIso(text) => {
            clean(text)
        }
        DataRef::DateTime(time) if time.is_duration() => {
            // Excel counts in days. The result is in seconds, rounded to the millisecond.
            format!("{} s", (time.as_f64() * 86_400_000.0).round() / 1_000.0)
        }
        DataRef::DateTime(time) => {
            let (year, month, day, hour, minute, second, milli) = time.to_ymd_hms_milli();
            let clock = format!("{hour:02}:{minute:02}:{second:02}.{milli:03}");
            match time.as_f64() {
                days if days < 1.0 => clock,
                days if days.fract() == 0.0 => format!("{year}-{month:02}-{day:02}"),
                _ => format!("{year}-{month:02}-{day:02} {clock}"),
            }
        }
    }
}
