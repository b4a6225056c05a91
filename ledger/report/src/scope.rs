//! The cases that a report is about, and the comparison with those that an auditor asked for.

use std::ops::RangeInclusive;

use candor_ledger::digest::TaggedDigest;
use candor_ledger::entry::{Entry, Model, Subject};
use candor_ledger::ids::Seq;
use candor_ledger::index::{
    By, Event, ExpectedIndex, Group, Leaf, NAMES_MAX_V2, Name, Selector, names,
};
use candor_ledger::internal::{TaggedDigestExt as _, escape, quoted};
use candor_ledger::time::Micros;
use candor_ledger::verify::{Fault, Finding};
use candor_records::record::names as spelled;
use candor_records::record::names::person_spellings;
use candor_records::record::privacy::pseudonym;
use serde::{Deserialize, Serialize};

use crate::{Failure, unreadable};

const ALL_TIME: RangeInclusive<Micros> = Micros(0)..=Micros::MAX;

/// Selects cases. A case must meet every condition that is set.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Scope {
    /// A decision ID.
    pub case: Option<String>,
    /// The other cases that the requested ID stands for, such as the chat with that session ID.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub further_cases: Vec<String>,
    /// A person's name as recorded.
    pub person: Option<String>,
    /// That person's pseudonym under the tenant key, if there is one.
    pub pseudonym: Option<String>,
    /// The person's further names in the ledger: pseudonyms of other spellings and under other
    /// keys, and the spellings themselves, which nodes of 0.1.0 accepted in place of a pseudonym.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aliases: Vec<String>,
    /// The first day or time of a decision.
    pub since: Option<String>,
    /// The last day or time of a decision.
    pub until: Option<String>,
    /// A model's name as recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    /// A version of that model.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// A category of decisions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub category: Option<String>,
}

/// The words before a colon that name a kind of subject, and so start no bare ID.
const KINDS: [&str; 7] = [
    "category",
    "decision",
    "fingerprint",
    "model",
    "period",
    "person",
    "trace",
];

/// The report that the auditor asked for. Any other one is rejected, even if it is genuine.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Expected {
    /// The log, tenant, names and replay, as for index evidence.
    pub index: ExpectedIndex,
    /// The period.
    pub period: Option<RangeInclusive<Micros>>,
    /// The category of decisions.
    pub category: Option<String>,
    /// The actors whose approvals the auditor accepts. If empty, the report's list is used.
    pub approvers: Vec<String>,
    /// Whether every case and model must be proved to have no further entries.
    pub require_complete: bool,
    /// Whether the ledger must have recorded the report.
    pub require_issued: bool,
    /// The ID that the auditor stated without a kind, which may be that of a session.
    pub(crate) bare_id: Option<String>,
    /// That ID, once a report has proved it as its session.
    pub(crate) session: Option<String>,
    /// Lets tests of a report's other parts do without a ledger that records each variant.
    #[cfg(test)]
    pub(crate) waives_receipt: bool,
}

impl Scope {
    /// The kinds of names that a report on neither a person nor a case lists in full.
    pub const GROUPS: [By; 2] = [By::Decision, By::Model];

    /// Returns the names under which the index lists the scope's entries. Without any, the proof
    /// is about [`Scope::GROUPS`].
    pub fn names(&self) -> Vec<Name> {
        let Some(person) = &self.person else {
            return self.cases().map(Name::decision).collect();
        };

        let keyed = self.pseudonym.as_deref().map(Name::person);
        let mut names = vec![
            keyed.unwrap_or_else(Name::any_keyed_person),
            Name::person(&pseudonym(person, |digest| digest)),
        ];
        names.dedup();
        names.extend(self.aliases.iter().map(|alias| Name::person(alias)));
        names
    }

    pub(crate) fn cases(&self) -> impl Iterator<Item = &str> {
        self.case
            .iter()
            .chain(&self.further_cases)
            .map(String::as_str)
    }

    /// Returns the kinds of names that the proof of a period lists in full, given the entry that
    /// started rules 4. Only a ledger that began under them lists all events of models by themselves.
    pub fn groups(events_after: Option<Seq>) -> [By; 2] {
        match events_after {
            Some(Seq(0)) => [By::Decision, By::Lifecycle],
            _ => Self::GROUPS,
        }
    }

    /// Returns the bounds of each slice in a run's proof, unless that is an excerpt.
    pub(crate) fn bounds(
        &self,
        tenant: &str,
        last: Seq,
        events_after: Option<Seq>,
        period: &RangeInclusive<Micros>,
    ) -> Vec<RangeInclusive<Leaf>> {
        let names = self.names();
        if names.is_empty() {
            let groups = Self::groups(events_after).map(|by| Group::of(tenant, by));
            let mut bounds = groups
                .map(|group| group.first_guard()..=group.last_guard())
                .to_vec();
            if events_after.is_some() {
                bounds.push(self.selector().bounds(tenant, period));
            }
            return bounds;
        }

        let bounds = |name| Leaf::bounds(tenant, name, &(Seq(0)..=last));
        names.iter().map(bounds).collect()
    }

