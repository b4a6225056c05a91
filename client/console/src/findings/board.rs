//! The findings that the console has raised, and where each stands.
//!
//! Each announcement gets a number, so the board is also the queue of every webhook. A finding and
//! its number are stored in one atomic write: whatever a crash loses is found and announced again.

use std::collections::{BTreeMap, HashMap};
use std::path::Path;

use anyhow::Context as _;
use candor_ledger::digest::sha256_parts;
use candor_ledger::time::Micros;
use candor_records::findings::{Action, Kind, Life, Step};
use candor_storage::file;
use serde::{Deserialize, Serialize};

use crate::governance::Marks;
use crate::replica::now;

/// The number of findings that are kept after their cause is gone.
const CLEARED_MAX: usize = 2_000;

/// What a finding says.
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
    pub(crate) model: Option<String>,
    pub(crate) version: Option<String>,
    pub(crate) month: Option<String>,
    /// The record that was judged, and its actor.
    pub(crate) entry: Option<(u64, String)>,
    /// Changes when there is more to it than somebody has closed.
    pub(crate) basis: String,
}

#[derive(Deserialize, Serialize)]
pub(crate) struct Finding {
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
    /// board are still ahead of the webhooks' cursors.
    pub(super) number: u64,
    pub(super) basis: String,
    /// The closing step that newer facts have overtaken.
    pub(super) after: Option<u64>,
    pub(super) is_first: bool,
}

#[derive(Default, Deserialize, Serialize)]
pub(crate) struct Board {
    /// By [`key_of`].
    findings: BTreeMap<String, Finding>,
    pub(super) last_number: u64,
    pub(super) marks: Marks,
    /// By the finding's ID. They are read from the replica at each start.
    #[serde(skip)]
    pub(super) steps: HashMap<String, Vec<Step>>,
    #[serde(skip)]
    pub(super) resolvers: Vec<String>,
    /// Whether a finding differs from the stored one.
    #[serde(skip)]
    pub(super) is_changed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Open,
    Resolved,
    Accepted,
    /// Its cause is gone.
    Cleared,
}

/// A finding with its life.
#[derive(Clone, Copy)]
pub(crate) struct Standing<'b> {
    pub(crate) finding: &'b Finding,
    pub(crate) steps: &'b [Step],
    pub(crate) life: Life<'b>,
}

/// Returns a short digest of some texts.
pub(super) fn digest_of(texts: &[&str]) -> String {
    // No text in UTF-8 has this byte.
    let parts = texts.iter().flat_map(|text| [text.as_bytes(), &[0xff]]);
    let digest = hex::encode(sha256_parts(&parts.collect::<Vec<_>>()));
    digest.chars().take(20).collect()
}

/// A case has one finding of each kind.
fn key_of(kind: Kind, case_or_id: &str) -> String {
    format!("{} {case_or_id}", kind.name())
}

impl Facts {
    /// `names` tells the finding from the others of its kind.
    pub(super) fn new(kind: Kind, names: &[&str], summary: String) -> Self {
        Self {
            kind,
            id: format!("f{}", digest_of(&[&[kind.name()], names].concat())),
            summary,
            details: Vec::new(),
            case: None,
            model: None,
            version: None,
            month: None,
            entry: None,
            basis: String::new(),
        }
    }

    /// Returns the model and its version, as recorded.
    pub(crate) fn model_version(&self) -> Option<String> {
        let version = self.version.as_deref().unwrap_or_default();
        Some(
            format!("{} {version}", self.model.as_ref()?)
                .trim_end()
                .to_owned(),
        )
    }
}

