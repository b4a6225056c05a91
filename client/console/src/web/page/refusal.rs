//! Shows a refused form again, on its own page, with the error and with what was typed.
//!
//! A form names its page in the hidden field `page`. A request without one, such as a script's,
//! gets the error alone.

use std::sync::{Arc, OnceLock};

use axum::Form;
use axum::body::{Body, Bytes};
use axum::extract::{FromRequest as _, Request};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};

use super::form::{Fields, InvalidInput, RejectedForm};

/// The fields of the request's form. The handler of an upload sets them, because it alone reads
/// that body.
#[derive(Clone, Default)]
pub(in crate::web) struct SubmittedFields(pub(in crate::web) Arc<OnceLock<Fields>>);

/// The middleware. It must wrap the router, because it sends a request for another route.
pub(in crate::web) async fn show_on_page(request: Request, next: Next) -> Response {
    if request.method() != Method::POST {
        return next.run(request).await;
    }

    let (mut parts, mut body) = request.into_parts();
    let sent = SubmittedFields::default();
    parts.extensions.insert(sent.clone());

    let request_with = |body| Request::from_parts(parts.clone(), body);
    if !is_upload(&parts) {
        let bytes = match Bytes::from_request(request_with(body), &()).await {
            Ok(bytes) => bytes,
            Err(rejection) => return rejection.into_response(),
        };
        let copy = request_with(Body::from(bytes.clone()));
        if let Ok(Form(pairs)) = Form::<Vec<(String, String)>>::from_request(copy, &()).await {
            sent.0.get_or_init(|| pairs.into_iter().collect());
        }
        body = Body::from(bytes);
    }

    let response = next.clone().run(request_with(body)).await;
    let invalid = response.extensions().get::<InvalidInput>().cloned();
    let Some(request) = invalid.and_then(|invalid| page_request(parts, sent.0.get()?, invalid))
    else {
        return response;
    };

    let page = next.run(request).await;
    if page.status() != StatusCode::OK || page.headers().contains_key(header::CONTENT_DISPOSITION) {
        return response;
    }
    (response.status(), page).into_response()
}

pub(in crate::web) fn is_upload(parts: &Parts) -> bool {
    parts
        .headers
        .get(header::CONTENT_TYPE)
        .is_some_and(|content_type| content_type.as_bytes().starts_with(b"multipart/form-data"))
}

/// Returns the request for a form's page. It keeps the headers, so the checks of the session and of
/// the origin apply to it too.
fn page_request(mut parts: Parts, fields: &Fields, invalid: InvalidInput) -> Option<Request> {
    let page = fields.get("page");
    if !page.starts_with('/') {
        return None;
    }

    let refused = RejectedForm {
        action: parts.uri.path().to_owned(),
        fields: fields.clone(),
        invalid,
    };
    parts.method = Method::GET;
    parts.uri = page.parse().ok()?;
    parts.extensions.insert(refused);
    Some(Request::from_parts(parts, Body::empty()))
}
