//! Parses the names that end up in paths, certificates, token files and units.

use std::net::IpAddr;

use clap::ValueEnum as _;

use super::plan::{OFFICER, OPERATORS, Role};

/// Parses a host name or an IP address into its canonical spelling.
pub(super) fn host(text: &str) -> Result<String, String> {
    if let Ok(address) = text.parse::<IpAddr>() {
        let address = address.to_canonical();
        let is_valid = !address.is_unspecified() && !address.is_multicast();
        let expected = "the address at which other hosts reach this one";
        return checked(&address.to_string(), is_valid, expected);
    }

    let name = text.to_ascii_lowercase();
    // In a URL, a name that ends in such a label is an IPv4 address.
    let is_numeric = |label: &str| match label.strip_prefix("0x") {
        Some(digits) => digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
        None => label.bytes().all(|byte| byte.is_ascii_digit()),
    };
    let is_valid = name.len() <= 253
        && name.split('.').all(|it| label(it).is_ok())
        && !name.rsplit('.').next().is_some_and(is_numeric);
    let expected = "expected a host name or an IP address, without a port";
    is_valid.then_some(name).ok_or_else(|| expected.to_owned())
}

/// Parses one label of a host name.
pub(super) fn label(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    let is_valid = (1..=63).contains(&text.len())
        && text.bytes().all(is_allowed)
        && text.trim_matches('-') == text;
    checked(text, is_valid, "1 to 63 lower-case letters, digits or `-`")
}

/// Parses the name of an actor or tenant.
fn word(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_valid = text.len() <= 64
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(is_allowed);
    let expected = "1 to 64 letters, digits, `.`, `_` or `-`, starting with a letter or digit";
    checked(text, is_valid, expected)
}

/// Refuses the actors of the tenant's other tokens, for which the application could pass.
pub(super) fn application(text: &str) -> Result<String, String> {
    let is_free = ![OFFICER, Role::Gateway.name(), Role::Console.name()].contains(&text);
    let expected = "another name, because one of the deployment's own tokens has this one";
    checked(&word(text)?, is_free, expected)
}

pub(super) fn tenant(text: &str) -> Result<String, String> {
    let expected = "another name, because the operator's tokens have this one";
    checked(&word(text)?, text != OPERATORS, expected)
}

pub(super) fn origin(text: &str) -> Result<String, String> {
    let is_valid = !text.is_empty() && text.bytes().all(|it| it.is_ascii_graphic() && it != b'+');
    let expected = "a name such as `ledger.example.net/audit`, without spaces or `+`";
    checked(text, is_valid, expected)
}

pub(super) fn field(text: &str) -> Result<String, String> {
    let is_valid = !text.contains(char::is_control);
    checked(text, is_valid, "the name of a field")
}

pub(super) fn web_url(text: &str) -> Result<String, String> {
    url(text, &["https://", "http://"])
}

pub(super) fn bucket(text: &str) -> Result<String, String> {
    url(text, &["s3://", "az://", "gs://"])
}

/// Accepts no character that systemd would interpret in an environment file, and no password.
fn url(text: &str, schemes: &[&str]) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~:/[]%+=,".contains(&byte);
    let rest = schemes.iter().find_map(|scheme| text.strip_prefix(scheme));
    let is_valid = rest.is_some_and(|rest| {
        !rest.is_empty() && !rest.starts_with('/') && rest.bytes().all(is_allowed)
    });
    let schemes = schemes.join("` or `");
    let expected = format!("a `{schemes}` address without credentials, query, spaces or quotes");
    checked(text, is_valid, &expected)
}

/// Parses `ROLE=NAME`.
pub(super) fn alias(text: &str) -> Result<(Role, String), String> {
    let expected = "expected `node=NAME`, `gateway=NAME`, `console=NAME` or `anchor=NAME`";
    let (role, name) = text.split_once('=').ok_or(expected)?;
    let role = Role::from_str(role, false).ok().filter(|it| it.serves());
    Ok((role.ok_or(expected)?, host(name)?))
}

/// Parses `OLD=NEW`, or a name that stays.
pub(super) fn replacement(text: &str) -> Result<(String, String), String> {
    let (old, new) = text.split_once('=').unwrap_or((text, text));
    Ok((host(old)?, host(new)?))
}

fn checked(text: &str, is_valid: bool, expected: &str) -> Result<String, String> {
    let text = is_valid.then(|| text.to_owned());
    text.ok_or_else(|| format!("expected {expected}"))
}
