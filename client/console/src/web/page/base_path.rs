//! Serves the console under a path of a reverse proxy, such as `/audit`.
//!
//! Handlers and templates write their URLs from the root. This layer alone knows the prefix.

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, Uri, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};

const BYTES_MAX: usize = 200;

/// What precedes a URL in a page. Recorded and typed text never matches, because its quotation
/// marks are escaped.
const BEFORE_URL: [&str; 2] = [" href=\"", " action=\""];

/// A path without a final slash. It is empty for the root.
#[derive(Clone, Default)]
pub(crate) struct BasePath(String);

impl BasePath {
    /// Accepts only characters that need no escaping in a URL, a page or a cookie.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let path = text.strip_suffix('/').unwrap_or(text);
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
        let is_name = |name: &str| !name.trim_matches('.').is_empty() && name.bytes().all(is_plain);

        let mut names = path.split('/');
        if names.next() == Some("") && names.all(is_name) && path.len() <= BYTES_MAX {
            return Ok(Self(path.to_owned()));
        }
        Err("expected a path such as /audit, of letters, digits and `-._~`".to_owned())
    }

    /// Returns the address under which the sender of a form reaches the console, without a final slash.
    pub(in crate::web) fn address(&self, headers: &HeaderMap) -> String {
        let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
        let prefix = match self.0.as_str() {
            "" => text("x-forwarded-prefix").unwrap_or_default(),
            own => own,
        };
        format!(
            "{}{}",
            text("origin").unwrap_or_default(),
            prefix.trim_end_matches('/')
        )
    }

    /// Removes the prefix, if the proxy has left it.
    fn strip(&self, uri: &Uri) -> Option<Uri> {
        let rest = uri.path_and_query()?.as_str().strip_prefix(&self.0)?;
        match rest.chars().next() {
            Some('/') => rest.parse().ok(),
            Some('?') | None => format!("/{rest}").parse().ok(),
            Some(_) => None,
        }
    }

    /// Adds the prefix to a redirect or to a cookie's path. Returns `None` if the header stays as
    /// is.
    fn prefix_header(&self, name: &HeaderName, value: &HeaderValue) -> Option<HeaderValue> {
        let base = &self.0;
        let value = value.to_str().ok()?;
        let value = if name == header::LOCATION && value.starts_with('/') {
            format!("{base}{value}")
        } else if name == header::SET_COOKIE {
            let (before, path) = value.split_once("; Path=/")?;
            let is_root = path.is_empty() || path.starts_with(';');
            let slash = if is_root { "" } else { "/" };
            format!("{before}; Path={base}{slash}{path}")
        } else {
            return None;
        };
        value.parse().ok()
    }

    /// Adds the prefix to each link and form of a page that starts at the root.
    fn prefix_links(&self, page: &[u8]) -> String {
        let prefix = |page: String, before: &str| {
            page.replace(&format!("{before}/"), &format!("{before}{}/", self.0))
        };
        let page = String::from_utf8_lossy(page).into_owned();
        BEFORE_URL.into_iter().fold(page, prefix)
    }
}

/// The middleware. It must wrap the router, because it changes the path.
pub(in crate::web) async fn apply(
    State(mut base): State<BasePath>,
    mut request: Request,
    next: Next,
) -> Response {
    if !base.0.is_empty() {
        if let Some(uri) = base.strip(request.uri()) {
            *request.uri_mut() = uri;
        }
    } else if let Some(prefix) = request.headers().get("x-forwarded-prefix") {
        base = match BasePath::parse(&String::from_utf8_lossy(prefix.as_bytes())) {
            Ok(prefix) => prefix,
            Err(expected) => {
                let error = format!("invalid header X-Forwarded-Prefix: {expected}\n");
                return (StatusCode::BAD_REQUEST, error).into_response();
            }
        };
    }

    let response = next.run(request).await;
    if base.0.is_empty() {
        return response;
    }

    let (mut parts, mut body) = response.into_parts();
    for (name, value) in &mut parts.headers {
        if let Some(prefixed) = base.prefix_header(name, value) {
            *value = prefixed;
        }
    }

    let content_type = parts.headers.get(header::CONTENT_TYPE);
    let is_html =
        content_type.is_some_and(|content_type| content_type.as_bytes().starts_with(b"text/html"));
    // A download must keep its bytes, or it would no longer verify.
    if is_html && !parts.headers.contains_key(header::CONTENT_DISPOSITION) {
        let Ok(page) = to_bytes(body, usize::MAX).await else {
            return StatusCode::INTERNAL_SERVER_ERROR.into_response();
        };
        parts.headers.remove(header::CONTENT_LENGTH);
        body = Body::from(base.prefix_links(&page));
    }
    Response::from_parts(parts, body)
}
