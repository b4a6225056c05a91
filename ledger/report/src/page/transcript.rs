//! The markup of a transcript, for reports and for the console.
//!
//! None of a transcript is trusted: all text is escaped, and
//! a file is decoded and encoded again.

use candor_ledger::internal::{base64, parse_base64};
use candor_records::transcript::{
    Block, Captions, Part, Speaker, Tool, Transcript, Turn, excerpt, image_type, role, visible,
};

use super::html::Html;

/// The CSS for a transcript. The page must define the colours `--line` and `--quiet`.
pub const TRANSCRIPT_STYLE: &str = include_str!("transcript.css");

const PREVIEW_CHARS_MAX: usize = 90;

/// Longer arguments and results are folded.
const OPEN_LEN_MAX: usize = 800;
const OPEN_LINES_MAX: usize = 12;

/// A transcript, with what depends on the page that shows it.
pub struct TranscriptView<'v> {
    transcript: &'v Transcript,
    captions: Captions,
    format_time: fn(&str) -> String,
    raw_link: &'v dyn Fn(u64, &str) -> Option<String>,
    format_answer: fn(&str) -> Option<String>,
}

impl<'v> TranscriptView<'v> {
    /// `raw_link` takes an entry and a role, and returns the attributes of a link to that content.
    pub fn new(
        transcript: &'v Transcript,
        captions: Captions,
        format_time: fn(&str) -> String,
        raw_link: &'v dyn Fn(u64, &str) -> Option<String>,
    ) -> Self {
        Self {
            transcript,
            captions,
            format_time,
            raw_link,
            format_answer: |_| None,
        }
    }

    /// Shows a model's text as the markup that `format` returns, if any, above its exact text.
    #[must_use]
    pub fn with_formatted_answers(mut self, format: fn(&str) -> Option<String>) -> Self {
        self.format_answer = format;
        self
    }

    pub fn to_html(&self) -> String {
        let mut page = Html::default();
        self.write(&mut page);
        page.markup
    }

    pub(super) fn write(&self, page: &mut Html) {
        page.line("<div class=\"transcript\">");
        for turn in &self.transcript.turns {
            self.write_turn(page, turn);
        }
        page.line("</div>");
    }

    fn write_turn(&self, page: &mut Html, turn: &Turn) {
        // A tool's own record has its caption and its anchor in the tool's box.
        let is_tool = turn.is_tool_record();
        if is_tool {
            page.line("<div class=\"turn\">");
        } else {
            page.line(format_args!(
                "<div class=\"turn\" id=\"turn-{}\">",
                turn.entry
            ));
        }

        let label = turn
            .copy_of
            .map(|entry| format!("Another report of entry {entry}"));
        page.folded(label.as_deref(), |page| {
            for message in turn.messages() {
                self.write_message(page, message);
            }
            if !is_tool {
                self.write_caption(page, turn.entry, "");
            }
        });
        page.line("</div>");
    }

    fn write_caption(&self, page: &mut Html, entry: u64, attributes: &str) {
        let Some(caption) = self.captions.get(entry) else {
            return page.text(
                "p class=\"remark\"",
                &format!("This case has no record in entry {entry}."),
            );
        };

        let warning = |text: &String| format!("<b class=\"warning\">{}</b>", escape(text));
        let mut items: Vec<_> = caption.warnings.iter().map(warning).collect();
        items.push(escape(&(self.format_time)(&caption.time)));
        items.extend(caption.facts.iter().map(|fact| escape(fact)));
        if !page.is_plain {
            items.extend(caption.tokens.clone());
        }
        items.push(format!("entry {entry}"));

        for name in self.transcript.sources.get(&entry).into_iter().flatten() {
            if let Some(link) = (self.raw_link)(entry, name) {
                items.push(format!("<a {link}>raw {}</a>", escape(&role::label(name))));
            }
        }
        page.line(format_args!(
            "<p class=\"caption\"{attributes}>{}</p>",
            items.join(" · ")
        ));
    }

    fn write_message(&self, page: &mut Html, blocks: &[Block]) {
        let Some(first) = blocks.first() else { return };
        let write_parts = |page: &mut Html| {
            for block in blocks {
                if block.speaker == Speaker::Assistant
                    && let Part::Text(text) = &block.part
                    && let Some(markup) = (self.format_answer)(text)
                {
                    page.line(format_args!(
                        "<div class=\"formatted\" dir=\"auto\">{markup}</div>"
                    ));
                    write_folded(page, "Exact text", "", |page| write_text(page, text));
                } else {
                    self.write_part(page, &block.part);
                }
            }
            if first.is_unproved {
                page.line(format_args!("<p>{}</p>", page.stated()));
            }
        };

        let class = match first.speaker {
            Speaker::Transcript => {
                page.line("<div class=\"remark\">");
                write_parts(page);
                return page.line("</div>");
            }
            Speaker::System | Speaker::Settings => {
                let previews: Vec<_> = blocks.iter().map(|block| preview(&block.part)).collect();
                let mut heading = first.heading();
                if first.is_unproved {
                    heading = if page.has_receipt {
                        format!("{heading} (stated by {})", page.operator)
                    } else {
                        format!("{heading} (not verified)")
                    };
                }
                return write_folded(page, &heading, &previews.join(", "), write_parts);
            }
            Speaker::User => "user",
            Speaker::Assistant => "assistant",
            _ => "other",
        };
        let quoted = if first.is_from_history { " quoted" } else { "" };
        page.line(format_args!("<div class=\"message {class}{quoted}\">"));
        page.text("p class=\"speaker\"", &first.heading());
        page.line("<div class=\"parts\">");
        write_parts(page);
        page.line("</div></div>");
    }

