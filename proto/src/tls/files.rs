//! The files behind a TLS identity.

use std::io;
use std::path::{Path, PathBuf};

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Where a program's certificate, its key and the authorities lie; all PEM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsFiles {
    /// Certificates of the authorities that are believed.
    pub ca: PathBuf,
    /// The program's own, when it has one.
    pub own: Option<OwnFiles>,
}

/// A certificate and its secret key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnFiles {
    /// The certificate, and after it those that lead to the authority.
    pub certificate: PathBuf,
    /// The key.
    pub key: PathBuf,
}

/// A file that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{}` {problem}", path.display())]
pub struct TlsError {
    /// Which.
    pub path: PathBuf,
    /// Why.
    pub problem: String,
    /// Whether it could not be read at all, and may be back unchanged.
    pub(super) is_missing: bool,
}

impl TlsFiles {
    /// From three settings, of which the second and third go together.
    ///
    /// # Errors
    /// When one of those two stands alone.
    pub fn new(
        ca: PathBuf,
        certificate: Option<PathBuf>,
        key: Option<PathBuf>,
    ) -> Result<Self, TlsError> {
        let own = match (certificate, key) {
            (Some(certificate), Some(key)) => Some(OwnFiles { certificate, key }),
            (None, None) => None,
            (Some(alone), None) => return Err(TlsError::of(&alone, "needs its key beside it")),
            (None, Some(alone)) => {
                return Err(TlsError::of(&alone, "needs its certificate beside it"));
            }
        };
        Ok(Self { ca, own })
    }
}

impl TlsFiles {
    /// The same where even the authorities may be left out, and nothing is then.
    ///
    /// # Errors
    /// When a certificate or a key stands without them.
    pub fn given(
        ca: Option<PathBuf>,
        certificate: Option<PathBuf>,
        key: Option<PathBuf>,
    ) -> Result<Option<Self>, TlsError> {
        match (ca, certificate, key) {
            (None, None, None) => Ok(None),
            (None, Some(alone), _) | (None, None, Some(alone)) => Err(TlsError::of(
                &alone,
                "needs the file of the authorities beside it",
            )),
            (Some(ca), certificate, key) => Self::new(ca, certificate, key).map(Some),
        }
    }
}

impl TlsError {
    pub(super) fn of(path: &Path, problem: impl Into<String>) -> Self {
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

pub(super) fn no_own(ca: &Path) -> TlsError {
    TlsError::of(
        ca,
        "is not enough: a member needs a certificate and a key too",
    )
}

/// What the files hold, as they were read together.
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
        let own = files.own.as_ref();
        let own = own.map(|own| Ok((read(&own.certificate)?, read(&own.key)?)));
        let client_ca = client_ca.map(|path| Ok((path.to_owned(), read(path)?)));
        Ok(Self {
            ca: read(&files.ca)?,
            client_ca: client_ca.transpose()?,
            own: own.transpose()?,
        })
    }

    /// The authorities.
    pub(super) fn roots(&self, files: &TlsFiles) -> Result<RootCertStore, TlsError> {
        roots(&files.ca, &self.ca)
    }

    /// The CAs for client certificates; `None` if they are those of the nodes.
    pub(super) fn client_roots(&self) -> Result<Option<RootCertStore>, TlsError> {
        let client_ca = self.client_ca.as_ref();
        client_ca.map(|(path, pem)| roots(path, pem)).transpose()
    }

    /// The own certificate with its chain, and the key.
    pub(super) fn own(&self, files: &TlsFiles) -> Result<Option<Own>, TlsError> {
        let (Some((certificate, key)), Some(paths)) = (&self.own, &files.own) else {
            return Ok(None);
        };
        let chain = certificates(&paths.certificate, certificate)?;
        let key = PrivateKeyDer::from_pem_slice(as_saved(&paths.key, key)?).map_err(|error| {
            TlsError::of(&paths.key, format!("holds no secret key in PEM: {error}"))
        })?;
        Ok(Some(Own { chain, key }))
    }
}

fn roots(path: &Path, bytes: &[u8]) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(path, bytes)? {
        roots
            .add(certificate)
            .map_err(|error| TlsError::of(path, format!("holds no authority: {error}")))?;
    }
    Ok(roots)
}

/// A certificate that can be shown.
pub(super) struct Own {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
}

fn certificates(path: &Path, bytes: &[u8]) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(as_saved(path, bytes)?).collect();
    match found {
        Ok(found) if found.is_empty() => Err(TlsError::of(path, "holds no certificate in PEM")),
        Ok(found) => Ok(found),
        Err(error) => Err(TlsError::of(path, format!("is no PEM file: {error}"))),
    }
}

/// The bytes without an editor's byte order mark.
fn as_saved<'a>(path: &Path, bytes: &'a [u8]) -> Result<&'a [u8], TlsError> {
    if bytes.starts_with(&[0xff, 0xfe]) || bytes.starts_with(&[0xfe, 0xff]) {
        return Err(TlsError::of(path, "is UTF-16: save it as UTF-8"));
    }
    Ok(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes))
}
