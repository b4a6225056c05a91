//! Reads PEM files.

use std::fmt::Display;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

/// A bundle of all public CA certificates is about 220 KB.
const LEN_MAX: u64 = 4 << 20;

/// Reads a file's text. The error names the file.
pub(crate) fn read(path: &Path) -> Result<String, String> {
    let mut bytes = Vec::new();
    let file = File::open(path).map_err(|error| invalid(path, &error))?;

    // The extra byte reveals a file that is too long.
    let mut file = file.take(LEN_MAX + 1);
    file.read_to_end(&mut bytes)
        .map_err(|error| invalid(path, &error))?;
    if file.limit() == 0 {
        return Err(invalid(path, &format!("has more than {LEN_MAX} bytes")));
    }

    candor_ledger::text::read(&bytes).map_err(|error| invalid(path, &error))
}

pub(crate) fn invalid(path: &Path, problem: &impl Display) -> String {
    format!("`{}`: {problem}", path.display())
}
