//! The timeline page: one subject's evidence, in a form that people can read.
//!
//! As with a report, a verifier renders the page again and compares the bytes.

use std::collections::BTreeMap;

use candor_ledger::contents::Contents;
use candor_ledger::entry::{Body, Entry, Subject, tenant};
use candor_ledger::evidence::EvidenceFile;
use candor_ledger::internal::{ContentsExt as _, base64, parse_base64};
use candor_ledger::verify::{Fault, Finding};
use candor_records::judge::mandate::Approvals;
use candor_records::judge::timeline::Timeline;
use candor_records::record::layout::Layout;
use candor_records::record::names;
use serde::{Deserialize, Serialize};

use super::find_edit;
use super::html::{Html, NOT_VERIFIED};
use super::layouts::start_page;
use super::timelines::{
    evidence_file_name, write_chapters, write_conversation, write_not_evidenced,
};
use crate::bundle::{DATA_END, LATEST_LAYOUT};
use crate::contents::{CaseContents, ContentCounts, StatedTexts};
use crate::ending::Ending;
use crate::entries::own_entries;
use crate::{Failure, unreadable};

const DATA_START: &str = "<script type=\"application/json\" id=\"candor.timeline.v1\">";
const EVIDENCE_LINK: &str = "href=\"data:application/json;base64,";

/// The first layout whose timeline pages can be verified.
const FIRST_LAYOUT: u32 = 4;

const NOT_CHECKED: &str = "the evidence inside this page is proved, but the page is of another \
     release, so its text cannot be checked, and anyone could have edited it: read its entries with \
     --verbose, or ask for a new page";

/// What a timeline page states beside its evidence. The page marks all of it.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TimelinePage {
    layout: u32,
    /// Sentences, such as those on what is due.
    remarks: Vec<String>,
    /// The entries of the subject's models and cached results.
    related: Vec<String>,
    texts: StatedTexts,
}

impl TimelinePage {
    pub fn new(remarks: Vec<String>, related: Vec<String>, texts: StatedTexts) -> Self {
        Self {
            layout: LATEST_LAYOUT,
            remarks,
            related,
            texts,
        }
    }

    /// Returns whether a page has the data of a timeline.
    pub fn is_in(page: &str) -> bool {
        page.contains(DATA_START)
    }

    /// Extracts the evidence that a timeline page of any release links to.
    ///
    /// # Errors
    /// Says why the page has no readable evidence.
    pub fn evidence(page: &str) -> Result<EvidenceFile, String> {
        let links: Vec<_> = page.split(EVIDENCE_LINK).skip(1).collect();
        let [link] = links.as_slice() else {
            let count = links.len();
            return Err(format!(
                "the page has {count} links to evidence: expected one"
            ));
        };

        let bytes = link
            .split_once('"')
            .and_then(|(encoded, _)| parse_base64(encoded))
            .ok_or("the evidence in the page is cut off or damaged")?;
        EvidenceFile::parse(&bytes).map_err(|error| error.to_string())
    }

    /// Renders the page.
    ///
    /// # Errors
    /// Fails if the evidence has no entry about its subject, or a content that does not match.
    pub fn render(&self, file: &EvidenceFile) -> Result<String, Box<Finding>> {
        Ok(self.render_and_count(file)?.0)
    }

    /// Checks that a page is the rendering of its evidence, and shows no content without proof.
    pub(crate) fn check(page: &str, file: &EvidenceFile) -> Result<(), Failure> {
        let Some(data) = Self::parse(page) else {
            let fault = Fault::NotUnderstood;
            return Err(Finding::new(fault, "text-not-verified", "the page", NOT_CHECKED).into());
        };

        let (rendered, counts) = data.render_and_count(file)?;
        match find_edit(page, &rendered).or(counts.refuse_unproved()) {
            Some(finding) => Err(Box::new(finding)),
            None => Ok(()),
        }
    }

    /// Returns whether a page shows anything beside its evidence.
    pub(crate) fn has_statements(page: &str) -> bool {
        Self::parse(page).is_some_and(|data| !data.remarks.is_empty() || !data.related.is_empty())
    }

