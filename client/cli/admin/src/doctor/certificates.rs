//! The check of certificates' validity periods.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use candor_client::TlsFiles;
use x509_parser::pem::Pem;

use super::report::{Check, Finding};
use super::{format_roughly, now};

/// A certificate gets a warning this long before it expires, or in the last quarter of its lifetime
/// if that is shorter.
const WARNING_S: i64 = 14 * 86_400;
const RENEW: &str = "replace it: docs/operate/deploy.md, Certificates";

/// The first and the last second in which a certificate is valid, in Unix time.
#[derive(Clone, Copy)]
pub(super) struct Validity {
    pub(super) not_before: i64,
    pub(super) not_after: i64,
}

/// Checks the CA's certificates, and this client's own.
pub(super) fn check_files(tls: &TlsFiles) -> Vec<Finding> {
    let mut findings = check_file(&tls.ca);
    if let Some(own) = &tls.own {
        findings.extend(check_file(&own.certificate));
    }
    findings
}

fn check_file(path: &Path) -> Vec<Finding> {
    let name = format!("`{}`", path.display());
    match read_validities(path) {
        Ok(validities) => validities
            .into_iter()
            .map(|validity| check_validity(&name, validity))
            .collect(),
        Err(error) => vec![Check::Certificates.failed(format!("{name}: {error:#}"), RENEW)],
    }
}

fn read_validities(path: &Path) -> anyhow::Result<Vec<Validity>> {
    let mut validities = Vec::new();
    for block in Pem::iter_from_buffer(&std::fs::read(path)?) {
        let block = block?;
        if block.label == "CERTIFICATE" {
            validities.push(parse_validity(&block.contents)?);
        }
    }

    ensure!(!validities.is_empty(), "it contains no certificate");
    Ok(validities)
}

/// Returns the validity period of a DER certificate.
pub(super) fn parse_validity(der: &[u8]) -> anyhow::Result<Validity> {
    let (_, parsed) = x509_parser::parse_x509_certificate(der).context("invalid certificate")?;
    let validity = parsed.validity();
    Ok(Validity {
        not_before: validity.not_before.timestamp(),
        not_after: validity.not_after.timestamp(),
    })
}

pub(super) fn check_validity(owner: &str, validity: Validity) -> Finding {
    let now = i64::try_from(now().as_seconds()).unwrap_or(i64::MAX);
    let lifetime = validity.not_after.saturating_sub(validity.not_before);
    let remaining = validity.not_after.saturating_sub(now);
    let check = Check::Certificates;
    let time = format_roughly(Duration::from_secs(remaining.unsigned_abs()));

    if remaining < 0 {
        check.failed(format!("{owner}: expired {time} ago"), RENEW)
    } else if now < validity.not_before {
        let action = "check this machine's clock, and that of the issuer";
        check.failed(format!("{owner}: not valid yet"), action)
    } else if remaining < WARNING_S.min(lifetime / 4) {
        check.warning(format!("{owner}: expires in {time}"), RENEW)
    } else {
        check.ok(format!("{owner}: valid for {time}"))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "test")]
    use super::super::report::Status;
    use super::*;

    #[test]
    fn a_short_lived_certificate_is_warned_of_only_in_its_last_quarter() {
        let now = i64::try_from(now().as_seconds()).unwrap();
        for (days, expected) in [
            ([-300, 65], Status::Ok),
            ([-355, 10], Status::Warning),
            ([-2, 5], Status::Ok),
            ([-6, 1], Status::Warning),
            ([-365, -1], Status::Failed),
            ([1, 365], Status::Failed),
        ] {
            let validity = Validity {
                not_before: now + days[0] * 86_400,
                not_after: now + days[1] * 86_400,
            };
            assert_eq!(check_validity("", validity).status, expected, "{days:?}");
        }
    }
}
