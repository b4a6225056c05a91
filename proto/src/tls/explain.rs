//! Translates rustls errors into messages that an operator can act on.

use std::io;

use rustls::{AlertDescription, CertificateError, Error};

/// Replaces a wrapped rustls error with a readable message. Other errors pass through.
pub(super) fn describe_io_error(error: io::Error) -> io::Error {
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    match inner.map(describe) {
        Some(text) => io::Error::new(error.kind(), text),
        None => error,
    }
}

pub(super) fn describe(error: &Error) -> String {
    let text = match error {
        Error::InvalidCertificate(error) => return describe_certificate_error(error),
        Error::NoCertificatesPresented => "no certificate was presented",
        Error::AlertReceived(alert) => return describe_alert(*alert),
        Error::InvalidMessage(_) => "the peer does not speak TLS",
        Error::PeerIncompatible(_) => "the peer does not support TLS 1.3",
        Error::InconsistentKeys(_) => "does not match the certificate",
        other => return other.to_string(),
    };
    text.to_owned()
}

fn describe_certificate_error(error: &CertificateError) -> String {
    let text = match error {
        CertificateError::Expired | CertificateError::ExpiredContext { .. } => {
            "the certificate has expired"
        }
        CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. } => {
            "the certificate is not valid yet"
        }
        // `BadSignature` occurs when two CAs have the same name, which is common.
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "the certificate is not signed by a trusted CA"
        }
        CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. } => {
            "the certificate's extended key usage does not allow this use"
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
        other => return format!("invalid certificate: {other}"),
    };
    text.to_owned()
}

pub(super) fn without_san(host: &str) -> String {
    format!(
        "has no subject alternative name (SAN), and TLS ignores the common name: issue it with \
         `{host}` as a SAN"
    )
}

fn describe_alert(alert: AlertDescription) -> String {
    let text = match alert {
        AlertDescription::CertificateRequired => "the peer requires a client certificate",
        AlertDescription::UnknownCA => "the peer does not trust this certificate's CA",
        AlertDescription::CertificateExpired => {
            "the peer reports that this certificate has expired"
        }
        // `DecryptError` occurs when two CAs have the same name.
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::DecryptError => "the peer rejected this certificate",
        other => return format!("the peer closed the connection with the alert {other:?}"),
    };
    text.to_owned()
}
