//! Renders a decision timeline as HTML for a compliance officer, a regulator or the person
//! concerned.

use askama::Template;
use candor_ledger::evidence::{EvidenceError, EvidenceFile};
use candor_records::transcript::Transcript;
use candor_report::contents::StatedTexts;
use candor_report::{Content, TimelinePage, timeline_html};

use crate::response::report::ComplianceReport;
use crate::response::story::Story;

/// The reason why a timeline cannot be rendered.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PageError {
    /// The evidence to embed could not be built.
    #[error(transparent)]
    Evidence(#[from] EvidenceError),
    /// The template failed to render.
    #[error(transparent)]
    Template(#[from] askama::Error),
}

#[derive(Template)]
#[template(path = "article.html")]
struct Article {
    summary: Vec<String>,
    timeline: String,
    verdict: Vec<Vec<String>>,
}

impl Story {
    /// The CSS for [`Self::article`]. The article must be inside an element of class `story`, and
    /// the page must define the colours `--line` and `--quiet`.
    pub const STYLE: &'static str = include_str!("../../templates/story.css");

    /// Renders the timeline as an HTML fragment.
    ///
    /// # Errors
    /// [`PageError::Template`].
    pub fn article(&self) -> Result<String, PageError> {
        let article = Article {
            summary: self.summary(),
            timeline: timeline_html(&self.timeline()),
            verdict: ComplianceReport::of(self.trail.clone()).verdict(),
        };
        Ok(article.render()?)
    }

    /// Renders the timeline as a self-contained HTML page with its evidence embedded.
    ///
    /// # Errors
    /// [`PageError`].
    pub fn page(&self) -> Result<String, PageError> {
        self.page_with(&self.trail.evidence(&[])?.into())
    }

    /// Like [`Self::page`], with evidence from [`crate::Client::anchor_evidence`]. The story's
    /// contents are marked as not verified, unless the evidence is from
    /// [`crate::Client::evidence_with_contents`].
    ///
    /// # Errors
    /// [`PageError::Evidence`].
    pub fn page_with(&self, evidence: &EvidenceFile) -> Result<String, PageError> {
        self.page_with_transcript(evidence, &self.transcript())
    }

    /// Like [`Self::page_with`], for a transcript from [`crate::Client::read_transcript`].
    ///
    /// # Errors
    /// [`PageError::Evidence`].
    pub(crate) fn page_with_transcript(
        &self,
        evidence: &EvidenceFile,
        transcript: &Transcript,
    ) -> Result<String, PageError> {
        let mut texts = StatedTexts::default();
        if evidence.contents.is_empty() {
            let contents = self.contents.iter().map(|((seq, role), content)| {
                Content::new(*seq, role, &content.media_type, &content.value)
            });
            texts = StatedTexts::of(transcript, contents.collect());
        }

        let related = self
            .model_events()
            .chain(&self.results)
            .map(|event| String::from_utf8_lossy(&event.line).into_owned());
        let page = TimelinePage::new(self.remarks(), related.collect(), texts);
        Ok(page
            .render(evidence)
            .map_err(|finding| EvidenceError::Field {
                at: finding.place,
                problem: finding.problem,
            })?)
    }
}
