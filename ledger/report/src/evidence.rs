//! The verdict on evidence, with the texts that it shows.

use candor_ledger::anchoring::{AuditOptions, OutsideReport};
use candor_ledger::entry::Subject;
use candor_ledger::evidence::{Evidence, EvidenceFile};
use candor_ledger::internal::caveat::Caveat;
use candor_ledger::internal::quoted;
use candor_ledger::policy::Policy;
use candor_ledger::verify::{ExpectedEvidence, Outcome, Report, verify_evidence_with_contents};
use candor_records::case::evidence_set::EvidenceSet;

use crate::caveats;
use crate::contents::{CaseContents, ShownContents, StatedTexts};
use crate::end::{is_revocation_file, is_whole};
use crate::entries::own_entries;
use crate::page::TimelinePage;
use crate::subject::{self, Match};
use crate::summary::{Age, EvidenceView, StatedQuestion, Summary, of_evidence};

/// The result of verifying evidence.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct VerifiedEvidence {
    pub report: Report,
    pub outside: OutsideReport,
    pub contents: ShownContents,
    /// How recent the entries are. A later checkpoint, as in a renewal, makes them no newer.
    pub age: Age,
    /// Whether the file does not prove where its subject's entries end.
    pub is_extract: bool,
    /// Whether the policy requires witnesses, and the subject's last entry lacks them.
    has_unwitnessed_end: bool,
}

impl VerifiedEvidence {
    /// Verifies a file. The expected subject may also be a bare ID, or a session that the file proves.
    pub fn new(
        file: &EvidenceFile,
        policy: &Policy,
        expected: &ExpectedEvidence,
        options: &AuditOptions,
    ) -> Self {
        let typed = expected.subject.as_deref().unwrap_or_default();
        let found = subject::compare(typed, file);
        let mut expected = expected.clone();
        if found.is_some() {
            expected.subject = Some(file.evidence.subject.clone());
        }

        let (mut report, outside, proved) =
            verify_evidence_with_contents(file, policy, &expected, options);
        if found == Some(Match::Session) {
            let caveat = Caveat::SharedSession.with(&[&quoted(typed)]);
            report.caveats.push(caveat);
        }

        let mut contents = ShownContents::default();
        let own = [own_entries(&file.evidence)];
        let entries: Vec<_> = own.iter().flatten().collect();
        match entries.first().map(|first| &first.subject) {
            _ if report.outcome != Outcome::Proved => {}
            // One entry, as in a receipt, tells no story unless its output comes with it.
            Some(Subject::Fingerprint(_)) if entries.len() == 1 && file.contents.is_empty() => {}
            Some(Subject::Fingerprint(_)) => {
                contents.add_results(&file.evidence, &entries, &proved);
            }
            Some(subject) => {
                let case = CaseContents::new(&entries, &proved, StatedTexts::default());
                contents.add(subject, &entries, &case);
            }
            None => {}
        }
        let newest = entries.last().map(|entry| entry.time);
        let has_unwitnessed_end = policy.witnessed().is_some()
            && outside.witnessed < entries.last().and_then(|last| last.seq.size_including());
        Self {
            age: Age::new(newest, &report.notes, &outside),
            is_extract: has_unwitnessed_end || !is_whole(&own),
            has_unwitnessed_end,
            report,
            outside,
            contents,
        }
    }

    /// Verifies each case of a set. The one with the expected subject comes first, and gets the
    /// contents of all, so that a requirement on those is judged once.
    pub fn of_set<'s>(
        set: &'s EvidenceSet,
        policy: &Policy,
        expected: &ExpectedEvidence,
        options: &AuditOptions,
    ) -> ((&'s EvidenceFile, Self), Vec<(&'s EvidenceFile, Self)>) {
        let typed = expected.subject.as_deref().unwrap_or_default();
        let matches = set
            .files()
            .filter_map(|file| Some((subject::compare(typed, file)?, file)));
        let best = matches.min_by_key(|(found, _)| *found);
        let first = best.map_or(set.first(), |(_, file)| file);
        let mut verified = Self::new(first, policy, expected, options);

        let any_subject = ExpectedEvidence {
            subject: None,
            ..expected.clone()
        };
        let mut further = Vec::new();
        for file in set.files().filter(|file| !std::ptr::eq(*file, first)) {
            let mut other = Self::new(file, policy, &any_subject, options);
            // An old revocation does not make the case that it accompanies old.
            if is_revocation_file(&own_entries(&file.evidence)) {
                other.age = verified.age.clone();
            }

            let mut contents = std::mem::take(&mut other.contents);
            verified.contents.counts += contents.counts;
            verified.contents.texts.append(&mut contents.texts);
            further.push((file, other));
        }

        let own: Vec<_> = set
            .files()
            .map(|file| own_entries(&file.evidence))
            .collect();
        verified.has_unwitnessed_end |= further.iter().any(|(_, other)| other.has_unwitnessed_end);
        verified.is_extract = verified.has_unwitnessed_end || !is_whole(&own);
        for (_, other) in &mut further {
            other.is_extract = verified.is_extract;
        }
        ((first, verified), further)
    }

    /// Also checks the timeline page that carried the file. People read the page, so genuine
    /// evidence under an edited text must not pass.
    pub fn check_page(&mut self, page: &str, file: &EvidenceFile) {
        if TimelinePage::has_statements(page) {
            self.report.caveats.push(Caveat::TimelineRemarks.into());
        }
        if self.report.outcome == Outcome::Proved
            && let Err(finding) = TimelinePage::check(page, file)
        {
            self.report.findings.push(*finding);
            self.report.outcome = Outcome::of(&self.report.findings);
        }
    }

    /// Summarises the verdict. `kind` names the file, such as "this receipt".
    pub fn summary(&self, kind: &str, evidence: &Evidence, stated: &StatedQuestion) -> Summary {
        let view = EvidenceView {
            kind,
            evidence,
            is_extract: self.is_extract,
            results: &self.contents.results,
        };
        let basis = (&self.report, &self.outside);
        let mut summary = of_evidence(view, basis, self.age.clone(), stated);
        if self.has_unwitnessed_end && self.report.outcome == Outcome::Proved {
            summary
                .warnings
                .insert(0, caveats::UNWITNESSED_END.to_owned());
        }
        summary.with_contents(self.contents.clone())
    }
}