impl Board {
    /// Reads the stored board. A damaged one is built again from the replica.
    pub(super) fn read(path: &Path) -> anyhow::Result<Self> {
        let bytes = match std::fs::read(path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                return Ok(Self::default());
            }
            bytes => bytes.with_context(|| format!("cannot read `{}`", path.display()))?,
        };
        Ok(serde_json::from_slice(&bytes).unwrap_or_else(|error| {
            let path = path.display();
            eprintln!("warning: `{path}` is damaged, so all findings are raised again: {error}");
            Self::default()
        }))
    }

    pub(super) fn write(&mut self, path: &Path) -> anyhow::Result<()> {
        file::replace(path, serde_json::to_vec(self)?)
            .with_context(|| format!("cannot write `{}`", path.display()))?;
        self.is_changed = false;
        Ok(())
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = Standing<'_>> {
        self.findings.values().map(|finding| self.standing(finding))
    }

    /// Returns the findings that were announced after this number.
    pub(super) fn after(&self, number: u64) -> impl Iterator<Item = Standing<'_>> {
        let later = self
            .findings
            .values()
            .filter(move |it| it.announcement.number > number);
        later.map(|finding| self.standing(finding))
    }

    pub(crate) fn find(&self, id: &str) -> Option<Standing<'_>> {
        let finding = self.findings.values().find(|it| it.facts.id == id)?;
        Some(self.standing(finding))
    }

    pub(crate) fn of_case(&self, kind: Kind, case: &str) -> Option<Standing<'_>> {
        let finding = self.findings.get(&key_of(kind, case));
        Some(self.standing(finding.filter(|it| it.facts.case.is_some())?))
    }

    /// Returns whether this actor's resolutions and accepted risks count.
    pub(crate) fn may_close(&self, actor: &str) -> bool {
        self.resolvers.is_empty() || self.resolvers.iter().any(|it| it == actor)
    }

    fn standing<'b>(&'b self, finding: &'b Finding) -> Standing<'b> {
        let steps = self
            .steps
            .get(&finding.facts.id)
            .map_or(&[][..], Vec::as_slice);
        let counted = steps
            .iter()
            .filter(|it| !it.action.closes() || self.may_close(&it.actor));
        Standing {
            finding,
            steps,
            life: Life::of(counted, &finding.facts.basis),
        }
    }

    /// Raises a finding, or updates it. `position` is the newest entry of its case.
    pub(super) fn raise(&mut self, mut facts: Facts, position: Option<u64>) {
        let key = key_of(facts.kind, facts.case.as_deref().unwrap_or(&facts.id));
        let Some(known) = self.findings.get_mut(&key) else {
            let announcement = Announcement {
                number: next_number(&mut self.last_number),
                basis: facts.basis.clone(),
                after: None,
                is_first: true,
            };
            let finding = Finding {
                facts,
                found: now().0,
                cleared: None,
                position,
                announcement,
            };
            self.findings.insert(key, finding);
            self.is_changed = true;
            return;
        };

        facts.id.clone_from(&known.facts.id);
        // A measure that wavers around its threshold is not announced each time.
        if known.cleared.is_some() && known.announcement.basis != facts.basis {
            let after = known.announcement.after;
            known.announce(next_number(&mut self.last_number), &facts.basis, after);
        }
        self.is_changed |= known.cleared.take().is_some() || known.facts != facts;
        (known.facts, known.position) = (facts, position.or(known.position));
    }

    /// Notes that the cause of a finding is gone, if there is such a finding.
    pub(super) fn clear(&mut self, kind: Kind, case_or_id: &str, remark: Option<&str>) {
        let finding = self.findings.get_mut(&key_of(kind, case_or_id));
        if let Some(finding) = finding.filter(|it| it.cleared.is_none()) {
            finding.cleared = Some(now().0);
            finding.facts.details.extend(remark.map(str::to_owned));
            self.is_changed = true;
        }
    }

    /// Announces the findings that have outgrown the step that closed them.
    pub(super) fn announce_reopened(&mut self) {
        let reopened = self.findings.iter().filter_map(|(key, finding)| {
            let closed = Some(self.standing(finding).life.outdated?.seq.0);
            let is_news = finding.cleared.is_none()
                && finding.announcement.after != closed
                && finding.announcement.basis != finding.facts.basis;
            is_news.then(|| (key.clone(), closed))
        });
        for (key, closed) in reopened.collect::<Vec<_>>() {
            if let Some(finding) = self.findings.get_mut(&key) {
                let basis = finding.facts.basis.clone();
                finding.announce(next_number(&mut self.last_number), &basis, closed);
                self.is_changed = true;
            }
        }
    }

    /// Forgets the findings that were pruned with their entries, and the oldest cleared ones.
    /// `entries` are those of the replica.
    pub(super) fn forget(&mut self, entries: std::ops::Range<u64>) {
        let mut cleared: Vec<_> = self.findings.values().filter_map(|it| it.cleared).collect();
        cleared.sort_unstable_by(|one, other| other.cmp(one));
        let too_old = cleared.get(CLEARED_MAX).copied();
        let count = self.findings.len();
        self.findings.retain(|_, finding| {
            let is_kept = *finding.position.get_or_insert(entries.end) >= entries.start;
            is_kept && (finding.cleared.is_none() || finding.cleared > too_old)
        });
        self.is_changed |= self.findings.len() < count;
    }
}

fn next_number(last: &mut u64) -> u64 {
    *last = now().0.max(*last + 1);
    *last
}

impl Finding {
    fn announce(&mut self, number: u64, basis: &str, after: Option<u64>) {
        self.announcement = Announcement {
            number,
            basis: basis.to_owned(),
            after,
            is_first: false,
        };
        self.position = self.position.filter(|_| self.facts.case.is_some());
    }

    /// Returns when it was found, or last opened again by itself.
    pub(crate) fn announced(&self) -> Micros {
        Micros(self.announcement.number)
    }
}

impl Standing<'_> {
    pub(crate) fn state(&self) -> State {
        match self.life.closed_by.map(|step| step.action) {
            Some(Action::Accept) => State::Accepted,
            Some(_) => State::Resolved,
            None if self.finding.cleared.is_some() => State::Cleared,
            None => State::Open,
        }
    }

    pub(crate) fn is_open(&self) -> bool {
        self.state() == State::Open
    }
}

impl State {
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
    use candor_records::findings::Kind;
    use serde::de::Error as _;
    use serde::{Deserialize as _, Deserializer, Serializer};

    #[allow(clippy::trivially_copy_pass_by_ref, reason = "serde's signature")]
    pub(super) fn serialize<S: Serializer>(kind: &Kind, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(kind.name())
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Kind, D::Error> {
        Kind::named(&String::deserialize(from)?).ok_or_else(|| D::Error::custom("unknown kind"))
    }
}
