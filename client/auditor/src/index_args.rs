//! The flags with which an auditor says what index evidence must be about.

use std::path::{Path, PathBuf};

#[cfg(feature = "online")]
use candor_client::KeyRing;
use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Model, Subject};
use candor_ledger::fingerprint::Fingerprint;
use candor_ledger::index::{ExpectedIndex, ExpectedPerson, Name};
use candor_ledger::internal::{TaggedDigestExt as _, quoted};
use candor_ledger::time::Micros;
use candor_records::record::{lookup, names};
use candor_report::summary::StatedQuestion;

use crate::read::ReadError;

/// The flags that say what a file must cover, and who checks that nothing is missing.
#[derive(Clone, Debug, Default, PartialEq, Eq, clap::Args)]
#[command(next_help_heading = "What the file must cover")]
pub(crate) struct IndexArgs {
    /// Reject a file about any other person. If the tenant has used tenant keys, also pass those,
    /// or --pseudonym in place of one.
    #[arg(long, value_name = "ID", group = "keyed")]
    person: Option<String>,

    /// For evidence of a cached result: reject it unless it answers the request in this file, which
    /// is a JSON body or the text of a prompt. If the tenant has used tenant keys, also pass those.
    #[arg(
        long,
        value_name = "FILE",
        group = "keyed",
        help_heading = "Cached results"
    )]
    request: Option<PathBuf>,

    /// Reject a file that does not cover this pseudonym, such as one from a receipt that you hold.
    #[arg(long, value_name = "DIGEST", value_parser = parse_pseudonym)]
    pseudonym: Option<TaggedDigest>,

    /// The tenant's key ring or an auditor's key, for --person or --request. Repeatable. For
    /// --person, the files must together have every key that the tenant has registered.
    #[cfg(feature = "online")]
    #[arg(long, value_name = "FILE", requires = "keyed")]
    tenant_key: Vec<PathBuf>,

    /// Reject a file about any other decision.
    #[arg(long, value_name = "ID")]
    decision: Option<String>,

    /// Reject a file about any other fingerprint.
    #[arg(long, value_name = "DIGEST", value_parser = parse_fingerprint)]
    fingerprint: Option<Fingerprint>,

    /// Reject a file about any other model.
    #[arg(long, value_name = "NAME")]
    model: Option<String>,

    /// Reject a file about any other version of --model.
    #[arg(long, value_name = "VERSION", requires = "model")]
    model_version: Option<String>,

    /// Reject a file about any other trace.
    #[arg(long, value_name = "ID")]
    trace: Option<String>,

    /// Reject a file that does not reach past this UTC time. A date includes the whole day.
    #[arg(long, value_name = "TIME", value_parser = Micros::parse_typed_end)]
    pub(crate) until: Option<Micros>,

    /// Accept a file that accounts for only a part of the ledger.
    #[arg(long, conflicts_with = "until")]
    partial: bool,

    /// Recompute the index yourself instead of relying on a checker, by replaying this ledger as
    /// `candor-audit ledger` does.
    #[arg(long, value_name = "DIR|URL")]
    pub(crate) replay: Option<PathBuf>,

    /// For a ledger or --replay, with a `checker` in your policy: take the operator's word for
    /// expiries that no checker saw, if they took effect before this entry.
    #[arg(long, value_name = "SEQ")]
    pub(crate) accept_expiries_before: Option<u64>,

    /// For a URL in --replay: a file containing a token with the `audit-all` right.
    #[cfg(feature = "online")]
    #[arg(long, value_name = "FILE", requires = "replay")]
    pub(crate) token_file: Option<PathBuf>,

    /// For a URL in --replay: the CA certificate. Default: `$CANDOR_CA_FILE`.
    #[cfg(feature = "online")]
    #[arg(long, value_name = "FILE", requires = "replay")]
    pub(crate) ca: Option<PathBuf>,
}

impl IndexArgs {
    /// For a file that is no complete answer or report: removes `--decision`, `--fingerprint` or a
    /// model's version, and returns the subject that it names.
    pub(crate) fn take_subjects(&mut self) -> Vec<String> {
        let mut subjects = Vec::new();
        let decision = self.decision.take();
        subjects.extend(decision.map(|id| Subject::Decision(id).to_string()));
        subjects.extend(self.fingerprint.take().map(|found| found.to_string()));
        if let Some(version) = self.model_version.take() {
            let name = self.model.take().unwrap_or_default();
            subjects.push(Subject::Model(Model { name, version }).to_string());
        }
        subjects
    }

