//! The names and validity period of an X.509 certificate.

use std::net::IpAddr;

use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::{FromDer as _, X509Certificate};

/// A parsed certificate: a peer's or this program's own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    der: CertificateDer<'static>,
    names: Vec<String>,
    not_before: i64,
    not_after: i64,
    has_alternative_names: bool,
    allows_server_auth: bool,
}

impl Certificate {
    /// Parses a DER certificate. Returns `None` if it is invalid.
    pub(super) fn read(der: &CertificateDer<'_>) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let alternative = parsed.subject_alternative_name().ok().flatten();
        let mut names: Vec<String> = alternative
            .map(|extension| extension.value.general_names.iter())
            .into_iter()
            .flatten()
            .filter_map(general_name_text)
            .collect();
        let has_alternative_names = !names.is_empty();

        let usage = parsed.extended_key_usage().ok()?;
        let allows_server_auth = usage.is_none_or(|usage| usage.value.server_auth);

        // Client certificates often have only a common name.
        let common = parsed.subject().iter_common_name();
        names.extend(common.filter_map(|name| name.as_str().ok().map(ToOwned::to_owned)));
        names.dedup();
        Some(Self {
            der: der.clone().into_owned(),
            names,
            not_before: parsed.validity().not_before.timestamp(),
            not_after: parsed.validity().not_after.timestamp(),
            has_alternative_names,
            allows_server_auth,
        })
    }

    /// Returns all of the subject's names: DNS names, IP addresses, URIs, email addresses and the
    /// common name.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns the start of the validity period, in seconds since the Unix epoch.
    pub fn not_before(&self) -> i64 {
        self.not_before
    }

    /// Returns the end of the validity period (inclusive), in seconds since the Unix epoch.
    pub fn not_after(&self) -> i64 {
        self.not_after
    }

    /// Whether this is usable as a server certificate for some host, as every node's certificate
    /// is.
    pub fn is_for_a_server(&self) -> bool {
        self.has_alternative_names && self.allows_server_auth
    }

    /// Whether it has a subject alternative name. TLS ignores the common name.
    pub(super) fn has_alternative_names(&self) -> bool {
        self.has_alternative_names
    }

    /// Whether clients would accept this certificate's names for `host`.
    pub fn is_for(&self, host: &str) -> bool {
        let Ok(parsed) = ParsedCertificate::try_from(&self.der) else {
            return false;
        };
        let Ok(name) = ServerName::try_from(host) else {
            return false;
        };
        verify_server_name(&parsed, &name).is_ok()
    }
}

fn general_name_text(name: &GeneralName<'_>) -> Option<String> {
    match name {
        GeneralName::DNSName(text) | GeneralName::URI(text) | GeneralName::RFC822Name(text) => {
            Some((*text).to_owned())
        }
        GeneralName::IPAddress(bytes) => {
            let address = match <[u8; 4]>::try_from(*bytes) {
                Ok(v4) => IpAddr::from(v4),
                Err(_) => IpAddr::from(<[u8; 16]>::try_from(*bytes).ok()?),
            };
            Some(address.to_string())
        }
        _ => None,
    }
}
