//! Error responses.

use askama::Template;
use axum::Extension;
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Redirect, Response};

use super::form::InvalidInput;

/// The reason why a request failed.
pub(in crate::web) enum PageError {
    SignIn,
    Status(StatusCode, String),
    /// The request could not be carried out. If it is a form, its page shows the error.
    InvalidInput(InvalidInput),
}

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorPage {
    error: String,
}

impl<E: Into<anyhow::Error>> From<E> for PageError {
    fn from(error: E) -> Self {
        let error: anyhow::Error = error.into();
        let field = error
            .downcast_ref()
            .map(|invalid: &InvalidInput| invalid.field.clone());
        Self::InvalidInput(InvalidInput {
            field: field.unwrap_or_default(),
            message: describe_error(&error),
        })
    }
}

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        match self {
            Self::SignIn => Redirect::to("/sign-in").into_response(),
            Self::Status(status, error) => match (ErrorPage { error }).render() {
                Ok(page) => (status, Html(page)).into_response(),
                Err(error) => (status, error.to_string()).into_response(),
            },
            Self::InvalidInput(invalid) => {
                let page = Self::Status(StatusCode::UNPROCESSABLE_ENTITY, invalid.message.clone());
                (Extension(invalid), page).into_response()
            }
        }
    }
}

/// Describes an error with its causes, for somebody who does not operate the cluster.
pub(in crate::web) fn describe_error(error: &anyhow::Error) -> String {
    let causes: Vec<_> = error.chain().map(describe_cause).collect();
    causes.join(": ")
}

/// Leaves out the address of a node that refused, and its error code.
pub(in crate::web) fn describe_cause(error: &(dyn std::error::Error + 'static)) -> String {
    match error.downcast_ref() {
        Some(candor_client::Error::Rejected { message, .. }) => {
            format!("the ledger refused the request: {message}")
        }
        _ => error.to_string(),
    }
}

/// A rendered page or an error.
pub(in crate::web) type PageResult = Result<Html<String>, PageError>;

pub(in crate::web) fn render(page: &impl Template) -> PageResult {
    Ok(Html(super::terms::explain(page.render()?)))
}
