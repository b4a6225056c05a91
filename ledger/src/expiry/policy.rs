//! The revisions of a tenant's retention settings, and which of them bind.
//!
//! Nothing compares two revisions. An expiry must satisfy all that bind, and an old one binds until
//! a later one has been confirmed for [`DELAY_DAYS`]. So a longer period works at once, and a shorter
//! one needs a second actor and that delay.

use candor_verify::canonical::Object;
use candor_verify::entry::{Body, Entry};
use candor_verify::ids::Seq;
use candor_verify::internal::ObjectExt as _;
use candor_verify::internal::stubs::ExpiryRecord;
use candor_verify::time::Micros;

use super::facts::Facts;
use super::terms::{DELAY_DAYS, Terms, days_to_millis};
use crate::codec::{Malformed, Reader, Writer};
use crate::recovery;
use crate::rules::expiry::Obstacle;
use crate::rules::settings;

const SECTION: &str = "retention";

/// The history of one tenant's retention settings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RetentionPolicy {
    /// Those that took effect, oldest first.
    revisions: Vec<Revision>,
}

/// One revision of the retention settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revision {
    /// Its `revision`.
    pub number: u64,
    /// Its entry.
    pub seq: Seq,
    /// Its author.
    pub actor: String,
    /// When a second actor first confirmed it.
    pub confirmed: Option<Micros>,
    value: Object,
}

/// What the retention settings allow at one time.
#[derive(Clone, Debug)]
pub struct Binding {
    /// The revision that a declaration must cite: the newest confirmed one.
    pub revision: u64,
    /// The days from a declaration to its removal.
    pub grace_days: u32,
    time: Micros,
    cited: Terms,
    /// All binding revisions, the latest last.
    all: Vec<Terms>,
}

impl RetentionPolicy {
    /// Collects the settings and confirmations among one tenant's entries, given in any order.
    pub fn of<'e>(entries: impl IntoIterator<Item = &'e Entry>) -> Self {
        let mut entries: Vec<_> = entries.into_iter().collect();
        entries.sort_by_key(|entry| entry.seq);

        let mut policy = Self::default();
        for entry in entries {
            policy.push(entry);
        }
        policy
    }

    /// Takes the tenant's next entry. Any other than a revision or a confirmation is ignored. The
    /// caller must leave out the confirmations from before rules 5.
    pub fn push(&mut self, entry: &Entry) {
        if let Some(revision) = Revision::of(entry) {
            if revision.number > self.revisions.last().map_or(0, |last| last.number) {
                self.revisions.push(revision);
            }
        } else if let Some(ExpiryRecord::Confirmation(number)) = ExpiryRecord::of(entry) {
            let mut revisions = self.revisions.iter_mut();
            if let Some(revision) = revisions.find(|revision| revision.number == number)
                && revision.accepts_confirmation_by(&entry.actor)
            {
                revision.confirmed.get_or_insert(entry.time);
            }
        }
    }

    /// Returns the revisions that took effect, oldest first.
    pub fn revisions(&self) -> &[Revision] {
        &self.revisions
    }

    /// Returns whether the latest revision has `expire`, without which nothing is removed.
    pub(super) fn is_on(&self) -> bool {
        let latest = self.revisions.last();
        let terms = latest.and_then(|revision| Terms::read(&revision.value));
        terms.is_some_and(|terms| terms.is_on)
    }

    /// Returns what binds at a time, which must not be before the last entry that was pushed. Until
    /// the next such entry, a later time allows at least as much.
    pub fn binding(&self, time: Micros) -> Result<Binding, Obstacle> {
        let read = |revision: &Revision| {
            Terms::read(&revision.value).ok_or(Obstacle::Unreadable(revision.number))
        };

        // The sources of a restore may be incomplete, so what it repeated allows nothing.
        let latest = self.revisions.last().ok_or(Obstacle::Off)?;
        if !read(latest)?.is_on || is_restore(&latest.actor) {
            return Err(Obstacle::Off);
        }

        let mut revisions = self.revisions.iter();
        let confirmed = revisions.rfind(|revision| revision.confirmed.is_some());
        let confirmed = confirmed.ok_or(Obstacle::Unconfirmed)?;
        let cited = read(confirmed)?;
        if !cited.is_on {
            return Err(Obstacle::Unconfirmed);
        }

        let has_replaced_earlier_ones = |revision: &Revision| {
            let delay_ms = days_to_millis(DELAY_DAYS);
            let confirmed = revision.confirmed;
            confirmed.is_some_and(|confirmed| confirmed.plus_millis(delay_ms) <= time)
        };
        let first = self.revisions.iter().rposition(has_replaced_earlier_ones);
        let binding = self.revisions.iter().skip(first.unwrap_or(0));
        let all = binding.map(read).collect::<Result<Vec<_>, _>>()?;

        let with_expiry = all.iter().filter(|terms| terms.is_on);
        let grace_days = with_expiry.map(|terms| terms.grace_days).max();
        Ok(Binding {
            revision: confirmed.number,
            grace_days: grace_days.unwrap_or(cited.grace_days),
            time,
            cited,
            all,
        })
    }

    pub(super) fn write(&self, out: &mut Writer) {
        out.count(self.revisions.len());
        for revision in &self.revisions {
            out.varint(revision.number).varint(revision.seq.0);
            out.text(&revision.actor).text(&revision.value.to_text());
            out.option(revision.confirmed, |out, time| out.u64(time.0));
        }
    }

    pub(super) fn read(input: &mut Reader<'_>) -> Result<Self, Malformed> {
        let revisions = input.list(|input| {
            Ok(Revision {
                number: input.varint()?,
                seq: Seq(input.varint()?),
                actor: input.text()?,
                value: input.parsed("invalid settings", Object::from_canonical)?,
                confirmed: input.option(Reader::micros)?,
            })
        })?;
        Ok(Self { revisions })
    }
}

