//! A case's transcript, one page of it at a time, and the raw contents behind it.

use std::collections::BTreeSet;

use askama::Template;
use axum::extract::Query;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use candor_client::internal::{ClientExt as _, StoryExt as _};
use candor_client::{Client, Story};
use candor_ledger::ids::Seq;
use candor_records::transcript::{Builder, Captions, is_step, role};
use candor_report::TranscriptView;
use serde::Deserialize;

use crate::web::access::session::User;
use crate::web::monitoring::queries::file;
use crate::web::page::error::PageError;
use crate::web::page::frame::{Frame, url};
use crate::web::page::markdown;
use crate::web::page::unit::with_plain_times;

#[derive(Template)]
#[template(path = "conversation.html")]
pub(super) struct Conversation {
    transcript: String,
    /// The URL of each page.
    pages: Vec<String>,
    current: usize,
    /// The steps of the other pages.
    other_steps: BTreeSet<Seq>,
}

impl Conversation {
    /// Reads the page that has the record `at`, or else the first. The story gets the contents that
    /// are no part of the conversation. Returns `None` if there is no conversation.
    pub(super) async fn read(
        client: &Client,
        story: &mut Story,
        id: &str,
        at: Option<Seq>,
    ) -> Result<Option<Self>, PageError> {
        let builder = Builder::new(&story.entries());
        let records = builder.records();
        let order: Vec<_> = records.iter().map(|record| record.entry.seq).collect();
        let pages = builder.pages();
        let position = order.iter().position(|seq| Some(*seq) == at).unwrap_or(0);
        let current = pages.partition_point(|page| page.end <= position);

        let page = pages.get(current).cloned().unwrap_or_default();
        let other_steps = records
            .iter()
            .enumerate()
            .filter(|(position, record)| !page.contains(position) && is_step(**record))
            .map(|(_, record)| record.entry.seq)
            .collect();

        let transcript = client.read_transcript(story, Some(page), 0).await?;
        if transcript.turns.is_empty() && pages.len() == 1 {
            return Ok(None);
        }

        let raw_link = |entry: u64, role: &str| {
            let address = url(
                "/case/raw",
                &[("seq", &entry.to_string()), ("contents", role)],
            );
            Some(format!("href=\"{}\"", address.replace('&', "&amp;")))
        };
        let captions = Captions::new(&story.entries());
        let view = TranscriptView::new(&transcript, captions, with_plain_times, &raw_link)
            .with_formatted_answers(markdown::to_html);
        let starts = pages.iter().filter_map(|page| order.get(page.start));
        Ok(Some(Self {
            transcript: view.to_html(),
            pages: starts.map(|seq| page_url(id, *seq)).collect(),
            current,
            other_steps,
        }))
    }

    /// Returns whether an entry belongs on this page, with this part of the conversation.
    pub(super) fn includes(&self, seq: Seq) -> bool {
        !self.other_steps.contains(&seq)
    }
}

/// Returns the URL of the page that shows a record's contents.
pub(in crate::web) fn page_url(id: &str, seq: Seq) -> String {
    let params = [("id", id), ("contents", "1"), ("at", &seq.to_string())];
    Frame::current().link(&url("/case", &params))
}

#[derive(Deserialize)]
pub(in crate::web) struct RawParams {
    seq: u64,
    /// The role. Under this name, another site cannot make a browser ask for it.
    contents: String,
}

/// Returns a content's exact bytes, never under the media type that its sender chose.
pub(in crate::web) async fn raw(
    user: User,
    Query(params): Query<RawParams>,
) -> Result<Response, PageError> {
    if !role::ALL.contains(&params.contents.as_str()) {
        let error = "A conversation has no such content.".to_owned();
        return Err(PageError::Status(StatusCode::NOT_FOUND, error));
    }

    let content = user
        .client
        .read_content(Seq(params.seq), &params.contents)
        .await?;
    if std::str::from_utf8(&content.value).is_err() {
        let name = format!("entry-{}.bin", params.seq);
        return Ok(file(
            content.value.into(),
            "application/octet-stream",
            &name,
        ));
    }
    Ok((
        [(header::CONTENT_TYPE, "text/plain; charset=utf-8")],
        content.value,
    )
        .into_response())
}
