//! Reads the entry files that a node has moved to its archive. Nothing in them is trusted: they are
//! replayed like local files.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use candor_ledger::escape::escaped;
use flate2::read::MultiGzDecoder;

use crate::read::ReadError;

/// The contents of an entry file.
pub(crate) type Contents = Box<dyn Read + Send>;

/// A directory or bucket with archived entry files.
pub(crate) struct Archive {
    location: PathBuf,
    #[cfg(feature = "s3")]
    bucket: Option<(candor_storage::Archive, tokio::runtime::Runtime)>,
}

impl Archive {
    pub(crate) fn open(location: &Path) -> Result<Self, ReadError> {
        let address = location.to_str().filter(|text| text.contains("://"));
        #[cfg(not(feature = "s3"))]
        if address.is_some() {
            let message = "this program was built without the `s3` feature: copy the objects \
                           to a directory, and pass that";
            return Err(ReadError::new(location, message));
        }
        if address.is_none() && !location.is_dir() {
            return Err(ReadError::new(location, "the archive is not a directory"));
        }

        Ok(Self {
            #[cfg(feature = "s3")]
            bucket: address
                .map(connect)
                .transpose()
                .map_err(|error| ReadError::new(location, format!("{error:#}")))?,
            location: location.to_owned(),
        })
    }

    /// Returns an object's name with its location, for reports.
    pub(crate) fn describe(&self, object: &str) -> String {
        escaped(&self.location.join(object).to_string_lossy()).to_string()
    }

    /// Opens an object, and decompresses it as it is read.
    pub(crate) fn read(&self, object: &str) -> io::Result<Contents> {
        #[cfg(feature = "s3")]
        if let Some((bucket, runtime)) = &self.bucket {
            // An entry file has at most 65,536 lines of 65,536 bytes.
            const FILE_LEN_MAX: u64 = 1 << 32;

            let bytes = runtime
                .block_on(bucket.read(object, 0..FILE_LEN_MAX))
                .map_err(|error| io::Error::other(error.to_string()))?
                .ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the object is missing"))?;
            return Ok(Box::new(MultiGzDecoder::new(io::Cursor::new(bytes))));
        }

        let file = File::open(self.location.join(object))?;
        Ok(Box::new(MultiGzDecoder::new(file)))
    }
}

#[cfg(feature = "s3")]
fn connect(address: &str) -> anyhow::Result<(candor_storage::Archive, tokio::runtime::Runtime)> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    Ok((candor_storage::Archive::open(address)?, runtime))
}
