//! The transcript of a case: the messages of its model calls in order, each once.
//!
//! A content's format is recognised by its shape, because spans and imports do not say which API
//! they copied. Whatever is not recognised is kept as data. How a call ended, its model and its
//! tokens are not parsed again: they come from its record.
//!
//! A verifier derives a report's [`Transcript`] from its contents again. So these readers are part
//! of a layout: once that is released, they may read a content differently only under a new one.

mod body;
mod builder;
mod content;
mod display;
mod history;
mod json;
mod message;
mod messages_only;
mod model;
pub mod quotes;
mod recent;
pub mod response_words;
mod source;
mod stream;
mod terminal;
#[cfg(test)]
mod tests;
mod tools;
pub mod uploads;
pub mod wire;
mod withhold;

pub use builder::{Builder, is_step};
pub use content::{Content, UNREADABLE_PREFIX, readable_text, role};
pub use display::{Caption, Captions, excerpt, image_type, visible};
pub use messages_only::has_more_than_messages;
pub use model::{Block, Part, RAW_LEN_MAX, Speaker, Tool, ToolResult, Transcript, Turn};
pub use terminal::TerminalText;
pub use withhold::SystemPrompts;
