//! Parses the names that end up in paths, certificates, token files and units.

use std::net::IpAddr;

use super::plan::{OFFICER, OPERATORS, Role};

/// The limits of DNS (RFC 1035).
const HOST_LEN_MAX: usize = 253;
const LABEL_LEN_MAX: usize = 63;
const WORD_LEN_MAX: usize = 64;

/// Parses a host name or an IP address into its canonical spelling.
pub fn host(text: &str) -> Result<String, String> {
    if let Ok(address) = text.parse::<IpAddr>() {
        let address = address.to_canonical();
        let is_valid = !address.is_unspecified() && !address.is_multicast();
        let expected = "the address at which other hosts reach this one";
        return accept_if(&address.to_string(), is_valid, expected);
    }

    let name = text.to_ascii_lowercase();
    // In a URL, a name that ends in such a label is an IPv4 address.
    let is_numeric = |label: &str| match label.strip_prefix("0x") {
        Some(digits) => digits.bytes().all(|byte| byte.is_ascii_hexdigit()),
        None => label.bytes().all(|byte| byte.is_ascii_digit()),
    };
    let is_valid = name.len() <= HOST_LEN_MAX
        && name.split('.').all(|part| label(part).is_ok())
        && !name.rsplit('.').next().is_some_and(is_numeric);
    accept_if(
        &name,
        is_valid,
        "a host name or an IP address, without a port",
    )
}

/// Parses one label of a host name.
pub fn label(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    let is_valid = (1..=LABEL_LEN_MAX).contains(&text.len())
        && text.bytes().all(is_allowed)
        && text.trim_matches('-') == text;
    accept_if(text, is_valid, "1 to 63 lower-case letters, digits or `-`")
}

/// Parses the name of an actor or tenant.
fn word(text: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_valid = text.len() <= WORD_LEN_MAX
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.bytes().all(is_allowed);
    let expected = "1 to 64 letters, digits, `.`, `_` or `-`, starting with a letter or digit";
    accept_if(text, is_valid, expected)
}

/// Refuses the actors of the tenant's other tokens, for which the application could pass.
pub fn application(text: &str) -> Result<String, String> {
    let is_free = ![OFFICER, Role::Gateway.name(), Role::Console.name()].contains(&text);
    let expected = "another name, because one of the deployment's own tokens has this one";
    accept_if(&word(text)?, is_free, expected)
}

pub fn tenant(text: &str) -> Result<String, String> {
    let expected = "another name, because the operator's tokens have this one";
    accept_if(&word(text)?, text != OPERATORS, expected)
}

pub fn origin(text: &str) -> Result<String, String> {
    let is_valid = !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && byte != b'+');
    let expected = "a name such as `ledger.example.net/audit`, without spaces or `+`";
    accept_if(text, is_valid, expected)
}

pub fn field(text: &str) -> Result<String, String> {
    let is_valid = !text.contains(char::is_control);
    accept_if(text, is_valid, "the name of a field")
}

pub fn web_url(text: &str) -> Result<String, String> {
    url(text, &["https://", "http://"])
}

pub fn bucket(text: &str) -> Result<String, String> {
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
    accept_if(text, is_valid, &expected)
}

/// Parses `ROLE=NAME`.
pub fn alias(text: &str) -> Result<(Role, String), String> {
    let expected = "expected `node=NAME`, `gateway=NAME`, `console=NAME` or `anchor=NAME`";
    let (role, name) = text.split_once('=').ok_or(expected)?;
    match role.parse::<Role>() {
        Ok(role) if role.accepts_connections() => Ok((role, host(name)?)),
        _ => Err(expected.to_owned()),
    }
}

/// Parses `OLD=NEW`, or a name that stays.
pub fn replacement(text: &str) -> Result<(String, String), String> {
    let (old, new) = text.split_once('=').unwrap_or((text, text));
    Ok((host(old)?, host(new)?))
}

fn accept_if(text: &str, is_valid: bool, expected: &str) -> Result<String, String> {
    if is_valid {
        Ok(text.to_owned())
    } else {
        Err(format!("expected {expected}"))
    }
}
