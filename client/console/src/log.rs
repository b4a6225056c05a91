//! Writes diagnostics to standard error. Commands share much of their code with the server, so all
//! of it reports through `tracing`, and the command chooses the format.

use std::fmt;
use std::io::{self, IsTerminal as _};

use tracing::{Event, Level, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

use crate::args::Command;

/// A command that runs until it is stopped logs the events that `RUST_LOG` selects. Any other
/// prints the console's own events as plain messages.
pub(crate) fn start(command: &Command) {
    let builder = tracing_subscriber::fmt()
        .with_ansi(io::stderr().is_terminal())
        .with_writer(io::stderr)
        // A failed write would be reported with `eprintln!`, which panics on the same full disk.
        .log_internal_errors(false);

    if matches!(
        command,
        Command::Serve { .. } | Command::Follow { once: false }
    ) {
        let filter = EnvFilter::try_from_default_env().unwrap_or_else(|_| EnvFilter::new("info"));
        builder.with_env_filter(filter).init();
    } else {
        builder
            .event_format(PlainFormat)
            .with_env_filter("candor_console=info")
            .init();
    }
}

/// Formats an event without its time and target. Only a warning states its level.
struct PlainFormat;

impl<S, N> FormatEvent<S, N> for PlainFormat
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        if *event.metadata().level() == Level::WARN {
            write!(writer, "warning: ")?;
        }
        context.format_fields(writer.by_ref(), event)?;
        writeln!(writer)
    }
}
