//! Stores the findings that the console has raised, and derives the state of each.
//!
//! Each announcement gets a number, so the store is also the queue of every webhook. A finding and
//! its number are stored in one atomic write: whatever a crash loses is found and announced again.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;

use anyhow::{Context as _, ensure};
use candor_ledger::digest::sha256_parts;
use candor_ledger::escape::escaped;
use candor_ledger::ids::Seq;
use candor_ledger::rules::roles::NOW;
use candor_ledger::time::Micros;
use candor_records::judge::findings::{Action, FindingState, Kind, Step};
use candor_records::judge::mandate::Approvals;
use candor_records::record::names;
use candor_runtime::now;
use candor_storage::file;
use serde::{Deserialize, Serialize};

use crate::governance::ScanCursor;
use crate::replica::expiries::Expiries;

/// The number of findings that are kept after their cause is gone.
const CLEARED_MAX: usize = 2_000;

/// The number of reasons that a finding keeps.
pub(super) const DETAILS_MAX: usize = 5;

/// The number of hex digits in the ID of a finding or a message.
const SHORT_DIGEST_LEN: usize = 20;

/// The description of a finding.
#[derive(Clone, Deserialize, PartialEq, Serialize)]
pub(crate) struct Facts {
    #[serde(with = "kind_name")]
    pub(crate) kind: Kind,
    /// Depends on the ledger alone, so that a rebuilt console finds the same steps.
    pub(crate) id: String,
    /// One sentence for messages. It quotes no record of a case.
    pub(crate) summary: String,
    /// For those who are signed in. They quote recorded text.
    pub(crate) details: Vec<String>,
    pub(crate) case: Option<String>,
    /// Set instead of `case` if the finding is that of a cause which cases share.
    #[serde(default)]
    pub(crate) shared: Option<SharedCases>,
    pub(crate) model: Option<String>,
    pub(crate) version: Option<String>,
    pub(crate) month: Option<String>,
    /// The actors behind its cases' decisions, who cannot close it.
    #[serde(default)]
    pub(super) deciders: BTreeSet<String>,
    /// The record that was judged, and its actor.
    pub(crate) entry: Option<(u64, String)>,
    /// A fingerprint of the cause. If it changes after the finding was closed, the finding reopens.
    pub(crate) basis: String,
}

/// The cases that one finding stands for.
#[derive(Clone, Default, Deserialize, PartialEq, Serialize)]
pub(crate) struct SharedCases {
    pub(crate) count: usize,
    /// The ID of the oldest.
    pub(crate) first: String,
    pub(super) breach: Breach,
    /// The newest `since` of the cases that are too many to list.
    pub(super) uncounted: Option<u64>,
}

/// A summary without its subject, such as `lacks required data` and `lack required data`.
#[derive(Clone, Default, Deserialize, PartialEq, Serialize)]
pub(super) struct Breach {
    pub(super) singular: String,
    pub(super) plural: String,
}