    fn parse(page: &str) -> Option<Self> {
        let (_, rest) = page.split_once(DATA_START)?;
        let (json, _) = rest.split_once(DATA_END)?;
        let data: Self = serde_json::from_str(json).ok()?;
        (FIRST_LAYOUT..=LATEST_LAYOUT)
            .contains(&data.layout)
            .then_some(data)
    }

    fn render_and_count(&self, file: &EvidenceFile) -> Result<(String, ContentCounts), Failure> {
        let evidence = &file.evidence;
        let entries = own_entries(evidence);
        let first = entries
            .first()
            .ok_or_else(|| unreadable("the evidence has no entry about its subject"))?;
        let by_seq: BTreeMap<_, _> = entries.iter().map(|entry| (entry.seq, entry)).collect();
        let proved = Contents::open(&file.contents, |seq| by_seq.get(&seq).copied())?;

        let mut timeline = Timeline::default();
        timeline.layout = Layout::numbered(self.layout);
        timeline.entries = entries.iter().collect();
        let contents = CaseContents::new(&timeline.entries, &proved, self.texts.clone());

        let name = subject_name(first);
        let mut page = start_page(
            &format!("Timeline of {name}"),
            timeline.layout,
            contents.transcript.is_some(),
        );
        page.has_full_contents = true;
        let source = format!(
            "Ledger {}, tenant {}, as of {} entries. Times are in UTC.",
            evidence.origin, evidence.tenant, evidence.size
        );
        page.text("p class=\"quiet\"", &source);
        // The models' mandates are not proved here, so the result goes by the labels alone.
        let approvals = Approvals::under(timeline.layout.judge());
        match Ending::new(&timeline.entries, Some(&approvals)) {
            Some(ending) if ending.missing > 0 => {
                page.text("p class=\"notice\"", "This is only an extract.");
            }
            Some(ending) => page.text("p class=\"answer\"", &format!("Result: {}", ending.text)),
            None => {}
        }

        page.text("h2", "What was recorded");
        write_conversation(&mut page, &contents, &timeline.entries, timeline.layout);
        let missing = write_chapters(&mut page, &timeline, "h3", |seq| {
            contents.outside_transcript(seq)
        });
        write_not_evidenced(&mut page, &missing, "h3");
        self.write_related(&mut page, timeline.layout);
        write_how_to_check(&mut page, file, &evidence_file_name(&name, Some(first.seq)));

        let data = serde_json::to_string(self).expect("invariant: all keys are strings");
        let data = data.replace('<', "\\u003c");
        page.line(format_args!("</main>\n{DATA_START}{data}{DATA_END}"));
        page.line("</body>\n</html>");
        Ok((page.markup, contents.counts()))
    }

    fn write_related(&self, page: &mut Html, layout: Layout) {
        if self.remarks.is_empty() && self.related.is_empty() {
            return;
        }

        page.line(format_args!(
            "<section>\n<h2>From other parts of the ledger {NOT_VERIFIED}</h2>"
        ));
        for remark in &self.remarks {
            page.text("p", remark);
        }

        let entries: Vec<_> = self
            .related
            .iter()
            .filter_map(|line| Entry::parse(line.as_bytes()).ok())
            .collect();
        let mut timeline = Timeline::default();
        timeline.layout = layout;
        (timeline.models, timeline.results) = entries.iter().partition(|entry| {
            matches!(entry.body, Body::RecordAdd(_)) || matches!(entry.subject, Subject::Model(_))
        });
        write_chapters(page, &timeline, "h3", |_| Vec::new());
        page.line("</section>");
    }
}

fn subject_name(entry: &Entry) -> String {
    match &entry.subject {
        _ if tenant::is_register(entry) => "the tenant's register".to_owned(),
        Subject::Decision(id) => format!("decision {id}"),
        other => names::display_subject(other),
    }
}

fn write_how_to_check(page: &mut Html, file: &EvidenceFile, file_name: &str) {
    page.line(format_args!(
        "<h2>Verify this page</h2>
<p>Get the ledger's trust policy and a verifier from a source that you trust. Then drop this file \
on <code>candor-verify.html</code>, or run <code>candor verify FILE --trust POLICY</code>. That \
covers neither later entries nor a part marked &quot;Not verified&quot;. You can also save \
<a download=\"{file_name}\" {EVIDENCE_LINK}{}\">the evidence</a> by itself.</p>",
        base64(file.render().as_bytes())
    ));
}
