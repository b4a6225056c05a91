//! What went wrong, as a page.

use askama::Template;
use axum::http::StatusCode;
use axum::response::{Html, IntoResponse, Redirect, Response};

/// Why there is no other page.
pub(super) enum Problem {
    SignIn,
    Told(StatusCode, String),
}

#[derive(Template)]
#[template(path = "error.html")]
struct Page {
    problem: String,
}

impl<E: Into<anyhow::Error>> From<E> for Problem {
    fn from(problem: E) -> Self {
        let problem = format!("{:#}", problem.into());
        Self::Told(StatusCode::UNPROCESSABLE_ENTITY, problem)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        match self {
            Self::SignIn => Redirect::to("/sign-in").into_response(),
            Self::Told(status, problem) => match (Page { problem }).render() {
                Ok(page) => (status, Html(page)).into_response(),
                Err(problem) => (status, problem.to_string()).into_response(),
            },
        }
    }
}

/// A page, or why there is none.
pub(super) type Shown = Result<Html<String>, Problem>;

pub(super) fn show(page: &impl Template) -> Shown {
    Ok(Html(page.render()?))
}
