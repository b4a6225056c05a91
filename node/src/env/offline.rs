//! Reads the entry files of a node's directory from another process, whether or not they are
//! compressed. The node may be running, and may compress a file at any moment.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read as _};
use std::path::{Path, PathBuf};

use flate2::bufread::MultiGzDecoder;

/// Lists the entry files in a `ledger` directory in order, each by the name of its plain form.
pub fn entry_files(ledger: &Path) -> io::Result<Vec<PathBuf>> {
    // One listing can miss both forms of a file that is compressed meanwhile.
    let mut paths = BTreeSet::new();
    for _ in 0..2 {
        for file in fs::read_dir(ledger.join("entries"))? {
            let mut path = file?.path();
            if path.extension() == Some("gz".as_ref()) {
                path.set_extension("");
            }
            if path.extension() == Some("jsonl".as_ref()) {
                paths.insert(path);
            }
        }
    }
    Ok(paths.into_iter().collect())
}

/// Opens the lines of one of the [`entry_files`].
pub fn open_entry_file(path: &Path) -> io::Result<Box<dyn BufRead + Send>> {
    match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let compressed = BufReader::new(File::open(path.with_added_extension("gz"))?);
            Ok(Box::new(BufReader::new(MultiGzDecoder::new(compressed))))
        }
        plain => Ok(Box::new(BufReader::new(plain?))),
    }
}

/// Returns the length of all lines in a `ledger` directory. It decompresses them to find out.
pub fn line_bytes(ledger: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for path in entry_files(ledger)? {
        bytes += io::copy(&mut open_entry_file(&path)?, &mut io::sink())?;
    }
    Ok(bytes)
}

/// Reads all lines of one of the [`entry_files`].
pub fn read_entry_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut lines = Vec::new();
    open_entry_file(path)?.read_to_end(&mut lines)?;
    Ok(lines)
}
