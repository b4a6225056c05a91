//! Reads the files that options and configurations name. Errors contain the path.

use std::path::Path;

use anyhow::{Context as _, bail};
use candor_ledger::internal::parse_base64;
use candor_ledger::text;
use zeroize::Zeroizing;

/// Reads a text file.
pub fn read_text(path: &Path) -> anyhow::Result<String> {
    let context = || format!("cannot read `{}`", path.display());
    let bytes = Zeroizing::new(std::fs::read(path).with_context(context)?);
    text::read(&bytes).with_context(context)
}

/// Reads a PEM file with the one certificate of a time-stamp authority, and returns it as DER.
pub fn read_certificate(path: &Path) -> anyhow::Result<Vec<u8>> {
    let name = path.display();
    let text = read_text(path).context("expected a certificate in PEM")?;
    let bodies: Vec<_> = text
        .split("-----BEGIN CERTIFICATE-----")
        .skip(1)
        .filter_map(|rest| rest.split_once("-----END CERT"))
        .map(|(body, _)| body)
        .collect();

    let [body] = bodies.as_slice() else {
        let count = bodies.len();
        bail!("`{name}` has {count} PEM certificates: expected exactly one");
    };
    parse_base64(&body.split_whitespace().collect::<String>())
        .with_context(|| format!("the certificate in `{name}` is not valid base64"))
}
