//! Renders a decision timeline as HTML for a compliance officer, a regulator or the person
//! concerned.

use askama::Template;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_ledger::escape::escaped;
use candor_ledger::evidence::{EvidenceError, EvidenceFile};
use candor_records::transcript::Transcript;
use candor_report::{TRANSCRIPT_STYLE, case_html};

use crate::response::report::ComplianceReport;
use crate::response::story::Story;

/// The characters of the title that name the evidence file.
const FILE_STEM_LEN_MAX: usize = 80;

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

#[derive(Template)]
#[template(path = "story.html")]
struct StoryPage {
    title: String,
    style: String,
    origin: String,
    /// Size and time of the checkpoint.
    as_of: Option<(String, String)>,
    article: String,
    /// The evidence file, in base64.
    evidence: String,
    file: String,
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
        self.article_with(&Transcript::default())
    }

    fn article_with(&self, transcript: &Transcript) -> Result<String, PageError> {
        let article = Article {
            summary: self.summary(),
            timeline: case_html(&self.timeline(), transcript),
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

    /// Like [`Self::page`], with evidence from [`crate::Client::anchor_evidence`].
    ///
    /// # Errors
    /// [`PageError::Template`].
    pub fn page_with(&self, evidence: &EvidenceFile) -> Result<String, PageError> {
        self.page_with_transcript(evidence, &self.transcript())
    }

    /// Like [`Self::page_with`], for a transcript from [`crate::Client::read_transcript`].
    ///
    /// # Errors
    /// [`PageError::Template`].
    #[doc(hidden)]
    pub fn page_with_transcript(
        &self,
        evidence: &EvidenceFile,
        transcript: &Transcript,
    ) -> Result<String, PageError> {
        let name = self.title();
        let checkpoint = self.trail.checkpoint.as_ref();
        let letters = name.chars().map(|char| {
            if char.is_ascii_alphanumeric() {
                char
            } else {
                '-'
            }
        });

        let page = StoryPage {
            title: escaped(&name).to_string(),
            style: [Self::STYLE, TRANSCRIPT_STYLE].concat(),
            origin: self.trail.origin.clone(),
            as_of: checkpoint.map(|checkpoint| {
                (
                    checkpoint.size().to_string(),
                    checkpoint.sealed().to_string(),
                )
            }),
            article: self.article_with(transcript)?,
            evidence: STANDARD.encode(evidence.render()),
            file: format!(
                "{}.json",
                letters.take(FILE_STEM_LEN_MAX).collect::<String>()
            ),
        };
        Ok(page.render()?)
    }
}
