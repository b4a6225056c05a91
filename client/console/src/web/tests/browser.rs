//! Sends requests to the router, with no socket between.

use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request};
use clap::Parser as _;
use tower::ServiceExt as _;

use crate::args::{Arguments, Command};
use crate::testing::{Ledger, assert_contains};
use crate::web::{BasePath, Console, ServerOptions, app};

#[derive(Clone)]
pub(super) struct Browser {
    pub(super) console: Arc<Console>,
    headers: Vec<(&'static str, String)>,
}

pub(super) struct Page {
    pub(super) status: u16,
    headers: HeaderMap,
    pub(super) html: String,
}

impl Browser {
    pub(super) async fn new(ledger: &Ledger) -> Self {
        let Command::Serve { outside, .. } = Arguments::parse_from(["", "serve"]).command else {
            unreachable!("the command is `serve`");
        };

        let options = ServerOptions {
            replica: ledger.replica().await,
            folder: ledger.folder().to_owned(),
            config: ledger.config(),
            secrets: ledger.folder().join("secrets"),
            bucket: None,
            provider: None,
            base_path: BasePath::default(),
            outside,
        };
        Self {
            console: Arc::new(Console::new(options).unwrap()),
            headers: vec![("host", "localhost:7490".to_owned())],
        }
    }

    pub(super) fn with(&self, name: &'static str, value: &str) -> Self {
        let mut browser = self.clone();
        browser.headers.push((name, value.to_owned()));
        browser
    }

    pub(super) async fn signed_in(&self) -> Self {
        let page = self.post("/sign-in", "token=secret").await;
        self.with(
            "cookie",
            page.header("set-cookie").split(';').next().unwrap(),
        )
    }

    /// Returns a hidden field of the form for prices, as `name=value`.
    pub(super) async fn hidden(&self, name: &str) -> String {
        let html = self.get("/cache").await.html;
        let (_, rest) = html.split_once(&format!("\"{name}\" value=\"")).unwrap();
        format!("{name}={}", rest.split('"').next().unwrap())
    }

    pub(super) async fn get(&self, path: &str) -> Page {
        self.send("GET", path, "").await
    }

    pub(super) async fn post(&self, path: &str, form: &str) -> Page {
        self.send("POST", path, form).await
    }

    pub(super) async fn send(&self, method: &str, path: &str, form: &str) -> Page {
        let mut request = Request::builder().method(method).uri(path);
        request = request.header("content-type", "application/x-www-form-urlencoded");
        for (name, value) in &self.headers {
            request = request.header(*name, value);
        }

        let request = request.body(Body::from(form.to_owned())).unwrap();
        let response = app(&self.console).oneshot(request).await.unwrap();
        let (parts, body) = response.into_parts();
        let body = to_bytes(body, usize::MAX).await.unwrap();
        Page {
            status: parts.status.as_u16(),
            headers: parts.headers,
            html: String::from_utf8(body.into()).unwrap(),
        }
    }

    pub(super) async fn is_signed_in(&self) -> bool {
        self.get("/queries").await.status == 200
    }
}

impl Page {
    pub(super) fn header(&self, name: &str) -> &str {
        self.headers
            .get(name)
            .map_or("", |value| value.to_str().unwrap())
    }

    #[track_caller]
    pub(super) fn expect(&self, status: u16, text: &str) {
        let main = self.html.split("<main").last().unwrap();
        assert_contains(main, text);
        assert_eq!(self.status, status, "{main}");
    }
}
