//! Finds the credentials in a request, wherever a provider's client puts them.

use axum::http::{HeaderMap, Uri};
use percent_encoding::percent_decode_str;

use crate::providers::{CREDENTIAL_HEADERS, CREDENTIAL_PARAMETERS};

/// The header for a Candor token, when the usual one carries the caller's own provider key.
pub(crate) const TOKEN_HEADER: &str = "x-candor-token";

/// Returns the distinct keys and tokens in the headers and the query, sorted.
pub(crate) fn credentials(headers: &HeaderMap, uri: &Uri) -> Vec<Vec<u8>> {
    let names = CREDENTIAL_HEADERS.iter().chain(&[TOKEN_HEADER]);
    let values = names.flat_map(|name| headers.get_all(*name));
    let in_headers = values.map(|value| without_scheme(value.as_bytes()).to_vec());
    let in_query = parameters(uri).filter_map(parameter_credential);

    let mut credentials: Vec<_> = in_headers.chain(in_query).collect();
    credentials.retain(|credential| !credential.is_empty());
    credentials.sort();
    credentials.dedup();
    credentials
}

/// Returns the query's `name=value` pairs, still encoded.
pub(crate) fn parameters(uri: &Uri) -> impl Iterator<Item = &str> {
    let query = uri.query().unwrap_or_default();
    query.split('&').filter(|pair| !pair.is_empty())
}

/// Returns the value of a query parameter, if that parameter carries a credential.
pub(crate) fn parameter_credential(pair: &str) -> Option<Vec<u8>> {
    let (name, value) = pair.split_once('=')?;
    let name = percent_decode_str(name).decode_utf8_lossy();
    let is_credential = CREDENTIAL_PARAMETERS
        .iter()
        .any(|parameter| parameter.eq_ignore_ascii_case(&name));
    is_credential.then(|| percent_decode_str(value).collect())
}

/// Checks whether a header or parameter value is a Candor token.
pub(crate) fn is_candor_token(value: &[u8]) -> bool {
    without_scheme(value).starts_with(b"candor_")
}

fn without_scheme(value: &[u8]) -> &[u8] {
    // An AWS signature differs for each request. The key's ID in it may be a Candor token.
    if let Some(signed) = value.strip_prefix(b"AWS4-HMAC-SHA256 Credential=") {
        return signed.split(|byte| *byte == b'/').next().unwrap_or(signed);
    }

    match value.split_at_checked("bearer ".len()) {
        Some((scheme, rest)) if scheme.eq_ignore_ascii_case(b"bearer ") => rest.trim_ascii(),
        _ => value.trim_ascii(),
    }
}
