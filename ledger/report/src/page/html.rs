//! Writes markup. It uses no template engine, because the bytes are part of a verified format and
//! must not change with a library.

use std::fmt::{self, Write as _};

use candor_ledger::escape::escaped;
use candor_records::judge::mandate::Rating;
use candor_records::record::layout::Layout;

/// Marks a part that anybody could have written.
pub(super) const NOT_VERIFIED: &str = "<b class=\"badge\">Not verified</b>";

/// A page that is being written.
#[derive(Default)]
pub(super) struct Html {
    pub(super) markup: String,
    /// Whether to leave out the digests and token counts of records, which tell a person nothing.
    pub(super) is_plain: bool,
    /// Whether contents are exempt from that, and can be saved if they are not text.
    pub(super) has_full_contents: bool,
    pub(super) has_receipt: bool,
    /// The words for the party on whose word the stated parts rest.
    pub(super) operator: String,
    pub(super) layout: Layout,
}

/// Displays untrusted text so that it is neither markup nor invisible. Backslashes stay, so text
/// that is already [`escaped`] looks the same.
pub(super) struct Text<'t>(pub(super) &'t str);

/// Displays an answer as a badge.
pub(super) struct Badge(pub(super) Rating);

impl Html {
    /// Returns the mark of a part that the entries do not prove.
    pub(super) fn stated(&self) -> String {
        if self.has_receipt {
            format!("<b class=\"badge\">Stated by {}</b>", Text(&self.operator))
        } else {
            NOT_VERIFIED.to_owned()
        }
    }

    /// Adds a line of trusted markup.
    pub(super) fn line(&mut self, markup: impl fmt::Display) {
        writeln!(self.markup, "{markup}").expect("invariant: writing to a string cannot fail");
    }

    /// Adds an element with untrusted text. `tag` may have attributes.
    pub(super) fn text(&mut self, tag: &str, text: &str) {
        let name = tag.split(' ').next().unwrap_or(tag);
        self.line(format_args!("<{tag}>{}</{name}>", Text(text)));
    }

    /// Adds labels and values, which may have several lines.
    pub(super) fn facts<'f>(&mut self, facts: impl IntoIterator<Item = (&'f str, &'f str)>) {
        self.line("<dl>");
        for (label, value) in facts {
            let lines: Vec<_> = value.lines().map(|line| Text(line).to_string()).collect();
            let label = Text(label);
            let value = lines.join("<br>");
            self.line(format_args!("<dt>{label}</dt><dd>{value}</dd>"));
        }
        self.line("</dl>");
    }

    /// Adds a list of untrusted texts.
    pub(super) fn list(&mut self, items: &[String]) {
        self.line("<ul>");
        for item in items {
            self.text("li", item);
        }
        self.line("</ul>");
    }

    /// Adds a part that is folded under a label, or else open.
    pub(super) fn folded(&mut self, label: Option<&str>, add: impl FnOnce(&mut Self)) {
        let Some(label) = label else {
            return add(self);
        };
        self.line("<details>");
        self.text("summary", label);
        add(self);
        self.line("</details>");
    }

    /// Adds a table whose cells are markup.
    pub(super) fn table(
        &mut self,
        label: &str,
        columns: &[impl AsRef<str>],
        rows: impl IntoIterator<Item = Vec<String>>,
    ) {
        self.line(format_args!(
            "<div class=\"scrolls\" tabindex=\"0\" role=\"group\" aria-label=\"{}\"><table>",
            Text(label)
        ));

        let columns: Vec<_> = columns.iter().map(|column| cell(column.as_ref())).collect();
        let columns = columns.join("</th><th>");
        self.line(format_args!("<thead><tr><th>{columns}</th></tr></thead>"));

        for row in rows {
            self.line(format_args!("<tr><td>{}</td></tr>", row.join("</td><td>")));
        }
        self.line("</table></div>");
    }
}

/// Returns the markup for untrusted text.
pub(super) fn cell(text: &str) -> String {
    Text(text).to_string()
}

impl fmt::Display for Text<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.chars().try_for_each(|char| match char {
            '&' => f.write_str("&amp;"),
            '<' => f.write_str("&lt;"),
            '>' => f.write_str("&gt;"),
            '"' => f.write_str("&quot;"),
            ' '..='~' => f.write_char(char),
            _ => escaped(char.encode_utf8(&mut [0; 4])).fmt(f),
        })
    }
}

impl fmt::Display for Badge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let class = match self.0 {
            Rating::NotRequired => self.0.name(),
            other => other.answer().name(),
        };
        write!(f, "<b class=\"badge {class}\">{}</b>", self.0)
    }
}