    fn write_part(&self, page: &mut Html, part: &Part) {
        match part {
            Part::Text(text) => write_text(page, text),
            Part::Reasoning(text) => {
                write_folded(page, "Reasoning", text, |page| write_text(page, text));
            }
            Part::File { label, base64 } => write_file(page, label, base64),
            Part::Reference(address) => {
                page.line(format_args!(
                    "<p class=\"file\">A file that is not stored: {}</p>",
                    escape(address)
                ));
            }
            Part::Data { label, text } => {
                write_folded(page, label, text, |page| write_code(page, text));
            }
            Part::Tool(tool) => self.write_tool(page, tool),
        }
    }

    fn write_tool(&self, page: &mut Html, tool: &Tool) {
        page.line(format_args!(
            "<div class=\"tool\">\n<p class=\"name\">Tool <b>{}</b></p>",
            escape(tool.label())
        ));
        if let Some(arguments) = &tool.arguments {
            write_row(page, "Arguments", |page| write_value(page, arguments));
        }

        for (index, result) in tool.results.iter().enumerate() {
            let write_parts = |page: &mut Html| {
                for part in &result.parts {
                    match part {
                        Part::Text(text) => write_value(page, text),
                        _ => self.write_part(page, part),
                    }
                }
            };
            if index == 0 {
                write_row(page, &result.label(index), write_parts);
            } else {
                write_folded(page, &result.label(index), "", write_parts);
            }
        }

        for entry in &tool.entries {
            self.write_caption(page, *entry, &format!(" id=\"turn-{entry}\""));
        }
        page.line("</div>");
    }
}

/// Returns the attributes of a link that saves bytes. The fixed media type and the name's ending
/// keep browsers from running them.
pub(super) fn download_attributes(stem: &str, bytes: &[u8]) -> String {
    let extension = if std::str::from_utf8(bytes).is_ok() {
        "txt"
    } else {
        "bin"
    };
    format!(
        "download=\"{stem}.{extension}\" href=\"data:application/octet-stream;base64,{}\"",
        base64(bytes)
    )
}

fn write_file(page: &mut Html, label: &str, encoded: &str) {
    let bytes = parse_base64(encoded).unwrap_or_default();
    let label = escape(&excerpt(label, PREVIEW_CHARS_MAX));
    match image_type(&bytes) {
        Some(media_type) => page.line(format_args!(
            "<img alt=\"Attachment: {label}\" src=\"data:{media_type};base64,{}\">",
            base64(&bytes)
        )),
        None => page.line(format_args!(
            "<p class=\"file\"><a {}>Download: {label}, {} bytes</a></p>",
            download_attributes("attachment", &bytes),
            bytes.len()
        )),
    }
}

fn write_row(page: &mut Html, label: &str, add: impl FnOnce(&mut Html)) {
    page.line(format_args!("<div class=\"row\"><p>{label}</p><div>"));
    add(page);
    page.line("</div></div>");
}

fn write_folded(page: &mut Html, label: &str, preview: &str, add: impl FnOnce(&mut Html)) {
    page.line(format_args!(
        "<details><summary><b>{}</b> <span>{}</span></summary>",
        escape(label),
        escape(&excerpt(preview, PREVIEW_CHARS_MAX))
    ));
    add(page);
    page.line("</details>");
}

/// Adds a tool's arguments or result.
fn write_value(page: &mut Html, text: &str) {
    if text.len() <= OPEN_LEN_MAX && text.lines().count() <= OPEN_LINES_MAX {
        return write_code(page, text);
    }
    let label = format!("{} characters", text.chars().count());
    write_folded(page, &label, text, |page| write_code(page, text));
}

fn write_text(page: &mut Html, text: &str) {
    page.line(format_args!(
        "<p class=\"text\" dir=\"auto\">{}</p>",
        escape(text)
    ));
}

fn write_code(page: &mut Html, text: &str) {
    page.line(format_args!("<p class=\"code\">{}</p>", escape(text)));
}

fn preview(part: &Part) -> &str {
    match part {
        Part::Text(text) | Part::Reasoning(text) | Part::Reference(text) => text,
        Part::File { label, .. } | Part::Data { label, .. } => label,
        Part::Tool(tool) => &tool.name,
    }
}

/// Returns the markup for a recorded text of several lines.
fn escape(text: &str) -> String {
    let escape_line = |line| {
        visible(line)
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")
            .replace('"', "&quot;")
    };
    text.lines()
        .map(escape_line)
        .collect::<Vec<_>>()
        .join("<br>")
}