/// A case that shares a finding.
#[derive(Deserialize, Serialize)]
pub(super) struct Member {
    pub(super) finding: String,
    /// The case's first and newest entry.
    pub(super) first: u64,
    pub(super) last: u64,
    /// The entry that completed its violations.
    pub(super) since: u64,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct StoredFinding {
    pub(crate) facts: Facts,
    /// When the console first found it.
    pub(crate) found: u64,
    /// When the console saw that its cause is gone.
    pub(crate) cleared: Option<u64>,
    /// An entry that is not pruned before the finding's steps are: the newest of its case, or else
    /// the replica's end when it was announced.
    pub(super) position: Option<u64>,
    pub(super) announcement: Announcement,
}

/// The latest message about a finding.
#[derive(Clone, Deserialize, Serialize)]
pub(super) struct Announcement {
    /// The time in microseconds, raised above every earlier number. So the numbers of a rebuilt
    /// store are still ahead of the webhooks' cursors.
    pub(super) number: u64,
    pub(super) basis: String,
    /// The closing step that newer facts have overtaken.
    pub(super) after: Option<u64>,
    pub(super) is_first: bool,
}

#[derive(Default, Deserialize, Serialize)]
pub(crate) struct FindingStore {
    /// By [`finding_key`] or [`shared_key`].
    findings: BTreeMap<String, StoredFinding>,
    /// The cases that share a finding, by ID.
    #[serde(default)]
    pub(super) members: BTreeMap<String, Member>,
    /// The [writers](candor_report::strays::Labels::writers), who close no finding on strays.
    #[serde(default)]
    pub(super) writers: BTreeSet<String>,
    /// The findings on strays that a report can cite, but that are not raised, by ID.
    #[serde(skip)]
    pub(super) unlisted: BTreeMap<String, StoredFinding>,
    /// False in the file of a release in which every case had a finding of its own.
    #[serde(default)]
    knows_causes: bool,
    /// The newest removal whose cases are forgotten.
    #[serde(default)]
    removal: u64,
    pub(super) last_number: u64,
    #[serde(rename = "marks")]
    pub(super) scan_cursor: ScanCursor,
    /// By the finding's ID. They are read from the replica at each start.
    #[serde(skip)]
    pub(super) steps: HashMap<String, Vec<Step>>,
    #[serde(skip)]
    pub(super) resolvers: Vec<String>,
    /// It has the tenant's roles.
    #[serde(skip)]
    pub(super) approvals: Approvals,
    /// Whether the tenant has never approved a model.
    #[serde(skip)]
    pub(crate) has_no_approval: bool,
    /// Whether a finding differs from the stored one.
    #[serde(skip)]
    pub(super) is_changed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disposition {
    Open,
    Resolved,
    Accepted,
    /// Its cause is gone.
    Cleared,
}

/// A finding with the steps that people recorded for it, and the lifecycle that they amount to.
#[derive(Clone, Copy)]
pub(crate) struct FindingStatus<'b> {
    pub(crate) finding: &'b StoredFinding,
    pub(crate) steps: &'b [Step],
    pub(crate) lifecycle: FindingState<'b>,
    /// Whether it only shows that the tenant has yet to write its first approval.
    pub(crate) awaits_first_approval: bool,
}

/// Returns a short digest of some texts.
pub(super) fn short_digest(texts: &[&str]) -> String {
    // 0xff separates the texts unambiguously, because it never occurs in UTF-8.
    let parts = texts.iter().flat_map(|text| [text.as_bytes(), &[0xff]]);
    hex::encode(sha256_parts(&parts.collect::<Vec<_>>()))
        .chars()
        .take(SHORT_DIGEST_LEN)
        .collect()
}

/// A case has one finding of each kind.
fn finding_key(kind: Kind, case_or_id: &str) -> String {
    format!("{} {case_or_id}", kind.name())
}

/// No case can take this key, whatever its ID.
fn shared_key(id: &str) -> String {
    format!("shared {id}")
}

impl Facts {
    /// `names` distinguishes the finding from the others of its kind.
    pub(super) fn new(kind: Kind, names: &[&str], summary: String) -> Self {
        Self {
            kind,
            id: Self::id_of(kind, names),
            summary,
            details: Vec::new(),
            case: None,
            shared: None,
            model: None,
            version: None,
            month: None,
            deciders: BTreeSet::new(),
            entry: None,
            basis: String::new(),
        }
    }

    pub(super) fn id_of(kind: Kind, names: &[&str]) -> String {
        format!("f{}", short_digest(&[&[kind.name()], names].concat()))
    }

    /// Returns whether it is on [strays](candor_report::strays). Missing records have no entry.
    pub(crate) fn is_on_strays(&self) -> bool {
        self.kind == Kind::Gap && self.entry.is_some() && self.case.is_none()
    }

    /// Whether it is about the reviews and outcomes that stayed outside one chat. An orphan has
    /// no chat, and so no entry.
    pub(crate) fn is_on_chat_strays(&self) -> bool {
        self.kind == Kind::Gap && self.case.is_some() && self.entry.is_some()
    }

    /// Returns the ID of its case, or of the oldest if it has several.
    pub(crate) fn first_case(&self) -> Option<&str> {
        let shared = self.shared.as_ref().map(|cases| cases.first.as_str());
        self.case.as_deref().or(shared)
    }

