//! The clock along which `candor dev` records its sample year.
//!
//! While a file beside the token file exists, the node's time lags by the microseconds that the file
//! states. Only a ledger whose origin marks it as one for development accepts that, and every
//! checkpoint names the origin. The ledger's time never goes back, so it works only from the start.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::{fs, io};

/// The name of the file.
pub const FILE: &str = "simulated-clock";

/// The start of the origin of a ledger for development.
pub const DEVELOPMENT_ORIGIN: &str = "candor-dev.local/";

#[derive(Debug)]
pub(crate) struct SimulatedClock {
    file: PathBuf,
    has_ended: AtomicBool,
}

impl SimulatedClock {
    /// Returns the clock if its file exists. `origin` reads the origin of the node's ledger.
    pub(crate) fn open(
        file: &Path,
        origin: impl FnOnce() -> Option<String>,
    ) -> io::Result<Option<Self>> {
        if !file.exists() {
            return Ok(None);
        }
        if !origin().is_some_and(|origin| origin.starts_with(DEVELOPMENT_ORIGIN)) {
            return Err(io::Error::other(
                "only a ledger of `candor dev` accepts a simulated clock: delete this file",
            ));
        }

        Ok(Some(Self {
            file: file.to_owned(),
            has_ended: AtomicBool::new(false),
        }))
    }

    /// Returns the lag in microseconds. Once the file is gone, it is 0 for good.
    pub(super) fn lag(&self) -> u64 {
        if self.has_ended.load(Ordering::Relaxed) {
            return 0;
        }

        let lag = fs::read_to_string(&self.file)
            .ok()
            .and_then(|text| text.parse().ok());
        self.has_ended.fetch_or(lag.is_none(), Ordering::Relaxed);
        lag.unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]

    use super::*;

    #[test]
    fn only_a_development_ledger_follows_a_simulated_clock_and_never_returns_to_it() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(FILE);
        let open = |origin: &str| SimulatedClock::open(&file, || Some(origin.to_owned()));
        assert!(open("candor.local/1").unwrap().is_none());

        fs::write(&file, "7").unwrap();
        open("candor.local/1").unwrap_err();
        let clock = open("candor-dev.local/1").unwrap().unwrap();
        assert_eq!(clock.lag(), 7);

        fs::remove_file(&file).unwrap();
        assert_eq!(clock.lag(), 0);
        fs::write(&file, "7").unwrap();
        assert_eq!(clock.lag(), 0);
    }
}