    /// Returns whether the scope names neither a case nor a person.
    pub fn is_period(&self) -> bool {
        self.case.is_none() && self.person.is_none()
    }

    /// Returns the first and the last microsecond of the period, unless a bound is invalid.
    pub fn period(&self) -> Option<RangeInclusive<Micros>> {
        parse_period(self.since.as_deref(), self.until.as_deref())
    }

    pub(crate) fn selector(&self) -> Selector<'_> {
        let model = self.model.as_deref();
        let version = self.version.as_deref();
        Selector::new(model, version, self.category.as_deref())
    }

    /// Returns whether an entry is an event with the scope's model and category, and a time in
    /// `period`.
    pub fn selects(&self, entry: &Entry, period: &RangeInclusive<Micros>) -> bool {
        Event::of(entry)
            .is_some_and(|event| period.contains(&event.time) && event.matches(self.selector()))
    }

    /// Returns whether the scope has a model, a version or a category.
    pub(crate) fn is_narrowed(&self) -> bool {
        self.model.is_some() || self.version.is_some() || self.category.is_some()
    }

    pub(crate) fn model_name(&self) -> Option<Name> {
        Some(Name::model(self.model.as_ref()?, self.version.as_deref()))
    }

    /// Returns the text that [`Expected::add_subject`] reads as this scope, without its person.
    pub(crate) fn to_subject(&self) -> String {
        let mut terms = Vec::new();
        for id in self.cases() {
            terms.push(format!("decision:{}", escape(id)));
        }
        if let Some(model) = self.model_name() {
            terms.push(format!("model:{}", model.text()));
        }
        if let Some(category) = &self.category {
            let encoded = category.replace('%', "%25").replace(' ', "%20");
            terms.push(format!("category:{encoded}"));
        }

        let since = self.since.as_deref().unwrap_or_default();
        let until = self.until.as_deref().unwrap_or_default();
        if self.is_period() || !since.is_empty() || !until.is_empty() {
            // A time may have a space after its date and before its offset, but a term has none.
            let compact = |time: &str| {
                time.trim()
                    .replace(" +", "+")
                    .replace(" -", "-")
                    .replace(' ', "T")
            };
            terms.push(format!("period:{}..{}", compact(since), compact(until)));
        }
        terms.join(" ")
    }

    /// Returns whether an entry names the scope's person, or `None` if it names nobody.
    pub fn is_own(&self, entry: &Entry) -> Option<bool> {
        let mut persons = names(entry);
        persons.retain(Name::is_person);
        if persons.is_empty() {
            return None;
        }
        Some(self.names().iter().any(|name| persons.contains(name)))
    }

    /// Returns whether each alias follows from the person's name, as far as that shows without a key.
    pub(crate) fn has_only_own_aliases(&self) -> bool {
        let fold_case = true;
        let own = self
            .person
            .iter()
            .flat_map(|person| person_spellings(person, fold_case))
            .flat_map(|text| [pseudonym(&text, |digest| digest), text]);
        let own: Vec<_> = own.collect();
        let is_own =
            |alias: &String| own.contains(alias) || (self.pseudonym.is_some() && is_keyed(alias));
        self.aliases.iter().all(is_own)
    }

    /// Returns the period, after checking that every condition is one that entries can meet. The
    /// absence of anything else would be trivial.
    pub(crate) fn check(&self) -> Result<RangeInclusive<Micros>, Failure> {
        let is_valid = self.cases().all(|id| Name::decision(id).is_possible())
            && (self.case.is_some() || self.further_cases.is_empty())
            && self.further_cases.len() < NAMES_MAX_V2
            && self.pseudonym.as_deref().is_none_or(is_keyed)
            && self
                .model_name()
                .map_or(self.version.is_none(), |name| name.is_possible())
            && self.category.as_deref() != Some("")
            && self.aliases.len() <= NAMES_MAX_V2
            && (self.person.is_some() || self.pseudonym.is_none());

        match self.period() {
            Some(period) if is_valid => Ok(period),
            _ => Err(unreadable(
                "the scope has an invalid ID, pseudonym, model or period",
            )),
        }
    }
}

impl Expected {
    /// Adds the bare ID of a case or a session, or else conditions that are separated by spaces.
    ///
    /// # Errors
    /// Names the first one that is not `decision:ID`, `person:PSEUDONYM`, `model:NAME`,
    /// `model:NAME/VERSION`, `category:NAME` or `period:FROM..TO`.
    pub fn add_subject(&mut self, text: &str) -> Result<(), String> {
        // Only an ID without colons may have spaces: it could not be told from several conditions.
        let is_one_term = !text.contains(':') || text.split_whitespace().count() == 1;
        if is_one_term && let Some(id) = bare_id(text) {
            self.index.names.push(Name::decision(&id));
            self.bare_id = Some(id);
            return Ok(());
        }

        for term in text.split_whitespace() {
            self.add_term(term).ok_or_else(|| {
                format!(
                    "invalid subject {} for a report: expected decision:ID, person:PSEUDONYM, \
                     model:NAME[/VERSION], category:NAME or period:FROM..TO",
                    quoted(term)
                )
            })?;
        }
        Ok(())
    }