    /// Returns the number of its cases, if it is about cases.
    pub(super) fn case_count(&self) -> Option<usize> {
        match &self.shared {
            Some(cases) => Some(cases.count),
            None => self.case.is_some().then_some(1),
        }
    }

    /// Returns the model and its version, as they were typed.
    pub(crate) fn model_version(&self) -> Option<String> {
        let version = names::display(self.version.as_deref().unwrap_or_default());
        Some(
            format!("{} {version}", names::display(self.model.as_ref()?))
                .trim_end()
                .to_owned(),
        )
    }
}

impl FindingStore {
    /// Reads the stored findings. If the file is damaged, they are derived again from the replica.
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Ok(Self::default());
            }
            bytes => bytes.with_context(|| format!("cannot read `{}`", path.display()))?,
        };

        let mut store = serde_json::from_slice(&bytes).unwrap_or_else(|error| {
            let path = path.display();
            tracing::warn!("`{path}` is damaged, so all findings are raised again: {error}");
            Self::default()
        });
        if !store.knows_causes {
            // Judging every case again merges the findings that have one cause.
            store.scan_cursor = ScanCursor::default();
        }
        Ok(store)
    }

    pub(super) fn write(&mut self, path: &Path) -> anyhow::Result<()> {
        self.knows_causes = true;
        file::replace(path, serde_json::to_vec(self)?)
            .with_context(|| format!("cannot write `{}`", path.display()))?;
        self.is_changed = false;
        Ok(())
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = FindingStatus<'_>> {
        self.findings.values().map(|finding| self.status(finding))
    }

    /// Returns the findings that were announced after this number.
    pub(super) fn after(&self, number: u64) -> impl Iterator<Item = FindingStatus<'_>> {
        self.findings
            .values()
            .filter(move |finding| finding.announcement.number > number)
            .map(|finding| self.status(finding))
    }

    pub(crate) fn find(&self, id: &str) -> Option<FindingStatus<'_>> {
        let finding = self
            .findings
            .values()
            .find(|finding| finding.facts.id == id);
        Some(self.status(finding.or_else(|| self.unlisted.get(id))?))
    }

    /// Returns whether a finding that concerns no case was raised.
    pub(super) fn is_raised(&self, facts: &Facts) -> bool {
        let key = finding_key(facts.kind, &facts.id);
        self.findings.contains_key(&key)
    }

    pub(crate) fn find_by_case(&self, kind: Kind, case: &str) -> Option<FindingStatus<'_>> {
        let finding = self.findings.get(&finding_key(kind, case));
        Some(self.status(finding.filter(|finding| finding.facts.case.is_some())?))
    }

    /// Returns whether an actor's resolution or accepted risk in the entry `at` closes a finding.
    pub(crate) fn may_close(&self, actor: &str, at: Seq, facts: &Facts) -> bool {
        let deciders = if facts.is_on_strays() {
            &self.writers
        } else {
            &facts.deciders
        };
        let deciders: Vec<_> = deciders.iter().map(String::as_str).collect();
        self.is_resolver(actor) && self.approvals.may_resolve_for(actor, at, &deciders)
    }

    /// Returns whether a step of this finding takes effect.
    pub(crate) fn counts(&self, step: &Step, facts: &Facts) -> bool {
        if step.action.closes() {
            return self.may_close(&step.actor, step.seq, facts);
        }
        step.counts(&self.approvals, &[])
    }

    /// Fails if a step of this actor would not close a finding.
    pub(crate) fn require_may_close(&self, actor: &str, facts: &Facts) -> anyhow::Result<()> {
        let reason = if facts.is_on_strays() && self.writers.contains(actor) {
            "has recorded decisions or calls, and cannot close a finding on what reports may miss"
        } else if facts.deciders.contains(actor) {
            "made a decision that was found, and cannot close its finding"
        } else {
            "is not one of those who may resolve findings"
        };
        ensure!(
            self.may_close(actor, NOW, facts),
            "`{}` {reason}, so nothing was recorded",
            escaped(actor)
        );
        Ok(())
    }

    fn is_resolver(&self, actor: &str) -> bool {
        self.resolvers.is_empty() || self.resolvers.iter().any(|resolver| resolver == actor)
    }

    fn steps_of(&self, facts: &Facts) -> &[Step] {
        self.steps.get(&facts.id).map_or(&[][..], Vec::as_slice)
    }

    /// Applies the steps that count, whether or not the finding was raised.
    pub(super) fn lifecycle(&self, facts: &Facts) -> FindingState<'_> {
        let steps = self.steps_of(facts).iter();
        let valid_steps = steps.filter(|step| self.counts(step, facts));
        FindingState::of(valid_steps, &facts.basis)
    }

    fn status<'b>(&'b self, finding: &'b StoredFinding) -> FindingStatus<'b> {
        FindingStatus {
            finding,
            steps: self.steps_of(&finding.facts),
            lifecycle: self.lifecycle(&finding.facts),
            awaits_first_approval: self.has_no_approval && finding.facts.shared.is_some(),
        }
    }

    /// Raises a finding, or updates it. `position` is the newest entry of its case.
    pub(super) fn raise(&mut self, mut facts: Facts, position: Option<u64>) {
        let key = match facts.shared {
            Some(_) => shared_key(&facts.id),
            None => finding_key(facts.kind, facts.case.as_deref().unwrap_or(&facts.id)),
        };
        let Some(existing) = self.findings.get_mut(&key) else {
            let number = next_number(&mut self.last_number);
            let finding = StoredFinding::new(facts, position, number);
            self.findings.insert(key, finding);
            self.is_changed = true;
            return;
        };

        facts.id.clone_from(&existing.facts.id);
        // A measure that wavers around its threshold is not announced each time.
        if existing.cleared.is_some() && existing.announcement.basis != facts.basis {
            let after = existing.announcement.after;
            existing.announce(next_number(&mut self.last_number), &facts.basis, after);
        }

        self.is_changed |= existing.cleared.take().is_some() || existing.facts != facts;
        existing.facts = facts;
        existing.position = position.or(existing.position);
    }

    /// Forgets a case's own finding, because a shared one replaces it.
    pub(super) fn remove_own(&mut self, case: &str) {
        if self.find_by_case(Kind::Violation, case).is_some() {
            self.findings.remove(&finding_key(Kind::Violation, case));
            self.is_changed = true;
        }
    }

    /// Records that the cause of a finding is gone, if there is such a finding.
    pub(super) fn clear(&mut self, kind: Kind, case_or_id: &str, remark: Option<&str>) {
        self.clear_key(&finding_key(kind, case_or_id), remark);
    }

    /// Records that a shared finding has no cases left.
    pub(super) fn clear_shared(&mut self, id: &str) {
        self.clear_key(&shared_key(id), None);
    }

    fn clear_key(&mut self, key: &str, remark: Option<&str>) {
        let finding = self.findings.get_mut(key);
        if let Some(finding) = finding.filter(|finding| finding.cleared.is_none()) {
            finding.cleared = Some(now().0);
            finding.facts.details.extend(remark.map(str::to_owned));
            self.is_changed = true;
        }
    }

    /// Announces the findings whose cause has changed since the step that closed them.
    pub(super) fn announce_reopened(&mut self) {
        let reopened = self.findings.iter().filter_map(|(key, finding)| {
            // A step also stops counting when its author makes a further decision that is found.
            let steps = self.steps.get(&finding.facts.id)?.iter();
            let steps = steps.filter(|step| !step.action.closes() || self.is_resolver(&step.actor));
            let closing_seq = Some(
                FindingState::of(steps, &finding.facts.basis)
                    .outdated?
                    .seq
                    .0,
            );
            let is_unannounced = finding.cleared.is_none()
                && finding.announcement.after != closing_seq
                && finding.announcement.basis != finding.facts.basis;
            is_unannounced.then(|| (key.clone(), closing_seq))
        });

        for (key, closing_seq) in reopened.collect::<Vec<_>>() {
            if let Some(finding) = self.findings.get_mut(&key) {
                let basis = finding.facts.basis.clone();
                finding.announce(next_number(&mut self.last_number), &basis, closing_seq);
                self.is_changed = true;
            }
        }
    }

    /// Forgets the cases that have expired. The next scan brings the shared findings up to date.
    pub(super) fn forget_expired(&mut self, expiries: &Expiries) {
        if self.removal == expiries.last_removal() {
            return;
        }

        let members = &mut self.members;
        members.retain(|_, member| !expiries.is_expired(member.first));
        let remaining: BTreeSet<_> = members.values().map(|member| &member.finding).collect();
        self.findings.retain(|_, finding| {
            let facts = &mut finding.facts;
            let Some(cases) = &mut facts.shared else {
                let entry = facts.entry.as_ref();
                return entry.is_none_or(|(seq, _)| !expiries.is_expired(*seq));
            };

            // Nothing says which of its cases the reasons quote.
            if !members.contains_key(&cases.first) {
                cases.first.clear();
            }
            facts.details.clear();
            remaining.contains(&facts.id)
        });

        // Judging all cases with a violation again restores the reasons.
        self.scan_cursor = ScanCursor::default();
        self.removal = expiries.last_removal();
        self.is_changed = true;
    }

    /// Forgets the findings that were pruned with their entries, and the oldest cleared ones.
    /// `entries` are those of the replica.
    pub(super) fn forget(&mut self, entries: std::ops::Range<u64>) {
        let mut cleared: Vec<_> = self
            .findings
            .values()
            .filter_map(|finding| finding.cleared)
            .collect();
        cleared.sort_unstable_by(|left, right| right.cmp(left));
        let too_old = cleared.get(CLEARED_MAX).copied();

        let count = self.findings.len();
        self.findings.retain(|_, finding| {
            let is_in_replica = *finding.position.get_or_insert(entries.end) >= entries.start;
            is_in_replica && (finding.cleared.is_none() || finding.cleared > too_old)
        });
        self.is_changed |= self.findings.len() < count;
    }
}

