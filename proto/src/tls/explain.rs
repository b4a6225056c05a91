//! rustls' errors in words that say what to mend.

use std::io;

use rustls::{AlertDescription, CertificateError, Error};

/// The same error, said for people.
pub(super) fn in_words(error: io::Error) -> io::Error {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    match inner.map(words) {
        Some(text) => io::Error::new(error.kind(), text),
        None => error,
    }
}

pub(super) fn words(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(problem) => return certificate(problem),
        Error::NoCertificatesPresented => "no certificate was shown",
        Error::AlertReceived(alert) => return told(*alert),
        Error::InvalidMessage(_) => "the other side does not speak TLS",
        Error::PeerIncompatible(_) => "the other side does not speak TLS 1.3",
        Error::InconsistentKeys(_) => "is not the key of the certificate",
        other => return other.to_string(),
    };
    text.to_owned()
}

fn certificate(problem: &CertificateError) -> String {
    let text = match problem {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "the certificate has expired"
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "the certificate is not valid yet"
        }
        // Two authorities often have one name.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "no known authority signed the certificate"
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "the certificate may not be used for this"
        }
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } if presented.is_empty() => {
            return format!("the certificate {}", without_san(&expected.to_str()));
        }
        CertificateError::NotValidForNameContext {
            expected,
            presented,
        } => {
            return format!(
                "the certificate is for {}, not for `{}`",
                presented.join(", "),
                expected.to_str()
            );
        }
        other => return format!("the certificate is refused: {other}"),
    };
    text.to_owned()
}

pub(super) fn without_san(host: &str) -> String {
    format!(
        "has no subject alternative name (SAN), and TLS ignores the common name: issue it with \
         `{host}` as a SAN"
    )
}

fn told(alert: AlertDescription) -> String {
    let text = match alert {
        AlertDescription::CertificateRequired => "the other side wants a certificate",
        AlertDescription::UnknownCA => "the other side knows no authority of this certificate",
        AlertDescription::CertificateExpired => "the other side says this certificate has expired",
        // The last one where two authorities have one name.
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::DecryptError => "the other side refuses this certificate",
        other => return format!("the other side ended the connection: {other:?}"),
    };
    text.to_owned()
}
