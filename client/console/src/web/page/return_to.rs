//! Takes a user who had to sign in to the page that they asked for, such as an alert's link.
//!
//! A cookie has the page, because it also survives the round trip to an identity provider.

use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue, Method, Uri, header};
use axum::middleware::Next;
use axum::response::Response;

use super::origin::{cookie, reads_contents, secure_attribute};
use super::refusal::SubmittedFields;

const COOKIE: &str = "candor-console-page";

const LIFETIME_SECONDS: u32 = 900;

/// Browsers drop cookies of more than 4,096 bytes.
const URL_BYTES_MAX: usize = 1_500;

/// The middleware that notes the page whenever a browser is sent to sign in. If a form led there, the
/// sign-in page says that nothing was recorded.
pub(in crate::web) async fn remember(request: Request, next: Next) -> Response {
    let accepted = request.headers().get(header::ACCEPT);
    // An icon that the browser asks for must not replace the page.
    let is_page = accepted.is_some_and(|kinds| kinds.as_bytes().starts_with(b"text/html"));
    let is_get = request.method() == Method::GET;
    let is_sign_out = request.uri().path() == "/sign-out";
    let own_page = request.uri().path_and_query().map(ToString::to_string);
    let submitted = request.extensions().get::<SubmittedFields>().cloned();
    let secure = secure_attribute(request.headers());

    let mut response = next.run(request).await;
    let location = response.headers().get(header::LOCATION);
    if is_sign_out || location.is_none_or(|target| target != "/sign-in") {
        return response;
    }

    let page = if is_get && is_page {
        own_page
    } else if is_get {
        None
    } else {
        let unsent = HeaderValue::from_static("/sign-in?unsent=1");
        response.headers_mut().insert(header::LOCATION, unsent);
        submitted
            .and_then(|SubmittedFields(fields)| Some(without_contents(fields.get()?.get("page"))))
    };
    if let Some(page) = page.filter(|page| is_allowed(page))
        && let Ok(cookie) = HeaderValue::try_from(page_cookie(&page, LIFETIME_SECONDS, secure))
    {
        response.headers_mut().append(header::SET_COOKIE, cookie);
    }
    response
}

/// Signing in reads no contents by itself.
fn without_contents(page: &str) -> String {
    page.replace("&contents=1", "").replace("?contents=1&", "?")
}

/// Returns the page to open after signing in.
pub(in crate::web) fn page(headers: &HeaderMap) -> String {
    let stored = cookie(headers, COOKIE)
        .and_then(|page| hex::decode(page).ok())
        .and_then(|page| String::from_utf8(page).ok());
    stored
        .filter(|page| is_allowed(page))
        .unwrap_or_else(|| "/".to_owned())
}

/// Returns the cookie that forgets the page.
pub(in crate::web) fn forget(secure: &str) -> String {
    page_cookie("", 0, secure)
}

fn page_cookie(page: &str, seconds: u32, secure: &str) -> String {
    let page = hex::encode(page);
    format!("{COOKIE}={page}; Max-Age={seconds}; HttpOnly; SameSite=Lax; Path=/{secure}")
}

/// Another port of the host can set the cookie, so it must lead neither away nor to a recorded read.
pub(in crate::web) fn is_allowed(page: &str) -> bool {
    let is_local = page.starts_with('/') && !page.starts_with("//") && !page.contains('\\');
    let is_plain = page.len() <= URL_BYTES_MAX && page.bytes().all(|byte| byte.is_ascii_graphic());
    is_local && is_plain && page.parse::<Uri>().is_ok_and(|uri| !reads_contents(&uri))
}
