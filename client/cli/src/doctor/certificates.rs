//! The check of certificates' validity periods.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use candor_client::TlsFiles;
use x509_parser::pem::Pem;

use super::report::{Check, Finding};
use super::{now, roughly};

/// A certificate gets a warning this long before it expires, or in the last quarter of its lifetime
/// if that is shorter.
const WARNING_S: i64 = 14 * 86_400;
const RENEW: &str = "replace it: docs/operate/deploy.md, Certificates";

/// Checks the CA's certificates, and this client's own.
pub(super) fn of_files(tls: Option<&TlsFiles>) -> Vec<Finding> {
    let own = tls.and_then(|tls| tls.own.as_ref());
    let files = tls.map(|tls| &tls.ca).into_iter();
    let files = files.chain(own.map(|own| &own.certificate));
    let findings = files.flat_map(|path| {
        let name = format!("`{}`", path.display());
        match validities_in(path) {
            Ok(all) => all.into_iter().map(|it| judge(&name, it)).collect(),
            Err(error) => vec![Check::Certificates.failed(format!("{name}: {error:#}"), RENEW)],
        }
    });
    findings.collect()
}

fn validities_in(path: &Path) -> anyhow::Result<Vec<(i64, i64)>> {
    let mut all = Vec::new();
    for block in Pem::iter_from_buffer(&std::fs::read(path)?) {
        let block = block?;
        if block.label == "CERTIFICATE" {
            all.push(validity(&block.contents)?);
        }
    }
    ensure!(!all.is_empty(), "it contains no certificate");
    Ok(all)
}

/// Returns the first and the last second of a DER certificate, in Unix time.
pub(super) fn validity(der: &[u8]) -> anyhow::Result<(i64, i64)> {
    let (_, parsed) = x509_parser::parse_x509_certificate(der).context("invalid certificate")?;
    let validity = parsed.validity();
    Ok((
        validity.not_before.timestamp(),
        validity.not_after.timestamp(),
    ))
}

pub(super) fn judge(owner: &str, (first, last): (i64, i64)) -> Finding {
    let now = i64::try_from(now().as_seconds()).unwrap_or(i64::MAX);
    let remaining = last.saturating_sub(now);
    let check = Check::Certificates;
    let time = roughly(Duration::from_secs(remaining.unsigned_abs()));
    if remaining < 0 {
        check.failed(format!("{owner}: expired {time} ago"), RENEW)
    } else if now < first {
        let action = "check this machine's clock, and that of the issuer";
        check.failed(format!("{owner}: not valid yet"), action)
    } else if remaining < WARNING_S.min(last.saturating_sub(first) / 4) {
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
            let validity = days.map(|day| now + day * 86_400).into();
            assert_eq!(judge("", validity).status, expected, "{days:?}");
        }
    }
}
