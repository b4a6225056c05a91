//! The contents of a report's cases.

use std::collections::BTreeMap;

use candor_ledger::contents::{Contents, DisclosedRecord};
use candor_ledger::entry::Subject;
use candor_ledger::ids::Seq;
use candor_ledger::internal::ContentsExt as _;
use candor_ledger::verify::Finding;
use candor_records::record::layout::Layout;
use candor_records::record::view::Record;

use crate::Failure;
use crate::bundle::Bundle;
use crate::cases::Selection;
use crate::contents::{CaseContents, ContentCounts, FURTHER_CALLS, ShownContents, StatedTexts};
use crate::entries::Entries;
use crate::judge::judge_cases;

impl<'b> Selection<'b> {
    /// Returns a bundle's cases as its page shows them: judged, and with their contents. Only those
    /// that are shown in detail have any, and judging decides which these are.
    pub(crate) fn for_page(bundle: &'b Bundle, entries: &'b Entries) -> Result<Self, Failure> {
        judge_cases(Self::new(bundle, entries)?, bundle.layout()).with_contents()
    }

    fn with_contents(mut self) -> Result<Self, Failure> {
        let bundle = self.bundle;
        let detailed = self.cases.iter().take(self.detailed_max());
        let records: BTreeMap<_, _> = detailed
            .flat_map(|case| &case.entries)
            .filter_map(|entry| Some((entry.seq, Record::of(entry)?)))
            .collect();

        let disclosed: Vec<_> = bundle
            .contents
            .iter()
            .map(DisclosedRecord::try_from)
            .collect::<Result<_, _>>()?;
        let proved = Contents::open(&disclosed, |seq| Some(records.get(&seq)?.entry))?;
        self.contents_caveat = proved.caveat();

        let mut stated = BTreeMap::<_, StatedTexts>::new();
        for content in &bundle.unverified.contents {
            if let Some(record) = records.get(&Seq(content.seq))
                && record.body.content.contains_key(&content.role)
            {
                stated
                    .entry(&record.entry.subject)
                    .or_default()
                    .contents
                    .push(content.clone());
            }
        }
        for turn in &bundle.unverified.turns {
            if let Some(record) = records.get(&Seq(turn.entry)) {
                stated
                    .entry(&record.entry.subject)
                    .or_default()
                    .turns
                    .push(turn.clone());
            }
        }

        for case in &mut self.cases {
            let own = case
                .entries
                .first()
                .and_then(|entry| stated.remove(&entry.subject));
            case.contents = CaseContents::new(&case.entries, &proved, own.unwrap_or_default());
            if bundle.layout() == Layout::V3
                && let Some(transcript) = bundle.unverified.transcripts.get(case.id)
            {
                case.contents.set_stated_transcript(transcript);
            }
        }
        Ok(self)
    }

    /// Counts the contents of the cases that are shown in detail.
    pub(crate) fn content_counts(&self) -> ContentCounts {
        let mut counts = ContentCounts::default();
        for case in self.cases.iter().take(self.detailed_max()) {
            counts += case.contents.counts();
        }
        counts
    }

    /// Returns a finding if a report with contents lacks some, or shows some without proof although
    /// it has nothing to withhold.
    pub(crate) fn find_stripped_contents(&self) -> Option<Finding> {
        let counts = self.content_counts();
        if self.bundle.layout() < Layout::V4 || !counts.has_texts() {
            return None;
        }

        match self.bundle.scope.person {
            Some(_) => counts.refuse_left_out(),
            None => counts.require_all(),
        }
    }

    pub(crate) fn shown_contents(&self) -> ShownContents {
        let mut shown = ShownContents::default();
        for case in &self.cases {
            shown.add(
                &Subject::Decision(case.id.to_owned()),
                &case.entries,
                &case.contents,
            );
        }

        for table in &self.bundle.unverified.tables {
            if table.title.starts_with(FURTHER_CALLS) {
                shown.counts.unproved += table.rows.len();
            }
        }
        shown
    }
}