    /// Returns the first flag that only a complete answer or a report can meet. Ignoring it would let
    /// any other file pass for one.
    pub(crate) fn flag_for_complete_answers(&self) -> Option<&'static str> {
        let flags = [
            ("--person", self.person.is_some()),
            ("--pseudonym", self.pseudonym.is_some()),
            ("--model", self.model.is_some()),
            ("--trace", self.trace.is_some()),
            ("--replay", self.replay.is_some()),
        ];
        let (flag, _) = flags.into_iter().find(|(_, is_set)| *is_set)?;
        Some(flag)
    }

    /// Returns the auditor's question in the words that they typed.
    pub(crate) fn query(&self, subject: Option<&str>, tenant: Option<&str>) -> StatedQuestion {
        let pseudonym = if self.person.is_none() {
            self.pseudonym
        } else {
            None
        };
        let criteria = [
            ("person", self.person.clone()),
            ("pseudonym", pseudonym.map(|digest| digest.to_string())),
            ("decision", self.decision.clone()),
            ("result", self.fingerprint.map(|digest| digest.to_string())),
            ("model", self.model.clone()),
            ("version", self.model_version.clone()),
            ("trace", self.trace.clone()),
        ];
        let mut parts: Vec<_> = criteria
            .into_iter()
            .filter_map(|(kind, text)| Some(format!("{kind} {}", quoted(&text?))))
            .collect();

        let mut query = StatedQuestion::of_subject(subject, tenant);
        parts.extend(query.about.take());
        if !parts.is_empty() {
            query.about = Some(parts.join(", "));
        }
        query.until = self.until;
        query.flags = Some("--person, --decision or --subject");
        query
    }

    /// Returns the auditor's question, without origin and tenant. `subject` is that of --subject.
    pub(crate) fn expected(
        &self,
        tenant: &str,
        subject: Option<&str>,
    ) -> Result<ExpectedIndex, ReadError> {
        let mut expected = ExpectedIndex::default();
        expected.until = self.until;
        expected.allow_partial = self.partial;
        if let Some(person_id) = &self.person {
            let person = expected.person.insert(lookup::person(person_id));
            self.add_keys(person, tenant)?;
        }

        let version = self.model_version.as_deref();
        let spellings_by_flag = [
            self.decision.as_deref().map(lookup::decision),
            self.model
                .as_deref()
                .map(|name| lookup::model(name, version)),
            self.trace.as_deref().map(lookup::trace),
        ];
        for mut spellings in spellings_by_flag.into_iter().flatten() {
            expected.names.extend(spellings.pop());
            expected.other_spellings.append(&mut spellings);
        }

        let names = &mut expected.names;
        names.extend(
            self.pseudonym
                .map(|digest| Name::person(&digest.to_string())),
        );
        names.extend(self.fingerprint.as_ref().map(Name::fingerprint));
        names.extend(subject.map(subject_name).transpose()?);
        Ok(expected)
    }

    /// Adds the keys of `--tenant-key` to `person`. They must belong to `tenant`.
    #[cfg(feature = "online")]
    fn add_keys(&self, person: &mut ExpectedPerson, tenant: &str) -> Result<(), ReadError> {
        for ring in self.key_rings(tenant)? {
            ring.add_to(person);
        }
        Ok(())
    }

    #[cfg(not(feature = "online"))]
    #[expect(
        clippy::unnecessary_wraps,
        clippy::unused_self,
        reason = "mirrors the online build"
    )]
    fn add_keys(&self, _: &mut ExpectedPerson, _: &str) -> Result<(), ReadError> {
        Ok(())
    }

    /// Reads the files of `--tenant-key`, which must belong to `tenant`.
    #[cfg(feature = "online")]
    pub(crate) fn key_rings(&self, tenant: &str) -> Result<Vec<KeyRing>, ReadError> {
        const RING_LEN_MAX: usize = 1 << 20;
        let mut rings = Vec::new();
        for path in &self.tenant_key {
            let text = crate::read::text(path, RING_LEN_MAX)?;
            let keys =
                KeyRing::parse_secret_text(&text).map_err(|error| ReadError::new(path, error))?;
            if keys.tenant() != tenant {
                let owner = keys.tenant();
                let problem = format!("this is the key of tenant `{owner}`, not of `{tenant}`");
                return Err(ReadError::new(path, problem));
            }
            rings.push(keys);
        }
        Ok(rings)
    }

    /// Returns the file of `--request`.
    pub(crate) fn request(&self) -> Option<&Path> {
        self.request.as_deref()
    }
}

fn subject_name(subject: &str) -> Result<Name, ReadError> {
    if let Ok(fingerprint) = Fingerprint::parse(&names::digest(subject)) {
        return Ok(Name::fingerprint(&fingerprint));
    }

    if let Some(id) = candor_report::bare_id(subject) {
        return Ok(Name::decision(&id));
    }

    match Subject::parse(&names::normalise(subject)) {
        Ok(Subject::Decision(id)) => Ok(Name::decision(&id)),
        Ok(Subject::Model(model)) => Ok(Name::model(&model.name, Some(&model.version))),
        _ => {
            let problem =
                format!("`{subject}` is not a decision, a model version or a fingerprint");
            Err(ReadError::new("--subject".as_ref(), problem))
        }
    }
}

fn parse_fingerprint(text: &str) -> Result<Fingerprint, String> {
    Fingerprint::parse(&names::digest(text)).map_err(|error| error.to_string())
}

fn parse_pseudonym(text: &str) -> Result<TaggedDigest, String> {
    let expected = || "expected `hmac-sha3-256:` or `sha3-256:` and 64 hex digits".to_owned();
    TaggedDigest::parse_tagged(&names::digest(text)).ok_or_else(expected)
}
