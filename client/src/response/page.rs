//! The story of a decision as a page for people who were not there: a compliance officer, a regulator, the person
//! concerned.

use askama::Template;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use candor_ledger::entry::Subject;
use candor_ledger::evidence::EvidenceError;
use candor_ledger::shown::shown;

use crate::response::story::{Chapter, Step, Story};

/// Chapters that a reader looks for, with what is said where there is none.
const LOOKED_FOR: [(&str, &str); 3] = [
    ("What was decided", "No decision is recorded."),
    (
        "Who looked at it",
        "No person is recorded to have looked at it.",
    ),
    ("What followed", "It is not recorded what followed."),
];

/// Why a story cannot be shown as a page.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PageError {
    /// There is no evidence to put into it.
    #[error(transparent)]
    Evidence(#[from] EvidenceError),
    /// It cannot be written.
    #[error(transparent)]
    Template(#[from] askama::Error),
}

#[derive(Template)]
#[template(path = "article.html")]
struct Article {
    chapters: Vec<Chapter>,
    not_evidenced: Vec<&'static str>,
    /// Statement by statement.
    verdict: Vec<String>,
}

#[derive(Template)]
#[template(path = "story.html")]
struct Page {
    title: String,
    style: &'static str,
    origin: String,
    /// Size and time of the checkpoint.
    as_of: Option<(String, String)>,
    article: String,
    /// In base64.
    evidence: String,
    file: String,
}

impl Story {
    /// How [`Self::article`] looks, for the page around it. It is within an element of the class `story`, and takes the
    /// colours `--line` and `--quiet`.
    pub const STYLE: &'static str = include_str!("../../templates/story.css");

    /// The story in HTML, to be put into a page.
    ///
    /// # Errors
    /// [`PageError::Template`].
    pub fn article(&self) -> Result<String, PageError> {
        let chapters: Vec<Chapter> = self.chapters().into_iter().map(visible).collect();
        let is_there = |heading: &str| chapters.iter().any(|chapter| chapter.heading == heading);
        let missing = LOOKED_FOR
            .into_iter()
            .filter(|(heading, _)| !is_there(heading));
        let article = Article {
            not_evidenced: missing.map(|(_, problem)| problem).collect(),
            chapters,
            verdict: statements(&self.verdict()),
        };
        Ok(article.render()?)
    }

    /// The story as one file, which needs nothing else and brings its own evidence.
    ///
    /// # Errors
    /// [`PageError`].
    pub fn page(&self) -> Result<String, PageError> {
        let name = match &self.trail.subject {
            Subject::Decision(id) => format!("decision {id}"),
            other => other.to_string(),
        };
        let under = self.trail.checkpoint.as_ref();
        let letters = name.chars().map(|char| {
            if char.is_ascii_alphanumeric() {
                char
            } else {
                '-'
            }
        });
        let page = Page {
            title: shown(&name).to_string(),
            style: Self::STYLE,
            origin: self.trail.origin.clone(),
            as_of: under.map(|under| (under.size().to_string(), under.sealed().to_string())),
            article: self.article()?,
            evidence: STANDARD.encode(self.trail.evidence(&[])?.render()),
            file: format!("{}.json", letters.take(80).collect::<String>()),
        };
        Ok(page.render()?)
    }
}

/// What is proved and what is not, without the line breaks of a terminal. Its first line is a heading.
fn statements(verdict: &str) -> Vec<String> {
    let mut statements: Vec<String> = Vec::new();
    for line in verdict.trim().lines().skip(1) {
        match statements.last_mut().filter(|_| line.starts_with("    ")) {
            Some(last) => {
                last.push(' ');
                last.push_str(line.trim());
            }
            None => statements.push(line.trim().to_owned()),
        }
    }
    statements
}

/// With characters made visible that would change how the text around them reads.
fn visible(chapter: Chapter) -> Chapter {
    let clean = |text: &str| shown(text).to_string();
    let steps = chapter.steps.into_iter().map(|step| Step {
        headline: clean(&step.headline),
        details: step
            .details
            .iter()
            .map(|(name, value)| (clean(name), clean(value)))
            .collect(),
        ..step
    });
    Chapter {
        steps: steps.collect(),
        ..chapter
    }
}
