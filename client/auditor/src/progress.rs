//! A progress bar on standard error, shown only on a terminal.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

const TICK_INTERVAL: Duration = Duration::from_millis(200);

pub(crate) struct Progress(ProgressBar);

impl Progress {
    /// Creates a bar that counts bytes.
    pub(crate) fn new(bytes: u64) -> Self {
        Self::with_template(bytes, "{bar:40} {bytes}/{total_bytes}, {eta} left")
    }

    /// Creates a bar that counts entries.
    #[cfg(feature = "online")]
    pub(crate) fn for_entries(entries: u64) -> Self {
        Self::with_template(entries, "{bar:40} {pos}/{len} entries, {eta} left")
    }

    fn with_template(total: u64, template: &str) -> Self {
        let target = if io::stderr().is_terminal() {
            ProgressDrawTarget::stderr()
        } else {
            ProgressDrawTarget::hidden()
        };
        let style =
            ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar());

        let bar = ProgressBar::with_draw_target(Some(total), target).with_style(style);
        bar.enable_steady_tick(TICK_INTERVAL);
        Self(bar)
    }

    pub(crate) fn advance(&self, amount: u64) {
        self.0.inc(amount);
    }

    pub(crate) fn finish(&self) {
        self.0.finish_and_clear();
    }
}
