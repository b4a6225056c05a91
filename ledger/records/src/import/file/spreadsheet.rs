//! Writes text so that a spreadsheet shows it as it is.

/// A spreadsheet shows longer numbers with an exponent.
const DIGITS_MAX: usize = 11;

/// Encodes rows as CSV that Excel reads correctly when the file is opened.
pub fn write<const N: usize>(
    header: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> Vec<u8> {
    const IN_MEMORY: &str = "invariant: rows of equal length can be written to memory";

    // Without a byte order mark, Excel does not assume UTF-8.
    let mut csv = csv::WriterBuilder::new()
        .terminator(csv::Terminator::CRLF)
        .from_writer(Vec::from("\u{feff}"));
    csv.write_record(header).expect(IN_MEMORY);
    for row in rows {
        let cells = row.map(|cell| keep_text(&cell));
        csv.write_record(cells).expect(IN_MEMORY);
    }
    csv.into_inner().expect(IN_MEMORY)
}

/// Like [`escape_formula`], and also keeps a spreadsheet from changing a text such as `007`, `3.10`
/// or `1-2` into a number or a date. Only digits and separators ever get inside the quotes.
pub fn keep_text(text: &str) -> String {
    let is_numeric = text.starts_with(|char: char| char.is_ascii_digit())
        && text
            .bytes()
            .all(|byte| byte.is_ascii_digit() || b".-/:eE".contains(&byte));

    let is_unchanged = text.len() <= DIGITS_MAX
        && text
            .parse()
            .is_ok_and(|number: f64| number.to_string() == text);
    if is_numeric && !is_unchanged {
        format!("=\"{text}\"")
    } else {
        escape_formula(text)
    }
}

/// Escapes text that a spreadsheet would treat as a formula.
pub fn escape_formula(text: &str) -> String {
    if text.starts_with(['=', '+', '-', '@', '\t', '\r']) {
        format!("'{text}")
    } else {
        text.to_owned()
    }
}
