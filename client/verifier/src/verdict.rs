//! Passes the files to the trusted core, as `candor-audit verify` does. It decides nothing itself.

use std::collections::BTreeMap;

use candor_report::summary::{self, StatedQuestion, Summary};
use candor_report::{Bundle, EvidenceSet, Expected, TimelinePage, VerifiedEvidence, is_html};
use candor_verify::anchoring::{AuditOptions, OutsideReport};
use candor_verify::digest::TaggedDigest;
use candor_verify::entry::Entry;
use candor_verify::evidence::EVIDENCE_LEN_MAX;
use candor_verify::fingerprint::Fingerprint;
use candor_verify::ids::Seq;
use candor_verify::index::{
    ExpectedIndex, IndexEvidence, Name, is_index_evidence, verify_index_evidence,
};
use candor_verify::internal::{ReportExt as _, TaggedDigestExt as _};
use candor_verify::policy::{POLICY_LEN_MAX, Policy};
use candor_verify::text;
use candor_verify::verify::{ExpectedEvidence, Judgement, Report};

/// The two files, and what the reader asked for.
pub(crate) struct Request {
    pub(crate) evidence: Vec<u8>,
    pub(crate) policy: Vec<u8>,
    pub(crate) subject: Option<String>,
    pub(crate) tenant: Option<String>,
    pub(crate) origin: Option<String>,
    pub(crate) require_complete: bool,
    pub(crate) require_contents: bool,
    pub(crate) require_issued: bool,
}

impl Request {
    fn question(&self) -> StatedQuestion {
        StatedQuestion::of_subject(self.subject.as_deref(), self.tenant.as_deref())
    }
}

/// The core's reports on a file that could be read.
pub(crate) struct Verified {
    pub(crate) policy: Policy,
    pub(crate) summary: Summary,
    pub(crate) report: Report,
    pub(crate) outside: OutsideReport,
    /// The statements of a completeness proof or a report, with their verdicts.
    pub(crate) statements: Vec<(String, Judgement)>,
    /// For a report, its ID and the things that stay unproved.
    pub(crate) bundle: Option<(String, Vec<String>)>,
    pub(crate) entries: Vec<(Seq, String)>,
    /// The number of RFC 3161 tokens in the file, which the core cannot verify by itself.
    pub(crate) timestamps: usize,
}

/// Verifies the evidence. The error says which input is unreadable, and why.
pub(crate) fn verify(request: &Request) -> Result<Verified, String> {
    let policy = read(&request.policy, POLICY_LEN_MAX)
        .and_then(|text| Policy::parse(&text).map_err(|error| error.to_string()))
        .map_err(|problem| format!("The trust policy cannot be read: {problem}"))?;
    let unreadable = |problem| format!("The evidence cannot be read: {problem}");
    let text = read(&request.evidence, EVIDENCE_LEN_MAX).map_err(unreadable)?;

    if is_html(&text) && TimelinePage::is_in(&text) {
        let file = TimelinePage::evidence(&text).map_err(unreadable)?;
        return Ok(verify_evidence(&file.into(), Some(&text), policy, request));
    }
    if is_html(&text) {
        let bundle = Bundle::parse(&text).map_err(unreadable)?;
        return verify_report(&text, &bundle, policy, request);
    }
    if is_index_evidence(text.as_bytes()) {
        let file =
            IndexEvidence::parse(text.as_bytes()).map_err(|error| unreadable(error.to_string()))?;
        return verify_completeness(file, policy, request);
    }
    let set = EvidenceSet::parse(&text).map_err(unreadable)?;
    Ok(verify_evidence(&set, None, policy, request))
}

fn read(bytes: &[u8], len_max: usize) -> Result<String, String> {
    if bytes.len() > len_max {
        return Err(format!("it exceeds the limit of {len_max} bytes"));
    }
    text::read(bytes).map_err(|error| error.to_string())
}