    /// Adds one condition. Returns `None` if it is invalid.
    fn add_term(&mut self, term: &str) -> Option<()> {
        let names = &mut self.index.names;
        match (Subject::parse(term), term.split_once(':')?) {
            (Ok(Subject::Decision(id)), _) => names.push(Name::decision(&id)),
            (Ok(Subject::Model(Model { name, version })), _) => {
                names.push(Name::model(&name, Some(&version)));
            }
            (_, ("model", text)) => names.push(Name::parse(By::Model.as_str(), text)?),
            (_, ("category", text)) => {
                self.category = Some(text.replace("%20", " ").replace("%25", "%"));
            }
            (_, ("person", text)) => {
                names.push(Name::person(
                    &TaggedDigest::parse_tagged(&spelled::digest(text))?.to_string(),
                ));
            }
            (_, ("period", text)) => {
                let (since, until) = text.split_once("..")?;
                let since = (!since.is_empty()).then_some(since);
                let until = (!until.is_empty()).then_some(until);
                self.period = Some(parse_period(since, until)?);
            }
            _ => return None,
        }
        Some(())
    }

    /// Returns the same request for the chat `case`, whose session has the bare ID.
    pub(crate) fn for_chat(&self, case: &str) -> Self {
        let session = self.bare_id.as_deref().map(Name::decision);
        let mut expected = self.clone();
        expected.session.clone_from(&self.bare_id);
        for name in &mut expected.index.names {
            if Some(&*name) == session.as_ref() {
                *name = Name::decision(case);
            }
        }
        expected
    }

    pub(crate) fn has_scope(&self) -> bool {
        self.index.has_name() || self.period.is_some() || self.category.is_some()
    }

    /// Returns a finding unless the scope is the requested one. A further condition in the report
    /// counts as a difference, because it would hide cases.
    pub(crate) fn compare(&self, scope: &Scope, is_same_person: bool) -> Option<Finding> {
        let requested = &self.index.names;
        let mut scope_names = scope.names();
        scope_names.extend(scope.cases().map(Name::decision));
        scope_names.extend(scope.model_name());
        let period = self.period.clone().unwrap_or(ALL_TIME);

        let is_met = |name: &Name| {
            let mut respelled = self.index.other_spellings.iter();
            let can_respell = [By::Decision, By::Model].contains(&name.by());
            let is_respelled =
                respelled.any(|other| other.by() == name.by() && scope_names.contains(other));
            scope_names.contains(name) || (can_respell && is_respelled)
        };
        let is_same = requested
            .iter()
            .all(|name| is_met(name) || name.is_wildcard())
            && is_same_person
            && scope.case.is_some() == requested.iter().any(|name| name.by() == By::Decision)
            && scope.model.is_some() == requested.iter().any(|name| name.by() == By::Model)
            && scope.category == self.category
            && scope.person.is_some()
                == (self.index.person.is_some() || requested.iter().any(Name::is_person))
            && scope
                .check()
                .is_ok_and(|scope_period| scope_period == period);

        let mismatch = |code, problem| Finding::new(Fault::OtherQuestion, code, "scope", problem);
        if self.has_scope() && !is_same {
            let scope = quoted(&scope.to_string());
            let problem = format!("this is a report on {scope}, which is not what you requested");
            return Some(mismatch("other-scope", problem));
        }

        let problem = "the person has a keyed pseudonym, and nothing shows that it is this one: \
             supply the tenant key, or that pseudonym from a source that you trust";
        requested
            .iter()
            .any(|name| !is_met(name))
            .then(|| mismatch("keyed-pseudonym-unknown", problem.to_owned()))
    }
}

/// Returns a typed subject as the ledger stores IDs, unless it names its kind.
pub fn bare_id(typed: &str) -> Option<String> {
    let typed = spelled::normalise(typed);
    let has_kind = typed
        .split_once(':')
        .is_some_and(|(kind, _)| KINDS.contains(&kind));
    let is_bare = !has_kind && !typed.is_empty() && Subject::parse(&typed).is_err();
    is_bare.then(|| spelled::name(&typed))
}

fn is_keyed(text: &str) -> bool {
    TaggedDigest::parse_tagged(text).is_some() && Name::person(text).by() == By::KeyedPerson
}

fn parse_period(since: Option<&str>, until: Option<&str>) -> Option<RangeInclusive<Micros>> {
    let since = since.map_or(Ok(*ALL_TIME.start()), Micros::parse_typed);
    let until = until.map_or(Ok(*ALL_TIME.end()), Micros::parse_typed_end);
    Some(since.ok()?..=until.ok()?)
}