/// Returns the next announcement's number: the current time, or more than `last` in any case.
fn next_number(last: &mut u64) -> u64 {
    *last = now().0.max(*last + 1);
    *last
}

impl StoredFinding {
    /// `number` is that of its first announcement.
    pub(super) fn new(facts: Facts, position: Option<u64>, number: u64) -> Self {
        let announcement = Announcement {
            number,
            basis: facts.basis.clone(),
            after: None,
            is_first: true,
        };
        Self {
            facts,
            found: now().0,
            cleared: None,
            position,
            announcement,
        }
    }

    fn announce(&mut self, number: u64, basis: &str, after: Option<u64>) {
        self.announcement = Announcement {
            number,
            basis: basis.to_owned(),
            after,
            is_first: false,
        };
        // `forget` then sets the position to the replica's current end.
        if self.facts.case.is_none() {
            self.position = None;
        }
    }

    /// Returns when it was found, or last opened again by itself.
    pub(crate) fn announced(&self) -> Micros {
        Micros(self.announcement.number)
    }
}

impl FindingStatus<'_> {
    pub(crate) fn state(&self) -> Disposition {
        match self.lifecycle.closed_by.map(|step| step.action) {
            Some(Action::Accept) => Disposition::Accepted,
            Some(_) => Disposition::Resolved,
            None if self.finding.cleared.is_some() => Disposition::Cleared,
            None => Disposition::Open,
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state() == Disposition::Open
    }
}

impl Disposition {
    pub(crate) const ALL: [Self; 4] = [Self::Open, Self::Resolved, Self::Accepted, Self::Cleared];

    /// Returns the name in metrics, tables and URLs.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Resolved => "resolved",
            Self::Accepted => "accepted",
            Self::Cleared => "cleared",
        }
    }

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Open => "Open",
            Self::Resolved => "Resolved",
            Self::Accepted => "Risk accepted",
            Self::Cleared => "No longer found",
        }
    }
}

mod kind_name {
    use candor_records::judge::findings::Kind;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
    pub(super) fn serialize<S: Serializer>(kind: &Kind, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(kind.name())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Kind, D::Error> {
        Kind::named(&String::deserialize(deserializer)?)
            .ok_or_else(|| D::Error::custom("unknown kind"))
    }
}