impl Revision {
    /// Returns whether a confirmation by this actor counts.
    pub fn accepts_confirmation_by(&self, actor: &str) -> bool {
        actor != self.actor && !is_restore(actor) && !is_restore(&self.actor)
    }

    fn of(entry: &Entry) -> Option<Self> {
        let Body::RecordAdd(add) = &entry.body else {
            return None;
        };
        let (section, number, value) = settings::read(entry, add)?;
        (section == SECTION).then(|| Self {
            number,
            seq: entry.seq,
            actor: entry.actor.clone(),
            confirmed: None,
            value: value.clone(),
        })
    }
}

impl Binding {
    /// Returns the name of the rule to cite for a subject: the last one to end within its period.
    pub fn rule_for(&self, facts: &Facts) -> Option<&str> {
        let period = self.cited.period_days(facts);
        let rules = self.cited.citable(facts);
        let within = rules.iter().filter(|rule| rule.days <= period);
        let rule = within
            .max_by_key(|rule| rule.days)
            .or_else(|| rules.iter().min_by_key(|rule| rule.days));
        rule.copied().map(|rule| rule.name.as_str())
    }

    /// Returns the time from which these revisions let a subject expire under a rule or, with `None`,
    /// on an erasure request.
    pub fn end(&self, facts: &Facts, rule: Option<&str>) -> Result<Micros, Obstacle> {
        let Some(name) = rule else {
            let minimums = self.all.iter().map(|terms| terms.minimum_days(facts));
            let days = minimums.max().unwrap_or(0);
            return Ok(facts.since().plus_millis(days_to_millis(days)));
        };

        // Taking a subject out of the rules works at once, like any other lengthening.
        let is_still_ruled = |latest: &Terms| !latest.citable(facts).is_empty();
        if !self.all.last().is_some_and(is_still_ruled) {
            return Err(Obstacle::NoRule(facts.first));
        }

        let cited = self.cited.citable(facts).into_iter();
        let cited_days = cited.filter(|rule| rule.name == name).map(|rule| rule.days);
        let cited_days = cited_days.min().ok_or(Obstacle::NoRule(facts.first))?;
        let periods = self.all.iter().map(|terms| terms.period_days(facts));
        let days = periods.fold(cited_days, u32::max);
        Ok(facts.since().plus_millis(days_to_millis(days)))
    }

    /// Checks everything about a subject that follows from its own entries, except its values.
    pub fn allows(&self, facts: &Facts, rule: Option<&str>) -> Result<(), Obstacle> {
        if facts.is_held {
            return Err(Obstacle::Held(facts.first));
        }
        if rule.is_none() && !facts.is_requested {
            return Err(Obstacle::NotRequested(facts.first));
        }

        let end = self.end(facts, rule)?;
        if self.time < end {
            return Err(Obstacle::Early(facts.first, end));
        }
        Ok(())
    }

    /// Returns the time from which an expiry that was declared at `declared` may be removed.
    pub fn grace_end(&self, declared: Micros) -> Micros {
        declared.plus_millis(days_to_millis(self.grace_days))
    }

    pub(super) fn has_rule(&self, name: &str) -> bool {
        self.cited.has_rule(name)
    }
}

fn is_restore(actor: &str) -> bool {
    actor == recovery::ACTOR
}
