//! One file with the evidence of several cases, as an ID of a session may need, or of a case and the
//! revocations of its answers.

use candor_ledger::evidence::EvidenceFile;
use serde::Deserialize;
use serde_json::value::RawValue;

/// The `format` of a file with several cases.
pub const FORMAT: &str = "candor.evidence-set.v1";

/// The most cases in one file.
const CASES_MAX: usize = 1_001;

/// The evidence of one or more cases of one tenant. With one, its text is that of plain evidence.
#[derive(Clone, Debug)]
pub struct EvidenceSet {
    first: EvidenceFile,
    further: Vec<EvidenceFile>,
}

#[derive(Deserialize)]
struct Header {
    format: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Wire<'t> {
    format: &'t str,
    #[serde(borrow)]
    evidence: Vec<&'t RawValue>,
}

impl EvidenceSet {
    /// Parses a set, or an evidence file of any version.
    ///
    /// # Errors
    /// Says why the text is neither.
    pub fn parse(text: &str) -> Result<Self, String> {
        let parse = |text: &str| EvidenceFile::parse(text.as_bytes()).map_err(|e| e.to_string());
        let header = serde_json::from_str::<Header>(text);
        if !header.is_ok_and(|header| header.format.starts_with("candor.evidence-set.")) {
            return parse(text).map(Self::from);
        }

        let wire: Wire<'_> = serde_json::from_str(text).map_err(|error| error.to_string())?;
        if wire.format != FORMAT {
            return Err("this set of evidence has a later format: use a newer verifier".to_owned());
        }
        let [first, further @ ..] = wire.evidence.as_slice() else {
            return Err("this set of evidence is empty".to_owned());
        };
        if wire.evidence.len() > CASES_MAX {
            return Err(format!("a set of evidence has at most {CASES_MAX} cases"));
        }

        let mut set = Self::from(parse(first.get())?);
        for text in further {
            let file = parse(text.get())?;
            let new = &file.evidence;
            let fits = set.files().map(|file| &file.evidence).all(|old| {
                old.origin == new.origin && old.tenant == new.tenant && old.subject != new.subject
            });
            if !fits {
                return Err("a set of evidence must have different cases of one tenant".to_owned());
            }
            set.push(file);
        }
        Ok(set)
    }

    /// Adds the evidence of a further case.
    pub fn push(&mut self, file: EvidenceFile) {
        self.further.push(file);
    }

    /// Returns the evidence of the first case.
    pub fn first(&self) -> &EvidenceFile {
        &self.first
    }

    /// Returns the evidence of the other cases.
    pub fn further(&self) -> &[EvidenceFile] {
        &self.further
    }

    /// Returns the evidence of each case.
    pub fn files(&self) -> impl Iterator<Item = &EvidenceFile> {
        std::iter::once(&self.first).chain(&self.further)
    }

    /// Returns the text of the file.
    pub fn render(&self) -> String {
        if self.further.is_empty() {
            return self.first.render();
        }

        let texts = self.files().map(|file| file.render().trim_end().to_owned());
        let texts = texts.collect::<Vec<_>>().join(",\n");
        format!("{{\"format\":\"{FORMAT}\",\"evidence\":[\n{texts}\n]}}\n")
    }
}

impl Extend<EvidenceFile> for EvidenceSet {
    fn extend<Files: IntoIterator<Item = EvidenceFile>>(&mut self, files: Files) {
        self.further.extend(files);
    }
}

impl From<EvidenceFile> for EvidenceSet {
    fn from(first: EvidenceFile) -> Self {
        Self {
            first,
            further: Vec::new(),
        }
    }
}
