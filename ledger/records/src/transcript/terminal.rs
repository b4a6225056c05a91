//! A transcript as text. Every recorded line follows a bar, so that none can pass for a heading.

use std::fmt;

use super::display::{Captions, excerpt, visible};
use super::model::{Block, Part, Speaker, Tool, Transcript};

/// The characters that are shown of a system prompt or a setting.
const FOLDED_CHARS_MAX: usize = 200;

/// Displays a transcript on a terminal.
pub struct TerminalText<'t> {
    transcript: &'t Transcript,
    captions: Captions,
}

impl<'t> TerminalText<'t> {
    pub fn new(transcript: &'t Transcript, captions: Captions) -> Self {
        Self {
            transcript,
            captions,
        }
    }

    fn write_caption(&self, f: &mut fmt::Formatter<'_>, indent: usize, entry: u64) -> fmt::Result {
        let Some(caption) = self.captions.get(entry) else {
            return Ok(());
        };
        let facts = [caption.facts.as_slice(), &caption.warnings]
            .concat()
            .join(", ");
        let line = format!("{}  {facts}", caption.time);
        write_line(f, indent, &format!("{}   (entry {entry})", line.trim_end()))
    }

    fn write_block(&self, f: &mut fmt::Formatter<'_>, block: &Block) -> fmt::Result {
        match (&block.speaker, &block.part) {
            (Speaker::Transcript, Part::Text(text)) => write_line(f, 6, text),
            (Speaker::System, Part::Text(text)) => {
                write_quote(f, 6, &excerpt(text, FOLDED_CHARS_MAX))
            }
            (Speaker::Settings, Part::Data { label, text }) => write_quote(
                f,
                6,
                &format!("{label}: {}", excerpt(text, FOLDED_CHARS_MAX)),
            ),
            (_, part) => self.write_part(f, 6, part),
        }
    }

    fn write_part(&self, f: &mut fmt::Formatter<'_>, indent: usize, part: &Part) -> fmt::Result {
        match part {
            Part::Text(text) => write_quote(f, indent, text),
            Part::Reasoning(text) => {
                write_line(f, indent, "Reasoning")?;
                write_quote(f, indent + 2, text)
            }
            Part::File { label, base64 } => {
                let len = base64.trim_end_matches('=').len() * 3 / 4;
                write_line(f, indent, &format!("File: {label}, {len} bytes"))
            }
            Part::Reference(address) => {
                write_line(f, indent, &format!("File, not stored: {address}"))
            }
            Part::Data { label, text } => {
                write_line(f, indent, &format!("Data: {label}"))?;
                write_quote(f, indent + 2, text)
            }
            Part::Tool(tool) => self.write_tool(f, indent, tool),
        }
    }

    fn write_tool(&self, f: &mut fmt::Formatter<'_>, indent: usize, tool: &Tool) -> fmt::Result {
        let lead = if tool.arguments.is_some() {
            ", with the arguments"
        } else {
            ""
        };
        write_line(f, indent, &format!("Call of {}{lead}", tool.label()))?;
        let indent = indent + 2;
        write_quote(f, indent, tool.arguments.as_deref().unwrap_or_default())?;

        for (index, result) in tool.results.iter().enumerate() {
            write_line(f, indent, &result.label(index))?;
            for part in &result.parts {
                self.write_part(f, indent, part)?;
            }
        }
        for entry in &tool.entries {
            self.write_caption(f, indent, *entry)?;
        }
        Ok(())
    }
}

impl fmt::Display for TerminalText<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for turn in &self.transcript.turns {
            if !turn.is_tool_record() {
                self.write_caption(f, 2, turn.entry)?;
            }
            if let Some(original) = turn.copy_of {
                write_line(f, 4, &format!("Another report of entry {original}"))?;
            }

            for message in turn.messages() {
                if let Some(first) = message.first() {
                    write_line(f, 4, &first.heading())?;
                }
                for block in message {
                    self.write_block(f, block)?;
                }
            }
        }
        Ok(())
    }
}

fn write_line(f: &mut fmt::Formatter<'_>, indent: usize, line: &str) -> fmt::Result {
    writeln!(f, "{:indent$}{}", "", visible(line).trim_end())
}

fn write_quote(f: &mut fmt::Formatter<'_>, indent: usize, text: &str) -> fmt::Result {
    text.lines()
        .try_for_each(|line| write_line(f, indent, &format!("| {line}")))
}
