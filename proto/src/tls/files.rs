//! Reads and parses the PEM files of a TLS identity.

use std::io;
use std::path::{Path, PathBuf};

use encoding_rs::UTF_8;
use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Paths of the PEM files with a program's trusted CAs, certificate and key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// The trusted CA certificates.
    pub ca: PathBuf,
    /// The program's own certificate and key, if it has them.
    pub own: Option<OwnFiles>,
}

/// Paths of a certificate and its private key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnFiles {
    /// The certificate, followed by any intermediate certificates.
    pub certificate: PathBuf,
    /// The private key.
    pub key: PathBuf,
}

/// A TLS file that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{}` {problem}", path.display())]
pub struct TlsError {
    /// The file's path.
    pub path: PathBuf,
    /// The reason, worded to follow the path.
    pub problem: String,
    /// True if the file could not be read, in which case it may reappear unchanged.
    pub(super) is_missing: bool,
}

impl TlsFiles {
    /// Builds the paths from three settings.
    ///
    /// # Errors
    /// Fails if only one of `certificate` and `key` is given.
    pub fn new(
        ca: PathBuf,
        certificate: Option<PathBuf>,
        key: Option<PathBuf>,
    ) -> Result<Self, TlsError> {
        let own = match (certificate, key) {
            (Some(certificate), Some(key)) => Some(OwnFiles { certificate, key }),
            (None, None) => None,
            (Some(path), None) => {
                return Err(TlsError::new(
                    &path,
                    "is configured without its private key: set both",
                ));
            }
            (None, Some(path)) => {
                return Err(TlsError::new(
                    &path,
                    "is configured without its certificate: set both",
                ));
            }
        };
        Ok(Self { ca, own })
    }

    /// Like [`TlsFiles::new`], but returns `None` if none of the settings is given.
    ///
    /// # Errors
    /// Also fails if a certificate or key is given without a CA file.
    pub fn from_optional(
        ca: Option<PathBuf>,
        certificate: Option<PathBuf>,
        key: Option<PathBuf>,
    ) -> Result<Option<Self>, TlsError> {
        match (ca, certificate, key) {
            (None, None, None) => Ok(None),
            (None, Some(path), _) | (None, None, Some(path)) => Err(TlsError::new(
                &path,
                "is configured without a CA file: set that too",
            )),
            (Some(ca), certificate, key) => Self::new(ca, certificate, key).map(Some),
        }
    }
}

impl TlsError {
    pub(super) fn new(path: &Path, problem: impl Into<String>) -> Self {
        Self {
            path: path.to_owned(),
            problem: problem.into(),
            is_missing: false,
        }
    }

    fn unreadable(path: &Path, error: &io::Error) -> Self {
        Self {
            path: path.to_owned(),
            problem: format!("cannot be read: {error}"),
            is_missing: true,
        }
    }
}

pub(super) fn missing_identity(ca: &Path) -> TlsError {
    TlsError::new(
        ca,
        "is not sufficient: a cluster member also needs a certificate and a key",
    )
}

/// The bytes of all the files, read together.
#[derive(Hash)]
pub(super) struct Contents {
    ca: Vec<u8>,
    /// The CA for client certificates, if it is a separate one.
    client_ca: Option<(PathBuf, Vec<u8>)>,
    /// Certificate and key.
    own: Option<(Vec<u8>, Vec<u8>)>,
}

impl Contents {
    pub(super) fn read(files: &TlsFiles, client_ca: Option<&Path>) -> Result<Self, TlsError> {
        let read =
            |path: &Path| std::fs::read(path).map_err(|error| TlsError::unreadable(path, &error));
        let own = files
            .own
            .as_ref()
            .map(|own| Ok((read(&own.certificate)?, read(&own.key)?)));
        let client_ca = client_ca.map(|path| Ok((path.to_owned(), read(path)?)));
        Ok(Self {
            ca: read(&files.ca)?,
            client_ca: client_ca.transpose()?,
            own: own.transpose()?,
        })
    }

    /// Parses the trusted CAs.
    pub(super) fn roots(&self, files: &TlsFiles) -> Result<RootCertStore, TlsError> {
        roots(&files.ca, &self.ca)
    }

    /// The CAs for client certificates; `None` if they are those of the nodes.
    pub(super) fn client_roots(&self) -> Result<Option<RootCertStore>, TlsError> {
        let client_ca = self.client_ca.as_ref();
        client_ca.map(|(path, pem)| roots(path, pem)).transpose()
    }

    /// Parses the program's own certificate chain and key.
    pub(super) fn own(&self, files: &TlsFiles) -> Result<Option<Identity>, TlsError> {
        let (Some((certificate, key)), Some(paths)) = (&self.own, &files.own) else {
            return Ok(None);
        };
        let chain = certificates(&paths.certificate, certificate)?;
        let key =
            PrivateKeyDer::from_pem_slice(UTF_8.decode(key).0.as_bytes()).map_err(|error| {
                TlsError::new(&paths.key, format!("contains no PEM private key: {error}"))
            })?;
        Ok(Some(Identity { chain, key }))
    }
}

fn roots(path: &Path, bytes: &[u8]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path, bytes)? {
        roots.add(certificate).map_err(|error| {
            TlsError::new(path, format!("contains an invalid CA certificate: {error}"))
        })?;
    }
    Ok(roots)
}

/// A certificate chain and its private key.
pub(super) struct Identity {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
}

fn certificates(path: &Path, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let parsed: Result<Vec<_>, _> =
        CertificateDer::pem_slice_iter(UTF_8.decode(bytes).0.as_bytes()).collect();
    match parsed {
        Ok(parsed) if parsed.is_empty() => Err(TlsError::new(path, "contains no PEM certificate")),
        Ok(parsed) => Ok(parsed),
        Err(error) => Err(TlsError::new(
            path,
            format!("is not a valid PEM file: {error}"),
        )),
    }
}