/// `page` is the timeline page that carried the file, if one did.
fn verify_evidence(
    set: &EvidenceSet,
    page: Option<&str>,
    policy: Policy,
    request: &Request,
) -> Verified {
    let expected = ExpectedEvidence {
        origin: request.origin.clone(),
        tenant: request.tenant.clone(),
        subject: request.subject.clone(),
    };
    let ((file, mut verified), further) =
        VerifiedEvidence::of_set(set, &policy, &expected, &AuditOptions::default());
    if let Some(page) = page {
        verified.check_page(page, file);
    }
    if request.require_complete {
        verified.report = verified.report.require_complete();
    }
    if request.require_contents {
        verified.contents.counts.require_in(&mut verified.report);
    }
    if request.require_issued {
        verified.report.add_unmet(candor_report::not_issued());
    }

    let mut summary = verified.summary("this evidence", &file.evidence, &request.question());
    for (file, mut other) in further {
        if request.require_complete {
            other.report = other.report.require_complete();
        }
        let before = summary.outcome;
        let case = other.summary("this evidence", &file.evidence, &StatedQuestion::default());
        summary.add_case(&file.evidence.subject, case);
        if summary.outcome != before {
            verified = other;
        }
    }

    let entries = set.files().flat_map(|file| &file.evidence.entries);
    let entries = entries.map(|entry| (entry.index, entry.line.clone()));
    Verified {
        policy,
        summary,
        report: verified.report,
        outside: verified.outside,
        statements: Vec::new(),
        bundle: None,
        entries: entries.collect::<BTreeMap<_, _>>().into_iter().collect(),
        timestamps: set.files().map(|file| file.outside.timestamps.len()).sum(),
    }
}

fn verify_completeness(
    file: IndexEvidence,
    policy: Policy,
    request: &Request,
) -> Result<Verified, String> {
    if request.require_contents {
        return Err("A complete answer has no contents: ask for evidence or a report".to_owned());
    }
    if request.require_issued {
        return Err("A complete answer has no receipt: ask for a report".to_owned());
    }

    let mut expected = ExpectedIndex::default();
    expected.allow_unchecked = !request.require_complete;
    expected.origin.clone_from(&request.origin);
    expected.tenant.clone_from(&request.tenant);
    expected
        .names
        .extend(request.subject.as_deref().map(parse_name).transpose()?);
    let index = verify_index_evidence(&file, &policy, &expected, &AuditOptions::default());

    let matches = index.matches.as_deref().unwrap_or_default();
    let entries: Vec<_> = file
        .entries
        .into_iter()
        .map(|entry| (entry.index, entry.line))
        .filter(|(seq, _)| matches.binary_search(seq).is_ok())
        .collect();
    let parsed: Vec<_> = entries
        .iter()
        .map(|(_, line)| line.as_bytes())
        .filter_map(|line| Entry::parse(line).ok())
        .collect();

    Ok(Verified {
        policy,
        summary: summary::of_index(&index, &parsed, &request.question()),
        statements: vec![(index.statement, index.report.tests.complete.clone())],
        bundle: None,
        report: index.report,
        outside: index.outside,
        entries,
        timestamps: file.outside.timestamps.len(),
    })
}

fn verify_report(
    page: &str,
    bundle: &Bundle,
    policy: Policy,
    request: &Request,
) -> Result<Verified, String> {
    let mut expected = Expected::default();
    expected.index.origin.clone_from(&request.origin);
    expected.index.tenant.clone_from(&request.tenant);
    expected.index.allow_unchecked = true;
    expected.require_complete = request.require_complete;
    expected.require_issued = request.require_issued;
    expected.add_subject(request.subject.as_deref().unwrap_or_default())?;

    let options = AuditOptions::default();
    let mut verified = candor_report::verify(page, bundle, &policy, &expected, &options)?;
    if request.require_contents {
        verified.contents.counts.require_in(&mut verified.report);
    }
    if let Some(scope) = &verified.nameless_scope {
        verified.report.subject.clone_from(scope);
    }

    let entries = verified.cases.iter().flat_map(|case| &case.entries);
    let line = |entry: &Entry| (entry.seq, String::from_utf8_lossy(&entry.encode()).into());

    Ok(Verified {
        policy,
        summary: summary::of_report(&verified, &request.question()),
        entries: entries.map(line).collect(),
        report: verified.report,
        outside: verified.outside,
        statements: verified.statements,
        bundle: Some((verified.id, verified.not_proved)),
        timestamps: verified.timestamps,
    })
}

/// Parses the name that a completeness proof must be about.
fn parse_name(subject: &str) -> Result<Name, String> {
    let name = match (Fingerprint::parse(subject), subject.split_once(':')) {
        (Ok(fingerprint), _) => Some(Name::fingerprint(&fingerprint)),
        // An id is not a pseudonym, and would be absent from every ledger.
        (_, Some(("person", pseudonym))) => {
            TaggedDigest::parse_tagged(pseudonym).map(|digest| Name::person(&digest.to_string()))
        }
        (_, Some((by, text))) => Name::parse(by, text),
        (_, None) => None,
    };
    let name = name.or_else(|| candor_report::bare_id(subject).map(|id| Name::decision(&id)));
    name.ok_or_else(|| {
        "The subject is invalid: expected decision:ID, model:NAME/VERSION, trace:ID, \
         person:PSEUDONYM or a fingerprint"
            .to_owned()
    })
}
